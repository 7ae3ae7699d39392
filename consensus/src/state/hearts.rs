//! The shortest leases that modules ask for (R7).

use super::ClusterState;
use super::ids::ServerId;

/// The document with the lease of a cluster whose profile was changed, in milliseconds as decimal digits. It limits the leases of
/// all members like a `<heart>`, so that they agree while their daemons run with different profiles.
pub const LEASE_DOCUMENT: &str = "lease";

impl ClusterState {
    /// The lease of the cluster's profile, in milliseconds.
    #[must_use]
    pub fn lease_ms(&self) -> Option<u64> {
        self.changed_lease_ms()
            .map(u64::from)
            .or(self.cluster.as_ref().map(|it| it.lease_ms))
    }

    fn changed_lease_ms(&self) -> Option<u32> {
        str::from_utf8(&self.documents.get(LEASE_DOCUMENT)?.content)
            .ok()?
            .parse()
            .ok()
    }

    /// The shortest time that a module on `server` asks for, in milliseconds.
    #[must_use]
    pub fn heart_timeout_ms(&self, server: ServerId) -> Option<u32> {
        let asked = self.asked_hearts().filter(|(of, _)| *of == server);
        asked.map(|(_, ms)| ms).min()
    }

    /// Notes the shortest time ever asked of each server. Call this after every accepted entry.
    pub(super) fn note_hearts(&mut self) {
        for (server, asked) in self.asked_hearts().collect::<Vec<_>>() {
            let shortest = self.shortest_hearts.entry(server).or_insert(asked);
            *shortest = asked.min(*shortest);
        }
    }

    /// Each time that a module asks for, with each of its servers.
    fn asked_hearts(&self) -> impl Iterator<Item = (ServerId, u32)> {
        let of_mirrors = self.modules.values().flat_map(|record| {
            record
                .hosts()
                .filter_map(|server| Some((server, record.heart_timeout_ms?)))
        });
        let of_farms = self.farms.records.values().flat_map(|farm| {
            farm.servers
                .keys()
                .filter_map(|server| Some((*server, farm.settings.heart_timeout_ms?)))
        });
        let of_cluster = self
            .changed_lease_ms()
            .into_iter()
            .flat_map(|ms| self.members.keys().map(move |server| (*server, ms)));
        of_mirrors.chain(of_farms).chain(of_cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Document;

    #[test]
    fn a_changed_lease_limits_every_member() {
        let mut state =
            crate::raft::codec::decode_state(include_bytes!("../../testdata/state-5.bin")).unwrap();
        let content = b"500".to_vec();
        state.documents.insert(
            LEASE_DOCUMENT.to_owned(),
            Document {
                version: 1,
                content,
            },
        );
        assert_eq!(state.lease_ms(), Some(500));
        assert_eq!(
            Vec::from_iter(state.members.keys().map(|it| state.heart_timeout_ms(*it))),
            [Some(500); 2]
        );
    }
}
