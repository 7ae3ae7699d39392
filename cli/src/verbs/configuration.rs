//! `skcli module config`.

use crate::args::module::{Config, EarlierVersion};
use crate::author::author;
use crate::connection::{CONFIGURE_WAIT_S, DaemonClient, answer};
use crate::failure::Failure;
use crate::output::Output;
use crate::package;
use crate::render::{configuration as text, json};
use api::v1::{ConfigurationReply, ConfigurationRequest, ConfigureRequest};
use module::Package;
use std::path::PathBuf;

/// Shows the configuration in force, or puts a package or an earlier version in force.
pub(super) async fn config(
    args: &Config,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let (name, file) = args.get().map_err(usage)?;
    match (&file, args.restore) {
        (None, None) if args.dry_run => {
            return Err(usage(
                "--dry-run needs a package, or a version to restore".to_owned(),
            ));
        }
        (None, None) => return show(&name, args, daemon, output).await,
        (Some(_), Some(_)) => {
            return Err(usage(
                "give either a package or a version to restore, not both".to_owned(),
            ));
        }
        (Some(_), None) if args.history || args.export.is_some() => {
            return Err(usage(
                "--history and --export show the installed configuration, so they take no package"
                    .to_owned(),
            ));
        }
        (Some(_), None) | (None, Some(_)) => {}
    }
    let package = match file {
        Some(file) => package::read_checked(&file)?,
        None => Vec::new(),
    };
    let version = match args.restore {
        None => 0,
        Some(EarlierVersion::Entry(entry)) => entry,
        Some(EarlierVersion::Counted(number)) => entry_of(&name, number, daemon).await?,
    };
    let request = ConfigureRequest {
        module: name,
        package: package.into(),
        version,
        dry_run: args.dry_run,
        author: author(),
        replaces_hash: String::new(),
    };
    configure(request, daemon, output).await
}

/// The daemon takes a version by the entry of the log, which is the same on every server.
async fn entry_of(name: &str, number: u64, daemon: &DaemonClient) -> Result<u64, Failure> {
    let reply = in_force(name, daemon).await?;
    let found = reply.versions.iter().find(|each| each.number == number);
    found.map(|each| each.version).ok_or_else(|| {
        Failure::usage(
            format!("this server has no version v{number} of the configuration"),
            format!("skcli module config {name} --history"),
        )
    })
}

async fn in_force(name: &str, daemon: &DaemonClient) -> Result<ConfigurationReply, Failure> {
    let request = ConfigurationRequest {
        module: name.to_owned(),
        version: 0,
    };
    answer(0, daemon.module().await?.configuration(request)).await
}

fn usage(what: String) -> Failure {
    Failure::usage(what, "skcli module config --help")
}

async fn show(
    name: &str,
    args: &Config,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let reply = in_force(name, daemon).await?;
    if args.history {
        return output.answer(
            || json::versions(name, &reply),
            || text::versions(name, &reply),
        );
    }
    if let Some(to) = &args.export {
        package::unpack(&reply.package, to)?;
        return output.answer(|| json::exported(name, to), || text::exported(name, to));
    }
    let package = Package::read(&reply.package).map_err(|error| Failure::Package {
        file: PathBuf::from(name),
        error: Box::new(error),
    })?;
    output.answer(
        || json::configuration(name, &reply, &package),
        || text::shown(name, &reply, &package),
    )
}

async fn configure(
    request: ConfigureRequest,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let (name, is_dry_run) = (request.module.clone(), request.dry_run);
    let reply = answer(CONFIGURE_WAIT_S, daemon.module().await?.configure(request)).await?;
    output.module_change(&name, is_dry_run, &reply)
}
