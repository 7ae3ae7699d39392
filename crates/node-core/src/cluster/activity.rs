//! What this server has written and served without its peer. After a split, that decides which side wins (R22).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus::liveness::BootTime;
use consensus::precedence::{Service, Side};
use consensus::state::{
    ClusterState, Epoch, Incarnation, MirrorRecord, ModuleName, ServerId, TiebreakerKind,
};
use serde::{Deserialize, Serialize};

/// A server that starts without its peer counts as just booted for this long. That outlasts a slow boot of the peer or of a network switch.
const JUST_BOOTED: Duration = Duration::from_secs(600);
/// The stored time of service advances in steps of this length.
const SERVICE_STEP_MS: u64 = 60_000;

/// The part that outlasts a restart. A module in neither collection may have been written to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityRecord {
    /// The run of the daemon that keeps the record.
    run: Incarnation,
    /// The modules in which the peer has every write that this server has acknowledged.
    pub unchanged: BTreeSet<ModuleName>,
    /// The last epoch in which this server acknowledged a write alone.
    written: BTreeMap<ModuleName, Epoch>,
    /// When it last served alone after [`JUST_BOOTED`].
    served_until_unix_ms: Option<u64>,
    /// See [`Side::continued_until_s`]. It stops advancing when `served_until_unix_ms` starts to.
    continued_until_s: u64,
    /// See [`Side::served_minutes`]. It counts the steps of `served_until_unix_ms`, so a jump of the clock adds only one.
    served_minutes: u64,
}

/// The situation of the daemon at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Situation<'a> {
    /// This server.
    pub me: ServerId,
    /// The applied state.
    pub state: &'a ClusterState,
    /// The start of this daemon is applied, so `state` is current.
    pub is_fresh: bool,
    /// This server has quorum, or runs an application without one.
    pub is_serving: bool,
    /// This run has been in contact with the peer.
    pub has_met_peer: bool,
    /// The peer is unreachable now.
    pub is_alone: bool,
    /// The time.
    pub now: BootTime,
    /// The wall clock.
    pub unix_ms: u64,
}

/// The activity of one run.
#[derive(Debug, Clone, Default)]
pub struct Activity {
    record: ActivityRecord,
    serves_alone_since: Option<BootTime>,
}

impl Activity {
    /// Continues `record` in the run `run`. If a run in between did not keep it, as an earlier release does not, it proves nothing.
    pub fn resume(mut record: ActivityRecord, run: Incarnation) -> Self {
        if record.run.next() != run {
            record = ActivityRecord::default();
        }
        Self {
            record: ActivityRecord { run, ..record },
            serves_alone_since: None,
        }
    }

    /// What must be durable.
    pub fn record(&self) -> &ActivityRecord {
        &self.record
    }

    /// Notes a change that the peer lacks. The record must be durable before the change is acknowledged.
    pub fn on_lone_write(&mut self, module: &ModuleName, epoch: Epoch) {
        self.record.unchanged.remove(module);
        let last = self.record.written.entry(module.clone()).or_insert(epoch);
        *last = epoch.max(*last);
    }

    /// Brings the record up to date, and returns what this server tells its peer.
    pub fn update(&mut self, situation: &Situation<'_>) -> Side {
        let Situation { me, state, .. } = *situation;
        if situation.is_fresh {
            self.follow(state, me);
        }
        let is_unproven = |record: &MirrorRecord| {
            is_only_copy(record, me) && !self.record.unchanged.contains(&record.name)
        };
        Side {
            has_written: !self.record.written.is_empty() || state.modules.values().any(is_unproven),
            service: self.service(situation),
            continued_until_s: self.record.continued_until_s,
            served_minutes: self.record.served_minutes,
        }
    }

    fn follow(&mut self, state: &ClusterState, me: ServerId) {
        let ActivityRecord {
            unchanged, written, ..
        } = &mut self.record;
        written.retain(|name, epoch| {
            let record = state.modules.get(name);
            record.is_some_and(|record| record.epoch <= *epoch || is_only_copy(record, me))
        });
        let is_unchanged = |record: &&MirrorRecord| match is_only_copy(record, me) {
            // A force or a first start makes this copy the reference without any write.
            true => {
                unchanged.contains(&record.name)
                    && record.diverged.is_empty()
                    && record.unfilled.is_empty()
            }
            false => !record.in_sync.is_empty() && !written.contains_key(&record.name),
        };
        let records = state.modules.values().filter(is_unchanged);
        *unchanged = records.map(|record| record.name.clone()).collect();
    }

