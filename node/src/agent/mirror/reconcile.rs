//! The agent of a mirror and its loop: wait for an event, bring the parts up to date, ask the planner for the next step, and do it.

mod closing;
mod events;
mod guest_move;
mod proposals;
mod regrouping;
mod rule_actions;
mod status;
mod steps;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use consensus::state::{MirrorRecord, ModuleName, Wanted};
use fs_mirror::tick::until_tick;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Role;
use super::context::Context;
use super::copy::cover::Uncovered;
use super::copy::directories::Directories;
use super::copy::health::CopyHealth;
use super::copy::overlay::PackageOverlay;
use super::copy::path_changed::PathChanged;
use super::copy::sessions::Sessions;
use super::exclusive::ExclusiveGroup;
use super::failback::AutoFailback;
use super::installed::Installed;
use super::last_primary::LastPrimary;
use super::shutdown::Shutdown;
use super::stop_order::{self, StopLastNote};
use super::switchover::Switchover;
use super::wait_rules::WaitState;
use crate::agent::checks::remote::OtherServer;
use crate::agent::{AskServer, CheckerSwitch, Request, RestartRefused, StartWarning, uninstall};
use crate::core::app::script_order::ScriptState;
use crate::core::mirror::failed_copy::Failures;
use crate::core::mirror::goal::Goal;
use crate::core::mirror::planner::{AgentRequests, MayLead, Planner, View};
use crate::core::mirror::stop_order::StopLast;
use crate::member::Member;
use crate::modules::covered::CoveredList;
use events::{Inbox, Wakeup};

/// The agent looks again after this time at the latest.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The same after [`IDLE_AFTER`] without an event or a step.
const IDLE_LOOK_EVERY: Duration = Duration::from_secs(1);
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// The one task that owns everything a mirror module has on this server. [`events::Event`] lists what wakes it, and what follows.
pub(super) struct MirrorAgent {
    cx: Context,
    installed: Installed,
    other: OtherServer,
    /// This primary has yet to learn that the other server would take a failing application back.
    is_peer_in_doubt: bool,
    role: Role,
    /// Covered below the mounts of `role`, and so dropped after them.
    directories: Directories,
    /// Decides the next step.
    planner: Planner,
    health: CopyHealth,
    sessions: Sessions,
    closing: closing::Closing,
    regrouping: regrouping::Regrouping,
    overlay: PackageOverlay,
    switchover: Switchover,
    guest_move: guest_move::GuestMove,
    failback: AutoFailback,
    exclusive: ExclusiveGroup,
    last_primary: LastPrimary,
    wait_state: WaitState,
    shutdown: Shutdown,
    /// When this server began to become primary; `None` once the cluster has heard that the application runs.
    promotion_began: Option<Instant>,
    /// From the check of a start at boot.
    start_warning: Option<StartWarning>,
    /// The time of the last event or step.
    active_at: Instant,
}

/// What follows one turn of the loop.
#[derive(Debug)]
enum Turn {
    /// Something was done, so the next turn comes at once.
    Again,
    /// Nothing is due before the next event.
    Wait(Wakeup),
    /// The module is uninstalled, or the daemon stops.
    End,
    /// The copy must be opened again, by another agent.
    PathChanged,
}

impl MirrorAgent {
    pub(super) fn new(
        member: &Arc<Member>,
        module: &ModuleName,
        ask: &AskServer,
        mut installed: Installed,
        kept: &PathChanged,
    ) -> Self {
        let module_dir = member.paths.module(module);
        let mut planner = kept.next_planner(member.lease_length_max());
        planner.set_stop_last(StopLastNote::of(&module_dir).read());
        let is_off = CheckerSwitch::of(&module_dir).is_off();
        installed.checks.switch(is_off, Duration::ZERO);
        installed.checks.ask_with(Arc::clone(ask));
        Self {
            cx: Context::new(member, module, &installed, &kept.report),
            health: CopyHealth::new(member.id(), &installed.copy),
            directories: Directories::new(&installed.copy, CoveredList::of(&member.paths, module)),
            installed,
            other: OtherServer::new(Arc::clone(ask), Arc::clone(member), module.clone()),
            is_peer_in_doubt: true,
            role: Role::Nothing,
            planner,
            sessions: Sessions::default(),
            closing: closing::Closing::default(),
            regrouping: regrouping::Regrouping::default(),
            overlay: PackageOverlay::default(),
            switchover: Switchover::default(),
            guest_move: guest_move::GuestMove::default(),
            failback: AutoFailback::default(),
            exclusive: ExclusiveGroup::default(),
            last_primary: LastPrimary::load(&module_dir),
            wait_state: WaitState::default(),
            shutdown: Shutdown::default(),
            promotion_began: None,
            start_warning: None,
            active_at: Instant::now(),
        }
    }

