//! `skcli protect --farm`, and `unprotect` and `module match` for such a farm.
//!
//! The source keeps serving untouched until the application runs on all other servers, so an interrupted run can simply be repeated.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::plan::{Line, Plan};
use api::v1::{
    ChangeReply, InstallRequest, MatchRequest, ModuleRequest, ProtectRequest, UnprotectRequest,
};
use consensus::state::{MemberKind, ModuleName, Outline, ServerId, Wanted};
use module::{Mode, Package};
use protect::application::{Application, Reach};
use protect::discovery::AwaitStart;
use protect::fallback::EndReversal;
use protect::farm::MarkLoaded;
use protect::files::Choice;
use protect::guard::Release;
use protect::standby::{CheckStandby, OwnData, Vacate};

use super::adjustment::Adjustment;
use super::proposal::{self, WHAT};
use super::rollout::{self, Rollout};
use super::runner::{Runner, UNFINISHED};
use super::{joined, matching, module_request};
use crate::core::cluster::farm_source::FarmSource;
use crate::core::cluster::operation::{Operation, Step};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::control::wait::{Until, WaitGoal, wait_until};
use crate::services::module::control::{start, stop};
use crate::services::module::maintenance::is_up;
use crate::services::module::setup::{config, install};
use crate::services::rpc::lookup::{member_named, newest_state};
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

const START_DEADLINE: Duration = Duration::from_secs(300);
const STOP_WAIT_S: u64 = 900;

/// One command on one farm.
pub(super) struct Farm<'a> {
    pub(super) daemon: &'a Arc<Daemon>,
    pub(super) member: &'a Arc<Member>,
    pub(super) module: &'a ModuleName,
    pub(super) author: &'a str,
}

/// What changes on another server.
struct Target {
    adjustment: Adjustment,
    /// The directories that make way for links.
    renamed: Vec<OwnData>,
}

