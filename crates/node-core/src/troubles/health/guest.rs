//! The evidence about the virtual machine of a module.

use api::alerts::Kind;
use api::peer::v1::{ProbeOutcome, ServiceProbes};
use consensus::state::{MirrorRecord, ServerId};

use super::Assessment;

impl Assessment<'_> {
    pub(super) fn guest(
        &mut self,
        mirror: &MirrorRecord,
        primary: ServerId,
        service: &ServiceProbes,
    ) {
        let Some(probes) = self.probes(primary) else {
            return;
        };
        if service.is_guest_transient {
            self.raise(Kind::GuestTransient, Some(primary), &[]);
        }
        let Some(guest) = &probes.guest else { return };
        for (kind, result, command) in [
            (Kind::GuestHalted, &guest.running, &guest.running_next),
            (Kind::GuestUnprotected, &guest.storage, &guest.storage_next),
        ]
        .into_iter()
        .chain(guest.block_job.is_some().then_some((
            Kind::GuestJobInterrupted,
            &guest.block_job,
            &guest.block_job_next,
        ))) {
            match result
                .as_ref()
                .filter(|it| it.outcome() == ProbeOutcome::Failed)
            {
                Some(failed) => self.raise(
                    kind,
                    Some(primary),
                    &[("detail", &failed.detail), ("command", command)],
                ),
                None => self.add(result.as_ref(), kind, primary),
            }
        }
        if let Some(standby) = mirror
            .peer_of(primary)
            .filter(|it| mirror.in_sync.contains(it))
        {
            self.add(service.guest_host.as_ref(), Kind::HostUnfit, standby);
        }
    }
}
