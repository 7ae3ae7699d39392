//! Decides whether a daemon ends because the disk of its state directory hangs. All its modules end with it.

use consensus::state::{ClusterState, MirrorRecord, ServerId, Wanted};

/// True when the module runs on `me`, or should.
pub fn is_in_use(record: &MirrorRecord, me: ServerId) -> bool {
    record.wanted_on(me) == Wanted::Started || record.primary == Some(me)
}

/// True when another server can go on with a module of `me`, and no module would lose its last copy that is in sync and up.
pub fn ends_daemon(state: &ClusterState, me: ServerId) -> bool {
    let is_up = |server: &ServerId| state.is_up(*server);
    let has_other = |record: &MirrorRecord| {
        record
            .in_sync
            .iter()
            .any(|holder| *holder != me && is_up(holder))
    };
    let in_use = || {
        state
            .modules
            .values()
            .filter(|record| is_in_use(record, me))
    };
    in_use().any(has_other)
        && in_use().all(|record| has_other(record) || !record.in_sync.contains(&me))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::story::{S1, S2, Story};

    #[test]
    fn the_last_copy_of_any_started_module_keeps_the_daemon() {
        let both = (Wanted::Started, &[S1, S2][..]);
        let only_here = (Wanted::Started, &[S1][..]);
        let only_there = (Wanted::Started, &[S2][..]);
        let never_led = (Wanted::Started, &[][..]);
        let stopped = (Wanted::Stopped, &[S1][..]);
        // The modules of s1, whether s2 is down, whether s1 ends.
        let table = [
            (vec![both], false, true),
            (vec![both], true, false),
            (vec![only_here], false, false),
            (vec![only_there], false, true),
            (vec![never_led], false, false),
            (vec![both, only_here], false, false),
            (vec![both, never_led], false, true),
            (vec![both, stopped], false, true),
        ];
        for (modules, is_down, expected) in table {
            let mut state = Story::mirrored().state;
            let (_, mut record) = state.modules.pop_first().unwrap();
            record.primary = None;
            state.members.get_mut(&S2).unwrap().is_down = is_down;
            for (name, (wanted, in_sync)) in ["a", "b"].into_iter().zip(&modules) {
                record.wanted.insert(S1, *wanted);
                record.in_sync = in_sync.iter().copied().collect();
                state.modules.insert(name.parse().unwrap(), record.clone());
            }
            assert_eq!(ends_daemon(&state, S1), expected, "{modules:?} {is_down}");
        }
    }
}
