//! Changes the primary and the in-sync set of a module (R3 to R6, R10, R11, R16, R18).

use std::collections::BTreeSet;

use evidence::{Cause, Evidence};

use super::super::ClusterState;
use super::super::command::{
    Accepted, AddSecondary, ClaimFirst, DropSecondary, StepDown, StepDownReason, Switchover,
    TakeOver,
};
use super::super::events::EventKind;
use super::super::ids::{Epoch, EventId, ModuleName, ServerId};
use super::super::mirror::{AckMode, MirrorRecord, Wanted};
use super::super::rejection::Rejection;
use super::{EntryContext, RoleChange};

impl ClusterState {
    /// An operator chooses the first primary (`prim`). This also starts the module on that server.
    pub(super) fn claim_first(
        &mut self,
        entry: EntryContext<'_>,
        command: &ClaimFirst,
    ) -> Result<Accepted, Rejection> {
        let &ClaimFirst {
            ref module,
            epoch,
            server,
        } = command;
        let record = self.module_at(module, epoch)?;
        self.check_of_module(record, server)?;
        if record.primary == Some(server) {
            return Ok(Accepted::Unchanged);
        }
        self.check_no_primary(record, server)?;
        if !record.in_sync.is_empty() && !record.in_sync.contains(&server) {
            return Err(self.not_in_sync(record, server));
        }
        self.check_filled(record, server)?;
        self.check_up(module, server)?;
        if let Some(record) = self.modules.get_mut(module) {
            record.wanted.insert(server, Wanted::Started);
            // The directory of the other server holds no copy of this one until it has been brought up to date once.
            if record.in_sync.is_empty() {
                record.unfilled.extend(record.peer_of(server));
            }
        }
        let kind = EventKind::PrimaryClaimed {
            server: self.named(server),
        };
        self.change_roles(entry, module, leads_alone(server, kind, None));
        // Nothing tells a restore from a wrong `rm`, so the other copy is saved. An earlier release does not set this mark, which is
        // harmless because no entry is refused or accepted on account of it.
        if Evidence::read(entry.evidence).cause == Cause::Modified
            && let Some(record) = self.modules.get_mut(module)
            && let Some(loser) = record.peer_of(server)
        {
            record.diverged.entry(loser).or_insert(record.epoch);
        }
        Ok(Accepted::Done)
    }

    /// The primary goes on alone (R4). It also proposes this when the other copy does not count but may have been proposed as an addition:
    /// the new epoch ends that proposal, wherever it is (R6).
    ///
    /// The order of the log decides between this and a takeover, because the second of them meets a newer epoch.
    ///
    /// With [`AckMode::Receipt`], the primary has everything that it ever received on its disk before it proposes this.
    pub(super) fn drop_secondary(
        &mut self,
        entry: EntryContext<'_>,
        command: &DropSecondary,
    ) -> Result<Accepted, Rejection> {
        let &DropSecondary {
            ref module,
            epoch,
            primary,
            server,
        } = command;
        let record = self.module_as_primary(module, epoch, primary)?;
        self.check_secondary(record, server)?;
        let is_counted_on = record.in_sync.contains(&server);
        let (by, who) = (self.named(primary), self.named(server));
        let kind = match is_counted_on {
            true => EventKind::SecondaryDropped {
                primary: by,
                server: who,
            },
            false => EventKind::AdditionEnded {
                primary: by,
                server: who,
            },
        };
        self.change_roles(entry, module, leads_alone(primary, kind, None));
        Ok(Accepted::Done)
    }

    /// The copies are in lock-step and nothing is pending (R10).
    pub(super) fn add_secondary(
        &mut self,
        entry: EntryContext<'_>,
        command: &AddSecondary,
    ) -> Result<Accepted, Rejection> {
        let &AddSecondary {
            ref module,
            epoch,
            primary,
            server,
        } = command;
        let record = self.module_as_primary(module, epoch, primary)?;
        self.check_secondary(record, server)?;
        if record.in_sync.contains(&server) {
            return Ok(Accepted::Unchanged);
        }
        self.check_started(record, server)?;
        // A primary that counts as down would lose its role to the copy that it adds.
        self.check_up(module, primary)?;
        self.check_up(module, server)?;
        let change = RoleChange {
            primary: Some(primary),
            in_sync: BTreeSet::from([primary, server]),
            received_only: received_by(record.ack, server),
            kind: EventKind::SecondaryAdded {
                primary: self.named(primary),
                server: self.named(server),
            },
            cause: None,
        };
        self.change_roles(entry, module, change);
        Ok(Accepted::Done)
    }