impl Farm<'_> {
    fn on(&self, server: ServerId) -> ModuleRequest {
        module_request(
            self.module.as_str(),
            self.author,
            &self.member.name_of(server),
        )
    }

    fn rollout(&self, package: &Package, source: ServerId) -> Rollout {
        let ends = (self.daemon, self.member);
        let mut rollout = Rollout::new(
            ends,
            self.module,
            package.configuration(),
            source,
            self.author,
        );
        (rollout.choice, rollout.is_confirmed) = (Choice::All, true);
        rollout
    }

    /// Sets the digest of the plan in `request`.
    pub(super) async fn protect(
        &self,
        request: &mut ProtectRequest,
        address: Option<IpAddr>,
    ) -> Result<Plan, Refusal> {
        let (member, me) = (self.member, self.member.id());
        let existing = newest_state(member, WHAT).await?.outline(self.module);
        if let Some(record) = &existing {
            self.require_same(record, request, address).await?;
            if self.has_run(record) {
                return self.resume(record, request.dry_run).await;
            }
        }
        let others = self.other_servers(request).await?;
        let found = proposal::discover(member, proposal::discovery_of(request)?).await?;
        let (bytes, package) = proposal::pack(&found, address)?;
        let digest = blake3::hash(
            format!("{:?}", (&found.units, found.replicated.keys(), &others)).as_bytes(),
        );
        proposal::require_approved(request, digest.to_string())?;
        let installation = InstallRequest {
            module: self.module.to_string(),
            package: bytes.into(),
            servers: [me]
                .iter()
                .chain(&others)
                .map(|it| member.name_of(*it))
                .collect(),
            makes_directories: false,
            dry_run: true,
            author: self.author.to_owned(),
        };
        let mut lines = Plan::from_iter(proposal::findings(&found, address, self.module.as_str()));
        lines.push(format!("source: {}; change settings and content there, and the other servers follow one at a time", member.name()));
        if existing.is_none() {
            proposal::require_free(member, &package).await?;
            install::install(self.daemon, installation.clone()).await?;
        }
        let (rollout, mut targets) = (self.rollout(&package, me), Vec::new());
        for server in others {
            targets.push(
                self.plan_target(&rollout, &found, server, &mut lines)
                    .await?,
            );
        }
        lines.push(Line::step(format!(
            "on {}, the application restarts last, as module {}",
            member.name(),
            self.module
        )));
        let risks = risks(&found, address);
        if request.dry_run {
            lines.push(Line::risk(
                "clients of this server's own address are disconnected during the restart",
            ));
            lines.extend(risks);
            return Ok(lines);
        }
        if let Some(record) = existing {
            self.remove(&record).await?;
        }
        install::install(
            self.daemon,
            InstallRequest {
                dry_run: false,
                ..installation
            },
        )
        .await?;
        if let Err(refusal) = Box::pin(self.start_all(&rollout, &found, targets)).await {
            if let Some(record) = newest_state(member, UNFINISHED).await?.outline(self.module) {
                // The units of the server that has failed may not start without Sidekick either.
                let _ = self.remove(&record).await;
            }
            let also = format!(
                "the application runs on {} as before; the other servers keep the copied files",
                member.name()
            );
            return Err(Refusal::failed("the farm was not created", refusal.why())
                .also(&also)
                .next(refusal.next_command()));
        }
        let servers = joined(
            member
                .state()
                .outline(self.module)
                .iter()
                .flat_map(|it| it.hosts())
                .map(|it| member.name_of(it)),
        );
        let mut lines = Plan::from_iter([
            format!(
                "the application runs on {servers} as module {}",
                self.module
            ),
            format!("change its settings and content on {}", member.name()),
        ]);
        lines.extend(address.map(|it| format!("point its clients to {it}")));
        lines.extend(risks);
        Ok(lines)
    }

    /// The source is the last server that `protect` marks as started.
    fn has_run(&self, record: &Outline) -> bool {
        let source = FarmSource::of(&self.member.state(), self.module);
        source.is_some_and(|it| {
            record.hosts().all(|host| it.matched.contains(&host)) || it.server != self.member.id()
        }) || record.wanted_on(self.member.id()) == Wanted::Started
    }

    async fn require_same(
        &self,
        record: &Outline,
        request: &ProtectRequest,
        address: Option<IpAddr>,
    ) -> Result<(), Refusal> {
        let package = config::read_package(self.member, WHAT, &record.package).await?;
        let known = package.configuration();
        if known.mode == Mode::Farm
            && request.units.iter().all(|it| known.units.has(it))
            && record.addresses == Vec::from_iter(address)
        {
            return Ok(());
        }
        let module = self.module;
        Err(Refusal::not_now(
            WHAT,
            format!("a module {module} exists, of another kind or with other units or addresses"),
        )
        .next(format!(
            "repeat the command with --name NAME, or after: skcli unprotect {module}"
        )))
    }

    async fn resume(&self, record: &Outline, dry_run: bool) -> Result<Plan, Refusal> {
        if record
            .hosts()
            .all(|it| record.wanted_on(it) == Wanted::Started)
        {
            return Ok(Plan::from_iter([format!(
                "the application is already protected as module {}",
                self.module
            )]));
        }
        let all = module_request(self.module.as_str(), self.author, "*");
        Ok(start::start(self.daemon, ModuleRequest { dry_run, ..all })
            .await?
            .into_plan())
    }

    async fn other_servers(&self, request: &ProtectRequest) -> Result<Vec<ServerId>, Refusal> {
        let (state, me) = (newest_state(self.member, WHAT).await?, self.member.id());
        let all = state
            .members
            .values()
            .filter(|it| it.kind == MemberKind::Server)
            .map(|it| it.id);
        let mut others = match &request.servers[..] {
            [] => Vec::from_iter(all),
            names => Result::from_iter(names.iter().map(|it| member_named(&state, WHAT, it)))?,
        };
        if !others.contains(&me) {
            return Err(Refusal::invalid(
                WHAT,
                format!("{} is not a server of the farm", self.member.name()),
            )
            .next("run the command on the server of the application, and name it in --servers"));
        }
        others.retain(|it| *it != me);
        match others.iter().find(|it| !is_up(&state, **it)) {
            _ if others.is_empty() => {
                Err(Refusal::not_now(WHAT, "a farm needs a second server")
                    .next("skcli cluster token"))
            }
            Some(down) => Err(
                Refusal::not_now(WHAT, format!("{} is down", state.name_of(*down)))
                    .next("repeat the command when it is up, or name the others with --servers"),
            ),
            None => Ok(others),
        }
    }

    async fn plan_target(
        &self,
        rollout: &Rollout,
        found: &Application,
        server: ServerId,
        lines: &mut Plan,
    ) -> Result<Target, Refusal> {
        let adjustment = rollout
            .plan_settings(server, found)
            .await
            .map_err(|it| Refusal::not_now(WHAT, it.why()).next(it.next_command()))?;
        let without_content = Application {
            replicated: [].into(),
            ..found.clone()
        };
        let renamed = task::run(self.member, server, WHAT, CheckStandby(without_content)).await?;
        let (name, content) = (
            &adjustment.target.name,
            rollout.copy_content(server, true).await?.0,
        );
        let steps = super::adjustment::renamings(name, &renamed)
            .chain(content)
            .chain(adjustment.steps());
        lines.extend(
            steps
                .chain([format!(
                    "on {name}, the units restart, and run only as part of the farm"
                )])
                .map(Line::step),
        );
        Ok(Target {
            adjustment,
            renamed,
        })
    }

    async fn start_all(
        &self,
        rollout: &Rollout,
        found: &Application,
        targets: Vec<Target>,
    ) -> Result<(), Refusal> {
        let (member, module, me) = (self.member, self.module.as_str(), self.member.id());
        let mut servers = Vec::new();
        let settings = rollout.observe(me).await?.settings;
        for Target {
            adjustment,
            renamed,
        } in targets
        {
            let server = adjustment.target.id;
            rollout.copy_content(server, false).await?;
            let vacate = Vacate {
                module: module.to_owned(),
                units: found.guarded.clone(),
                data: renamed,
            };
            task::run(member, server, WHAT, vacate).await?;
            adjustment
                .apply(member, WHAT, module, found.enabled.clone())
                .await?;
            self.start(server, found).await?;
            servers.push(server);
        }
        for server in servers.iter().copied().chain([me]) {
            let (module, settings) = (module.to_owned(), settings.clone());
            task::run(member, server, WHAT, MarkLoaded { module, settings }).await?;
        }
        rollout.record_source(&servers).await?;
        self.start(me, found).await
    }

    /// Fails at the first failure of the application, which the module would otherwise restart without end.
    async fn start(&self, server: ServerId, found: &Application) -> Result<(), Refusal> {
        let (daemon, member, name) = (self.daemon, self.member, self.member.name_of(server));
        start::start(daemon, self.on(server)).await?;
        let goal = WaitGoal {
            module: self.module,
            servers: &[server],
            until: Until::TakesPart,
        };
        let failed = async {
            loop {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let state = member.state();
                let record = state.outline(self.module)?;
                let report = crate::services::module::status::state::of_server(
                    daemon, member, &state, &record, server,
                )
                .await;
                if report.is_retrying {
                    return Some(report.detail);
                }
            }
        };
        let units = Vec::from_iter(found.units.iter().flat_map(|it| ["-u", it]));
        let log = format!(
            "journalctl -e {}    # on {name}",
            module::shell_words(&units)
        );
        tokio::select! {
            started = wait_until(daemon, member, goal, START_DEADLINE) => started?,
            Some(why) = failed => return Err(Refusal::failed(WHAT, format!("the application does not start on {name}: {why}")).next(log)),
        };
        match &task::run(member, server, WHAT, AwaitStart(found.clone())).await?[..] {
            [] => Ok(()),
            closed => Err(Refusal::failed(
                WHAT,
                format!(
                    "on {name}, the application has not opened these ports: {}",
                    joined(closed)
                ),
            )
            .next(log)),
        }
    }

    pub(super) async fn unprotect(
        &self,
        record: &Outline,
        request: &UnprotectRequest,
    ) -> Result<ChangeReply, Refusal> {
        let (state, module) = (self.member.state(), self.module);
        let package = config::read_package(self.member, WHAT, &record.package).await?;
        let units = &package.configuration().units;
        if units.is_empty() {
            return Err(super::unprotecting::no_units(module));
        }
        let (up, down): (Vec<_>, Vec<_>) = record.hosts().partition(|it| is_up(&state, *it));
        let steps = [
            format!(
                "on {}, these units run without Sidekick: {}",
                joined(up.iter().map(|it| state.name_of(*it))),
                joined(&units.names)
            ),
            format!("module {module} is uninstalled"),
        ];
        let mut lines = Plan::from_iter(steps.map(if request.dry_run {
            Line::step
        } else {
            Line::info
        }));
        lines.extend((!record.addresses.is_empty()).then(|| {
            Line::risk(format!(
                "no server has the address {} any more: point the clients to one of the servers",
                joined(&record.addresses)
            ))
        }));
        lines.extend(down.iter().map(|it| {
            Line::advice(format!("{} is down, so its units stay blocked; run there: skcli unprotect {module} --force", state.name_of(*it)))
        }));
        lines.push(Line::info(
            "remains: the settings and content on each server, which no longer follow",
        ));
        if request.dry_run {
            lines.push(Line::risk("the application restarts on each server"));
            return Ok(ChangeReply::new(lines, record.epoch.0));
        }
        lines.extend(self.remove(record).await?.map(Line::risk));
        Ok(ChangeReply::new(lines, 0))
    }

    /// Returns why the units do not start on a server.
    async fn remove(&self, record: &Outline) -> Result<Option<String>, Refusal> {
        let plan = Operation::new(
            "unprotect",
            self.author,
            self.member.id(),
            Some(record.installation),
            Step::UNPROTECT_FARM,
        );
        let mut runner = Runner::new(self.daemon, self.member, self.module, plan);
        runner.run(false).await?;
        Ok(runner.memory.start_failure)
    }

    /// The step [`Step::ReleaseFarm`]. Returns why the units do not start on a server.
    pub(super) async fn release(&self) -> Result<Option<String>, Refusal> {
        let state = newest_state(self.member, UNFINISHED).await?;
        let Some(record) = state.outline(self.module) else {
            return Ok(None);
        };
        let package = config::read_package(self.member, UNFINISHED, &record.package).await?;
        let mut failure = None;
        for server in std::collections::BTreeSet::from_iter(record.hosts()) {
            let is_up = is_up(&state, server);
            let wait_s = if is_up { STOP_WAIT_S } else { 0 };
            stop::stop(
                self.daemon,
                ModuleRequest {
                    wait_s,
                    ..self.on(server)
                },
            )
            .await?;
            let release = Release {
                module: self.module.to_string(),
                start: package.configuration().units.names.clone(),
                directories: Vec::new(),
            };
            if is_up && let Some(why) = task::run(self.member, server, UNFINISHED, release).await? {
                let why = format!(
                    "on {}, the units do not start without Sidekick: {why}",
                    state.name_of(server)
                );
                // The servers that still run would fail alike.
                if record.active.contains(&server)
                    && record
                        .hosts()
                        .any(|it| it > server && record.active.contains(&it))
                {
                    return Err(
                        Refusal::failed("the other servers stay in the farm", why).next(format!(
                            "skcli unprotect {}    # after fixing that",
                            self.module
                        )),
                    );
                }
                failure.get_or_insert(why);
            }
        }
        Ok(failure)
    }

    pub(super) async fn match_servers(
        &self,
        record: &Outline,
        request: &MatchRequest,
    ) -> Result<ChangeReply, Refusal> {
        let (member, module, state) = (self.member, self.module, self.member.state());
        let package = config::read_package(member, WHAT, &record.package).await?;
        if !package.configuration().matching.follows {
            return Err(Refusal::not_now(
                WHAT,
                format!("the farm {module} has no <match follow=\"on\">"),
            )
            .next(format!("skcli module config {module}")));
        }
        let known = FarmSource::of(&state, module).map(|it| it.server);
        let is_chosen = |it: &ServerId| {
            if request.from.is_empty() {
                known == Some(*it)
            } else {
                state.name_of(*it) == request.from
            }
        };
        let Some(source) = record.hosts().find(is_chosen) else {
            let why = format!(
                "name the server that has the right files: {}",
                joined(record.hosts().map(|it| state.name_of(it)))
            );
            return Err(Refusal::invalid(WHAT, why)
                .next(format!("skcli module match {module} --from SERVER")));
        };
        let mut rollout = self.rollout(&package, source);
        rollout.is_confirmed = !request.from.is_empty();
        if let choice @ Choice::Paths(_) = matching::choice_of(request)? {
            rollout.choice = choice;
            // The source of the farm passes the files on, as if they had been edited there.
            let targets = match known.filter(|server| *server != source) {
                Some(server) => vec![server],
                None => rollout.targets(),
            };
            let lines = self
                .copy_files(&rollout, &package, targets, request)
                .await?;
            return Ok(ChangeReply::new(lines, record.epoch.0));
        }
        // Otherwise it could run beside the source's own rollout.
        if source != member.id() {
            let name = state.name_of(source);
            return Err(Refusal::not_now(
                WHAT,
                format!("only {name} itself can copy its files to the other servers of {module}"),
            )
            .next(format!(
                "skcli module match {module} --from {name}    # on {name}"
            )));
        }
        let ours = rollout.observe(source).await?;
        rollout.require_complete(&ours)?;
        let chosen = (known != Some(source))
            .then(|| format!("{} is the source from now on", state.name_of(source)));
        let mut lines = Plan::default();
        if request.dry_run {
            let mut steps = Vec::from_iter(chosen);
            steps.extend((!ours.is_loaded).then(|| {
                format!(
                    "on {}, the application loads its settings",
                    state.name_of(source)
                )
            }));
            for target in rollout.targets() {
                let adjustment = rollout
                    .plan_settings(target, &Application::default())
                    .await?;
                lines.extend(adjustment.differences());
                steps.extend(rollout.copy_content(target, true).await?.0);
                steps.extend(adjustment.steps());
                let theirs = rollout.observe(target).await?;
                let is_behind = adjustment.has_files() || !theirs.is_loaded;
                steps.extend(is_behind.then(|| {
                    format!(
                        "on {}, the application loads the settings",
                        state.name_of(target)
                    )
                }));
            }
            lines.extend(steps.into_iter().map(Line::step));
        } else {
            // Servers that have run a farm without a source must not be held back by its first one.
            let started = Vec::from_iter(
                record
                    .hosts()
                    .filter(|it| known.is_none() && record.active.contains(it)),
            );
            rollout.record_source(&started).await?;
            let progress = Box::pin(rollout.run(&ours, true)).await;
            lines.extend(chosen.into_iter().chain(progress.steps));
            if let Some(refusal) = progress.obstacle {
                return Err(refusal.after(&lines));
            }
            for server in rollout.targets().into_iter().chain([source]) {
                task::run(
                    member,
                    server,
                    rollout::WHAT,
                    EndReversal(module.to_string()),
                )
                .await?;
            }
        }
        if lines.lines.is_empty() {
            lines.push(format!("the settings and content of {module} match"));
        }
        Ok(ChangeReply::new(lines, record.epoch.0))
    }

    /// `module match --file`. The next rollout makes the application load the settings.
    async fn copy_files(
        &self,
        rollout: &Rollout,
        package: &Package,
        targets: Vec<ServerId>,
        request: &MatchRequest,
    ) -> Result<Plan, Refusal> {
        let content = &package.configuration().matching.content;
        let (mut lines, module) = (Plan::default(), self.module.as_str());
        for target in targets {
            let adjustment = rollout
                .plan_settings(target, &Application::default())
                .await?;
            matching::require_covered(request, |path| {
                adjustment.covers(path) || content.iter().any(|top| path.starts_with(top))
            })?;
            let (mut steps, _) = rollout.copy_content(target, request.dry_run).await?;
            steps.extend(adjustment.steps());
            if request.dry_run {
                lines.extend(adjustment.differences());
                lines.extend(steps.into_iter().map(Line::step));
            } else {
                adjustment
                    .apply(self.member, rollout::WHAT, module, Vec::new())
                    .await?;
                lines.extend(steps);
            }
        }
        if lines.lines.is_empty() {
            lines.push("these files match".to_owned());
        }
        Ok(lines)
    }
}

fn risks(found: &Application, address: Option<IpAddr>) -> Vec<Line> {
    let bound = found.ports(address).into_iter().filter_map(|(port, reach)| match reach {
        Reach::Only(ip) => Some(format!("port {port} is open only at {ip}, so the farm does not serve it, and the application may not start elsewhere: make it listen on all addresses")),
        Reach::Everywhere | Reach::Loopback(_) => None,
    });
    found
        .risks
        .iter()
        .cloned()
        .chain(bound)
        .map(Line::risk)
        .collect()
}
