//! Performs the steps of a stored plan. Each can be repeated.

use api::plan::Line;
use api::refusal::Refusal;
use api::v1::InstallRequest;
use consensus::state::ServerId;
use node_core::cluster::operation::{Step, View};
use protect::accounts::Renumber;
use protect::application::Application;
use protect::compose::Stack;
use protect::compose::lifecycle::AdoptStack;
use protect::discovery::AwaitStart;
use protect::standby::{OwnData, Vacate};
use protect::system::plan::Exceptions;

use crate::{Call, Runner, Site, UNFINISHED, Workload};

/// In addition to `stoptimeout`.
const STOP_WAIT_S: u64 = 600;

/// What `protect` changes before it restarts the application. It has secrets, and is never stored.
pub struct Preparation<Settings> {
    /// The new module.
    pub installation: InstallRequest,
    /// The units and containers, as they run now.
    pub application: Application,
    /// The containers.
    pub stack: Option<Stack>,
    /// The accounts that get another number on the application's own server.
    pub renumber: Option<Renumber>,
    /// What a whole server leaves with its host.
    pub exceptions: Exceptions,
    /// The other servers.
    pub targets: Vec<Target<Settings>>,
}

/// What changes on another server.
pub struct Target<Settings> {
    /// The server.
    pub server: ServerId,
    /// Its own directories, which make way.
    pub data: Vec<OwnData>,
    /// What it gets.
    pub settings: Settings,
}

impl<S: Site> Runner<S> {
    pub(crate) async fn perform(
        &mut self,
        step: Step,
        view: &View,
        is_resumed: bool,
    ) -> Result<(), Refusal> {
        let (site, server) = (&self.site, self.plan.server);
        let call = async |server, call| site.call(server, call).await.map(drop);
        let peer = view.others.first();
        match (step, peer) {
            (Step::Prepare, _) => self.prepare().await,
            (Step::Install, _) => {
                let installation = self.preparation()?.installation.clone();
                call(server, Call::Install(installation)).await
            }
            (Step::Promote, _) => call(server, Call::Promote).await,
            (Step::Adopt, _) if view.has_run => Ok(()),
            (Step::Adopt, _) => {
                let workload = self.workload().await?;
                let exceptions = self.memory.exceptions.clone();
                workload.adopt(site, server, exceptions, is_resumed).await?;
                call(server, Call::Promote).await
            }
            (Step::AwaitStart, _) => self.await_primary().await,
            (Step::StartPeer, Some(peer)) => call(peer.server, Call::Follow).await,
            (Step::StartOthers, _) => self.start_others().await,
            (Step::StartSource, _) => self.start_in_farm(server).await,
            (Step::BlockPeer, Some(peer)) if view.has_run && peer.is_unfilled && peer.is_up => {
                self.block(peer.server).await
            }
            // It may be dead, so nothing waits for it.
            (Step::StopPeer, Some(peer)) => call(peer.server, Call::Stop { wait_s: 0 }).await,
            (Step::Stop, _) => self.stop(server, view.has_run).await,
            (Step::Release, _) => {
                // The server may have booted without its data disk.
                if is_resumed && view.has_run {
                    call(server, Call::RequireCopy).await?;
                }
                let workload = self.workload().await?;
                let release =
                    workload.release(site, server, view.has_run, self.plan.undoes.is_some());
                self.memory.start_failure = release.await?;
                Ok(())
            }
            (Step::ReleaseFarm, _) => self.release_farm(view, is_resumed).await,
            (Step::Uninstall, _) => call(server, Call::Uninstall).await,
            (Step::Match, Some(peer)) => {
                self.memory.lines = site.call(server, Call::Match(peer.server)).await?;
                Ok(())
            }
            (Step::StartPeer | Step::StopPeer | Step::Match, None)
            | (Step::BlockPeer | Step::Unknown, _) => Ok(()),
        }
    }

    fn preparation(&self) -> Result<&Preparation<S::Settings>, Refusal> {
        self.memory.preparation.as_ref().ok_or_else(lost)
    }

    async fn workload(&self) -> Result<Workload, Refusal> {
        let configuration = self.site.configuration().await?;
        Ok(Workload::of(self.module.as_str(), &configuration))
    }

    async fn prepare(&mut self) -> Result<(), Refusal> {
        let wanted = self.memory.preparation.take().ok_or_else(lost)?;
        let (site, server, application) = (&self.site, self.plan.server, wanted.application);
        let others = Vec::from_iter(wanted.targets.iter().map(|target| target.server));
        for target in wanted.targets {
            self.prepare_target(target, &application, wanted.stack.as_ref())
                .await?;
        }
        if let Some(renumber) = wanted.renumber {
            site.run(server, renumber).await?;
        }
        for other in others {
            if application.matching.has_logins {
                site.call(other, Call::CopyLogins).await?;
            }
        }
        if let Some(stack) = wanted.stack {
            site.run(server, AdoptStack(stack)).await?;
        }
        site.call(server, Call::Install(wanted.installation))
            .await?;
        self.memory.application = Some(application);
        self.memory.exceptions = wanted.exceptions;
        Ok(())
    }

    async fn prepare_target(
        &self,
        target: Target<S::Settings>,
        application: &Application,
        stack: Option<&Stack>,
    ) -> Result<(), Refusal> {
        let vacate = Vacate {
            module: self.module.to_string(),
            units: application.guarded.clone(),
            data: target.data,
        };
        self.site.run(target.server, vacate).await?;
        if let Some(stack) = stack {
            let images = Call::CopyImages(stack.clone(), application.needs.clone());
            self.site.call(target.server, images).await?;
        }
        let settings = Call::CopySettings(target.settings, application.enabled.clone());
        self.site.call(target.server, settings).await.map(drop)
    }

