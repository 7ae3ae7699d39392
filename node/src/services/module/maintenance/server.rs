//! `skcli node maintenance on|off`. Either can be repeated after an interruption.

use std::sync::Arc;
use std::time::Duration;

use api::plan::{Line, Plan};
use api::v1::{ChangeReply, MaintenanceRequest, ModuleRequest};
use consensus::state::command::SetDrained;
use consensus::state::{ClusterState, Command, Note, Outline, ServerId, Wanted};

use super::documents::Editor;
use super::{wait_of, window_of};
use crate::core::cluster::maintenance::{self, JsonDocument, Maintenance, ServerWindow, Window};
use crate::core::cluster::upgrade;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::cluster::upgrade::check_readiness;
use crate::services::farm::drain::wait_for_last_connection;
use crate::services::module::control::wait::{Until, WaitGoal, wait_until};
use crate::services::module::control::{copy_check, start, stop, swap};
use crate::services::module::protection::module_request;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{member_named, require_member, state_for_change};
use crate::services::rpc::refusal::Refusal;

/// How long `off` waits for the cluster to notice a server that has just booted.
const REJOIN_MAX: Duration = Duration::from_secs(15);

struct Work<'a> {
    daemon: &'a Arc<Daemon>,
    member: &'a Arc<Member>,
    request: &'a MaintenanceRequest,
    what: &'static str,
    server: ServerId,
    name: String,
    plan: Plan,
}

pub(super) async fn set(
    daemon: Arc<Daemon>,
    request: MaintenanceRequest,
) -> Result<ChangeReply, Refusal> {
    let what = if request.on {
        "the server was not taken out of service"
    } else {
        "the server was not returned to service"
    };
    if request.duration_s > 0 {
        return Err(Refusal::invalid(
            what,
            "the maintenance of a server has no duration",
        ));
    }
    let (member, window) = (require_member(&daemon, what)?, window_of(what, &request)?);
    let mut state = state_for_change(&member, what).await?;
    let server = if request.name.is_empty() {
        member.id()
    } else {
        member_named(&state, what, &request.name)?
    };
    if !request.on && !state.is_up(server) {
        let mut applied = member.consensus.watch();
        let rejoined = applied.wait_for(|it| it.state.is_up(server));
        _ = tokio::time::timeout(REJOIN_MAX, rejoined).await;
        state = state_for_change(&member, what).await?;
    }
    let mut work = Work {
        daemon: &daemon,
        member: &member,
        request: &request,
        what,
        server,
        name: state.name_of(server),
        plan: Plan::default(),
    };
    let done = match Maintenance::of(&state).servers.get(&server.0) {
        _ if request.on => work.begin(&state, window).await,
        Some(recorded) => work.end(&state, recorded).await,
        None => {
            work.await_ready(format!("{} is not in maintenance", work.name))
                .await
        }
    };
    match done {
        Ok(()) => Ok(ChangeReply::new(work.plan, 0)),
        Err(refusal) if request.dry_run => Err(refusal),
        Err(refusal) => Err(refusal.after(&work.plan)),
    }
}

