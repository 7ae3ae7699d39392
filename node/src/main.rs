//! `sknode`: the Sidekick daemon.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{CommandFactory as _, Parser, ValueEnum};
use node::daemon::log_buffer::leave_last_words;
use node::daemon::{Daemon, End, covers, stop_signal};
use node::membership::witness::has_joined_as_witness;
use node::paths::Paths;
use node::services;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Some libraries log events that the daemon logs itself, so they log errors only: openraft warns of every heartbeat to a member that is
/// down, fuser of every mount that the daemon has unmounted before it.
const LOG_DEFAULT: &str = "info,openraft=error,fuser=error";

/// The Sidekick daemon: runs on every server and witness, as root.
#[derive(Parser)]
#[command(name = "sknode", version)]
struct Arguments {
    /// Directory above etc/sidekick, var/lib/sidekick and run/sidekick; a witness of several clusters needs one for each cluster, each
    /// with its own address or port.
    #[arg(long, default_value = "/")]
    root: Vec<PathBuf>,
    /// Accept only a witness token; needed for more than one --root. Without it, the token decides whether this machine is a
    /// server or a witness.
    #[arg(long)]
    witness: bool,
    /// The hardware watchdog that resets this server as a last resort, e.g. /dev/watchdog; `none` for no watchdog.
    #[arg(long, default_value = "none", value_name = "DEVICE")]
    watchdog: PathBuf,
    /// The address on which a server responds to health probes of external load balancers, in plain HTTP.
    #[arg(long, default_value = "[::]:9010", value_name = "ADDRESS:PORT")]
    health: SocketAddr,
    /// Do not respond to health probes.
    #[arg(long, conflicts_with = "health")]
    no_health: bool,
    /// How to write the log (to standard error).
    #[arg(long, value_enum, default_value = "text")]
    log_format: LogFormat,
    /// Block access to the replicated directories of started modules, and exit. sidekick-cover.service runs this at boot.
    #[arg(long)]
    cover: bool,
    /// Make the replicated directories accessible while the daemon is stopped, and exit. Writes to them are not replicated.
    #[arg(long, conflicts_with = "cover")]
    uncover: bool,
    /// Kill the systemd units that a crashed daemon has left running, and exit. sidekick.service runs this when the daemon has exited.
    #[arg(long, conflicts_with_all = ["cover", "uncover"])]
    fence: bool,
    /// Run one task for the daemon, from standard input to standard output.
    #[arg(long, hide = true)]
    task: bool,
    /// Watch the files of applications for the daemon, until standard input is closed.
    #[arg(long, hide = true)]
    watch: bool,
    /// Write the man page into this directory and exit, for a package.
    #[arg(long, value_name = "DIR", hide = true)]
    manual: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum LogFormat {
    Text,
    Json,
}

/// By then everything has ended in order, except threads that hang in the kernel.
const SHUTDOWN_DEADLINE: Duration = Duration::from_secs(1);

fn main() -> anyhow::Result<()> {
    shell::heap::bound();
    node::daemon::kernel::use_global_futex_table();
    fs_mirror::serve_if_journal_process();
    let arguments = Arguments::parse();
    if let Some(directory) = &arguments.manual {
        return clap_mangen::generate_to(Arguments::command(), directory)
            .context("write the man page");
    }
    if arguments.watch {
        die_on_panic();
        return Ok(watcher::serve()?);
    }
    if arguments.task {
        let request = std::io::read_to_string(std::io::stdin())?;
        let response = protect::task::serve(&arguments.root[0], request.as_bytes());
        return Ok(std::io::Write::write_all(
            &mut std::io::stdout(),
            &response,
        )?);
    }
    if arguments.cover || arguments.uncover || arguments.fence {
        let action = if arguments.cover {
            covers::cover
        } else if arguments.fence {
            covers::fence
        } else {
            covers::uncover
        };
        return arguments
            .root
            .iter()
            .try_for_each(|root| action(&Paths::new(root)));
    }
    let program = node::daemon::program::installed();
    start_log(arguments.log_format);
    die_on_panic();
    shell::process::protect();
    let watchdog = Some(arguments.watchdog).filter(|path| path.as_os_str() != "none");
    if arguments.root.len() > 1 && !arguments.witness {
        bail!("only a witness serves several clusters: a server belongs to one, give --root once");
    }
    let is_witness = arguments.witness
        || matches!(arguments.root.as_slice(), [root] if has_joined_as_witness(&Paths::new(root)));
    if !is_witness && let Some(root) = arguments.root.first() {
        node::daemon::kernel::require_supported(&Paths::new(root))?;
        node::daemon::log_buffer::keep_in(Paths::new(root).daemon_log())?;
    }
    let daemons = arguments
        .root
        .iter()
        .map(|root| {
            Daemon::new(
                Paths::new(root),
                is_witness,
                watchdog.clone(),
                services::ALL,
            )
        })
        .collect::<anyhow::Result<Vec<_>>>()?;
    let workers = if is_witness { 1 } else { 2 };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .enable_all()
        .build()?;
    let end = runtime.block_on(async {
        stop_on_signal(daemons.clone())?;
        if let [server] = daemons.as_slice()
            && !arguments.no_health
        {
            server.spawn_for_server(services::serve_health(Arc::clone(server), arguments.health));
        }
        run_all(daemons).await
    });
    // A thread that waits for a hung disk must not keep the process alive.
    runtime.shutdown_timeout(SHUTDOWN_DEADLINE);
    match end.inspect_err(|error| leave_last_words(&format!("{error:#}")))? {
        End::Stopped => Ok(()),
        End::Restart => start_anew(program),
    }
}

/// Runs until all daemons have ended. A daemon that fails does not end the others, because each cluster needs its own vote. If its start
/// failed for a reason that can pass, it tries again; otherwise its cluster is served again when the process is restarted. A daemon that
/// has left its cluster ends all the others in order, so that the process can restart.
async fn run_all(daemons: Vec<Arc<Daemon>>) -> anyhow::Result<End> {
    let mut running = JoinSet::new();
    for daemon in &daemons {
        if daemons.len() > 1 {
            daemon.share_process();
        }
        let daemon = Arc::clone(daemon);
        let root = daemon.paths.root().to_owned();
        running.spawn(async move { (root, daemon.run_patiently().await) });
    }
    let mut outcome = Ok(End::Stopped);
    while let Some(ended) = running.join_next().await {
        match ended? {
            (_, Ok(End::Stopped)) => {}
            (_, Ok(End::Restart)) => {
                outcome = Ok(End::Restart);
                daemons.iter().for_each(|daemon| daemon.stop());
            }
            (root, Err(error)) => {
                if daemons.len() > 1 {
                    tracing::error!(root = %root.display(), error = format!("{error:#}"), "one of the clusters is not served");
                }
                outcome = outcome.and(Err(error));
            }
        }
    }
    outcome
}

/// Runs the installed program in the same process. No state of the former membership stays in memory, and the service manager does not see
/// an end. A process that somebody has asked to stop ends instead.
fn start_anew(program: &std::path::Path) -> anyhow::Result<()> {
    // In this order, so that no signal falls between the look and the new program.
    stop_signal::release();
    if stop_signal::has_come() {
        return Ok(());
    }
    let error = std::process::Command::new(program)
        .args(std::env::args_os().skip(1))
        .exec();
    Err(error).context("restart the daemon")
}

fn start_log(format: LogFormat) {
    let lines =
        tracing_subscriber::fmt::layer().with_writer(|| node::daemon::log_buffer::LogWriter);
    let log = tracing_subscriber::registry().with(log_filter(std::env::var("SIDEKICK_LOG").ok()));
    match format {
        LogFormat::Text => log.with(lines.with_ansi(false)).init(),
        LogFormat::Json => log.with(lines.json()).init(),
    }
}

/// The filter of the log: `SIDEKICK_LOG` has the form `LEVEL,TARGET=LEVEL,...`. An unreadable value counts as not set.
fn log_filter(wanted: Option<String>) -> Targets {
    wanted
        .and_then(|wanted| wanted.parse().ok())
        .unwrap_or_else(|| LOG_DEFAULT.parse().expect("the default is well formed"))
}

/// Ends the process when any thread panics. Otherwise the daemon would look alive without that thread, or a panic in a file-system thread
/// would unmount the copy under a running application. Failing over is safer.
fn die_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        leave_last_words(&panic.to_string());
        std::process::abort();
    }));
}