    pub(super) fn with_warning(mut self, warning: Option<StartWarning>) -> Self {
        self.start_warning = warning;
        self
    }

    /// Runs until the module is uninstalled or the daemon stops. When the path of the copy has changed, returns what the next agent needs.
    pub(super) async fn run(mut self, requests: mpsc::Receiver<Request>) -> Option<PathChanged> {
        let mut inbox = Inbox::new(&self, requests);
        self.health.watch_disks(&self.cx, &self.installed);
        loop {
            match self.turn(&mut inbox).await {
                Turn::Again => self.active_at = Instant::now(),
                Turn::Wait(wakeup) => {
                    let event = self.next_event(&mut inbox, wakeup).await;
                    if !matches!(event, events::Event::TimePassed) {
                        self.active_at = Instant::now();
                    }
                    if self.on_event(event).is_break() {
                        break;
                    }
                }
                Turn::End => break,
                Turn::PathChanged => {
                    let (requests, report) = (inbox.into_requests(), self.cx.report.clone());
                    return Some(PathChanged::of(requests, report, &self.planner));
                }
            }
        }
        // Before the inbox, whose end tells the daemon that it may start the next agent.
        drop(self);
        None
    }

    /// Looks at the situation, and does one step at most. The comment of [`events::Event`] gives the reasons for the order.
    async fn turn(&mut self, inbox: &mut Inbox) -> Turn {
        inbox.mark_seen();
        let record = self.cx.record();
        let record = record.as_ref();
        if !self.reopen(record).await {
            return Turn::PathChanged;
        }
        self.upkeep(record);
        let failures = self.health.failures();
        let view = self.view(record, &failures);
        let goal = self.evaluate(&view);
        if let Some(why) = self.why_uncovered(&view, goal) {
            self.directories.uncover(why).await;
        }
        self.close_if_unused(record);
        self.publish(record, goal);
        self.closing.respond();
        if self.planner.has_left(&view) && self.is_at_rest() {
            self.directories.restore_cover().await;
        }
        if self.planner.has_left(&view) && self.shutdown.finish(&mut self.installed.application) {
            return Turn::End;
        }
        if record.is_none() && !self.role.is_mounted() && self.is_at_rest() {
            let Context { member, module, .. } = &self.cx;
            self.directories.leave_note(&self.installed.copy).await;
            uninstall::restore_flags(&self.installed.copy).await;
            uninstall::remove(member, module, &self.installed.application).await;
            return Turn::End;
        }
        if self.directories.has_path_changed() && !self.shutdown.is_asked() {
            return Turn::PathChanged;
        }
        let has_acted = self.act(&view, goal).await
            || self.regroup(record, goal).await
            || self.keep_guest(goal)
            || self.follow_rules(record, goal)
            || self.pass_on_failing(record, goal)
            || self.pass_on_refused(record, goal)
            || self.fail_back(record, goal)
            || self.reboot_once_left(&view);
        if has_acted {
            return Turn::Again;
        }
        Turn::Wait(Wakeup {
            at: self.wake_at(&view),
            awaits_lease: !view.has_lease,
        })
    }

    /// Brings every part up to date with `record`.
    fn upkeep(&mut self, record: Option<&MirrorRecord>) {
        let me = self.cx.me();
        if let Some(record) = record {
            self.directories.note_record(record, me);
        }
        if let Some((link, hello)) = self.sessions.take_early(&self.cx, record) {
            self.on_session(link, hello);
        }
        self.health.follow(self.role.secondary(), record);
        self.report_slow_peer();
        self.follow_guest_move(record);

        let (cx, is_primary) = (&self.cx, self.role.is_primary());
        if let Some(primary) = record.and_then(|it| it.primary) {
            self.installed.supervisor.follow_role(primary == me);
        }
        let mut supervision = self.installed.supervision();
        supervision.watch_wanted(record.map(|record| record.wanted_on(me)));
        // A stop script that runs `umount -f` on a bind mount aborts the mirror. The restart then continues on a new mount.
        let mounts_again = record.is_some_and(|record| record.primary == Some(me))
            && !self.planner.is_right_lost();
        if !is_primary && !mounts_again {
            supervision.answer_restart(Err(RestartRefused::Failed));
        }
        self.switchover.follow(cx, record);

        self.installed
            .take_configuration(cx, &mut self.role, record);
        let service = self.installed.service();
        self.exclusive.follow(cx, service, self.role.running());
        self.failback.follow(cx, record);
        self.last_primary.follow(cx, service, record, is_primary);

        // An overlay would hide the mount on which a guest is arriving.
        let secondary = self.role.secondary().filter(|_| !self.has_arriving_guest());
        self.overlay.follow(cx, secondary);
        self.installed.supervision().follow_maintenance(cx.now());
        self.run_checks(record);
        self.follow_wait_rules(record);
    }

