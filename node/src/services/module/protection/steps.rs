//! Performs the steps of a stored plan. Each can be repeated.

use std::sync::Arc;
use std::time::Duration;

use api::plan::Line;
use api::v1::{MatchRequest, ModuleRequest};
use consensus::state::{MirrorRecord, ServerId};
use protect::accounts::Renumber;
use protect::compose::Stack;
use protect::compose::lifecycle::{AdoptStack, ReleaseStack};
use protect::discovery::AwaitStart;
use protect::guard::Release;
use protect::guest::Guest;
use protect::guest::adoption::{AdoptGuest, ReleaseGuest};
use protect::logins::Occasion;
use protect::standby::Vacate;

use super::adjustment::replicated_on;
use super::matching::Caller;
use super::proposal::Proposal;
use super::runner::{Runner, UNFINISHED};
use super::{containers, joined, logins, matching, module_request};
use crate::core::cluster::operation::Step;
use crate::services::module::control::wait::{Until, WaitGoal, wait_until};
use crate::services::module::control::{copy_check, prim, stop};
use crate::services::module::maintenance::is_up;
use crate::services::module::setup::{config, install, uninstall};
use crate::services::rpc::lookup::newest_mirror;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

/// The units have their own timeouts for stopping and starting.
const RESTART_DEADLINE: Duration = Duration::from_secs(1800);
/// In addition to `stoptimeout`.
const STOP_WAIT_S: u64 = 600;

impl Runner {
    pub(super) async fn perform(&mut self, step: Step, is_resumed: bool) -> Result<(), Refusal> {
        if let Some(proposal) = self.memory.proposal.take_if(|_| step == Step::Prepare) {
            self.memory.application = Some(proposal.application.clone());
            return self.prepare(proposal).await;
        }
        if let Some(installation) = self.memory.installation.take_if(|_| step == Step::Prepare) {
            return install::install(&self.daemon, installation).await.map(drop);
        }
        let (daemon, member, server) = (&self.daemon, &self.member, self.plan.server);
        if step == Step::ReleaseFarm {
            let farm = super::farms::Farm {
                daemon,
                member,
                module: &self.module,
                author: &self.plan.author,
            };
            self.memory.start_failure = Box::pin(farm.release()).await?;
            return Ok(());
        }
        if step == Step::Uninstall {
            return uninstall::uninstall(daemon, self.on(server))
                .await
                .map(drop);
        }
        let (_, record) = newest_mirror(member, UNFINISHED, self.module.as_str()).await?;
        let package = config::read_package(member, UNFINISHED, &record.package).await?;
        let (units, module) = (&package.configuration().units, self.module.to_string());
        let guest = Guest::of(&module, package.configuration());
        let stack = Stack::of(&module, package.configuration());
        match (step, record.peer_of(server)) {
            (Step::Promote, _) => _ = prim::prim(daemon, self.on(server)).await?,
            (Step::Adopt, _) => {
                if let Some(guest) = guest.filter(|_| record.in_sync.is_empty()) {
                    task::run(member, server, UNFINISHED, AdoptGuest { guest, is_resumed }).await?;
                    prim::prim(daemon, self.on(server)).await?;
                }
            }
            (Step::AwaitStart, _) => self.await_start(guest.is_some() && !is_resumed).await?,
            (Step::StartPeer, Some(peer)) => _ = prim::second(daemon, self.on(peer)).await?,
            (Step::BlockPeer, Some(peer)) => self.block(&record, peer, units.names.clone()).await,
            // It may be dead, so nothing waits for it.
            (Step::StopPeer, Some(peer)) => _ = stop::stop(daemon, self.on(peer)).await?,
            // No server has run the application as a module.
            (Step::Stop, _) if record.in_sync.is_empty() => {
                _ = stop::stop(daemon, self.on(server)).await?
            }
            (Step::Release, _) if record.in_sync.is_empty() && guest.is_none() => {}
            (Step::Stop, _) => {
                let wait_s = STOP_WAIT_S + units.stop_timeout.as_secs();
                stop::stop(
                    daemon,
                    ModuleRequest {
                        wait_s,
                        ..self.on(server)
                    },
                )
                .await?;
            }
            (Step::Release, _) => {
                // The server may have booted without its data disk.
                let has_run = !record.in_sync.is_empty();
                if is_resumed && has_run {
                    copy_check::require(daemon, member, &record, server, UNFINISHED).await?;
                }
                let release = Release {
                    module,
                    start: units.names.clone(),
                    directories: record.directories.iter().map(Into::into).collect(),
                };
                self.memory.start_failure = task::run(member, server, UNFINISHED, release).await?;
                if let Some(stack) = stack
                    && let Some(why) =
                        task::run(member, server, UNFINISHED, ReleaseStack(stack)).await?
                {
                    self.memory.start_failure = Some(why);
                }
                if let Some(guest) = guest
                    && let Some(why) =
                        task::run(member, server, UNFINISHED, ReleaseGuest { guest, has_run })
                            .await?
                {
                    self.memory.start_failure = Some(why);
                }
            }
            (Step::Match, Some(peer)) => {
                let request = MatchRequest {
                    module,
                    from: member.name_of(peer),
                    author: self.plan.author.clone(),
                    ..MatchRequest::default()
                };
                self.memory.lines = matching::run(Arc::clone(daemon), request, Caller::Join)
                    .await?
                    .into_plan();
            }
            (Step::StartPeer | Step::BlockPeer | Step::StopPeer | Step::Match, None)
            | (Step::Prepare | Step::ReleaseFarm | Step::Uninstall | Step::Unknown, _) => {}
        }
        Ok(())
    }