impl Work<'_> {
    async fn begin(&mut self, state: &ClusterState, window: Window) -> Result<(), Refusal> {
        let (server, name) = (self.server, self.name.clone());
        for module in self.started(state) {
            super::refuse_backup(state, self.what, &module)?;
        }
        self.check(state)?;
        let led = Vec::from_iter(
            self.started(state)
                .into_iter()
                .filter(|it| state.farm(&it.name).is_none() && it.active.contains(&server)),
        );
        let names = Vec::from_iter(led.iter().map(|it| it.name.clone()));
        if !names.is_empty() {
            self.plan
                .extend(check_readiness(self.member, state, &names, self.what).await?);
        }
        let switchovers = self.switch_over(&led, true).await?;
        let text = format!("{name} is in maintenance ({})", window.summary());
        if self.request.dry_run {
            self.plan.extend(switchovers);
            self.plan.extend(
                self.has_farms(state)
                    .then(|| Line::step(format!("{name} drains its farms"))),
            );
            self.plan.extend(
                self.started(state)
                    .iter()
                    .map(|it| Line::step(format!("{} stops on {name}", it.name))),
            );
            self.plan.push(Line::step(text));
        } else {
            self.record(state, window, &text).await?;
            // An `off` during the switchovers finds the record, and removing it cancels the rest.
            match self.switch_over(&led, false).await {
                Ok(done) => self.plan.extend(done),
                Err(refusal) => {
                    if !Maintenance::of(state).servers.contains_key(&server.0) {
                        self.remove_record().await?;
                    }
                    return Err(refusal);
                }
            }
            self.release().await?;
            self.plan.push(text);
        }
        if state.members.len() > 1 && state.voters() == [server].into() {
            self.plan.push(Line::risk(format!("{name} is the only voter: while it is off, the other server keeps serving but accepts no changes")));
        }
        self.plan.push(Line::risk(format!(
            "{name} cannot take over until: skcli node maintenance off {name}"
        )));
        Ok(())
    }

    async fn switch_over(&self, modules: &[Outline], dry_run: bool) -> Result<Plan, Refusal> {
        let mut plan = Plan::default();
        for module in modules {
            if !dry_run {
                self.unless_cancelled().await?;
            }
            let request = ModuleRequest {
                dry_run,
                expected_epoch: module.epoch.0,
                ..self.command(module)
            };
            let reply = swap::swap(self.daemon, request)
                .await
                .map_err(|it| if dry_run { it } else { it.after(&plan) })?;
            plan.extend(reply.into_plan());
        }
        Ok(plan)
    }

    async fn unless_cancelled(&self) -> Result<Arc<ClusterState>, Refusal> {
        let state = Some(state_for_change(self.member, self.what).await?)
            .filter(|it| maintenance::blocks(it, self.server));
        state.ok_or_else(|| {
            Refusal::not_now(self.what, "another command has turned the maintenance off")
                .next("skcli status")
        })
    }

    async fn remove_record(&self) -> Result<(), Refusal> {
        let note = Note::new(
            "server_maintenance_off",
            &[("server", &self.name)],
            format!("the maintenance of {} has ended", self.name),
        );
        self.edit(Some(note), |all| _ = all.servers.remove(&self.server.0))
            .await
    }

    /// Refuses if a module would be left without a server.
    fn check(&self, state: &ClusterState) -> Result<(), Refusal> {
        if upgrade::is_running(state) {
            return Err(Refusal::not_now(self.what, "an upgrade is running")
                .next("skcli cluster upgrade --follow"));
        }
        for module in self
            .started(state)
            .iter()
            .filter(|it| it.active.contains(&self.server))
        {
            let name = &module.name;
            let can_serve = |other: ServerId| match state.farm(name) {
                Some(farm) => farm.is_served_by(other) && !state.farms.drained.contains(&other),
                None => state
                    .modules
                    .get(name)
                    .is_some_and(|it| it.in_sync.contains(&other)),
            };
            if !module.hosts().any(|it| {
                it != self.server
                    && state.is_up(it)
                    && !maintenance::blocks(state, it)
                    && can_serve(it)
            }) {
                let next = format!(
                    "skcli status    # bring another server back; to accept an outage instead: skcli module stop {name} --all"
                );
                return Err(Refusal::not_now(
                    self.what,
                    format!("no other server is ready to run {name}"),
                )
                .next(next));
            }
        }
        Ok(())
    }

    async fn record(
        &self,
        state: &ClusterState,
        window: Window,
        text: &str,
    ) -> Result<(), Refusal> {
        let stopped = state.outlines().filter(|it| {
            it.is_on(self.server)
                && it.wanted_on(self.server) == Wanted::Stopped
                && self.runs_elsewhere(it)
        });
        let first = ServerWindow {
            name: self.name.clone(),
            stopped: stopped.map(|it| it.installation).collect(),
            was_drained: state.farms.drained.contains(&self.server),
            ..ServerWindow::default()
        };
        let note = Note::new(
            "server_maintenance_on",
            &[("server", &self.name), ("reason", &window.reason)],
            text.to_owned(),
        );
        self.edit(Some(note), |all| {
            let recorded = all
                .servers
                .entry(self.server.0)
                .or_insert_with(|| first.clone());
            (recorded.window, recorded.is_ending) = (window.clone(), false);
        })
        .await
    }

    async fn release(&mut self) -> Result<(), Refusal> {
        if self.has_farms(&*self.unless_cancelled().await?) {
            self.drain(true).await?;
            if wait_for_last_connection(self.member, self.server, wait_of(self.request).as_secs())
                .await
                .is_err()
            {
                self.plan.push(Line::notice(format!(
                    "the connections that were still open on {} are closed",
                    self.name
                )));
            }
        }
        // The other server may have failed, or entered maintenance, meanwhile.
        let state = self.unless_cancelled().await?;
        self.check(&state)?;
        for module in state.outlines().filter(|it| it.is_on(self.server)) {
            self.unless_cancelled().await?;
            let mut request = self.command(&module);
            request.wait_s *= u64::from(state.is_up(self.server));
            stop::stop(self.daemon, request).await?;
            self.plan
                .push(format!("module {}: stopped on {}", module.name, self.name));
        }
        Ok(())
    }

    async fn end(&mut self, state: &ClusterState, recorded: &ServerWindow) -> Result<(), Refusal> {
        let (server, name) = (self.server, self.name.clone());
        if !state.is_up(server) {
            return Err(Refusal::not_now(self.what, format!("{name} is down"))
                .next(format!("systemctl start sidekick    # on {name}")));
        }
        let here = state
            .outlines()
            .filter(|it| it.is_on(server) && it.wanted_on(server) == Wanted::Stopped);
        let (modules, others): (Vec<_>, Vec<_>) = here.partition(|it| {
            self.runs_elsewhere(it) && !recorded.stopped.contains(&it.installation)
        });
        for mirror in modules.iter().filter_map(|it| state.modules.get(&it.name)) {
            let checked =
                copy_check::require(self.daemon, self.member, mirror, server, self.what).await;
            checked.map_err(|it| it.next(format!("skcli module adopt {} --server {name}    # if the disk is new or the directory was moved", mirror.name)))?;
        }
        self.plan.extend(others.iter().map(|it| {
            Line::advice(format!(
                "{0} stays stopped on {name}; to start it: skcli module start {0} --all",
                it.name
            ))
        }));
        let text = format!("the maintenance of {name} has ended");
        if self.request.dry_run {
            self.plan.extend(
                modules
                    .iter()
                    .map(|it| Line::step(format!("{} starts on {name}", it.name))),
            );
            self.plan.extend([Line::step(text), Line::no_risk()]);
            return Ok(());
        }
        self.edit(None, |all| {
            _ = all
                .servers
                .entry(server.0)
                .and_modify(|it| it.is_ending = true)
        })
        .await?;
        for module in &modules {
            start::start(
                self.daemon,
                ModuleRequest {
                    wait_s: 0,
                    ..self.command(module)
                },
            )
            .await?;
        }
        if state.farms.drained.contains(&server) && !recorded.was_drained {
            self.drain(false).await?;
        }
        self.remove_record().await?;
        self.await_ready(text).await
    }

    async fn await_ready(&mut self, done: String) -> Result<(), Refusal> {
        self.plan.push(done);
        for module in self
            .started(&self.member.state())
            .iter()
            .filter(|_| !self.request.dry_run)
        {
            let state = self.member.state();
            if state
                .modules
                .get(&module.name)
                .is_some_and(|it| !it.in_sync.iter().any(|holder| state.is_up(*holder)))
            {
                self.plan.push(Line::risk(format!(
                    "{0} waits for the server with the newest copy: skcli module status {0}",
                    module.name
                )));
                continue;
            }
            let goal = WaitGoal {
                module: &module.name,
                servers: &[self.server],
                until: Until::TakesPart,
            };
            let states = wait_until(self.daemon, self.member, goal, wait_of(self.request)).await?;
            self.plan.extend(
                states
                    .iter()
                    .map(|it| format!("module {} on {it}", module.name)),
            );
        }
        Ok(())
    }

    fn started(&self, state: &ClusterState) -> Vec<Outline> {
        state
            .outlines()
            .filter(|it| it.wanted_on(self.server) == Wanted::Started)
            .collect()
    }

    fn runs_elsewhere(&self, module: &Outline) -> bool {
        module
            .hosts()
            .any(|it| it != self.server && module.wanted_on(it) == Wanted::Started)
    }

    fn has_farms(&self, state: &ClusterState) -> bool {
        state
            .farms
            .records
            .values()
            .any(|it| !it.is_light && it.servers.contains_key(&self.server))
    }

    fn command(&self, module: &Outline) -> ModuleRequest {
        ModuleRequest {
            wait_s: wait_of(self.request).as_secs(),
            ..module_request(module.name.as_str(), &self.request.author, &self.name)
        }
    }

    async fn drain(&self, is_drained: bool) -> Result<(), Refusal> {
        let mut change =
            VerbChange::new(self.member, self.what, &self.request.author, false).awaited();
        change
            .make(Command::SetDrained(SetDrained {
                server: self.server,
                is_drained,
            }))
            .await
    }

    async fn edit(
        &self,
        note: Option<Note>,
        edit: impl Fn(&mut Maintenance),
    ) -> Result<(), Refusal> {
        Editor::new(self.member, self.what, &self.request.author)
            .edit(note, edit)
            .await
            .map(drop)
    }
}
