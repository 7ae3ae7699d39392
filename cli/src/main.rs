//! `skcli`: the command line of Sidekick.
//!
//! It decides nothing: most verbs make one call of the administration API, over the unix socket of the daemon, and print
//! the reply. Each file imports only from files further up in this list:
//! * `platform`: what differs between Linux and Windows
//! * `args`: what an operator can type, with the help texts
//! * `failure`: each way to fail, with its exit code
//! * `render`: replies and failures as text and as JSON; pure functions
//! * `safekit`: the words of SafeKit, and the commands that they stand for
//! * `output`, `confirm`, `remote`, `connection`, `package`: the terminal, consoles, the daemon, and packages on the disk
//! * `verbs`: one function per verb

mod args;
mod author;
mod confirm;
mod connection;
mod failure;
mod output;
mod package;
#[cfg_attr(unix, path = "platform/unix.rs")]
#[cfg_attr(windows, path = "platform/windows.rs")]
mod platform;
mod remote;
mod render;
mod safekit;
mod verbs;

use args::calling::calling_module;
use args::farm::NodeVerb;
use args::{Args, Safekit, Verb};
use clap::{FromArgMatches as _, Parser};
use connection::DaemonClient;
use failure::Failure;
use output::Output;
use std::process::ExitCode;

fn main() -> ExitCode {
    let args = args::help::command()
        .try_get_matches_from(safekit::by_name(std::env::args_os()))
        .and_then(|matches| Args::from_arg_matches(&matches))
        .unwrap_or_else(|error| args::misplaced::with_hint(error).exit());
    let output = Output::new(args.json);
    let code = match run(&args, &output) {
        Ok(code) => code,
        Err(failure) if matches!(args.verb, Verb::Status { nagios: true, .. }) => {
            output.plugin_result(&render::nagios::of_failure(&failure))
        }
        Err(failure) => output.failure(&failure),
    };
    ExitCode::from(code)
}

fn run(args: &Args, output: &Output) -> Result<u8, Failure> {
    let names_daemon = args.root.is_some() || args.socket.is_some();
    let console = match &args.verb {
        Verb::Completions { .. }
        | Verb::Context { .. }
        | Verb::Safekit(_)
        | Verb::PackageHook { .. } => None,
        _ => remote::choose(&args.destination, names_daemon, output)?,
    };
    let daemon = DaemonClient::at(args.socket()).through(console);
    match &args.verb {
        Verb::Completions { shell, typed } => block_on(verbs::completions::completions(
            *shell, typed, &daemon, output,
        )),
        Verb::Manual { directory } => verbs::completions::manual(directory),
        Verb::Status { watch, nagios } => {
            block_on(verbs::status::status(*watch, *nagios, &daemon, output))
        }
        Verb::Apply(file) => block_on(verbs::apply::apply(file, &args.socket(), &daemon, output)),
        Verb::Protect(args) => block_on(verbs::protect::protect(args, &daemon, output)),
        Verb::Unprotect(args) => block_on(verbs::protect::unprotect(args, &daemon, output)),
        Verb::Export => block_on(verbs::apply::export::export(&daemon, output)),
        Verb::Cluster { verb } => block_on(verbs::cluster::run(verb, &daemon, output)),
        Verb::Module { verb } => block_on(verbs::module::run(verb, &daemon, output)),
        Verb::Farm { verb } => block_on(verbs::farm::run(verb, &daemon, output)),
        Verb::Node {
            verb: NodeVerb::Drain(drain),
        } => block_on(verbs::farm::drain(drain, &daemon, output)),
        Verb::Node {
            verb: NodeVerb::Maintenance(args),
        } => block_on(verbs::maintenance::server(args, &daemon, output)),
        Verb::PackageHook { done } => block_on(verbs::maintenance::package_hook(*done, &daemon)),
        Verb::Console { verb } => block_on(verbs::console::run(verb, &daemon, output)),
        Verb::Context { verb } => verbs::context::run(verb, &args.destination, output),
        Verb::Support(file) => block_on(verbs::support::run(file, &args.root(), &daemon, output)),
        Verb::Safekit(old) => run_safekit(old, args, output),
    }
}

/// Runs the command that words of SafeKit stand for. No such command begins with `safekit` again.
fn run_safekit(old: &Safekit, args: &Args, output: &Output) -> Result<u8, Failure> {
    let command = safekit::translate(&old.words, calling_module().as_deref())?;
    let typed = safekit::typed(&command);
    if old.dry_run {
        return output.answer(
            || render::json::planned(std::slice::from_ref(&typed)),
            || format!("{typed}\n"),
        );
    }
    output.hint(&format!("in Sidekick's own words: {typed}"));
    let words = ["skcli".to_owned()].into_iter().chain(command);
    let mut new = Args::parse_from(words);
    new.root.clone_from(&args.root);
    new.socket.clone_from(&args.socket);
    new.destination.clone_from(&args.destination);
    run(&new, output)
}

/// Runs on this thread alone, because `skcli` makes one call at a time.
fn block_on(verb: impl Future<Output = Result<u8, Failure>>) -> Result<u8, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime
        .map_err(Failure::io("start", "runtime"))?
        .block_on(verb)
}
