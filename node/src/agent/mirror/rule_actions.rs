//! Takes the actions that failover rules name.

use checkers::Moment;
use consensus::state::MirrorRecord;
use module::ResourceState;
use tokio::sync::oneshot;

use super::{MirrorAgent, Role};
use crate::agent::app::supervisor::Remedy;
use crate::agent::checks::runner::CheckRunner;
use crate::core::app::script_order::StopAction;
use crate::core::mirror::failback::{GIVEN_AWAY, MOVED_BY_FAILURE};
use crate::core::mirror::goal::Goal;
use crate::core::mirror::planner::View;
use crate::core::mirror::wait_rules::{Part, Situation, Successor, WaitRules};

impl MirrorAgent {
    /// Notes what the `wait` rules mean for the role of this server.
    pub(crate) fn look_at_wait_rules(&mut self, record: Option<&MirrorRecord>) {
        let checks = &self.installed.checks;
        self.was_led &= checks.moment() != Moment::Stopped;
        let part = match &self.local {
            Role::Primary(_) => Part::Leading,
            Role::Secondary(_) | Role::Nothing => {
                part_beside_primary(checks.moment(), wait_rules(checks), self.was_led)
            }
        };
        let begins = self.waiting_role.look(&Situation {
            me: self.member.id(),
            record,
            part,
            rules: wait_rules(checks),
            successor: self.successor(record),
        });
        if self.swap.is_none() && !self.waiting_role.is_passing_on() {
            // A move that was called off does not explain a later one at the same epoch.
            self.supervisor.moves_because = None;
        }
        if begins && let Some((record, rule)) = record.zip(checks.waits()) {
            self.supervisor.moves_because = Some((record.epoch, format!("{GIVEN_AWAY}{rule}")));
            self.installed.application.stop_for(StopAction::StopWait);
            self.installed
                .application
                .note(&format!("warning: {GIVEN_AWAY}{rule}"));
        }
        // The successor may find the same as soon as it leads, and the role must not go to and fro for ever.
        if begins && let Some(because) = self.installed.checks.waits_as_primary() {
            self.supervision()
                .count_failure(&because, "the other server takes over");
        }
    }

    /// Whether the other server could take over at once.
    fn successor(&self, record: Option<&MirrorRecord>) -> Successor {
        let state = self.member.state();
        let peer = record.and_then(|record| record.peer_of(self.member.id()));
        let peer = peer.and_then(|peer| state.members.get(&peer));
        if !self.has_failover() || peer.is_none_or(|peer| peer.is_down) {
            return Successor::Unable;
        }
        match self.other.word() {
            Some(word) if word.is_ready => Successor::Ready,
            Some(_) => Successor::Unable,
            None if self.other.is_silent() => Successor::Unable,
            None => Successor::Unheard,
        }
    }

    /// Does what the first rule says that is due; true when the situation should be looked at again at once.
    pub(crate) fn follow_rules(&mut self, record: Option<&MirrorRecord>, goal: Goal) -> bool {
        let checks = &self.installed.checks;
        let is_settled = match goal {
            Goal::Lead { .. } => matches!(checks.moment(), Moment::Prim | Moment::Alone),
            Goal::Follow => checks.moment() == Moment::Second,
            Goal::Down | Goal::HandOver { .. } | Goal::Fence => false,
        };
        if !is_settled || self.swap.is_some() {
            return false;
        }
        let now = self.now();
        let due = self.supervision().follow_rule(now);
        due.is_some_and(|(remedy, because)| self.take_action(record, remedy, &because))
    }

    fn take_action(
        &mut self,
        record: Option<&MirrorRecord>,
        remedy: Remedy,
        because: &str,
    ) -> bool {
        let is_leading = matches!(self.local, Role::Primary(_));
        // A server that must wait would give the role back.
        let is_welcome = self
            .other
            .word()
            .is_none_or(|word| !word.must_wait && word.excluded_by.is_none());
        // With `failover="off"` only a rule that names it moves the role.
        let may_move = matches!(remedy, Remedy::Swap) && self.other.excluded_by().is_none()
            || !self.keeps_role() && is_welcome;
        let successor = record.filter(|record| is_leading && may_move && record.in_sync.len() >= 2);
        match (remedy, successor) {
            (Remedy::Done, _) => {}
            (Remedy::Swap, None) => return false,
            (Remedy::StopStart | Remedy::Swap, Some(record)) => {
                if self
                    .supervision()
                    .count_failure(because, "the other server takes over")
                {
                    self.supervisor.moves_because =
                        Some((record.epoch, format!("{MOVED_BY_FAILURE}{because}")));
                    self.swap = Some((record.epoch, oneshot::channel().0));
                }
            }
            (Remedy::Restart, _) | (Remedy::StopStart, None) => {
                if self
                    .supervision()
                    .count_failure(because, "the application is started again")
                {
                    self.restart_scripts();
                }
            }
        }
        true
    }

    /// Asks for the reboot that a rule wants, once the module has left this server; true when the module starts again instead.
    pub(super) fn reboot_once_left(&mut self, view: &View<'_>) -> bool {
        let has_left =
            self.supervisor.reboot.is_wanted() && self.planner.has_left(view) && self.is_at_rest();
        let starts_again = has_left && self.supervision().reboot();
        self.is_directory_checked &= !starts_again;
        starts_again
    }

    fn restart_scripts(&mut self) {
        match &self.local {
            Role::Primary(_) => self.installed.application.stop(),
            Role::Secondary(_) | Role::Nothing => {
                self.installed.application.leave_second(false);
            }
        }
    }
}

/// What the `wait` rules say. A missing path of `<tocheck>` weighs more than all others.
fn wait_rules(checks: &CheckRunner) -> WaitRules {
    let lacks_path = || {
        let mut states = checks.resources().states().into_iter();
        states.any(|(name, state)| name.class == "tocheck" && state == ResourceState::Down)
    };
    match checks.wait_rules() {
        WaitRules::Hold if lacks_path() => WaitRules::PathMissing,
        rules => rules,
    }
}

/// The part of a server that does not lead. `was_led`: a primary has opened its stream since the module started here.
fn part_beside_primary(moment: Moment, rules: WaitRules, was_led: bool) -> Part {
    // The path was never there since the start, and no primary has shown that the application works without it.
    let is_unproven = rules == WaitRules::PathMissing && !was_led;
    if moment == Moment::Stopped {
        Part::Stopped
    } else if moment == Moment::Second && !is_unproven {
        Part::Following
    } else {
        Part::Waiting
    }
}

#[cfg(test)]
mod tests {
    use consensus::state::ServerId;

    use super::*;
    use crate::core::mirror::goal::tests::record;
    use crate::core::mirror::planner::MayLead;
    use crate::core::mirror::wait_rules::WaitingRole;

    /// Goal: a secondary whose primary is lost does not start the application without a path of `<tocheck>`, unless that primary has reached it.
    #[test]
    fn regression_a_secondary_that_no_primary_has_reached_needs_its_path() {
        let (me, peer, rules) = (ServerId(1), ServerId(2), WaitRules::PathMissing);
        for (was_led, expected) in [(false, MayLead::Undecided), (true, MayLead::Yes)] {
            let mut role = WaitingRole::default();
            for (primary, moment) in [(peer, Moment::Second), (me, Moment::Waiting)] {
                role.look(&Situation {
                    me,
                    record: Some(&record(7, Some(primary), &[me, peer])),
                    part: part_beside_primary(moment, rules, was_led),
                    rules,
                    successor: Successor::Unable,
                });
            }
            assert_eq!(role.may_lead(), expected);
        }
    }
}
