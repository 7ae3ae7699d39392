//! What the `wait` rules of `<failover>` mean for the role of this server.

use checkers::Moment;
use consensus::state::MirrorRecord;
use module::ResourceState;

use super::context::Context;
use super::installed::Installed;
use crate::agent::checks::remote::OtherServer;
use crate::agent::checks::runner::CheckRunner;
use crate::core::cluster::replacement::is_held;
use crate::core::mirror::planner::MayLead;
use crate::core::mirror::wait_rules::{Part, Situation, Successor, WaitRules, WaitingRole};

#[derive(Default)]
pub(super) struct WaitState {
    role: WaitingRole,
    /// A primary has opened its stream since the module started here, so this copy has what that one had.
    was_led: bool,
}

impl WaitState {
    /// Follows the last verdict of the rules; true when this server begins to give its role away.
    pub(super) fn follow(
        &mut self,
        cx: &Context,
        installed: &Installed,
        other: &OtherServer,
        record: Option<&MirrorRecord>,
        is_primary: bool,
    ) -> bool {
        let checks = &installed.checks;
        self.was_led &= checks.moment() != Moment::Stopped;
        let part = match is_primary {
            true => Part::Leading,
            false => part_beside_primary(checks.moment(), wait_rules(checks), self.was_led),
        };
        self.role.look(&Situation {
            me: cx.me(),
            record,
            part,
            rules: wait_rules(checks),
            successor: match installed.service().failover {
                true => successor(cx, installed, other, record),
                false => Successor::Unable,
            },
        })
    }

    /// Notes that the other server leads: it has opened its stream.
    pub(super) fn note_other_leads(&mut self) {
        self.was_led = true;
    }

    pub(super) fn is_passing_on(&self) -> bool {
        self.role.is_passing_on()
    }

    pub(super) fn may_lead(&self) -> MayLead {
        self.role.may_lead()
    }
}

/// Whether the other server could take over at once.
fn successor(
    cx: &Context,
    installed: &Installed,
    other: &OtherServer,
    record: Option<&MirrorRecord>,
) -> Successor {
    let state = cx.member.state();
    let peer = record.and_then(|record| {
        record
            .peer_of(cx.me())
            .filter(|it| !is_held(&state, record, &installed.configuration, *it))
    });
    let peer = peer.and_then(|peer| state.members.get(&peer));
    if peer.is_none_or(|peer| peer.is_down) {
        return Successor::Unable;
    }
    match other.word() {
        // It would find the same as soon as it leads.
        Some(word) if word.has_failed_recently && installed.checks.waits_as_primary().is_some() => {
            Successor::Unable
        }
        Some(word) if word.is_ready => Successor::Ready,
        Some(_) => Successor::Unable,
        None if other.is_silent() => Successor::Unable,
        None => Successor::Unheard,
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
    use crate::services::story::record;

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
