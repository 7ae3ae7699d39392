//! The shortest leases that modules ask for (R7).

use super::ClusterState;
use super::ids::ServerId;

impl ClusterState {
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
        of_mirrors.chain(of_farms)
    }
}