    /// Both copies are equal and on disk: both stay whole.
    pub(super) fn switchover(
        &mut self,
        entry: EntryContext<'_>,
        command: &Switchover,
    ) -> Result<Accepted, Rejection> {
        let &Switchover {
            ref module,
            epoch,
            from,
            to,
        } = command;
        let record = self.module_as_primary(module, epoch, from)?;
        self.check_secondary(record, to)?;
        if !record.in_sync.contains(&to) {
            return Err(self.not_in_sync(record, to));
        }
        self.check_started(record, to)?;
        self.check_up(module, to)?;
        let change = RoleChange {
            primary: Some(to),
            in_sync: record.in_sync.clone(),
            received_only: received_by(record.ack, from),
            kind: EventKind::SwitchedOver {
                from: self.named(from),
                to: self.named(to),
            },
            cause: None,
        };
        self.change_roles(entry, module, change);
        if let Some(record) = self.modules.get_mut(module) {
            record.identical = true;
        }
        Ok(Accepted::Done)
    }

    /// The primary stopped leading. Its copy stays whole unless its disk failed. A living successor drops this copy before it acknowledges
    /// writes of its own; if the successor is dead, no write is lost.
    pub(super) fn step_down(
        &mut self,
        entry: EntryContext<'_>,
        command: &StepDown,
    ) -> Result<Accepted, Rejection> {
        let &StepDown {
            ref module,
            epoch,
            server,
            reason,
        } = command;
        let record = self.module_as_primary(module, epoch, server)?;
        let next = self.successor(record, server);
        let (in_sync, received_only) = match reason {
            // After a clean stop both disks are synced.
            StepDownReason::Stopped | StepDownReason::ApplicationFailed => {
                (record.in_sync.clone(), BTreeSet::new())
            }
            StepDownReason::DiskFailed => without_failed_disk(record, server, next),
        };
        let kind = EventKind::SteppedDown {
            server: self.named(server),
            reason,
            next: next.map(|next| self.named(next)),
        };
        self.change_roles(
            entry,
            module,
            RoleChange {
                primary: next,
                in_sync,
                received_only,
                kind,
                cause: None,
            },
        );
        Ok(Accepted::Done)
    }

    /// The start rule: there is no primary, and this copy is whole.
    pub(super) fn take_over(
        &mut self,
        entry: EntryContext<'_>,
        command: &TakeOver,
    ) -> Result<Accepted, Rejection> {
        let &TakeOver {
            ref module,
            epoch,
            server,
        } = command;
        let record = self.module_at(module, epoch)?;
        self.check_of_module(record, server)?;
        self.check_no_primary(record, server)?;
        if record.in_sync.is_empty() {
            return Err(Rejection::FirstStart {
                module: module.clone(),
            });
        }
        if !record.in_sync.contains(&server) {
            return Err(self.not_in_sync(record, server));
        }
        self.check_started(record, server)?;
        self.check_up(module, server)?;
        let kind = EventKind::TookOver {
            server: self.named(server),
        };
        self.change_roles(entry, module, leads_alone(server, kind, None));
        Ok(Accepted::Done)
    }

    fn module_as_primary(
        &self,
        module: &ModuleName,
        epoch: Epoch,
        primary: ServerId,
    ) -> Result<&MirrorRecord, Rejection> {
        let record = self.module_at(module, epoch)?;
        self.check_of_module(record, primary)?;
        if record.primary == Some(primary) {
            return Ok(record);
        }
        let (server, primary) = (self.named(primary), record.primary.map(|p| self.named(p)));
        Err(Rejection::NotPrimary {
            module: module.clone(),
            server,
            primary,
        })
    }

