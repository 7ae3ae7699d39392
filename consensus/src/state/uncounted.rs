//! Finds a whole copy that the record does not count.
//!
//! After a power cut of both servers, the first one to return leads, and the copy of the other stops counting before that server is back.
//! If the disk of the first one is missing, nobody has written anything since. Then the other copy still is as good as that disk.

use serde::{Deserialize, Serialize};

use super::ClusterState;
use super::events::{Event, EventKind};
use super::ids::{Epoch, ModuleName, ServerId};
use super::mirror::AckMode;

/// What has happened to a mirror since both copies last had every acknowledged write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SinceMirrored {
    /// The last time that a copy stopped counting: the epoch, the primary, and the server of that copy.
    dropped: Option<(Epoch, ServerId, ServerId)>,
    /// The newest epoch in which another primary may have written, or an operator has decided about the copies.
    unclear: Epoch,
}

impl SinceMirrored {
    /// `None` until the copies are mirrored under the present configuration.
    pub(super) fn after(before: Option<SinceMirrored>, event: &Event) -> Option<SinceMirrored> {
        // Both copies had every acknowledged write, and not in memory only, because the module acknowledges as it did then. Any write
        // without the other copy needs a later epoch.
        if let EventKind::SecondaryAdded { .. } | EventKind::SwitchedOver { .. } = event.kind {
            return Some(SinceMirrored::default());
        }
        let (mut since, epoch) = before.zip(event.epoch)?;
        match &event.kind {
            EventKind::ModuleReconfigured { .. } | EventKind::ModuleInstalled { .. } => {
                return None;
            }
            EventKind::FailedOver {
                to: primary,
                from: server,
            }
            | EventKind::SecondaryDropped { primary, server }
            | EventKind::SecondaryStopped { primary, server } => {
                let earlier = since.dropped.replace((epoch, primary.id, server.id));
                if let Some((at, ..)) = earlier.filter(|it| (it.1, it.2) != (primary.id, server.id))
                {
                    since.unclear = since.unclear.max(at);
                }
            }
            EventKind::HandedOver { .. }
            | EventKind::PrimaryResumed { .. }
            | EventKind::NoSuccessor { .. }
            | EventKind::WantedChanged { .. } => {}
            _ => since.unclear = epoch,
        }
        Some(since)
    }
}

impl ClusterState {
    /// The other server of `module`, when its copy has every acknowledged write although the record counts only the copy of `me`, the
    /// primary. `used` is the newest epoch in which the copy of `me` took part: a primary persists an epoch before it acknowledges a write in
    /// it. So nobody has acknowledged a write in the epochs after `used`. Zero: `me` does not know.
    ///
    /// `None` also when the copy may lack writes that it had only received (R16).
    #[must_use]
    pub fn uncounted_copy(
        &self,
        module: &ModuleName,
        me: ServerId,
        used: Epoch,
    ) -> Option<ServerId> {
        let record = self.modules.get(module)?;
        let peer = record.peer_of(me)?;
        let is_given_up = record.diverged.contains_key(&peer) || record.unfilled.contains(&peer);
        if record.primary != Some(me)
            || record.in_sync.contains(&peer)
            || record.ack != AckMode::Disk
            || is_given_up
            || used == Epoch(0)
        {
            return None;
        }
        let since = self.facts.module(module)?.since_mirrored?;
        let (dropped_at, primary, server) = since.dropped?;
        ((primary, server) == (me, peer) && dropped_at > used && since.unclear <= used)
            .then_some(peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::script::Script;

    /// `s1` leads, both copies are in sync at the epoch that is returned, and then the lines happen.
    fn after(module: &str, lines: &[&str]) -> (Script, Epoch) {
        let mut script = Script::new();
        for line in ["cluster s1 s2 w3", module, "running db s1 s2"] {
            script.set_up(line);
        }
        let used = epoch(&script);
        for line in lines {
            script.must(line);
        }
        (script, used)
    }

    fn epoch(script: &Script) -> Epoch {
        script.state.modules.values().next().unwrap().epoch
    }

    fn found(script: &Script, me: u64, used: Epoch) -> Option<u64> {
        let db = "db".parse().unwrap();
        let mut state = script.state.clone();
        state.events.clear();
        let peer = state.uncounted_copy(&db, ServerId(me), used);
        peer.map(|peer| peer.0)
    }

    const DISK: &str = "module db s1 s2";
    /// Both servers lose power, and s1 returns alone.
    const S1_RETURNS: [&str; 3] = ["start s1", "declare s2 by s1", "declare s2 by w3"];

    /// Goal: the copy that stopped counting while nobody wrote is found, whoever led before the power cut.
    #[test]
    fn a_copy_that_missed_nothing_is_found() {
        let (mut script, used) = after(DISK, &S1_RETURNS);
        assert_eq!(found(&script, 1, used), Some(2));
        assert_eq!(found(&script, 2, used), None, "s2 does not lead");
        // Its server and that of the primary start again.
        script.must("start s2");
        script.must("start s1");
        assert_eq!(found(&script, 1, used), Some(2));
        let s2_returns = ["start s2", "declare s1 by s2", "declare s1 by w3"];
        let (script, used) = after(DISK, &s2_returns);
        assert_eq!(found(&script, 2, used), Some(1));
    }

    /// Goal: a second power cut does not hide a whole copy. Method: it comes when s2 counts again and s1 has not stepped down yet.
    #[test]
    fn regression_a_copy_that_was_found_is_found_again() {
        let (mut script, used) = after(DISK, &S1_RETURNS);
        script.must("start s2");
        script.must("add db s2 by s1");
        for line in S1_RETURNS {
            script.must(line);
        }
        assert_eq!(found(&script, 1, used), Some(2));
        assert_eq!(found(&script, 1, epoch(&script)), None, "s1 has led since");
    }

    /// Goal: a copy that may lack a write is never found. Method: the same power cut, but the primary has led since, or the copy had only
    /// received its last writes, or did not count before, or a person decided.
    #[test]
    fn a_copy_that_may_have_missed_a_write_is_not_found() {
        let (script, _) = after(DISK, &S1_RETURNS);
        assert_eq!(found(&script, 1, epoch(&script)), None, "s1 has led since");
        assert_eq!(found(&script, 1, Epoch(0)), None, "s1 knows no epoch");

        let (script, used) = after("module db s1 s2 ack=receipt", &S1_RETURNS);
        assert_eq!(found(&script, 1, used), None, "received only");

        let dropped = ["drop db s2 by s1"];
        let (mut script, _) = after(DISK, &dropped);
        let used = epoch(&script);
        for line in S1_RETURNS {
            script.must(line);
        }
        assert_eq!(found(&script, 1, used), None, "s2 was outdated before");
    }
}
