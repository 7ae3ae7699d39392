//! The agent of a mirror module: compares what should run here with what runs, and does the one next step.

pub(super) mod copy;
mod exclusive;
mod failback;
mod fencing;
pub(super) mod installed;
mod last_primary;
pub(super) mod primary;
mod proposals;
mod reconcile;
mod rule_actions;
mod script_outcomes;
pub(super) mod script_states;
mod step_down;
pub(super) mod stop_order;
mod stray_vips;
pub(super) mod switchover;

use std::sync::Arc;
use std::time::Duration;

use consensus::state::{Epoch, MirrorRecord, ModuleName, Wanted};
use fs_mirror::{SecondaryEvent, SecondaryGroup};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::app::supervisor::Supervisor;
use super::checks::remote::OtherServer;
use super::reconfigure::Reconfiguring;
use super::requests::{EarlySession, answer};
use super::retry::until_ready;
use crate::agent::{
    AskServer, CheckerSwitch, CopyReport, Report, Request, RestartRefused, StopLastNote,
    SwapRefused, blocking,
};
use crate::core::mirror::failback::{Failback, FailbackRun};
use crate::core::mirror::goal::Goal;
use crate::core::mirror::plan::{Running, Stage, Step};
use crate::core::mirror::planner::{Planner, STEP_RETRY};
use crate::core::mirror::right::{DaemonFacts, Right};
use crate::core::mirror::wait_rules::WaitingRole;
use crate::core::vip::lifetime::wait_before_adding;
use crate::member::Member;
use crate::modules::exclusive_locks::ExclusiveGuard;
use copy::cover::Cover;
use copy::disk_failure::DiskFailure;
use copy::path_changed::PathChanged;
use copy::prestart::PrestartLook;
use copy::sync_errors::CopyTrouble;
use installed::Installed;
use last_primary::LastPrimary;
use primary::role::{PrimaryParts, PrimaryRole};
use step_down::StepDownCheck;
use stray_vips::StrayVips;

/// How long draining may wait for the peer; within that time the peer sync drops a peer that does not answer.
const DRAIN_DEADLINE: Duration = Duration::from_secs(10);

pub(super) async fn run(
    member: Arc<Member>,
    module: ModuleName,
    ask: AskServer,
    requests: mpsc::Receiver<Request>,
    report: watch::Sender<Report>,
) {
    let mut kept = PathChanged {
        requests,
        report,
        led_at: None,
    };
    loop {
        let attempt = || async {
            let prepared = Installed::prepare(&member, &module, &ask).await;
            let Err(error) = prepared else {
                return prepared.map_err(drop);
            };
            let way = StepDownCheck {
                member: &member,
                module: &module,
                ask: &ask,
            };
            way.on_failure(error, &kept.report).await;
            Err(())
        };
        let Some(installed) = until_ready(&mut kept.requests, attempt, drop).await else {
            return;
        };
        kept.report
            .send_modify(|report| (report.trouble, report.keeps_role) = (None, false));
        tracing::info!(module = %module, directories = ?installed.directories(), "module ready on this server");
        let (member, module) = (Arc::clone(&member), module.clone());
        let other = OtherServer::new(Arc::clone(&ask), Arc::clone(&member), module.clone());
        match MirrorAgent::new(member, module, installed, other, kept)
            .run()
            .await
        {
            Some(displaced) => kept = displaced,
            None => return,
        }
    }
}

/// The part that this server plays for the module.
pub(crate) enum Role {
    Nothing,
    Secondary(SecondaryGroup),
    Primary(PrimaryRole),
}

impl Role {
    fn running(&self) -> Running {
        match self {
            Role::Nothing => Running::Nothing,
            Role::Secondary(_) => Running::Following,
            Role::Primary(leading) => Running::Leading(leading.stage()),
        }
    }
}

