//! Maintenance modes, moved directories, backups, and the lease profile.

use crate::app::Routes;
use crate::change::Change;
use crate::daemon::{CHANGE_DEADLINE, answer, answer_within};
use crate::extract::JsonBody;
use crate::outcome::{Outcome, option};
use crate::problem::Problem;
use api::v1::{
    AdoptRequest, BackupDetailsView, BackupRequest, LeaseProfile, LeaseRequest, MaintenanceRequest,
    ModuleRequest, UpgradeRequest,
};
use axum::Json;
use axum::extract::Path;
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(module_maintenance))
        .routes(routes!(server_maintenance))
        .routes(routes!(adopt))
        .routes(routes!(show_backup, backup))
        .routes(routes!(run_backup))
        .routes(routes!(cancel_backup))
        .routes(routes!(lease))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MaintenanceOptions {
    on: bool,
    #[serde(default)]
    reason: String,
    /// Only for a module. 0: until it is turned off.
    #[serde(default)]
    duration_s: u64,
}

impl MaintenanceOptions {
    fn request(&self, change: &Change, name: &str) -> tonic::Request<MaintenanceRequest> {
        change.person.request(MaintenanceRequest {
            name: name.to_owned(),
            on: self.on,
            reason: self.reason.clone(),
            duration_s: self.duration_s,
            wait_s: 0,
            dry_run: change.is_dry_run,
            author: change.person.author(),
        })
    }

    async fn outcome(
        &self,
        change: &Change,
        [noun, name]: [&str; 2],
        call: impl Future<Output = Result<tonic::Response<api::v1::ChangeReply>, tonic::Status>> + Send,
    ) -> Result<Outcome, Problem> {
        let duration = seconds(self.duration_s);
        let words = vec![
            noun,
            "maintenance",
            if self.on { "on" } else { "off" },
            name,
        ];
        let command = [
            words,
            option("--reason", &self.reason),
            option("--for", &duration),
        ];
        change.outcome(&command.concat(), call).await
    }
}

fn seconds(count: u64) -> String {
    if count == 0 {
        String::new()
    } else {
        format!("{count}s")
    }
}

fn flag(name: &str, is_set: bool) -> Vec<&str> {
    Vec::from_iter(is_set.then_some(name))
}

/// Suspends or resumes the supervision of the application
#[utoipa::path(post, path = "/api/v1/modules/{module}/maintenance", security(("bearer" = ["Maintenance/SetModule"])), request_body = MaintenanceOptions)]
async fn module_maintenance(
    change: Change,
    Path(module): Path<String>,
    JsonBody(options): JsonBody<MaintenanceOptions>,
) -> Result<Outcome, Problem> {
    change.check_epoch(&module)?;
    let mut client = change.app.daemon.maintenance();
    let call = client.set_module(options.request(&change, &module));
    options.outcome(&change, ["module", &module], call).await
}

/// Takes a server out of service, or returns it
#[utoipa::path(post, path = "/api/v1/cluster/members/{member}/maintenance", security(("bearer" = ["Maintenance/SetServer"])), request_body = MaintenanceOptions)]
async fn server_maintenance(
    change: Change,
    Path(member): Path<String>,
    JsonBody(options): JsonBody<MaintenanceOptions>,
) -> Result<Outcome, Problem> {
    let mut client = change.app.daemon.maintenance();
    let call = client.set_server(options.request(&change, &member));
    options.outcome(&change, ["node", &member], call).await
}

#[derive(Deserialize, ToSchema, Default)]
#[serde(default, deny_unknown_fields)]
struct AdoptOptions {
    server: String,
    accept_differences: bool,
}