    fn on(&self, server: ServerId) -> ModuleRequest {
        module_request(
            self.module.as_str(),
            &self.plan.author,
            &self.member.name_of(server),
        )
    }

    async fn prepare(&self, proposal: Proposal) -> Result<(), Refusal> {
        let (member, module) = (&self.member, self.module.as_str());
        tracing::info!(module, author = self.plan.author, steps = ?proposal.standby_steps(), "protecting an application");
        let (application, adjustment) = (proposal.application, proposal.adjustment);
        let vacate = Vacate {
            module: module.to_owned(),
            units: application.guarded,
            data: proposal.standby_data,
        };
        let moves = adjustment.accounts.on_primary.iter();
        let renumber = Renumber {
            rounds: vec![moves.map(|it| it.0.clone()).collect()],
            units: application.units,
            skipped: replicated_on(member, member.id()),
        };
        let servers = [member.id(), adjustment.target.id];
        let stack = proposal.containers.map(|it| it.0);
        task::run(member, adjustment.target.id, UNFINISHED, vacate).await?;
        if let Some(stack) = stack.clone() {
            containers::supply(
                member,
                adjustment.target.id,
                UNFINISHED,
                stack,
                application.needs,
            )
            .await?;
        }
        adjustment
            .apply(member, UNFINISHED, module, application.enabled)
            .await?;
        task::run(member, member.id(), UNFINISHED, renumber).await?;
        if application.matching.has_logins {
            logins::copy(member, servers, Occasion::Start).await?;
        }
        if let Some(stack) = stack {
            task::run(member, member.id(), UNFINISHED, AdoptStack(stack)).await?;
        }
        install::install(&self.daemon, proposal.installation)
            .await
            .map(drop)
    }

    /// Fails at the first problem, because the application is down meanwhile. After a boot, a problem may pass, so a resumed plan waits.
    async fn await_start(&mut self, is_new_guest: bool) -> Result<(), Refusal> {
        let (daemon, member) = (&self.daemon, &self.member);
        let application = self.memory.application.take();
        let is_strict = is_new_guest || application.is_some();
        let goal = WaitGoal {
            module: &self.module,
            servers: &[self.plan.server],
            until: if is_strict {
                Until::Leads
            } else {
                Until::TakesPart
            },
        };
        let problem = async {
            let mut reports = daemon.agent(&self.module)?.report();
            let failed =
                reports.wait_for(|it| it.trouble.is_some() || it.application_trouble.is_some());
            let report = failed.await.ok()?;
            report
                .application_trouble
                .clone()
                .or(report.trouble.clone())
        };
        tokio::select! {
            started = wait_until(daemon, member, goal, RESTART_DEADLINE) => started?,
            Some(why) = problem, if is_strict => return Err(Refusal::failed(UNFINISHED, why)),
        };
        if let Some(application) = application {
            let closed = task::run(
                member,
                self.plan.server,
                UNFINISHED,
                AwaitStart(application),
            )
            .await?;
            let risk = format!(
                "it has not opened these ports again yet: {}",
                joined(&closed)
            );
            self.memory
                .lines
                .extend((!closed.is_empty()).then(|| Line::risk(risk)));
        }
        Ok(())
    }

    async fn block(&self, record: &MirrorRecord, peer: ServerId, units: Vec<String>) {
        let vacate = Vacate {
            module: self.module.to_string(),
            units,
            data: Vec::new(),
        };
        if !record.in_sync.is_empty()
            && record.unfilled.contains(&peer)
            && is_up(&self.member.state(), peer)
            && let Err(refusal) = task::run(&self.member, peer, UNFINISHED, vacate).await
        {
            tracing::warn!(module = %self.module, why = refusal.why(), "could not block the units on the other server");
        }
    }
}