pub(crate) struct MirrorAgent {
    member: Arc<Member>,
    module: ModuleName,
    installed: Installed,
    other: OtherServer,
    requests: mpsc::Receiver<Request>,
    report: watch::Sender<Report>,
    local: Role,
    /// Below the mounts of `local`, and so dropped after them.
    cover: Cover,
    fresh: watch::Receiver<bool>,
    out: watch::Receiver<bool>,
    swap: Option<(Epoch, oneshot::Sender<Result<Epoch, SwapRefused>>)>,
    hand_over: switchover::HandOverNotes,
    leaving: Option<oneshot::Sender<()>>,
    is_leave_overdue: bool,
    /// Whether this server led last; kept while `failover` is off.
    last_primary: LastPrimary,
    /// A primary has opened its stream since the module started here, so this copy has what that one had.
    was_led: bool,
    /// What the `wait` rules mean for the role of this server.
    waiting_role: WaitingRole,
    /// No process used the directory before it was last mounted over, and it has been covered since.
    is_directory_checked: bool,
    prestart_look: PrestartLook,
    /// The module was a secondary here until a moment ago, so its mount covered the directory.
    was_covered: bool,
    /// Decides the next step.
    planner: Planner,
    /// The start of the planner's clock.
    born_at: Instant,
    /// Why this copy cannot be trusted any more (R11), until it is compared with another one. The copy keeps its own note of this for the
    /// next daemon.
    disk_failure: DiskFailure,
    /// Why this copy cannot be brought up to date.
    copy_trouble: CopyTrouble,
    /// Addresses of the module that somebody else configured on this server.
    configured: StrayVips,
    /// A stream that arrived before this server applied its record.
    early: Option<EarlySession>,
    /// When this server began to become primary; `None` once the cluster has heard that the application runs.
    becoming_since: Option<Instant>,
    /// The path of the copy leads elsewhere, because a disk was mounted or unmounted since the copy was opened.
    is_displaced: bool,
    reconfiguring: Reconfiguring,
    /// How long the server that `defaultprim` names has been ready to lead.
    homecoming: Failback,
    /// The module is on its way there, and the other modules of this server wait for their turn.
    way_home: Option<(FailbackRun, ExclusiveGuard)>,
    /// The seat of the `exclusive` group.
    seat: Option<ExclusiveGuard>,
    /// The last tenure in which that seat was occupied.
    refused_at: Option<Epoch>,
    supervisor: Supervisor,
}

impl MirrorAgent {
    fn new(
        member: Arc<Member>,
        module: ModuleName,
        mut installed: Installed,
        other: OtherServer,
        kept: PathChanged,
    ) -> Self {
        let module_dir = member.paths.module(&module);
        let mut planner = kept.next_planner(member.lease_length_max());
        planner.set_stop_last(StopLastNote::of(&module_dir).read());
        installed
            .checks
            .switch(CheckerSwitch::of(&module_dir).is_off(), Duration::ZERO);
        installed.checks.ask_with(Arc::clone(other.ask()));
        let configured = StrayVips::watch(Arc::clone(&member), module.clone());
        Self {
            configured,
            supervisor: Supervisor::load(&member, &module, kept.report.clone()),
            fresh: member.start_is_applied(),
            out: member.is_excluded(),
            member,
            module,
            installed,
            other,
            requests: kept.requests,
            report: kept.report,
            local: Role::Nothing,
            cover: Cover::default(),
            swap: None,
            hand_over: switchover::HandOverNotes::default(),
            leaving: None,
            is_leave_overdue: false,
            last_primary: LastPrimary::load(&module_dir),
            was_led: false,
            waiting_role: WaitingRole::default(),
            is_directory_checked: false,
            prestart_look: PrestartLook::default(),
            was_covered: false,
            planner,
            born_at: Instant::now(),
            disk_failure: DiskFailure::default(),
            copy_trouble: CopyTrouble::default(),
            early: None,
            becoming_since: None,
            is_displaced: false,
            reconfiguring: Reconfiguring::default(),
            homecoming: Failback::default(),
            way_home: None,
            seat: None,
            refused_at: None,
        }
    }

