//! `skconsole`: the web console and the REST API of Sidekick. It runs without root, writes no file, and decides nothing about modules.
//!
//! A request passes `listener` (connections and TLS), `headers` (the policy of every answer) and `gate` (login, role and limits). Then a
//! handler in `routes` answers it from `picture` or `setup`, or with a call to `daemon`.
//!
//! Imports point one way. `app` joins the shared state and knows no handler; nothing that it holds knows `app`.

mod answers;
mod app;
mod availability;
mod change;
mod channel_states;
mod clock;
mod crypto;
mod daemon;
mod directory;
mod downloads;
mod extract;
mod fleet;
mod gate;
mod headers;
mod history;
mod listener;
mod login;
mod metrics;
mod notify;
mod openapi;
mod outbound;
mod outcome;
mod package;
mod pages;
mod picture;
mod problem;
mod quota;
mod routes;
mod session;
mod setup;
mod stream;
mod support;
mod text;

use anyhow::Context as _;
use app::App;
use axum::Router;
use axum::handler::Handler as _;
use axum::middleware::from_fn_with_state;
use clap::{CommandFactory as _, Parser};
use gate::Gate;
use pages::Pages;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

const CERTIFICATE_POLL: Duration = Duration::from_millis(100);
const WORKER_THREADS: usize = 2;
/// For passwords, packages and name lookups. Further work waits.
const BLOCKING_THREADS_MAX: usize = 32;

/// The web console and the REST API of Sidekick. `skcli console open` prints the link for the first login.
#[derive(Parser)]
#[command(name = "skconsole", version)]
struct Args {
    /// The root directory of the daemon
    #[arg(long, value_name = "DIR", default_value = "/")]
    root: PathBuf,
    /// The address and port for HTTPS
    #[arg(long, value_name = "ADDR", default_value = "[::]:9454")]
    listen: SocketAddr,
    /// Show the clusters listed in this file, or dial out to a console that shows this one
    #[arg(long, value_name = "FILE")]
    fleet: Option<PathBuf>,
    /// Serve the web page from this directory, for development
    #[arg(long, value_name = "DIR")]
    pages: Option<PathBuf>,
    /// Write a support file to standard output and exit; `skcli support` runs this with its socket
    #[arg(long, value_name = "SOCKET")]
    support: Option<PathBuf>,
    /// With --support: replace host names, user names and addresses with aliases
    #[arg(long, requires = "support")]
    hide_names: bool,
    /// Write the man page into this directory and exit, for packaging
    #[arg(long, value_name = "DIR", hide = true)]
    manual: Option<PathBuf>,
}

fn main() -> ExitCode {
    let args = Args::parse();
    if let Some(socket) = args.support.clone() {
        return write_support(&args, socket).map_or_else(
            |error| {
                eprintln!("{error:#}");
                ExitCode::FAILURE
            },
            |()| ExitCode::SUCCESS,
        );
    }
    start_log();
    match run(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

/// It opens no port, so root may run it. Standard error gets a line for each part that is missing.
fn write_support(args: &Args, socket: PathBuf) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKER_THREADS)
        .enable_all()
        .build()?;
    let making = support::once::make(&args.root, socket, args.hide_names);
    let (file, missing) = runtime.block_on(making)?;
    for line in missing {
        eprintln!("{line}");
    }
    let mut stdout = std::io::stdout();
    stdout.write_all(&file)?;
    Ok(stdout.flush()?)
}

fn run(args: Args) -> anyhow::Result<()> {
    if let Some(directory) = &args.manual {
        return Ok(clap_mangen::generate_to(Args::command(), directory)?);
    }
    anyhow::ensure!(
        !rustix::process::geteuid().is_root(),
        "skconsole does not run as root, because anyone on the network can connect to it; next: systemctl start sidekick-console"
    );
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKER_THREADS)
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .enable_all()
        .build();
    runtime
        .context("cannot start threads")?
        .block_on(serve(args))
}

async fn serve(args: Args) -> anyhow::Result<()> {
    let pages = Pages::new(args.pages).context("cannot read the directory of --pages")?;
    let fleet = args.fleet.as_deref().map(fleet::file::read).transpose()?;
    let app = App::start(args.root, pages, fleet.unwrap_or_default());
    tokio::select! {
        ended = listen(args.listen, Arc::clone(&app)) => ended,
        () = app.setup.until_witness() => {
            tracing::info!("skconsole exits, because a witness has no console");
            Ok(())
        }
    }
}

/// The port opens once there is a certificate.
async fn listen(address: SocketAddr, app: Arc<App>) -> anyhow::Result<()> {
    while app.setup.now().key_pem.is_empty() {
        tokio::time::sleep(CERTIFICATE_POLL).await;
    }
    let socket = listener::bind(address).with_context(|| {
        format!("cannot listen on {address} (--listen chooses another address)")
    })?;
    tracing::info!("listening on https://{}", socket.local_addr()?);
    if !app.fleet.is_alone {
        tokio::spawn(notify::run(Arc::clone(&app)));
    }
    listener::serve(socket, router(&app), app).await
}

fn router(app: &Arc<App>) -> Router {
    let (routes, described) = openapi::routes().split_for_parts();
    let gate = Arc::new(Gate::new(Arc::clone(app), openapi::rules(&described)));
    routes
        .route_layer(from_fn_with_state(Arc::clone(&gate), gate::check))
        .merge(gate::relay::routes(gate))
        .fallback_service(pages::serve.with_state(Arc::clone(&app.pages)))
        .with_state(Arc::clone(app))
}

/// `SIDEKICK_LOG` has the form `LEVEL,TARGET=LEVEL,...`, as for the daemon.
fn start_log() {
    let wanted = std::env::var("SIDEKICK_LOG")
        .ok()
        .and_then(|wanted| wanted.parse().ok());
    let filter = wanted.unwrap_or_else(|| {
        Targets::new()
            .with_default(tracing::Level::INFO)
            .with_target("rustls", None)
    });
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(false);
    tracing_subscriber::registry()
        .with(filter)
        .with(lines)
        .init();
}