    fn view<'a>(&self, record: Option<&'a MirrorRecord>, failures: &'a Failures) -> View<'a> {
        let Installed {
            application,
            supervisor,
            ..
        } = &self.installed;
        let peer = record.and_then(|record| record.peer_of(self.cx.me()));
        View {
            now: self.cx.now(),
            record,
            standing: self.cx.standing(),
            has_lease: self.cx.member.lease_remaining().is_some(),
            lease_length: self.cx.member.lease_length(),
            running: self.role.running(),
            scripts: application.scripts_under_way(),
            asked: AgentRequests {
                swap_at: self
                    .switchover
                    .epoch()
                    .filter(|it| !self.guest_delays_switchover(*it)),
                is_leaving: self.shutdown.is_asked() || supervisor.reboot.is_wanted(),
                is_leave_overdue: self.shutdown.is_overdue(),
                is_peer_draining: peer.is_some_and(|it| self.cx.member.consensus.is_draining(it)),
                is_replicating: self.role.secondary().is_some_and(|it| it.has_session()),
                may_lead: self.may_lead(),
                // A closed copy cannot vouch for a hand-over.
                keeps_role: self.last_primary.keeps_role(self.installed.service())
                    || self.closing.is_closed(),
                has_given_up: supervisor.given_up.is_unrecorded(),
            },
            failures,
            is_prepared: self.directories.is_checked() && application.state() != ScriptState::Stop,
            has_lost_mount: match &self.role {
                _ if self.installed.has_other_directories(record) && !self.may_regroup(record) => {
                    true
                }
                Role::Primary(primary) => primary.has_lost_mount(),
                Role::Secondary(secondary) => secondary.has_lost_mount(),
                Role::Nothing => false,
            },
            has_tenure_ended: self
                .role
                .primary()
                .is_some_and(|it| it.has_peer_sync_ended()),
        }
    }

    /// Asks the planner what should run here.
    fn evaluate(&mut self, view: &View<'_>) -> Goal {
        let (had_right, was_told) = (!self.planner.is_right_lost(), self.planner.stop_last());
        let goal = self.planner.look(view);
        self.directories.follow_goal(goal);
        if had_right && self.planner.is_right_lost() {
            tracing::warn!(module = %self.cx.module, "no lease from a quorum: nothing is served until it returns");
        }
        if was_told != StopLast::No && self.planner.stop_last() == StopLast::No {
            stop_order::remove_note(&self.cx);
        }
        goal
    }

    /// Why the directories must be bare now. A daemon that exits leaves those of a started module covered.
    fn why_uncovered(&self, view: &View<'_>, goal: Goal) -> Option<Uncovered> {
        let wanted = view.record.map(|record| record.wanted_on(self.cx.me()));
        let is_leaving = view.asked.is_leaving;
        if self.role.is_mounted() {
            None
        } else if wanted != Some(Wanted::Started) || goal == Goal::Down && !is_leaving {
            Some(Uncovered::Stopped)
        } else {
            (is_leaving && self.installed.application.is_poststop_due())
                .then_some(Uncovered::ForScript)
        }
    }

    /// True when the last script of a module that has stopped here has run; otherwise starts it.
    fn is_at_rest(&mut self) -> bool {
        self.shutdown.is_at_rest(&mut self.installed.application)
    }

    fn is_bystander(&self) -> bool {
        self.last_primary
            .is_bystander(&self.cx, self.installed.service())
    }

    /// What `failover` and the failover rules say about leading.
    fn may_lead(&self) -> MayLead {
        match self.is_bystander() {
            true => MayLead::No,
            false => self.wait_state.may_lead(),
        }
    }

    /// Nothing but fencing is done before `pause` has passed.
    fn pause(&mut self, pause: Duration) {
        self.planner.pause(self.cx.now(), pause);
    }

    /// When to look again although no event came.
    fn wake_at(&self, view: &View<'_>) -> Instant {
        let now = Instant::now();
        let lease_ends = self.cx.member.lease_remaining().map(|left| now + left);
        if view.has_lease && lease_ends.is_none() {
            // The lease has run out during this look.
            return now;
        }
        let period = match now < self.active_at + IDLE_AFTER {
            true => LOOK_EVERY,
            false => IDLE_LOOK_EVERY,
        };
        let of_planner = self.planner.wake_at(self.cx.member.lease_length());
        of_planner
            .chain(self.installed.checks.look_again_at())
            .map(|at| self.cx.instant(at))
            .chain(lease_ends)
            .chain(self.sessions.wake_at())
            .filter(|at| *at > now)
            .fold(now + until_tick(period), Instant::min)
    }
}