    /// A command fails at the first problem, because the application is down meanwhile. After a boot, a problem may pass.
    async fn await_primary(&mut self) -> Result<(), Refusal> {
        let (server, is_strict) = (self.plan.server, self.memory.application.is_some());
        self.site
            .call(server, Call::AwaitPrimary { is_strict })
            .await?;
        self.workload().await?.prove(&self.site, server).await?;
        if let Some(ports) = self.closed_ports(server).await? {
            let risk = format!("it has not opened these ports again yet: {ports}");
            self.memory.lines.push(Line::risk(risk));
        }
        Ok(())
    }

    /// The ports of the application that it does not open again on `server`.
    async fn closed_ports(&self, server: ServerId) -> Result<Option<String>, Refusal> {
        let Some(application) = self
            .memory
            .application
            .clone()
            .filter(Application::has_processes)
        else {
            return Ok(None);
        };
        let closed = self.site.run(server, AwaitStart(application)).await?;
        let closed = Vec::from_iter(closed.iter().map(u16::to_string));
        Ok((!closed.is_empty()).then(|| closed.join(", ")))
    }

    async fn start_others(&mut self) -> Result<(), Refusal> {
        let wanted = self.memory.preparation.take().ok_or_else(lost)?;
        self.memory.application = Some(wanted.application.clone());
        let mut others = Vec::new();
        for target in wanted.targets {
            let other = target.server;
            self.site.call(other, Call::CopyContent).await?;
            self.prepare_target(target, &wanted.application, None)
                .await?;
            self.start_in_farm(other).await?;
            others.push(other);
        }
        let record = Call::RecordSource(others);
        self.site.call(self.plan.server, record).await.map(drop)
    }

    async fn start_in_farm(&self, server: ServerId) -> Result<(), Refusal> {
        self.site.call(server, Call::Start).await?;
        let name = self.site.name_of(server);
        let why = match self.site.call(server, Call::AwaitFarm).await {
            Err(refusal) => refusal.why().to_owned(),
            Ok(_) => match self.closed_ports(server).await? {
                Some(ports) => {
                    format!("on {name}, the application has not opened these ports: {ports}")
                }
                None => return Ok(()),
            },
        };
        // The undo removes the module, and with it `skcli module log`.
        let journal = journal_of(&self.site.configuration().await?.units.names);
        Err(Refusal::failed(UNFINISHED, why).next(format!("{journal}    # on {name}")))
    }

    async fn block(&self, peer: ServerId) -> Result<(), Refusal> {
        let vacate = Vacate {
            module: self.module.to_string(),
            units: self.site.configuration().await?.units.names,
            data: Vec::new(),
        };
        if let Err(refusal) = self.site.run(peer, vacate).await {
            tracing::warn!(module = %self.module, why = refusal.why(), "could not block the units on the other server");
        }
        Ok(())
    }

    async fn stop(&self, server: ServerId, waits: bool) -> Result<(), Refusal> {
        let wait_s = match waits {
            true => {
                STOP_WAIT_S
                    + self
                        .site
                        .configuration()
                        .await?
                        .units
                        .stop_timeout
                        .as_secs()
            }
            false => 0,
        };
        self.site
            .call(server, Call::Stop { wait_s })
            .await
            .map(drop)
    }

    async fn release_farm(&mut self, view: &View, is_resumed: bool) -> Result<(), Refusal> {
        let mut hosts = Vec::from_iter(view.own.iter().chain(&view.others));
        hosts.sort_by_key(|host| host.server);
        for (index, host) in hosts.iter().enumerate() {
            self.stop(host.server, host.is_up).await?;
            if !host.is_up {
                continue;
            }
            let workload = self.workload().await?;
            let failure = workload
                .release(&self.site, host.server, true, false)
                .await?;
            // An undo restores the source. The application may never have run on the other servers.
            let matters = self.plan.undoes.is_none() || host.server == self.plan.server;
            let Some(why) = failure.filter(|_| matters) else {
                continue;
            };
            let name = self.site.name_of(host.server);
            let why = format!("on {name}, the units do not start without Sidekick: {why}");
            // The servers that still run would fail alike. Only a repeated command passes over a server that had already stopped.
            if (host.is_active || is_resumed)
                && hosts[index + 1..].iter().any(|later| later.is_active)
            {
                self.plan.abandon();
                let next = format!("skcli unprotect {}    # after fixing that", self.module);
                return Err(Refusal::failed("the other servers stay in the farm", why).next(next));
            }
            self.memory.start_failure.get_or_insert(why);
        }
        Ok(())
    }
}

/// The command that shows the output of `units`, and of the instances that they start.
pub fn journal_of(units: &[String]) -> String {
    let patterns = units
        .iter()
        .map(|unit| format!("--unit={}*", module::unit_stem(unit)));
    let words = ["journalctl", "-e"]
        .map(str::to_owned)
        .into_iter()
        .chain(patterns);
    module::shell_words(&Vec::from_iter(words))
}

/// A plan never resumes at a step that needs its [`Preparation`].
fn lost() -> Refusal {
    Refusal::failed(UNFINISHED, "the approved changes are no longer known")
}
