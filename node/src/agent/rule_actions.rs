//! Takes the actions that failover rules name.

use checkers::{Moment, Reason};
use consensus::state::MirrorRecord;
use module::{Action, ResourceState};
use tokio::sync::oneshot;

use super::rebooting::Reboot;
use super::watching::{Handler, Watching};
use super::{Agent, Local};
use crate::core::goal::Goal;
use crate::core::module_agent::View;
use crate::core::wait_rules::{Part, Situation, Successor, WaitRules};

impl Agent {
    /// Notes what the `wait` rules mean for the role of this server.
    pub(super) fn look_at_wait_rules(&mut self, record: Option<&MirrorRecord>) {
        let watching = &self.installed.watching;
        self.was_led &= watching.moment() != Moment::Stopped;
        let part = match &self.local {
            Local::Leading(_) => Part::Leading,
            Local::Following(_) | Local::Nothing => {
                part_beside_primary(watching.moment(), wait_rules(watching), self.was_led)
            }
        };
        let begins = self.waiting_role.look(&Situation {
            me: self.member.id(),
            record,
            part,
            rules: wait_rules(watching),
            successor: self.successor(record),
        });
        // The successor may find the same as soon as it leads, and the role must not go to and fro for ever.
        if begins && let Some(because) = self.installed.watching.waits_as_primary() {
            self.count_failure(&because, "the other server takes over");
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
    pub(super) fn follow_rules(&mut self, record: Option<&MirrorRecord>, goal: Goal) -> bool {
        let watching = &self.installed.watching;
        let is_settled = match goal {
            Goal::Lead { .. } => matches!(watching.moment(), Moment::Prim | Moment::Alone),
            Goal::Follow => watching.moment() == Moment::Second,
            Goal::Down | Goal::HandOver { .. } | Goal::Fence => false,
        };
        let is_busy = self.swap.is_some() || self.restart.is_some() || self.given_up.is_given_up();
        if !is_settled || is_busy || watching.is_off() {
            return false;
        }
        if let Some((action, reason)) = self.take_handled() {
            return self.take_action(record, &action, &reason);
        }
        let now = self.now();
        match self.installed.watching.take_due(now) {
            Some((action, reason)) => self.take_action(record, &action, &reason),
            None => false,
        }
    }

    /// The consequence of a program that has failed to mend something.
    fn take_handled(&mut self) -> Option<(Action, Reason)> {
        let Handler { reason, task } = self.installed.watching.take_ended_handler()?;
        match futures_util::FutureExt::now_or_never(task)? {
            Ok(Ok(())) => {
                self.say_of_application(None);
                None
            }
            Ok(Err(why)) => {
                let text = format!("{}; {why}", reason.text);
                Some((Action::StopStart, Reason { text, ..reason }))
            }
            Err(error) => {
                tracing::error!(module = %self.module, %error, "the program of a failover rule could not run");
                None
            }
        }
    }

    fn take_action(
        &mut self,
        record: Option<&MirrorRecord>,
        action: &Action,
        reason: &Reason,
    ) -> bool {
        let because = format!("{}: {}", reason.label, reason.text);
        let is_leading = matches!(self.local, Local::Leading(_));
        // With `failover="off"` only a rule that names it moves the role.
        let may_move = *action == Action::Swap || !self.keeps_role();
        // A server that must wait would give the role back.
        let is_welcome =
            *action == Action::Swap || self.other.word().is_none_or(|word| !word.must_wait);
        let reboots =
            self.installed.configuration.service.reboots && self.deaths.may_reboot(self.limit());
        let successor = record
            .filter(|record| is_leading && may_move && is_welcome && record.in_sync.len() >= 2);
        match (action, successor) {
            (Action::Wait, _) | (Action::Swap, None) => false,
            (Action::Stop, _) => {
                self.give_up(&because);
                false
            }
            (Action::Handler(program), _) => {
                let resource = reason.resources.first().map(ToString::to_string);
                let application = &mut self.installed.application;
                let task = application.handle(program, resource.unwrap_or_default());
                let reason = reason.clone();
                self.installed
                    .watching
                    .set_handler(Handler { reason, task });
                false
            }
            (Action::RestartServices(names), _) => {
                self.restart_services(names, reason, &because);
                true
            }
            (Action::StopStart, _) if reboots => {
                if self.count_failure(&because, "this server reboots") {
                    self.reboot = Reboot::Stopping(self.deaths.on_reboot(self.limit()));
                }
                true
            }
            (Action::StopStart | Action::Swap, Some(record)) => {
                if self.count_failure(&because, "the other server takes over") {
                    self.swap = Some((record.epoch, oneshot::channel().0));
                }
                true
            }
            (Action::Restart, _) | (Action::StopStart, None) => {
                if self.count_failure(&because, "the application is started again") {
                    self.restart_scripts();
                }
                true
            }
        }
    }

    fn restart_services(&mut self, names: &[String], reason: &Reason, because: &str) {
        let services = names.join(", ");
        if self.count_failure(because, &format!("the scripts restart {services}")) {
            let task = self.installed.application.restart_services(services);
            let reason = reason.clone();
            self.installed
                .watching
                .set_handler(Handler { reason, task });
        }
    }

    /// Asks for the reboot that a rule wants, once the module has left this server; true when the module starts again instead.
    pub(super) fn reboot_once_left(&mut self, view: &View<'_>) -> bool {
        if !self.reboot.is_wanted() || !self.brain.has_left(view) || !self.is_at_rest() {
            return false;
        }
        let Some(why) = self.reboot.on_stopped(self.member.paths.root()) else {
            self.say_of_application(Some(
                "this server reboots, as automatic_reboot says".to_owned(),
            ));
            return false;
        };
        let said = format!("this server does not reboot, and the module starts again: {why}");
        tracing::error!(module = %self.module, "{said}");
        self.installed.application.note(&said);
        self.say_of_application(None);
        self.is_directory_checked = false;
        true
    }

    fn restart_scripts(&mut self) {
        match &self.local {
            Local::Leading(_) => self.installed.application.stop(),
            Local::Following(_) | Local::Nothing => {
                self.installed.application.leave_second(false);
            }
        }
    }
}

/// What the `wait` rules say. A missing path of `<tocheck>` weighs more than all others.
fn wait_rules(watching: &Watching) -> WaitRules {
    let states = watching.resources().states();
    let lacks_path = states
        .iter()
        .any(|(name, state)| name.class == "tocheck" && *state == ResourceState::Down);
    match watching.wait_rules() {
        WaitRules::Hold if lacks_path => WaitRules::PathMissing,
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
    use crate::core::goal::tests::record;
    use crate::core::module_agent::MayLead;
    use crate::core::wait_rules::WaitingRole;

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