/// Makes a moved or restored directory the copy of its server; a dry run shows the comparison
#[utoipa::path(post, path = "/api/v1/modules/{module}/adopt", security(("bearer" = ["Maintenance/Adopt"])), request_body = AdoptOptions)]
async fn adopt(
    change: Change,
    Path(module): Path<String>,
    JsonBody(options): JsonBody<AdoptOptions>,
) -> Result<Outcome, Problem> {
    change.check_epoch(&module)?;
    let request = change.person.request(AdoptRequest {
        module: module.clone(),
        server: options.server.clone(),
        accept_differences: options.accept_differences,
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let words = [
        vec!["module", "adopt", &module],
        option("--server", &options.server),
        flag("--accept-differences", options.accept_differences),
    ];
    let mut client = change.app.daemon.maintenance();
    change.outcome(&words.concat(), client.adopt(request)).await
}

#[derive(Deserialize, ToSchema, Default)]
#[serde(default, deny_unknown_fields)]
struct BackupOptions {
    /// The program and its arguments. It runs as root, without a shell.
    command: Vec<String>,
    /// A cron expression, or `none`. Empty: run the command now.
    schedule: String,
    /// 0: four hours.
    timeout_s: u64,
    pause_replication: bool,
}

/// Starts or schedules a backup command; `backup` of the module shows the result
#[utoipa::path(post, path = "/api/v1/modules/{module}/backup", security(("bearer" = ["Maintenance/Backup"])), request_body = BackupOptions)]
async fn backup(
    change: Change,
    Path(module): Path<String>,
    JsonBody(options): JsonBody<BackupOptions>,
) -> Result<Outcome, Problem> {
    change.require_fresh()?;
    change.check_epoch(&module)?;
    let request = change.person.request(BackupRequest {
        module: module.clone(),
        command: options.command.clone(),
        schedule: options.schedule.clone(),
        timeout_s: options.timeout_s,
        pause_replication: options.pause_replication,
        wait: false,
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let timeout = seconds(options.timeout_s);
    let words = [
        vec!["module", "backup", &module],
        option("--schedule", &options.schedule),
        option("--timeout", &timeout),
        flag("--pause-replication", options.pause_replication),
        flag("--", !options.command.is_empty()),
        options.command.iter().map(String::as_str).collect(),
    ];
    let reply = answer(change.app.daemon.maintenance().backup(request)).await?;
    Ok(Outcome::new(reply, change.is_dry_run, &words.concat()))
}

pub(super) fn module_request(
    change: &Change,
    module: &str,
) -> Result<tonic::Request<ModuleRequest>, Problem> {
    change.check_epoch(module)?;
    Ok(change.person.request(ModuleRequest {
        module: module.to_owned(),
        dry_run: change.is_dry_run,
        author: change.person.author(),
        ..ModuleRequest::default()
    }))
}

/// The scheduled backup command, and the output of the last backup
#[utoipa::path(get, path = "/api/v1/modules/{module}/backup", security(("bearer" = ["Maintenance/ShowBackup"])), responses((status = 200, body = BackupDetailsView)))]
async fn show_backup(
    change: Change,
    Path(module): Path<String>,
) -> Result<Json<BackupDetailsView>, Problem> {
    answer(
        change
            .app
            .daemon
            .maintenance()
            .show_backup(module_request(&change, &module)?),
    )
    .await
    .map(Json)
}

/// Starts the scheduled backup command now
#[utoipa::path(post, path = "/api/v1/modules/{module}/backup/run", security(("bearer" = ["Maintenance/RunBackup"])))]
async fn run_backup(change: Change, Path(module): Path<String>) -> Result<Outcome, Problem> {
    let request = module_request(&change, &module)?;
    let reply = answer(change.app.daemon.maintenance().run_backup(request)).await?;
    let command = ["module", "backup", &module];
    Ok(Outcome::new(reply, change.is_dry_run, &command))
}

/// Cancels the running backup, or dismisses a failed one
#[utoipa::path(post, path = "/api/v1/modules/{module}/backup/cancel", security(("bearer" = ["Maintenance/CancelBackup"])))]
async fn cancel_backup(change: Change, Path(module): Path<String>) -> Result<Outcome, Problem> {
    let request = module_request(&change, &module)?;
    let command = ["module", "backup", &module, "--cancel"];
    let reply = answer(change.app.daemon.maintenance().cancel_backup(request)).await?;
    Ok(Outcome::new(reply, change.is_dry_run, &command))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct LeaseOptions {
    /// `fast`, `default` or `wide`.
    profile: String,
    #[serde(default)]
    accept_pause: bool,
}

/// Changes the lease profile by a rolling restart, whose steps appear as events
#[utoipa::path(post, path = "/api/v1/cluster/lease", security(("bearer" = ["Maintenance/SetLease"])), request_body = LeaseOptions)]
async fn lease(
    change: Change,
    JsonBody(options): JsonBody<LeaseOptions>,
) -> Result<Outcome, Problem> {
    let profile = match options.profile.as_str() {
        "fast" => LeaseProfile::Fast,
        "default" => LeaseProfile::Default,
        "wide" => LeaseProfile::Wide,
        _ => {
            return Err(Problem::invalid(
                "the lease profile was not changed",
                "`profile` must be fast, default or wide",
            ));
        }
    };
    let restart = UpgradeRequest {
        accept_pause: options.accept_pause,
        settle_s: 30,
        timeout_s: 300,
        dry_run: change.is_dry_run,
        ..UpgradeRequest::default()
    };
    let request = change.person.request(LeaseRequest {
        profile: profile.into(),
        restart: Some(restart),
        author: change.person.author(),
    });
    let reply = answer_within(
        CHANGE_DEADLINE,
        change.app.daemon.maintenance().set_lease(request),
    )
    .await?;
    let words = [
        vec!["cluster", "lease", &options.profile],
        flag("--accept-pause", options.accept_pause),
    ];
    Ok(Outcome::of_lines(
        reply
            .typed
            .unwrap_or_else(|| reply.lines.into_iter().collect()),
        change.is_dry_run,
        &words.concat(),
    ))
}
