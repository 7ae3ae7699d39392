//! `testbed lab ...`: a cluster to play with.

use super::{Lab, cgroup, clean, files, holder};
use crate::cluster::Cluster;
use crate::guest::command_line::{self as guests, GuestOptions};
use crate::topology::Topology;
use crate::wait;
use anyhow::{Context as _, bail, ensure};
use clap::Subcommand;
use rustix::process::Signal;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

/// A detached lab is up within this time.
const UP_DEADLINE: Duration = Duration::from_secs(120);
/// Each module may add this time.
const MODULE_DEADLINE: Duration = Duration::from_secs(10);
/// Guests may first need their images, with a download.
const GUESTS_DEADLINE: Duration = Duration::from_secs(3600);
/// A lab is down within this time.
const DOWN_DEADLINE: Duration = Duration::from_secs(60);

/// The commands for labs.
#[derive(Debug, Subcommand)]
pub enum LabCommand {
    /// Start a cluster in namespaces or guests and stay until Ctrl-C (or leave it in the background)
    Up(UpOptions),
    /// End a lab
    Down {
        /// Name of the lab; may be left out when there is only one
        lab: Option<String>,
    },
    /// Run a command inside a server, `client` or `switch`
    Exec {
        /// Name of the lab; may be left out when there is only one
        #[arg(long)]
        lab: Option<String>,
        /// s1, s2, w, client or switch
        place: String,
        /// The command and its arguments
        #[arg(last = true, required = true)]
        command: Vec<String>,
    },
    /// List the labs of this machine
    List,
    /// Remove what dead labs left behind
    Clean,
}