fn stop_on_signal(daemons: Vec<Arc<Daemon>>) -> anyhow::Result<()> {
    stop_signal::remember();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        if !stop_signal::has_come() {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        }
        tracing::info!("asked to stop");
        daemons.iter().for_each(|daemon| daemon.stop());
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use tracing::Level;

    use super::*;

    /// Goal: a stop is not lost between the end of the runtime and the new program. Method: that program is missing, so an attempt fails.
    #[test]
    #[expect(unsafe_code, reason = "only `raise` returns after the handler")]
    fn regression_a_stop_just_before_the_new_program_ends_the_process() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async { stop_on_signal(Vec::new()).unwrap() });
        drop(runtime);
        // SAFETY: takes an integer, and the signal has a handler.
        assert_eq!(unsafe { libc::raise(libc::SIGTERM) }, 0);
        start_anew(std::path::Path::new("/nonexistent/sknode")).unwrap();
    }

    /// Goal: the next daemon finds the cause of a panic, and a disk that hangs does not keep the process alive. Method: this test runs
    /// itself as a child, in which a thread panics. A pipe that nobody opens is the file that hangs.
    #[test]
    fn a_panic_ends_the_process_and_leaves_its_cause() {
        const CHILD: &str = "PANICS_WITH_LOG_IN";
        if let Some(directory) = std::env::var_os(CHILD) {
            node::daemon::log_buffer::keep_in(directory.into()).unwrap();
            die_on_panic();
            let _survived = std::thread::spawn(|| panic!("two\nlines")).join();
            return;
        }
        // In memory, because the last words do not wait for a busy disk.
        let place = tempfile::tempdir_in("/dev/shm").unwrap();
        let hanging = tempfile::tempdir().unwrap();
        let made = std::process::Command::new("mkfifo")
            .arg(hanging.path().join("newer.log"))
            .status();
        assert!(made.unwrap().success());
        for directory in [place.path(), hanging.path()] {
            let ended = std::process::Command::new("sh")
                .args(["-c", r#"ulimit -c 0; exec "$0" "$@""#])
                .arg(std::env::current_exe().unwrap())
                .arg("a_panic_ends_the_process_and_leaves_its_cause")
                .env(CHILD, directory)
                .output()
                .unwrap();
            assert_eq!(ended.status.signal(), Some(libc::SIGABRT), "{ended:?}");
        }
        let log = std::fs::read_to_string(place.path().join("newer.log")).unwrap();
        assert!(log.starts_with("the daemon has died: panicked at"), "{log}");
        assert!(log.ends_with("two lines\n"), "{log}");
    }

    #[test]
    fn the_log_follows_its_variable_and_a_typing_error_leaves_the_default() {
        let noisy = log_filter(Some("info,node=debug".to_owned()));
        assert!(noisy.would_enable("node::agent", &Level::DEBUG));
        assert!(!noisy.would_enable("consensus", &Level::DEBUG));
        for unset in [None, Some("node=loud".to_owned())] {
            let default = log_filter(unset);
            assert!(default.would_enable("node::agent", &Level::INFO));
            assert!(!default.would_enable("openraft::core", &Level::INFO));
        }
    }
}
