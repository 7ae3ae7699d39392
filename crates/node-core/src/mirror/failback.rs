//! Decides when a primary hands its role to the server that `defaultprim` names.

use std::time::Duration;

use consensus::state::{Epoch, Event, EventKind, MirrorRecord, ServerId};
use evidence::{Cause, Evidence};

/// The named server must have been a secondary in sync, and ready, for this time without a break.
pub const READY_FOR: Duration = Duration::from_secs(15);
/// A role that left the named server on purpose, or came back, stays where it is for this time. Otherwise a failover rule or an operator and
/// `defaultprim` would move it to and fro.
pub const STAYS_FOR: Duration = Duration::from_secs(600);

/// The view of a primary on the server that should have its role.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Failback {
    ready_since: Option<Duration>,
    /// The last time that it was due. An attempt that fails costs an outage, too.
    was_due: Option<Duration>,
}

impl Failback {
    /// True when the role moves now. `is_ready`: the named server could take over at this moment, and nothing speaks against it.
    pub fn is_due(&mut self, now: Duration, is_ready: bool) -> bool {
        if !is_ready {
            self.ready_since = None;
            return false;
        }
        let since = *self.ready_since.get_or_insert(now);
        let age = |at: Duration| now.saturating_sub(at);
        let is_due = age(since) >= READY_FOR && self.was_due.is_none_or(|at| age(at) >= STAYS_FOR);
        if is_due {
            self.was_due = Some(now);
        }
        is_due
    }

    /// Notes that it was due but not tried, because it was another module's turn.
    pub fn put_off(&mut self) {
        self.was_due = None;
    }
}

/// A module that is slower than this in its failback no longer holds up the others.
const FAILBACK_MAX: Duration = Duration::from_secs(300);

/// A switchover that `defaultprim` has asked for.
#[derive(Clone, Copy, Debug)]
pub struct FailbackRun {
    /// The server that gets the role.
    pub home: ServerId,
    /// The epoch at which it was asked for.
    pub epoch: Epoch,
    /// The time of that.
    pub began: Duration,
}

impl FailbackRun {
    /// True when the application runs at home, or when there is no point in waiting for that.
    pub fn is_over<'a>(
        &self,
        now: Duration,
        record: &MirrorRecord,
        events: impl IntoIterator<Item = &'a Event>,
    ) -> bool {
        let has_failed = record.epoch != self.epoch && record.primary != Some(self.home);
        let is_arrival = |event: &Event| {
            event.module.as_ref() == Some(&record.name)
                && event.epoch > Some(self.epoch)
                && matches!(event.kind, EventKind::ApplicationStarted { .. })
        };
        has_failed
            || now.saturating_sub(self.began) >= FAILBACK_MAX
            || events.into_iter().any(is_arrival)
    }
}

/// True when one of a module's `events` keeps the role from moving back to the server `named`.
pub fn stays<'a>(
    events: impl IntoIterator<Item = &'a Event>,
    named: ServerId,
    now_unix_ms: u64,
) -> bool {
    let is_recent = |event: &Event| {
        // The clock of the author may be ahead.
        let age = Duration::from_millis(now_unix_ms.abs_diff(event.at_unix_ms));
        age < STAYS_FOR
    };
    let was_meant = |event: &Event| match &event.kind {
        EventKind::SwitchedOver { .. } => true,
        EventKind::SteppedDown { server, reason, .. } if server.id == named => {
            *reason != consensus::state::StepDownReason::Stopped
                || matches!(Evidence::read(&event.evidence).cause, Cause::Rule(_))
        }
        _ => false,
    };
    events
        .into_iter()
        .any(|event| is_recent(event) && was_meant(event))
}

#[cfg(test)]
mod tests {
    use consensus::state::{EventId, StepDownReason, Who};

    use super::*;

    const NAMED: ServerId = ServerId(1);
    const OTHER: ServerId = ServerId(2);

    fn who(id: ServerId) -> Who {
        Who {
            id,
            name: "s1".parse().expect("a valid name"),
        }
    }

    fn stepped_down(server: ServerId, reason: StepDownReason) -> EventKind {
        EventKind::SteppedDown {
            server: who(server),
            reason,
            next: None,
        }
    }

    #[test]
    fn the_named_server_must_have_been_ready_without_a_break_and_is_tried_seldom() {
        let mut failback = Failback::default();
        let looks = [
            (0, true, false),
            (14, true, false),
            (14, false, false),
            (15, true, false),
            (29, true, false),
            (30, true, true),
            (31, false, false),
            (32, true, false),
            (60, true, false),
            (629, true, false),
            (630, true, true),
        ];
        for (second, is_ready, expected) in looks {
            let now = Duration::from_secs(second);
            assert_eq!(failback.is_due(now, is_ready), expected, "at {second} s");
        }
    }

    #[test]
    fn the_next_module_waits_until_this_one_runs_at_home_or_cannot() {
        let way = FailbackRun {
            home: NAMED,
            epoch: Epoch(7),
            began: Duration::ZERO,
        };
        let table = [
            (1, 7, OTHER, ("test", 7), false),
            (1, 8, NAMED, ("test", 7), false),
            (1, 8, NAMED, ("other", 8), false),
            (1, 8, NAMED, ("test", 8), true),
            (1, 9, OTHER, ("test", 7), true),
            (300, 8, NAMED, ("test", 7), true),
        ];
        for row @ (second, epoch, primary, (module, started_at), expected) in table {
            let record = crate::story::record(epoch, Some(primary), &[NAMED, OTHER]);
            let started = Event {
                id: EventId(1),
                entry: 1,
                at_unix_ms: 0,
                module: module.parse().ok(),
                epoch: Some(Epoch(started_at)),
                kind: EventKind::ApplicationStarted {
                    server: who(primary),
                    after_ms: 1,
                },
                author: String::new(),
                evidence: String::new(),
                cause: None,
            };
            assert_eq!(
                way.is_over(Duration::from_secs(second), &record, [&started]),
                expected,
                "{row:?}"
            );
        }
    }

    /// Goal: a server that was lost or rebooted leads again at once, and a role that somebody or a rule has moved does not come and go.
    #[test]
    fn a_role_that_was_moved_on_purpose_stays() {
        let switched = || EventKind::SwitchedOver {
            from: who(NAMED),
            to: who(OTHER),
        };
        let lost = EventKind::FailedOver {
            from: who(NAMED),
            to: who(OTHER),
        };
        let by_rule =
            Cause::Rule("p_gateway: ping.gateway has been down for 15 s".into()).to_string();
        let stopped = || stepped_down(NAMED, StepDownReason::Stopped);
        let gave_up = |server| stepped_down(server, StepDownReason::ApplicationFailed);
        let table = [
            (switched(), "", 599, true),
            (switched(), "", 601, false),
            (lost, "", 1, false),
            (stopped(), "application stopped", 1, false),
            (stopped(), by_rule.as_str(), 1, true),
            (stopped(), by_rule.as_str(), 601, false),
            (gave_up(NAMED), "", 1, true),
            (gave_up(OTHER), "", 1, false),
        ];
        let now_unix_ms = 1_772_366_399_250;
        for (kind, evidence, seconds_ago, expected) in table {
            let event = Event {
                id: EventId(1),
                entry: 1,
                at_unix_ms: now_unix_ms - seconds_ago * 1000,
                module: None,
                epoch: None,
                kind,
                author: String::new(),
                evidence: evidence.to_owned(),
                cause: None,
            };
            assert_eq!(
                stays([&event], NAMED, now_unix_ms),
                expected,
                "{event} {evidence} {seconds_ago} s ago"
            );
        }
    }
}
