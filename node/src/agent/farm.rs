//! The agent of a farm or light module. It shares scripts, checkers, rules and the count of failures with the agent of a mirror.
//!
//! `crates/node-core/src/farm/plan.rs` decides the steps. `farm/traffic.rs` keeps the filter in step with the record, whatever this task waits for.

mod attached;
mod probing;
mod reactions;
mod shown;
mod traffic;

pub use shown::FarmReport;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use checkers::Moment;
use consensus::state::{FarmRecord, ModuleName, PackageHash, Presence, ServerId, Wanted};
use module::{Configuration, Package};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::app::scripts::Application;
use super::app::supervisor::Supervisor;
use super::checks::runner::CheckRunner;
use super::reconfigure::{Reconfiguring, unpack};
use super::requests::answer;
use super::retry::until_ready;
use super::{
    AskServer, CheckerSwitch, Report, Request, RestartRefused, SCRIPTS_LOOK, boot_policy, uninstall,
};
use crate::core::app::script_order::{ScriptState, StopAction};
use crate::core::farm::plan::{AppState, FarmGoal, FarmPlan, FarmStep, FarmView};
use crate::core::farm::reachability::ports_of;
use crate::core::mirror::wait_rules::WaitRules;
use crate::member::Member;
use crate::modules::versions::Version;
use crate::shell::blocking::blocking;
use probing::{Prober, Probing};
use traffic::Traffic;

/// The agent looks again after this time at the latest.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long a daemon that has just started waits for the newest record, because somebody may have stopped the module meanwhile.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);
/// Pause after the filter could not be attached.
const ATTACH_RETRY: Duration = Duration::from_secs(2);

pub(super) async fn run(
    member: Arc<Member>,
    module: ModuleName,
    ask: AskServer,
    mut requests: mpsc::Receiver<Request>,
    report: watch::Sender<Report>,
) {
    let mut fresh = member.start_is_applied();
    if tokio::time::timeout(CATCH_UP_MAX, fresh.wait_for(|is_fresh| *is_fresh))
        .await
        .is_err()
    {
        tracing::info!(%module, "no quorum: the module follows the last cluster state that this server knows");
    }
    let Some(installation) = member.state().farm(&module).map(|farm| farm.installation) else {
        return;
    };
    let attempt = || FarmAgent::prepare(&member, &module, installation, &ask, &report);
    let on_failure = |error| show_trouble(&report, &module, Some(error));
    if let Some(agent) = until_ready(&mut requests, attempt, on_failure).await {
        show_trouble(&report, &module, None);
        agent.run(requests).await;
    }
}

/// Shows why the module cannot run here, and logs each new reason once.
fn show_trouble(report: &watch::Sender<Report>, module: &ModuleName, error: Option<anyhow::Error>) {
    let trouble = error.map(|error| format!("{error:#}"));
    report.send_modify(|report| {
        if let Some(error) = trouble.as_ref().filter(|_| report.trouble != trouble) {
            tracing::warn!(%module, error, "the module cannot run on this server yet");
        }
        report.trouble = trouble;
    });
}

struct FarmAgent {
    member: Arc<Member>,
    module: ModuleName,
    /// The package that `configuration` and the scripts are from.
    package: PackageHash,
    configuration: Configuration,
    reconfiguring: Reconfiguring,
    application: Application,
    app_state: AppState,
    checks: CheckRunner,
    supervisor: Supervisor,
    traffic: Traffic,
    ask: AskServer,
    /// While the application runs behind a filter.
    probing: Option<Probing>,
    plan: FarmPlan,
    /// The start of the plan's clock.
    born_at: Instant,
    report: watch::Sender<Report>,
    leaving: Option<oneshot::Sender<()>>,
    /// A rule asks for `stopstart`, and the module has not reached STOP yet.
    stops_first: bool,
    /// A script has opened the traffic since the application last stopped.
    is_opened: bool,
}

impl FarmAgent {
    /// `None` when this installation of the module is gone.
    async fn prepare(
        member: &Arc<Member>,
        module: &ModuleName,
        installation: u64,
        ask: &AskServer,
        report: &watch::Sender<Report>,
    ) -> anyhow::Result<Option<FarmAgent>> {
        let state = member.state();
        let Some(record) = state
            .outline(module)
            .filter(|record| record.installation == installation)
        else {
            return Ok(None);
        };
        uninstall::clear_earlier(member, module, installation).await?;
        let (module_dir, scripts) = (member.module_dir(module)?, member.paths.scripts(module));
        blocking(move || std::fs::create_dir_all(scripts)).await?;
        let version = Version::in_force(&state, &record);
        let (package, unpacked) =
            unpack(Arc::clone(member), module.clone(), record.package, version).await?;
        let configuration = package.configuration().clone();
        let application = Application::new(member, module, &configuration, &unpacked)?;
        application.end_leftovers().await?;
        boot_policy::follow(member, module, record.package, &configuration.service, ask).await?;
        let mut checks = CheckRunner::new(member, module, &package, &unpacked)?;
        checks.switch(CheckerSwitch::of(&module_dir).is_off(), Duration::ZERO);
        checks.ask_with(Arc::clone(ask));
        Ok(Some(FarmAgent {
            member: Arc::clone(member),
            module: module.clone(),
            package: record.package,
            configuration,
            reconfiguring: Reconfiguring::default(),
            application,
            app_state: AppState::Down,
            checks,
            supervisor: Supervisor::load(member, module, report.clone()),
            traffic: Traffic::start(member, module, installation),
            ask: Arc::clone(ask),
            probing: None,
            plan: FarmPlan::default(),
            born_at: Instant::now(),
            report: report.clone(),
            leaving: None,
            stops_first: false,
            is_opened: false,
        }))
    }

