//! The evidence about the containers of a module, or about its system container.

use api::alerts::Kind;
use api::peer::v1::{ContainerProbes, ProbeOutcome};
use consensus::state::{MirrorRecord, ServerId};

use super::Assessment;

impl Assessment<'_> {
    pub(super) fn containers(
        &mut self,
        mirror: &MirrorRecord,
        primary: ServerId,
        probes: &ContainerProbes,
    ) {
        let standby = mirror
            .peer_of(primary)
            .filter(|it| mirror.in_sync.contains(it));
        let (failed, unfit) = match probes.is_system {
            true => (Kind::SystemDegraded, Kind::SystemUnbootable),
            false => (Kind::ContainerFailed, Kind::EngineUnfit),
        };
        let of_primary = [
            (failed, primary, &probes.running),
            (Kind::ContainerUnprotected, primary, &probes.storage),
        ];
        for (kind, server, found) in of_primary
            .into_iter()
            .chain(standby.map(|it| (unfit, it, &probes.standby)))
        {
            let found = found.clone().unwrap_or_default();
            match found.result {
                Some(result) if result.outcome() == ProbeOutcome::Failed => {
                    let command = if found.next.is_empty() {
                        "skcli cluster check"
                    } else {
                        &found.next
                    };
                    self.raise(
                        kind,
                        Some(server),
                        &[("detail", &result.detail), ("command", command)],
                    );
                }
                result => self.add(result.as_ref(), kind, server),
            }
        }
    }
}
