//! Applications that already run on the server of this console.

use crate::app::Routes;
use crate::change::Change;
use crate::daemon::{CHANGE_DEADLINE, answer, answer_within};
use crate::extract::JsonBody;
use crate::outcome::{Outcome, option};
use crate::problem::Problem;
use api::v1::{
    AddPathsRequest, CoverageRequest, CoverageView, ListServicesRequest, MatchRequest,
    ProtectRequest, RestoreFilesRequest, SavedRequest, SavedView, ServicesView, UnprotectRequest,
};
use axum::Json;
use axum::extract::Path;
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(services))
        .routes(routes!(protect))
        .routes(routes!(unprotect))
        .routes(routes!(match_servers))
        .routes(routes!(saved))
        .routes(routes!(restore_files))
        .routes(routes!(coverage))
        .routes(routes!(add_paths))
        .routes(routes!(cancel_move))
}

/// The unprotected services on this server
#[utoipa::path(get, path = "/api/v1/services", security(("bearer" = ["Protection/ListServices"])),
    responses((status = 200, body = ServicesView)))]
async fn services(Change { app, person, .. }: Change) -> Result<Json<ServicesView>, Problem> {
    answer(
        app.daemon
            .protection()
            .list_services(person.request(ListServicesRequest {})),
    )
    .await
    .map(Json)
}

/// The options of `skcli protect`.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct ProtectOptions {
    units: Vec<String>,
    /// Compose projects, instead of units or besides them.
    compose: Vec<String>,
    /// A guest of libvirt, instead of units and an address.
    vm: String,
    /// This server as a system container, instead of units.
    whole_server: bool,
    /// The virtual IP, or `none`.
    address: String,
    name: String,
    standby: String,
    directories: Vec<String>,
    files: Vec<String>,
    local: Vec<String>,
    without: Vec<String>,
    no_data: bool,
    /// Runs the units on all servers, or on `servers`.
    farm: bool,
    servers: Vec<String>,
    replace_standby: bool,
    host_name: Option<bool>,
    logins: Option<bool>,
    /// A URL or a command that succeeds only while the application works.
    test: String,
    /// Text that its response or output must contain.
    expect: String,
    /// From the dry run. Another plan is refused.
    plan_digest: String,
}

/// Protects services that run on this server, with their data in place
#[utoipa::path(post, path = "/api/v1/services/protect", security(("bearer" = ["Protection/Protect"])), request_body = ProtectOptions)]
async fn protect(
    change: Change,
    JsonBody(options): JsonBody<ProtectOptions>,
) -> Result<Outcome, Problem> {
    change.require_fresh()?;
    let request = ProtectRequest {
        module: options.name,
        units: options.units,
        vm: options.vm,
        whole_server: options.whole_server,
        compose: options.compose,
        address: options.address,
        standby: options.standby,
        directories: options.directories,
        files: options.files,
        local: options.local,
        without: options.without,
        no_data: options.no_data,
        farm: options.farm,
        servers: options.servers,
        replace_standby: options.replace_standby,
        host_name: options.host_name,
        logins: options.logins,
        test: options.test,
        expect: options.expect,
        plan_digest: options.plan_digest,
        dry_run: change.is_dry_run,
        author: change.person.author(),
    };
    let mut client = change.app.daemon.protection();
    let call = client.protect(change.person.request(request.clone()));
    let reply = answer_within(CHANGE_DEADLINE, call).await?;
    let mut outcome = Outcome::new(
        reply.change.unwrap_or_default(),
        change.is_dry_run,
        &request.command(),
    );
    if let Outcome::Plan(plan) = &mut outcome {
        plan.plan_digest = Some(reply.plan_digest);
    }
    Ok(outcome)
}

/// Runs the application without Sidekick again, and uninstalls its module
#[utoipa::path(post, path = "/api/v1/modules/{module}/unprotect", security(("bearer" = ["Protection/Unprotect"])))]
async fn unprotect(change: Change, Path(module): Path<String>) -> Result<Outcome, Problem> {
    change.check_epoch(&module)?;
    let request = UnprotectRequest {
        module: module.clone(),
        force: false,
        dry_run: change.is_dry_run,
        author: change.person.author(),
    };
    let request = change.person.request(request);
    let mut client = change.app.daemon.protection();
    change
        .outcome(&["unprotect", &module], client.unprotect(request))
        .await
}