    fn service(&mut self, situation: &Situation<'_>) -> Service {
        let served_until = &mut self.record.served_until_unix_ms;
        let tiebreaker = situation.state.tiebreaker().map(|it| it.kind);
        let mut is_established = situation.has_met_peer;
        if !situation.is_alone {
            (self.serves_alone_since, *served_until) = (None, None);
            (self.record.continued_until_s, self.record.served_minutes) = (0, 0);
        } else if situation.is_serving {
            let since = *self.serves_alone_since.get_or_insert(situation.now);
            if Duration::from_nanos(situation.now.ns_since(since)) >= JUST_BOOTED {
                let step = situation.unix_ms - situation.unix_ms % SERVICE_STEP_MS;
                self.record.served_minutes += u64::from(served_until.replace(step) != Some(step));
                is_established = true;
            } else if is_established && tiebreaker == Some(TiebreakerKind::Router) {
                self.record.continued_until_s = situation.unix_ms / 1000;
            }
        }
        match *served_until {
            _ if situation.is_serving && is_established => Service::Ongoing,
            Some(unix_ms) => Service::Until(unix_ms),
            None if situation.is_serving => Service::JustBooted,
            None => Service::Idle,
        }
    }
}

fn is_only_copy(record: &MirrorRecord, me: ServerId) -> bool {
    record.has_files() && record.in_sync.iter().eq([&me])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::story::record;

    const ME: ServerId = ServerId(1);
    const PEER: ServerId = ServerId(2);

    /// Updates a server that has been serving alone for `minutes`, without having met its peer.
    fn side(activity: &mut Activity, record: &MirrorRecord, minutes: u64) -> Side {
        let mut state = ClusterState::default();
        state.modules.insert(record.name.clone(), record.clone());
        activity.update(&Situation {
            me: ME,
            state: &state,
            is_fresh: true,
            is_serving: true,
            has_met_peer: false,
            is_alone: true,
            now: BootTime(minutes * 60_000_000_000),
            unix_ms: minutes * 60_000,
        })
    }

    #[test]
    fn a_lone_write_counts_until_the_peer_is_in_sync_in_a_later_epoch() {
        let activity = &mut Activity::default();
        let both = |epoch| record(epoch, Some(ME), &[ME, PEER]);
        let alone = |epoch| record(epoch, Some(ME), &[ME]);
        assert!(side(activity, &alone(4), 0).has_written, "no proof yet");
        assert!(!side(activity, &both(5), 0).has_written);
        assert!(!side(activity, &alone(6), 0).has_written);
        activity.on_lone_write(&alone(6).name, Epoch(6));
        assert!(side(activity, &both(5), 0).has_written, "an older state");
        assert!(side(activity, &alone(7), 0).has_written);
        assert!(activity.record().unchanged.is_empty());
        assert!(!side(activity, &both(8), 0).has_written);
        let mut forced = alone(9);
        forced.diverged.insert(PEER, Epoch(9));
        assert!(side(activity, &forced, 0).has_written);
    }

    #[test]
    fn long_service_outlasts_a_reboot() {
        let (activity, alone) = (&mut Activity::default(), record(6, Some(ME), &[ME]));
        assert_eq!(side(activity, &alone, 1).service, Service::JustBooted);
        assert_eq!(side(activity, &alone, 10).service, Service::JustBooted);
        assert_eq!(side(activity, &alone, 11).service, Service::Ongoing);
        let rebooted = &mut Activity::resume(activity.record().clone(), Incarnation(1));
        assert_eq!(side(rebooted, &alone, 20).service, Service::Until(660_000));
        let served = [29, 30, 30, 31].map(|minutes| side(rebooted, &alone, minutes).served_minutes);
        assert_eq!(served, [1, 2, 2, 3]);
    }

    #[test]
    fn the_stored_record_counts_only_in_the_next_run() {
        let stored = r#"{"run":4,"unchanged":["web"],"written":{"db":7},"served_until_unix_ms":60000,"continued_until_s":59,"served_minutes":1}"#;
        let record: ActivityRecord = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), stored);
        let resumed = |run| Activity::resume(record.clone(), Incarnation(run)).record;
        assert_eq!(resumed(5).unchanged.len(), 1);
        assert!(resumed(6).unchanged.is_empty());
    }
}