/// Options of `testbed lab up`.
#[derive(Debug, clap::Args)]
pub struct UpOptions {
    /// mirror, pair, active-active, n-1, farm, farm-mirror, chain, seven, or the path of a topology file
    topology: String,
    /// Namespaces, LANs and directories only: no daemon is started
    #[arg(long)]
    bare: bool,
    /// Form the cluster, and leave the modules to you
    #[arg(long)]
    no_modules: bool,
    /// Start the module of mirror, pair or farm; in namespaces these three are empty otherwise
    #[arg(long, conflicts_with_all = ["bare", "no_modules"])]
    modules: bool,
    /// Leave it running in the background
    #[arg(long)]
    detach: bool,
    /// What the servers are
    #[arg(long, value_enum, default_value = "namespaces")]
    on: Platform,
    #[command(flatten)]
    guests: GuestOptions,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Platform {
    /// They share the kernel of this machine, and start in seconds
    Namespaces,
    /// Debian with its own systemd and the package, on the kernel of this machine
    Nspawn,
    /// Guests with kernels and disks of their own
    Qemu,
}

impl UpOptions {
    /// The topology, with the modules that are to run.
    fn topology(&self) -> anyhow::Result<Topology> {
        self.guests.check(self.on)?;
        let mut topology = Topology::load(&self.topology)?;
        // Scripts rely on these three to give an empty cluster.
        let is_plain = self.on == Platform::Namespaces
            && ["mirror", "pair", "farm"].contains(&self.topology.as_str());
        if self.bare || self.no_modules || (is_plain && !self.modules) {
            topology.modules.clear();
        }
        Ok(topology)
    }
}

/// Runs `testbed lab ...`.
///
/// # Errors
/// As each command says.
pub fn run(command: LabCommand) -> anyhow::Result<ExitCode> {
    match command {
        LabCommand::Up(options) if options.detach => up_detached(&options),
        LabCommand::Up(options) => up(&options),
        LabCommand::Down { lab } => down(lab.as_deref()),
        LabCommand::Exec {
            lab,
            place,
            command,
        } => exec(lab.as_deref(), &place, &command),
        LabCommand::List => list(),
        LabCommand::Clean => {
            let mut out = std::io::stdout();
            for name in clean::remove_dead_labs()? {
                writeln!(out, "removed {name}")?;
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn up_in_namespaces(topology: &Topology, is_bare: bool) -> anyhow::Result<Lab> {
    let mut lab = Lab::up(topology.shape())?;
    if !is_bare {
        let cluster = Cluster::form(lab)?;
        for module in &topology.modules {
            cluster.start_module(module, &cluster.write_module(topology, module)?)?;
        }
        lab = cluster.into_lab();
    }
    Ok(lab)
}

fn up(options: &UpOptions) -> anyhow::Result<ExitCode> {
    let topology = options.topology()?;
    let lab = match options.on {
        Platform::Namespaces => up_in_namespaces(&topology, options.bare)?,
        Platform::Nspawn | Platform::Qemu => {
            guests::up(topology.clone(), options.on, options.guests, options.bare)?
        }
    };
    let advice = match options.on {
        Platform::Namespaces => how_to_talk(&lab)?,
        Platform::Nspawn | Platform::Qemu => guests::how_to_talk(&lab)?,
    };
    let mut out = std::io::stdout();
    write!(out, "{advice}")?;
    let (testbed, id) = (files::program("testbed")?, lab.site().id());
    for module in &topology.modules {
        writeln!(
            out,
            "  {} lab exec --lab {id} client -- curl -s --noproxy '*' {}    # {}",
            testbed.display(),
            module.url(),
            module.name
        )?;
    }
    // The detached caller waits for this file.
    std::fs::write(lab.site().directory().join("ready"), "")?;
    wait_for_end()?;
    drop(lab);
    Ok(ExitCode::SUCCESS)
}

/// Text for people: how to reach a lab.
///
/// # Errors
/// Our own program cannot be found.
pub fn how_to_talk(lab: &Lab) -> anyhow::Result<String> {
    let testbed = files::program("testbed")?;
    let testbed = testbed.display();
    let id = lab.site().id();
    let server = lab.servers().first().context("a lab without servers")?;
    let skcli =
        files::program("skcli").map_or_else(|_| "skcli".to_owned(), |p| p.display().to_string());
    Ok(format!(
        "lab {id} is up in {directory}\n\
         \x20 {skcli} --root {root} cluster state\n\
         \x20 {testbed} lab exec --lab {id} {name} -- ip addr\n\
         \x20 {testbed} lab down {id}\n",
        directory = lab.site().directory().display(),
        root = server.root().display(),
        name = server.name(),
    ))
}

/// Blocks until SIGINT or SIGTERM.
///
/// # Errors
/// The signals cannot be watched.
pub fn wait_for_end() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        use tokio::signal::unix::{SignalKind, signal};
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        Ok(())
    })
}

fn up_detached(options: &UpOptions) -> anyhow::Result<ExitCode> {
    let modules = u32::try_from(options.topology()?.modules.len())?;
    let deadline = match options.on {
        Platform::Namespaces => UP_DEADLINE + MODULE_DEADLINE * modules,
        Platform::Nspawn | Platform::Qemu => GUESTS_DEADLINE,
    };
    std::fs::create_dir_all(files::base())?;
    // Two starts at once would otherwise print each other's ID.
    let log_path = files::base().join(format!("detached-{}.log", std::process::id()));
    let log = std::fs::File::create(&log_path)?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(
        std::env::args_os()
            .skip(1)
            .filter(|word| word != "--detach"),
    );
    // A session of its own: a closed terminal must not end the lab.
    let mut command = in_own_session(command);
    let mut child = command
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?;
    let id = format!("{}-0", child.id());
    let ready = files::base().join(&id).join("ready");
    let mut said = std::fs::File::open(&log_path)?;
    let came_up = wait::until("start of the lab", deadline, || {
        // Guests take minutes, so their progress is passed on. The lab starts whether or not anybody reads it.
        if options.on != Platform::Namespaces {
            let _ = std::io::copy(&mut said, &mut std::io::stdout());
        }
        if ready.exists() {
            return Ok(true);
        }
        match child.try_wait() {
            Ok(None) => Err("still starting".to_owned()),
            Ok(Some(_)) | Err(_) => Ok(false),
        }
    })?;
    let all = std::fs::read_to_string(&log_path)?;
    std::fs::remove_file(&log_path)?;
    ensure!(came_up, "the lab did not start: {}", all.trim());
    std::io::copy(&mut said, &mut std::io::stdout())?;
    Ok(ExitCode::SUCCESS)
}

fn in_own_session(command: Command) -> Command {
    use std::os::unix::process::CommandExt as _;
    let mut command = command;
    // A process group of its own keeps Ctrl-C of the caller's terminal away.
    command.process_group(0);
    command
}

struct FoundLab {
    name: String,
    directory: PathBuf,
}

fn find(name: Option<&str>) -> anyhow::Result<FoundLab> {
    let alive: Vec<FoundLab> = files::all()?
        .into_iter()
        .filter(|(lab, is_alive, _)| *is_alive && name.is_none_or(|wanted| wanted == lab))
        .map(|(name, _, directory)| FoundLab { name, directory })
        .collect();
    match (<[FoundLab; 1]>::try_from(alive), name) {
        (Ok([only]), _) => Ok(only),
        (Err(found), Some(name)) if found.is_empty() => {
            bail!("no lab {name}: see testbed lab list")
        }
        (Err(found), _) if found.is_empty() => bail!("no lab is up: testbed lab up mirror"),
        (Err(_), _) => bail!("several labs are up: name one, see testbed lab list"),
    }
}

/// The directory of the lab with this name, or of the only one.
pub(crate) fn directory_of(name: Option<&str>) -> anyhow::Result<PathBuf> {
    Ok(find(name)?.directory)
}

fn down(name: Option<&str>) -> anyhow::Result<ExitCode> {
    let found = find(name)?;
    let description = files::description(&found.directory)?;
    holder::kill(description.owner, Signal::TERM)?;
    wait::until("end of the lab", DOWN_DEADLINE, || {
        // A lab that is still starting dies without removing its files.
        clean::remove_dead_labs().map_err(|error| format!("{error:#}"))?;
        if found.directory.exists() {
            Err(format!("{} still exists", found.directory.display()))
        } else {
            Ok(())
        }
    })?;
    writeln!(std::io::stdout(), "lab {} is down", found.name)?;
    Ok(ExitCode::SUCCESS)
}

fn exec(name: Option<&str>, place: &str, command: &[String]) -> anyhow::Result<ExitCode> {
    let found = find(name)?;
    if guests::is_guest(&found.directory, place) {
        return guests::exec(&found.directory, place, command);
    }
    let description = files::description(&found.directory)?;
    let (_, pid) = description
        .pids
        .iter()
        .find(|(known, _)| known == place)
        .with_context(|| {
            let known: Vec<&str> = description.pids.iter().map(|(n, _)| n.as_str()).collect();
            format!(
                "no {place} with power in this lab: there are {}",
                known.join(", ")
            )
        })?;
    let group = cgroup::of(&found.name, place)?;
    let group = group.is_dir().then_some(group);
    holder::enter_and_run(&holder::Entering::plain(*pid, group, command.to_vec()))
}

fn list() -> anyhow::Result<ExitCode> {
    let mut out = std::io::stdout();
    for (name, is_alive, directory) in files::all()? {
        let what = match (is_alive, files::description(&directory)) {
            (false, _) => "dead: testbed lab clean".to_owned(),
            (true, Err(_)) => "starting".to_owned(),
            (true, Ok(description)) => {
                let places: Vec<String> = description
                    .pids
                    .iter()
                    .map(|(place, pid)| format!("{place} (pid {pid})"))
                    .collect();
                format!("{}: {}", description.topology, places.join(", "))
            }
        };
        writeln!(out, "{name}  {what}")?;
    }
    Ok(ExitCode::SUCCESS)
}