/// Cancels the switchover of a virtual machine whose memory is still being transferred
#[utoipa::path(post, path = "/api/v1/modules/{module}/cancel-move", security(("bearer" = ["Protection/CancelMove"])))]
async fn cancel_move(change: Change, Path(module): Path<String>) -> Result<Outcome, Problem> {
    let request = super::maintenance::module_request(&change, &module)?;
    let command = ["module", "switchover", &module, "--cancel"];
    let reply = answer(change.app.daemon.protection().cancel_move(request)).await?;
    Ok(Outcome::new(reply, change.is_dry_run, &command))
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct MatchOptions {
    /// The server whose files are copied. The default is the primary.
    from: String,
    /// With `from`: only these paths are copied.
    files: Vec<String>,
    /// Copies the settings of the host that the application depends on, instead of its files.
    host_settings: bool,
}

/// Copies configuration files and aligns accounts; a dry run shows the differences
#[utoipa::path(post, path = "/api/v1/modules/{module}/match", security(("bearer" = ["Protection/MatchServers"])), request_body = MatchOptions)]
async fn match_servers(
    change: Change,
    Path(module): Path<String>,
    JsonBody(options): JsonBody<MatchOptions>,
) -> Result<Outcome, Problem> {
    change.require_fresh()?;
    change.check_epoch(&module)?;
    let request = MatchRequest {
        module: module.clone(),
        from: options.from.clone(),
        host: options.host_settings,
        files: options.files.clone(),
        dry_run: change.is_dry_run,
        author: change.person.author(),
    };
    let request = change.person.request(request);
    let command = [
        vec!["module", "match", &module],
        option("--from", &options.from),
        Vec::from_iter(options.host_settings.then_some("--host-settings")),
        file_options(&options.files),
    ]
    .concat();
    let mut client = change.app.daemon.protection();
    change
        .outcome(&command, client.match_servers(request))
        .await
}

fn file_options(files: &[String]) -> Vec<&str> {
    files.iter().flat_map(|file| ["--file", file]).collect()
}

/// The files that copies of settings, content and logins have replaced or removed
#[utoipa::path(get, path = "/api/v1/modules/{module}/saved", security(("bearer" = ["Protection/ListSaved"])),
    responses((status = 200, body = SavedView)))]
async fn saved(
    Change { app, person, .. }: Change,
    Path(module): Path<String>,
) -> Result<Json<SavedView>, Problem> {
    let request = person.request(SavedRequest {
        module,
        files: Vec::new(),
    });
    answer_within(CHANGE_DEADLINE, app.daemon.protection().list_saved(request))
        .await
        .map(Json)
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct RestoreFilesOptions {
    /// The name of the saved set.
    set: String,
    /// The server that has saved it. The default is this one.
    server: String,
    /// Only these paths are restored. The default is all.
    files: Vec<String>,
}

/// Puts saved files back on one server, and saves those that they replace
#[utoipa::path(post, path = "/api/v1/modules/{module}/restore-files", security(("bearer" = ["Protection/RestoreFiles"])), request_body = RestoreFilesOptions)]
async fn restore_files(
    change: Change,
    Path(module): Path<String>,
    JsonBody(options): JsonBody<RestoreFilesOptions>,
) -> Result<Outcome, Problem> {
    change.require_fresh()?;
    change.check_epoch(&module)?;
    let request = change.person.request(RestoreFilesRequest {
        module: module.clone(),
        set: options.set.clone(),
        server: options.server.clone(),
        files: options.files.clone(),
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let mut client = change.app.daemon.protection();
    let reply = answer_within(CHANGE_DEADLINE, client.restore_files(request)).await?;
    let command = [
        vec!["module", "restore-files", &module, "--set", &options.set],
        option("--server", &options.server),
        file_options(&options.files),
    ];
    Ok(Outcome::new(reply, change.is_dry_run, &command.concat()))
}

/// What a mirror protects, and the files of its primary that the standby lacks
#[utoipa::path(get, path = "/api/v1/modules/{module}/coverage", security(("bearer" = ["Protection/Coverage"])),
    responses((status = 200, body = CoverageView)))]
async fn coverage(
    Change { app, person, .. }: Change,
    Path(module): Path<String>,
) -> Result<Json<CoverageView>, Problem> {
    answer_within(
        CHANGE_DEADLINE,
        app.daemon
            .protection()
            .coverage(person.request(CoverageRequest { module })),
    )
    .await
    .map(Json)
}

/// The options of `skcli module add`.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct PathOptions {
    directories: Vec<String>,
    files: Vec<String>,
    local: Vec<String>,
    logins: bool,
    units: Vec<String>,
    compose: Vec<String>,
    /// Directories that are no longer to be replicated.
    dropped: Vec<String>,
    /// Replaces the module's test; `none` removes it.
    test: String,
    expect: String,
}

/// Adds units, projects, paths or a test to a module; a unit, project or directory restarts the application
#[utoipa::path(post, path = "/api/v1/modules/{module}/paths", security(("bearer" = ["Protection/AddPaths"])), request_body = PathOptions)]
async fn add_paths(
    change: Change,
    Path(module): Path<String>,
    JsonBody(options): JsonBody<PathOptions>,
) -> Result<Outcome, Problem> {
    change.require_fresh()?;
    change.check_epoch(&module)?;
    let PathOptions {
        directories,
        files,
        local,
        logins,
        units,
        compose,
        dropped,
        test,
        expect,
    } = options;
    let request = AddPathsRequest {
        module,
        directories,
        files,
        local,
        logins,
        units,
        compose,
        dropped,
        test,
        expect,
        dry_run: change.is_dry_run,
        author: change.person.author(),
    };
    let mut command = vec!["module", "add", &request.module];
    for (name, paths) in [
        ("--unit", &request.units),
        ("--compose", &request.compose),
        ("--dir", &request.directories),
        ("--drop", &request.dropped),
        ("--file", &request.files),
        ("--local", &request.local),
    ] {
        command.extend(paths.iter().flat_map(|it| option(name, it)));
    }
    command.extend(
        [
            option("--test", &request.test),
            option("--expect", &request.expect),
        ]
        .concat(),
    );
    command.extend(logins.then_some("--logins"));
    let mut client = change.app.daemon.protection();
    let call = client.add_paths(change.person.request(request.clone()));
    change.outcome(&command, call).await
}
