//! A mirror without files. None of its servers can be out of date, so its in-sync set follows from the state, and no primary proposes it.
//!
//! The set has the primary, and the other server while that is up and started. While no primary is up it has both servers. So the other
//! server joins it without the knowledge of the primary, which therefore always needs its lease (R6 does not apply).

use std::collections::BTreeSet;

use super::super::{ClusterState, MirrorRecord, ModuleName, Note, ServerId, Wanted};
use super::documents::noted;
use super::{EntryContext, RoleChange};

impl ClusterState {
    /// Brings the in-sync set of each such mirror up to date, at the end of an entry.
    pub(super) fn settle_without_files(&mut self, entry: EntryContext<'_>) {
        let records = self.modules.values().filter(|record| !record.has_files());
        let changes: Vec<(ModuleName, RoleChange)> = records
            .filter_map(|record| Some((record.name.clone(), self.due_change(entry, record)?)))
            .collect();
        for (module, change) in changes {
            self.change_roles(entry, &module, change);
            let cause = self.last_event;
            self.reconsider(entry, &module, cause);
        }
    }

    fn due_change(&self, entry: EntryContext<'_>, record: &MirrorRecord) -> Option<RoleChange> {
        let living = record.primary.filter(|primary| !self.is_down(*primary));
        let belongs = |server: &ServerId| {
            living.is_none_or(|primary| primary == *server)
                || (record.wanted_on(*server) == Wanted::Started && !self.is_down(*server))
        };
        let in_sync: BTreeSet<ServerId> = record.hosts().filter(belongs).collect();
        if in_sync == record.in_sync {
            return None;
        }
        let note = match living.and_then(|primary| Some((primary, record.peer_of(primary)?))) {
            Some((primary, peer)) => self.note_on_standby(primary, peer, in_sync.contains(&peer)),
            None => {
                let text = "nothing is replicated: either server may become primary once it is up and started";
                Note::new("either_may_lead", &[], text.to_owned())
            }
        };
        let causes = self.events.iter().rev();
        let mut causes = causes.take_while(|event| event.entry == entry.index);
        let cause = causes.find(|event| event.module.as_ref().is_none_or(|of| *of == record.name));
        Some(RoleChange {
            primary: record.primary,
            in_sync,
            received_only: BTreeSet::new(),
            kind: noted(&note),
            cause: cause.map(|event| event.id),
        })
    }

    fn note_on_standby(&self, primary: ServerId, peer: ServerId, stands_by: bool) -> Note {
        let (primary, server) = (self.name_of(primary), self.name_of(peer));
        let fields = [("primary", primary.as_str()), ("server", server.as_str())];
        if stands_by {
            let text = format!("{server} stands by, and takes over when {primary} is lost");
            Note::new("standby_ready", &fields, text)
        } else {
            let text = format!("{primary} continues alone until {server} is up and started");
            Note::new("standby_gone", &fields, text)
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::state::tests::script::Script;

    /// `db` has no files; s1 leads, and s2 stands by.
    fn running() -> Script {
        let mut script = Script::new();
        script.set_up("cluster s1 s2 w3");
        script.set_up("module db s1 s2 dirs=");
        script.must("want db s1 started");
        script.must("takeover db s1");
        assert_eq!(roles(&script), (Some(1), vec![1]));
        script.must("want db s2 started");
        assert_eq!(roles(&script), (Some(1), vec![1, 2]));
        script
    }

    fn roles(script: &Script) -> (Option<u64>, Vec<u64>) {
        let record = script.state.modules.values().next().unwrap();
        let in_sync = record.in_sync.iter().map(|server| server.0);
        (record.primary.map(|server| server.0), in_sync.collect())
    }

    #[test]
    fn a_server_that_was_away_takes_over_a_mirror_without_files() {
        let mut script = running();
        script.must("declare s2 by s1");
        script.must("declare s2 by w3");
        assert_eq!(roles(&script), (Some(1), vec![1]));
        script.must("declare s1 by w3");
        script.must("start s2");
        assert_eq!(roles(&script), (Some(1), vec![1, 2]));
        script.must("declare s1 by s2");
        assert_eq!(roles(&script), (Some(2), vec![2]));
    }

    #[test]
    fn a_stopped_server_needs_a_start_and_no_force_without_files() {
        let mut script = running();
        script.must("want db s2 stopped");
        let forced = script.run("force db s2 reason=hurry");
        assert!(forced.contains("nothing needs to be forced"), "{forced}");
        script.must("declare s1 by s2");
        script.must("declare s1 by w3");
        assert_eq!(roles(&script), (Some(1), vec![1, 2]));
        script.must("want db s2 started");
        assert_eq!(roles(&script), (Some(2), vec![2]));
    }
}