    /// Looks, does one step and looks again until the module is uninstalled; waits when there is nothing to do.
    async fn run(mut self) -> Option<PathChanged> {
        let mut applied = self.member.consensus.watch();
        let mut lease = self.member.consensus.lease().changed();
        let mut shortened = self.member.lease_watch.shortened();
        let mut disk_failed = self.disk_failure.changed();
        let _disk_watch = self.watch_disks();
        let mut former = None;
        loop {
            applied.borrow_and_update();
            lease.borrow_and_update();
            disk_failed.borrow_and_update();
            let record = self.record();
            if let Some(record) = &record {
                former = super::uninstall::former_copy(record, self.member.id());
            }
            self.look_at_early_session(record.as_ref());
            self.end_setting_aside(record.as_ref());
            self.tell_what_counts(record.as_ref());
            self.end_failed_session(record.as_ref());
            self.report_slow_peer();
            let wanted = record
                .as_ref()
                .map(|record| record.wanted_on(self.member.id()));
            self.supervision().watch_wanted(wanted);
            self.end_wishes(record.as_ref());
            self.take_configuration(record.as_ref());
            self.follow_group();
            self.look_at_way_home(record.as_ref());
            self.note_choice(record.as_ref());
            self.look_at_resources(record.as_ref());
            let failures = self.failures();
            let view = self.view(record.as_ref(), &failures);
            let goal = self.look(&view);
            self.uncover_when_stopped(&view, goal).await;
            self.publish(record.as_ref(), goal);
            self.log_differences();
            if self.planner.has_left(&view) && self.says_that_it_left() {
                return None;
            }
            if record.is_none() && matches!(self.local, Role::Nothing) && self.is_at_rest() {
                if let Some(former) = former {
                    super::uninstall::leave_note(&self.installed.copy, former).await;
                }
                super::uninstall::remove(&self.member, &self.module, &self.installed.application)
                    .await;
                return None;
            }
            if self.is_displaced && self.leaving.is_none() {
                return Some(PathChanged::of(self.requests, self.report, &self.planner));
            }
            let looks_again = self.act(&view, goal).await
                || self.follow_rules(record.as_ref(), goal)
                || self.pass_on_refused(record.as_ref(), goal)
                || self.return_role(record.as_ref(), goal)
                || self.reboot_once_left(&view);
            if looks_again {
                continue;
            }
            let wake_at = self.wake_at(&view);
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return None },
                changed = lease.changed(), if !view.has_lease => if changed.is_err() { return None },
                changed = shortened.changed() => if changed.is_err() { return None },
                changed = disk_failed.changed() => if changed.is_err() { return None },
                changed = self.fresh.changed() => if changed.is_err() { return None },
                changed = self.out.changed() => if changed.is_err() { return None },
                request = self.requests.recv() => match request {
                    Some(request) => self.on_request(request),
                    None => return None,
                },
                end = self.installed.application.ended() => self.on_script_end(end),
                () = self.installed.checks.changed() => {}
                () = self.other.changed() => {}
                () = tokio::time::sleep_until(wake_at) => {}
            }
        }
    }

    /// The record of the installation that this agent is for; `None` when a later installation has the same name.
    fn record(&self) -> Option<MirrorRecord> {
        let state = self.member.state();
        let record = state.modules.get(&self.module)?;
        (record.installation == self.installed.installation).then(|| record.clone())
    }

    fn standing(&self) -> DaemonFacts {
        DaemonFacts {
            me: self.member.id(),
            is_fresh: *self.fresh.borrow(),
            addition_open: self.installed.addition.epoch(),
            is_out: *self.out.borrow(),
        }
    }

    /// Ends a switchover request whose epoch is over, and a restart request whose tenure is over.
    fn end_wishes(&mut self, record: Option<&MirrorRecord>) {
        if !matches!(self.local, Role::Primary(_)) {
            self.supervision()
                .answer_restart(Err(RestartRefused::Failed));
        }
        let epoch = record.map(|record| record.epoch);
        if let Some((at, done)) = self.swap.take_if(|(at, _)| Some(*at) != epoch) {
            let result = match record {
                Some(record) if record.primary != Some(self.member.id()) => Ok(record.epoch),
                Some(record) if record.in_sync.len() < 2 => Err(SwapRefused::Unconfirmed),
                Some(_) | None => Err(SwapRefused::Overtaken),
            };
            tracing::info!(module = %self.module, "the switchover asked for at epoch {at} has ended");
            answer(done, result);
        }
    }

    async fn perform(&mut self, step: Step) -> bool {
        self.hold_helpers_for(step).await;
        let outcome = match step {
            Step::StartFollowing => self.start_following().await,
            Step::StopFollowing => self.stop_following().await,
            Step::MountPrimary { epoch, counts_peer } => {
                self.mount_primary(epoch, counts_peer).await
            }
            Step::AddAddresses => self.add_addresses().await,
            Step::StartApplication => self.start_application(),
            Step::StopApplication => self.stop_application(),
            Step::DropAddresses => self.drop_addresses(),
            Step::DrainAndUnmount => self.drain_and_unmount().await,
            Step::ProposeHandOver { epoch, to } => self.propose_hand_over(epoch, to).await,
            Step::Fence => self.fence().await,
        };
        self.release_helpers_after(step).await;
        match outcome {
            Ok(()) => {
                self.report.send_modify(|report| report.trouble = None);
                true
            }
            Err(error) => {
                // Somebody may use the bare directory meanwhile.
                self.is_directory_checked = false;
                tracing::error!(module = %self.module, ?step, error = format!("{error:#}"), "step failed");
                self.report
                    .send_modify(|report| report.trouble = Some(format!("{error:#}")));
                self.pause(STEP_RETRY);
                false
            }
        }
    }

    /// False when a path does not lead to the directory that was opened at the installation or at the start of the daemon.
    async fn cover_directories(&mut self) -> anyhow::Result<bool> {
        self.is_displaced = !self.cover.put_on(&self.installed.copy).await?;
        Ok(!self.is_displaced)
    }

    async fn start_following(&mut self) -> anyhow::Result<()> {
        if !self.cover_directories().await? {
            return Ok(());
        }
        self.prestart_look = PrestartLook::None;
        let copy = Arc::clone(&self.installed.copy);
        let module = self.module.clone();
        let (trouble, disk_failure) = (self.copy_trouble.clone(), self.disk_failure.clone());
        let report = move |event: SecondaryEvent| match event {
            SecondaryEvent::SessionEnded { session, cause } => {
                tracing::info!(%module, session, ?cause, "the primary's stream ended");
                trouble.note(&cause);
            }
            SecondaryEvent::LocalDiskFailed { operation, errno } => {
                if disk_failure.note(format!("{operation} failed with errno {errno}")) {
                    tracing::error!(%module, operation, errno, "the disk of this copy failed");
                }
            }
            SecondaryEvent::MountLost => disk_failure.wake_agent(),
        };
        let secondary = blocking(move || SecondaryGroup::start(&copy, Box::new(report))).await??;
        self.local = Role::Secondary(secondary);
        Ok(())
    }

    /// True when this server stops as planned while the other one leads, so that nobody waits for it.
    fn is_leaving_a_primary(&self) -> bool {
        let me = self.member.id();
        self.record().is_some_and(|record| {
            let is_planned =
                self.leaving.is_some() || record.wanted_on(me) != consensus::state::Wanted::Started;
            is_planned && record.primary.is_some_and(|primary| primary != me)
        })
    }

    async fn stop_following(&mut self) -> anyhow::Result<()> {
        if let Role::Secondary(secondary) = std::mem::replace(&mut self.local, Role::Nothing) {
            let was_covered = !secondary.has_lost_mount();
            let is_leaving = self.is_leaving_a_primary();
            blocking(move || {
                if is_leaving {
                    secondary.take_leave();
                }
                secondary.stop()
            })
            .await??;
            self.was_covered = was_covered;
        }
        Ok(())
    }

    async fn mount_primary(&mut self, epoch: Epoch, counts_peer: bool) -> anyhow::Result<()> {
        if !self.cover_directories().await? {
            return Ok(());
        }
        self.becoming_since.get_or_insert_with(Instant::now);
        self.hand_over.stop_began = None;
        let is_first_tenure = self.planner.begin_tenure(epoch) && self.cover.has_held();
        self.arm_watchdog().await;
        let parts = PrimaryParts {
            member: Arc::clone(&self.member),
            module: self.module.clone(),
            copy: Arc::clone(&self.installed.copy),
            tuning: self.installed.tuning.clone(),
            addition: Arc::clone(&self.installed.addition),
            disk_failure: self.disk_failure.clone(),
            is_first_tenure,
            was_covered: std::mem::take(&mut self.was_covered),
            virtual_addresses: self.installed.configuration.virtual_addresses.clone(),
            address_wait: self.address_wait(),
        };
        match PrimaryRole::mount(parts, epoch, counts_peer).await {
            Ok(leading) => {
                self.local = Role::Primary(leading);
                Ok(())
            }
            Err(error) => {
                self.disarm_watchdog().await;
                Err(error)
            }
        }
    }

    fn address_wait(&self) -> Duration {
        let state = self.member.state();
        let record = state.modules.get(&self.module);
        record.map_or(Duration::ZERO, |record| {
            wait_before_adding(self.member.profile(), &state, record, self.member.id())
        })
    }

    async fn add_addresses(&mut self) -> anyhow::Result<()> {
        if let Role::Primary(leading) = &mut self.local {
            leading.add_addresses().await;
            leading.set_stage(Stage::Reachable);
        }
        Ok(())
    }

    fn drop_addresses(&mut self) -> anyhow::Result<()> {
        if let Role::Primary(leading) = &mut self.local {
            leading.drop_addresses();
            leading.set_stage(Stage::Mounted);
        }
        Ok(())
    }

    /// Waits until every copy that counts has every acknowledged write, then unmounts. The peer sync works until then, because it drops a
    /// peer that does not answer.
    async fn drain_and_unmount(&mut self) -> anyhow::Result<()> {
        self.becoming_since = None;
        if let Role::Primary(leading) = &self.local {
            leading.drain(DRAIN_DEADLINE).await?;
        }
        if let Role::Primary(leading) = std::mem::replace(&mut self.local, Role::Nothing) {
            let epoch = self.record().map(|record| record.epoch);
            let (unmounted, ending) = leading.unmount().await;
            self.planner.end_tenure(epoch, ending);
            if ending.is_confirmed {
                self.cover.set_compared();
            }
            // While the mirror was mounted, no process could reach the bare directory. A search would only delay the next primary's
            // secondary.
            self.is_directory_checked = ending.is_clean;
            // The application was stopped before, and the mount is gone in either case.
            self.disarm_watchdog().await;
            unmounted?;
        }
        Ok(())
    }

    fn publish(&self, record: Option<&MirrorRecord>, goal: Goal) {
        let peer_counts = record.is_some_and(|record| record.in_sync.len() > 1);
        let (progress, address_trouble, stats) = match &self.local {
            Role::Primary(leading) => (
                leading.progress(peer_counts),
                leading.address_trouble(),
                leading.stats(),
            ),
            Role::Secondary(_) | Role::Nothing => (None, None, Vec::new()),
        };
        let running = self.local.running();
        let right_is_lost = self.planner.is_right_lost();
        let me = self.member.id();
        let waits_for_majority = record.is_some_and(|record| record.primary == Some(me))
            && (right_is_lost
                || record.is_some_and(|record| self.standing().right(record) == Right::None));
        let addition_open = record.is_some_and(|record| self.standing().may_have_added(record));
        let (copy_trouble, failures) = (self.copy_trouble.text(), self.failures());
        let wanted = record.map_or(Wanted::Stopped, |record| record.wanted_on(me));
        let is_script_running = self.installed.application.is_busy();
        let slow_start = self
            .installed
            .application
            .slow_start(Instant::now().into_std());
        let is_bystander = self.is_bystander();
        let next_sync = self.next_sync();
        let checks = &self.installed.checks;
        self.report.send_modify(|report| {
            report.look(running, wanted);
            report.is_script_running = is_script_running;
            report.is_leaving = matches!(goal, Goal::HandOver { .. } | Goal::Fence);
            report.right_is_lost = right_is_lost;
            report.waits_for_majority = waits_for_majority;
            report.addition_open = addition_open;
            report.copy_trouble = copy_trouble;
            report.slow_start = slow_start;
            report.waits = checks.waits_noticeably();
            report.is_bystander = is_bystander;
            report.excluded_by = self.excluded_by();
            report.resources = Some(checks.resources());
            report.rules = checks.rules(self.now());
            report.are_checkers_off = checks.is_off();
            report.failures = failures;
            report.copies = Arc::downgrade(&self.installed.copy);
            report.service = Some(self.installed.configuration.service.clone());
            report.aside = Some(self.installed.copy.aside());
            report.copy = match self.installed.copy.was_equal() {
                true => CopyReport::Equal,
                false => CopyReport::Open,
            };
            report.resync = progress;
            report.stats = stats;
            report.next_sync = next_sync;
            report.peer_commands = self.peer_commands().cloned();
            report.address_trouble = address_trouble.or_else(|| self.configured.trouble());
            report.epoch = record.map(|record| record.epoch);
            report.at = Instant::now();
        });
    }
}
