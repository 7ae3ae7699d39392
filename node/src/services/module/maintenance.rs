//! The `Maintenance` service: planned work on a running cluster.

pub(in crate::services) mod adopt;
pub(super) mod backup;
pub(super) mod backup_run;
pub(in crate::services) mod documents;
mod module;
mod server;
mod timer;
mod updates;

use std::sync::Arc;
use std::time::Duration;

use api::plan::Line;
use api::v1::maintenance_server::{Maintenance, MaintenanceServer};
use api::v1::{
    AdoptRequest, BackupDetailsView, BackupRequest, ChangeReply, LeaseRequest, MaintenanceRequest,
    ModuleRequest, PackageUpdateRequest, UpgradeReply,
};
use consensus::state::{ClusterState, ModuleName, ServerId};
use tonic::{Request, Response, Status};

use crate::core::cluster::maintenance::{self, Window};
use crate::daemon::Daemon;
use crate::member::unix_ms;
use crate::modules::interventions;
use crate::services::rpc::refusal::Refusal;

const REASON_BYTES_MAX: usize = 200;
const DURATION_S_MAX: u64 = 30 * 86_400;
const WAIT_DEFAULT: Duration = Duration::from_secs(600);

type Reply<T = ChangeReply> = Result<Response<T>, Status>;

pub(crate) struct MaintenanceService {
    daemon: Arc<Daemon>,
    updates: Arc<updates::Tracker>,
}

impl MaintenanceService {
    pub(crate) fn server(daemon: Arc<Daemon>) -> MaintenanceServer<Self> {
        daemon.spawn_for_server(timer::run(Arc::clone(&daemon)));
        MaintenanceServer::new(Self {
            updates: updates::Tracker::start(&daemon),
            daemon,
        })
    }
}

#[tonic::async_trait]
impl Maintenance for MaintenanceService {
    async fn set_module(&self, request: Request<MaintenanceRequest>) -> Reply {
        Ok(Response::new(
            module::set(&self.daemon, request.get_ref()).await?,
        ))
    }

    async fn set_server(&self, request: Request<MaintenanceRequest>) -> Reply {
        Ok(Response::new(
            detached(server::set(Arc::clone(&self.daemon), request.into_inner())).await?,
        ))
    }

    async fn adopt(&self, request: Request<AdoptRequest>) -> Reply {
        Ok(Response::new(
            adopt::adopt(&self.daemon, request.get_ref()).await?,
        ))
    }

    async fn backup(&self, request: Request<BackupRequest>) -> Reply {
        Ok(Response::new(
            backup::backup(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn run_backup(&self, request: Request<ModuleRequest>) -> Reply {
        Ok(Response::new(
            backup::run(&self.daemon, request.get_ref(), None).await?,
        ))
    }

    async fn cancel_backup(&self, request: Request<ModuleRequest>) -> Reply {
        Ok(Response::new(
            backup::cancel(&self.daemon, request.get_ref()).await?,
        ))
    }

    async fn show_backup(&self, request: Request<ModuleRequest>) -> Reply<BackupDetailsView> {
        Ok(Response::new(
            backup::show(&self.daemon, &request.get_ref().module).await?,
        ))
    }

    async fn set_lease(&self, request: Request<LeaseRequest>) -> Reply<UpgradeReply> {
        Ok(Response::new(
            crate::services::cluster::upgrade::lease::begin(&self.daemon, request.into_inner())
                .await?,
        ))
    }

    async fn begin_package_update(&self, request: Request<PackageUpdateRequest>) -> Reply {
        if let Some(member) = self.daemon.member() {
            self.updates
                .on_hook(&member, request.get_ref().is_done)
                .await;
            tokio::spawn(async move {
                if interventions::package_update_ended(member.paths.root()).await {
                    member.updates.finished.notify_one();
                }
            });
        }
        Ok(Response::new(ChangeReply::empty(0)))
    }
}

/// Runs `work` to its end, even if the caller disconnects.
pub(super) async fn detached<T: Send + 'static>(
    work: impl Future<Output = Result<T, Refusal>> + Send + 'static,
) -> Result<T, Refusal> {
    tokio::spawn(Box::pin(work)).await.map_err(|_| {
        Refusal::unavailable("the command was interrupted", "the daemon is stopping")
            .next("skcli status")
    })?
}

/// Refuses to move a module that is in maintenance, because its application would not be started.
pub(in crate::services) fn refuse_module(
    state: &ClusterState,
    what: &str,
    module: &ModuleName,
) -> Result<(), Refusal> {
    maintenance::of_module(state, module, unix_ms()).map_or(Ok(()), |window| {
        Err(Refusal::not_now(
            what,
            format!("{module} is in maintenance ({})", window.summary()),
        )
        .next(format!("skcli module maintenance off {module}")))
    })
}

/// A change of roles would fail a running backup.
pub(super) fn refuse_backup(
    state: &ClusterState,
    what: &str,
    module: &consensus::state::Outline,
) -> Result<(), Refusal> {
    crate::core::cluster::backups::Backup::of(state, module.installation)
        .running()
        .map_or(Ok(()), |run| {
            let why = format!(
                "{} is backing up {}",
                state.name_of(run.server()),
                module.name
            );
            Err(Refusal::not_now(what, why).next(format!(
                "wait for it, or: skcli module backup {} --cancel",
                module.name
            )))
        })
}

pub(super) fn refuse_server(
    state: &ClusterState,
    what: &str,
    server: ServerId,
) -> Result<(), Refusal> {
    let name = state.name_of(server);
    match maintenance::blocks(state, server) {
        true => Err(Refusal::not_now(what, format!("{name} is in maintenance"))
            .next(format!("skcli node maintenance off {name}"))),
        false => Ok(()),
    }
}

/// Removes those that are in maintenance from the `servers` of a start, and refuses if none is left.
pub(super) fn limit_start(
    state: &ClusterState,
    what: &str,
    module: &ModuleName,
    servers: &mut Vec<ServerId>,
) -> Result<Vec<Line>, Refusal> {
    let skipped = Vec::from_iter(servers.extract_if(.., |it| maintenance::blocks(state, *it)));
    if let Some(server) = skipped.first().filter(|_| servers.is_empty()) {
        refuse_server(state, what, *server)?;
    }
    let held = maintenance::of_module(state, module, unix_ms()).map(|_| {
        format!("the application is not started before: skcli module maintenance off {module}")
    });
    let skipped = skipped
        .iter()
        .map(|it| format!("{} is in maintenance, and is skipped", state.name_of(*it)));
    Ok(skipped.chain(held).map(Line::notice).collect())
}

fn window_of(what: &str, request: &MaintenanceRequest) -> Result<Window, Refusal> {
    if request.reason.len() > REASON_BYTES_MAX || request.reason.contains(char::is_control) {
        return Err(Refusal::invalid(
            what,
            format!("the reason must be one line of at most {REASON_BYTES_MAX} bytes"),
        ));
    }
    if request.duration_s > if request.on { DURATION_S_MAX } else { 0 } {
        return Err(Refusal::invalid(
            what,
            "only `on` takes a duration, of at most 30 days",
        ));
    }
    let now = unix_ms();
    Ok(Window {
        author: request.author.clone(),
        reason: request.reason.clone(),
        since_unix_ms: now,
        until_unix_ms: (request.duration_s > 0).then(|| now + request.duration_s * 1000),
    })
}

fn wait_of(request: &MaintenanceRequest) -> Duration {
    match request.wait_s {
        0 => WAIT_DEFAULT,
        seconds => Duration::from_secs(seconds.min(DURATION_S_MAX)),
    }
}