    /// Looks, does one step and looks again until the module is uninstalled or the daemon stops.
    async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        let mut applied = self.member.consensus.watch();
        loop {
            applied.borrow_and_update();
            let record = self.traffic.record();
            let view = self.look(record.as_ref());
            self.traffic.offer(view.presence());
            self.publish(record.as_ref(), &view);
            let step = self.plan.next(&view);
            let start_waits = step
                .filter(|it| *it == FarmStep::StartApplication)
                .and_then(|_| {
                    self.why_held()
                        .or_else(|| self.supervisor.why_start_waits())
                });
            let step = step.filter(|_| start_waits.is_none());
            self.report.send_modify(|it| {
                (it.in_maintenance, it.start_waits) =
                    (self.supervisor.shows_maintenance(), start_waits)
            });
            if let Some(step) = step {
                self.perform(step, record.as_ref()).await;
                continue;
            }
            if self.is_at_rest() && (record.is_none() || self.leaving.is_some()) {
                return self.end().await;
            }
            if view.stays_up() && self.follow_rules() || self.reboot_once_stopped() {
                continue;
            }
            let wake_at = self.wake_at();
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return },
                request = requests.recv() => match request {
                    Some(request) => self.on_request(request),
                    None => return,
                },
                end = self.application.ended() => self.on_script_end(&end),
                () = self.checks.changed() => {}
                () = tokio::time::sleep_until(wake_at) => {}
            }
        }
    }

    fn look(&mut self, record: Option<&FarmRecord>) -> FarmView {
        let (me, now) = (self.member.id(), self.born_at.elapsed());
        let wanted = record.and_then(|farm| Some(farm.servers.get(&me)?.wanted));
        self.supervision().watch_wanted(wanted);
        self.take_configuration(record);
        self.checks.follow_application(&self.application);
        self.supervision().follow_maintenance(now);
        self.follow_probing();
        self.checks.show_own(&self.configuration, self.moment());
        self.checks
            .look_alone(now, self.moment(), self.traffic.strangers());
        self.stops_first &= !self.is_at_rest();
        let goal = self.goal(wanted);
        if goal == FarmGoal::Wait {
            self.application.stop_for(StopAction::StopWait);
            self.count_passing_wait();
        }
        if goal != FarmGoal::Up {
            self.supervision()
                .answer_restart(Err(RestartRefused::Failed));
            show_trouble(&self.report, &self.module, None);
        }
        FarmView {
            now,
            goal,
            state: self.application.state(),
            scripts: self.application.scripts_under_way(),
            application: self.app_state,
            filter: self.traffic.attachment(record),
            has_buckets: record
                .is_some_and(|farm| farm.granted.contains_key(&me) || farm.next.contains_key(&me)),
            is_configured: record.is_some_and(|farm| farm.settings.package == self.package),
            is_open: !self.is_closed_by_script()
                && !record.is_some_and(|farm| self.is_kept_out(farm))
                && !self.supervisor.tolerates_failure(&self.checks)
                && !self.traffic.is_deaf()
                && record.and_then(|farm| self.why_blocked(farm)).is_none(),
        }
    }

    fn why_held(&self) -> Option<String> {
        let is_held = self.configuration.matching.follows
            && crate::core::cluster::farm_source::is_held(
                &self.member.state(),
                &self.module,
                self.member.id(),
            );
        is_held.then(|| format!("waits for the files of the source; if that is down: skcli module match {} --from SERVER", self.module))
    }

    fn follow_probing(&mut self) {
        let filter = self.traffic.filter().upgrade();
        let Some(filter) = filter.filter(|_| self.app_state == AppState::Running) else {
            self.probing = None;
            return;
        };
        self.probing.get_or_insert_with(|| {
            Probing::start(Prober {
                member: Arc::clone(&self.member),
                module: self.module.clone(),
                ask: Arc::clone(&self.ask),
                resources: self.checks.resources(),
                interface: filter.interface(),
                ports: ports_of(&self.configuration),
            })
        });
    }

    fn why_blocked(&self, farm: &FarmRecord) -> Option<String> {
        self.probing.as_ref()?.why_blocked(farm)
    }

    /// An application on probation gets clients only if nobody else takes them. It then keeps them.
    fn is_kept_out(&self, farm: &FarmRecord) -> bool {
        let state = self.member.state();
        let is_taking = |id: &ServerId| {
            farm.servers
                .get(id)
                .is_some_and(|it| it.presence == Presence::Taking)
                && !state.farms.drained.contains(id)
        };
        self.supervisor.is_on_probation()
            && !farm.is_light
            && !is_taking(&self.member.id())
            && farm.servers.keys().any(is_taking)
    }

    fn is_closed_by_script(&self) -> bool {
        let balancing = self.configuration.balancing.as_ref();
        !self.is_opened && balancing.is_some_and(|each| each.is_script_controlled)
    }

    /// Counts a `wait` rule about something that is watched only while the application runs. The stop ends that rule, and the application
    /// must not stop and start for ever.
    fn count_passing_wait(&mut self) {
        if self.app_state == AppState::Running
            && let Some(because) = self.checks.waits_while_running()
        {
            self.supervision()
                .count_failure(&because, "the application stops");
            self.app_state = AppState::MustStop;
        }
    }

    fn goal(&self, wanted: Option<Wanted>) -> FarmGoal {
        let must_stop = self.leaving.is_some()
            || self.stops_first
            || self.supervisor.given_up.is_given_up()
            || self.supervisor.reboot.is_wanted()
            || *self.member.is_excluded().borrow();
        if must_stop || wanted != Some(Wanted::Started) {
            return FarmGoal::Stop;
        }
        match self.checks.wait_rules() {
            WaitRules::Free => FarmGoal::Up,
            // A checker of a new configuration has not looked yet; that stops nothing.
            WaitRules::Deciding if self.application.state() == ScriptState::Up => FarmGoal::Up,
            WaitRules::Deciding | WaitRules::Hold | WaitRules::PathMissing => FarmGoal::Wait,
        }
    }

    /// For checkers, a server whose application runs is a primary: those of `prim` and of `both` look.
    fn moment(&self) -> Moment {
        let (state, is_busy) = (self.application.state(), self.application.is_busy());
        let is_in_prestart = is_busy && self.checks.moment() == Moment::Stopped;
        if state == ScriptState::Stop || is_in_prestart {
            Moment::Stopped
        } else if state == ScriptState::Up && self.app_state == AppState::Running {
            Moment::Prim
        } else {
            Moment::Waiting
        }
    }

    async fn perform(&mut self, step: FarmStep, record: Option<&FarmRecord>) {
        tracing::info!(module = %self.module, ?step, "next step");
        match step {
            FarmStep::Prestart => _ = self.application.prestart(),
            FarmStep::Attach => self.attach(record).await,
            FarmStep::StartApplication => self.application.start(ScriptState::Up),
            FarmStep::StopApplication => self.application.stop(),
            FarmStep::Detach => self.traffic.detach().await,
            FarmStep::Poststop => _ = self.application.poststop(),
        }
    }

    async fn attach(&mut self, record: Option<&FarmRecord>) {
        let Some(farm) = record else { return };
        let error = self.traffic.attach(farm, &self.configuration).await.err();
        if error.is_some() {
            self.plan.pause(self.born_at.elapsed(), ATTACH_RETRY);
        }
        show_trouble(&self.report, &self.module, error);
    }

    fn take_configuration(&mut self, record: Option<&FarmRecord>) {
        if let Some(farm) = record.filter(|farm| farm.settings.package != self.package)
            && let Some(fetched) = self.reconfiguring.fetched(&self.member, &farm.outline())
        {
            let outcome =
                fetched.and_then(|(package, directory)| self.put_in_force(&package, &directory));
            self.reconfiguring.note(&self.module, outcome);
        }
    }

    fn put_in_force(&mut self, package: &Package, unpacked: &Path) -> anyhow::Result<()> {
        let (member, module, configuration) = (&self.member, &self.module, package.configuration());
        let application = Application::new(member, module, configuration, unpacked)?;
        let checks = CheckRunner::new(member, module, package, unpacked)?;
        self.checks.change_to(checks, &self.application);
        self.application.take_scripts(application);
        // A new `scriptcontrol` must not close a server whose start script has run already.
        self.is_opened |=
            self.application.state() == ScriptState::Up && !self.is_closed_by_script();
        self.configuration = configuration.clone();
        self.package = PackageHash(package.hash());
        self.supervision().resume(false);
        Ok(())
    }

    fn is_at_rest(&self) -> bool {
        self.application.state() == ScriptState::Stop && !self.application.is_busy()
    }

    /// Ends an agent whose module is at rest.
    async fn end(mut self) {
        match self.leaving.take() {
            Some(done) => {
                self.traffic.say_goodbye().await;
                answer(done, ());
            }
            None => uninstall::remove(&self.member, &self.module, &self.application).await,
        }
    }

    fn wake_at(&self) -> Instant {
        let now = Instant::now();
        let pause = if self.reconfiguring.awaits_scripts() {
            SCRIPTS_LOOK
        } else {
            LOOK_EVERY
        };
        let planned = self.plan.wake_at().chain(self.checks.look_again_at());
        planned
            .map(|at| self.born_at + at)
            .filter(|at| *at > now)
            .fold(now + pause, Instant::min)
    }
}
