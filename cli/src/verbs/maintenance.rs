//! Maintenance modes, moved directories and backups.

use crate::args::maintenance::{
    Adopt, Backup, FinishUpdate, ModuleMaintenance, ServerMaintenance, Switch,
};
use crate::args::module::Change;
use crate::author::author;
use crate::connection::{DaemonClient, answer};
use crate::failure::Failure;
use crate::output::Output;
use crate::render;
use api::v1::{
    AdoptRequest, BackupRequest, ChangeReply, MaintenanceRequest, ModuleRequest,
    PackageUpdateRequest,
};

/// The daemon limits each step of these commands itself.
const WAIT_S: u64 = 31 * 86_400;

fn author_of(change: &Change) -> String {
    change.by.clone().unwrap_or_else(author)
}

fn request(args: &Switch, name: String, dry_run: bool) -> MaintenanceRequest {
    MaintenanceRequest {
        name,
        on: args.switch == "on",
        reason: args.reason.clone().unwrap_or_default(),
        duration_s: 0,
        wait_s: args.wait,
        dry_run,
        author: author(),
    }
}

pub(super) async fn module(
    args: &ModuleMaintenance,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let (name, dry_run) = (args.change.name.get(), args.change.dry_run);
    let request = MaintenanceRequest {
        duration_s: args.duration.unwrap_or(0),
        author: author_of(&args.change),
        ..request(&args.switch, name.clone(), dry_run)
    };
    let reply = answer(
        args.switch.wait,
        daemon.maintenance().await?.set_module(request),
    )
    .await?;
    output.module_change(&name, dry_run, &reply)
}

pub(crate) async fn server(
    args: &ServerMaintenance,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let request = request(
        &args.switch,
        args.server.clone().unwrap_or_default(),
        args.dry_run,
    );
    if !args.dry_run {
        output.hint("this continues if you press Ctrl-C");
    }
    let reply = answer(WAIT_S, daemon.maintenance().await?.set_server(request)).await?;
    output.answer(
        || render::json::lines(args.dry_run, &reply),
        || render::module::change(args.dry_run, &reply),
    )
}

pub(super) async fn adopt(
    args: &Adopt,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let (name, dry_run) = (args.change.name.get(), args.change.dry_run);
    let request = AdoptRequest {
        module: name.clone(),
        server: args.server.clone().unwrap_or_default(),
        accept_differences: args.accept_differences,
        dry_run,
        author: author_of(&args.change),
    };
    let reply = answer(WAIT_S, daemon.maintenance().await?.adopt(request)).await?;
    output.module_change(&name, dry_run, &reply)
}

pub(super) async fn backup(
    args: &Backup,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let (name, dry_run) = (args.change.name.get(), args.change.dry_run);
    let named = ModuleRequest {
        module: name.clone(),
        dry_run,
        author: author_of(&args.change),
        wait_s: WAIT_S,
        ..ModuleRequest::default()
    };
    let mut client = daemon.maintenance().await?;
    if args.show {
        let details = answer(0, client.show_backup(named)).await?;
        return output.answer(
            || serde_json::to_value(&details).unwrap_or_default(),
            || render::backup::details(&details),
        );
    }
    if args.cancel {
        return output.module_change(
            &name,
            dry_run,
            &answer(0, client.cancel_backup(named)).await?,
        );
    }
    if args.schedule.is_none() && !dry_run {
        output.hint(&format!("the backup continues without this command; to stop it: skcli module backup {name} --cancel"));
    }
    let reply = if args.command.is_empty() && args.schedule.is_none() {
        answer(WAIT_S, client.run_backup(named)).await?
    } else {
        let request = BackupRequest {
            module: named.module,
            command: args.command.clone(),
            schedule: args.schedule.clone().unwrap_or_default(),
            timeout_s: args.timeout.unwrap_or(0),
            pause_replication: args.pause_replication,
            wait: true,
            dry_run,
            author: named.author,
        };
        answer(WAIT_S, client.backup(request)).await?
    };
    output.module_change(&name, dry_run, &reply)
}

/// Runs in this process, because package scripts may ask questions, and write through the daemon's mount.
pub(super) async fn finish_update(
    finish: &FinishUpdate,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let args = &finish.change;
    let name = args.name.get();
    let refused = |why: String, next_command: String| Failure::Refused {
        code: tonic::Code::FailedPrecondition,
        explained: Box::new(api::v1::Explained {
            what: "the update was not finished".to_owned(),
            why,
            next_command,
            ..Default::default()
        }),
    };
    // The daemon refuses an unknown module.
    let request = api::v1::ConfigurationRequest {
        module: name.clone(),
        ..Default::default()
    };
    answer(0, daemon.module().await?.configuration(request)).await?;
    #[cfg(unix)]
    if let Some(root) = daemon
        .socket()
        .ancestors()
        .nth(3)
        .filter(|_| daemon.console().is_none())
    {
        let explained = |it: protect::Error| refused(it.why, it.next);
        let plan =
            protect::updates::Finish::plan(root, &name, &finish.data_version).map_err(explained)?;
        let lines = plan.as_ref().map(|it| it.lines()).unwrap_or_default();
        if let Some(plan) = plan.filter(|_| !args.dry_run) {
            // The daemon then tells the other server that the data may change, until the lock of dpkg is released.
            package_hook(false, daemon).await?;
            package_hook(true, daemon).await?;
            plan.run().map_err(explained)?;
        }
        let reply = match (lines.is_empty(), args.dry_run) {
            (true, _) => ChangeReply::new(
                [format!(
                    "nothing to do: this server has no unfinished update of {name}"
                )],
                0,
            ),
            (false, true) => ChangeReply::new(
                api::plan::simple(
                    lines.join("; "),
                    "the scripts of the packages may restart the application",
                ),
                0,
            ),
            (false, false) => ChangeReply::new(lines, 0),
        };
        return output.module_change(&name, args.dry_run, &reply);
    }
    Err(refused(
        "it runs package scripts, so it works only on the server itself".to_owned(),
        format!("skcli module finish-update {name}    # on the primary"),
    ))
}

pub(crate) async fn package_hook(is_done: bool, daemon: &DaemonClient) -> Result<u8, Failure> {
    answer(
        0,
        daemon
            .maintenance()
            .await?
            .begin_package_update(PackageUpdateRequest { is_done }),
    )
    .await
    .map(|_| 0)
}