    fn check_secondary(&self, record: &MirrorRecord, server: ServerId) -> Result<(), Rejection> {
        self.check_of_module(record, server)?;
        if record.primary == Some(server) {
            return Err(Rejection::IsPrimary {
                module: record.name.clone(),
                server: self.named(server),
            });
        }
        Ok(())
    }

    /// Checks that `server` may become primary. When the primary is down, the error says why `server` does not lead already.
    fn check_no_primary(&self, record: &MirrorRecord, server: ServerId) -> Result<(), Rejection> {
        let Some(primary) = record.primary else {
            return Ok(());
        };
        if self.is_down(primary) && primary != server {
            if !record.in_sync.contains(&server) {
                return Err(self.not_in_sync(record, server));
            }
            self.check_started(record, server)?;
            self.check_up(&record.name, server)?;
        }
        Err(Rejection::PrimaryExists {
            module: record.name.clone(),
            primary: self.named(primary),
        })
    }

    pub(super) fn check_up(&self, module: &ModuleName, server: ServerId) -> Result<(), Rejection> {
        if self.is_down(server) {
            return Err(Rejection::CountsAsDown {
                module: module.clone(),
                server: self.named(server),
            });
        }
        Ok(())
    }

    /// Refuses a new server as primary while the other server has a copy, however old, because that may be the only data left.
    fn check_filled(&self, record: &MirrorRecord, server: ServerId) -> Result<(), Rejection> {
        let peer = record.peer_of(server);
        match peer.filter(|peer| !record.unfilled.contains(peer)) {
            Some(peer) if record.unfilled.contains(&server) => Err(Rejection::NoCopyYet {
                module: record.name.clone(),
                server: self.named(server),
                other: self.named(peer),
            }),
            Some(_) | None => Ok(()),
        }
    }

    fn check_started(&self, record: &MirrorRecord, server: ServerId) -> Result<(), Rejection> {
        match record.wanted_on(server) {
            Wanted::Started => Ok(()),
            Wanted::Stopped => Err(Rejection::StoppedThere {
                module: record.name.clone(),
                server: self.named(server),
            }),
        }
    }

    fn not_in_sync(&self, record: &MirrorRecord, server: ServerId) -> Rejection {
        let holders = self.named_all(record.in_sync.iter().copied());
        Rejection::NotInSync {
            module: record.name.clone(),
            server: self.named(server),
            holders,
        }
    }
}

/// The copies that count after the disk of `server`, the primary, has failed (R11): the in-sync set, and its members that have only
/// received their last writes.
///
/// The last whole copy stays on record even on a bad disk, because there is no better one. It also stays while the other copy has the
/// newest writes in memory only (R16). That copy may be lost until its server leads with everything on its disk.
fn without_failed_disk(
    record: &MirrorRecord,
    server: ServerId,
    next: Option<ServerId>,
) -> (BTreeSet<ServerId>, BTreeSet<ServerId>) {
    let others: BTreeSet<ServerId> = record
        .in_sync
        .iter()
        .copied()
        .filter(|other| *other != server)
        .collect();
    if others.is_empty() {
        return (record.in_sync.clone(), BTreeSet::new());
    }
    match next {
        Some(next) if record.received_only.contains(&next) => {
            (record.in_sync.clone(), BTreeSet::from([next]))
        }
        None if !others.is_disjoint(&record.received_only) => {
            (BTreeSet::from([server]), BTreeSet::new())
        }
        Some(_) | None => (others, BTreeSet::new()),
    }
}

pub(super) fn leads_alone(
    primary: ServerId,
    kind: EventKind,
    cause: Option<EventId>,
) -> RoleChange {
    RoleChange {
        primary: Some(primary),
        in_sync: BTreeSet::from([primary]),
        received_only: BTreeSet::new(),
        kind,
        cause,
    }
}

/// The secondary, when it acknowledges on receipt, because then it has the newest writes in memory only.
fn received_by(ack: AckMode, secondary: ServerId) -> BTreeSet<ServerId> {
    match ack {
        AckMode::Disk => BTreeSet::new(),
        AckMode::Receipt => BTreeSet::from([secondary]),
    }
}
