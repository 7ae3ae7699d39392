//! Decides what a primary proposes while the module cannot run on its server, so that the other server can lead.

use consensus::state::command::{AddSecondary, StepDown};
use consensus::state::{
    ClusterState, Command, Epoch, MirrorRecord, ModuleName, ServerId, StepDownReason, Wanted,
};

/// What the other server says of its own copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OtherCopy {
    /// The module is a secondary there, perhaps one that waits by a failover rule. So its directory is in place and it could lead.
    pub is_ready: bool,
    /// As far as that server knows, the copy was equal to this one when it was last in use, and nobody replaced it since.
    pub was_equal: bool,
}

/// The server that has to be asked for its [`OtherCopy`]; `None`: nobody can lead instead of `me`, or `me` is not the primary.
pub fn candidate(state: &ClusterState, record: &MirrorRecord, me: ServerId) -> Option<ServerId> {
    let is_up = |server: &ServerId| state.is_up(*server);
    let peer = record.peer_of(me).filter(|_| record.primary == Some(me))?;
    (record.wanted_on(peer) == Wanted::Started && is_up(&peer)).then_some(peer)
}

/// The next proposal of `me`. `used` is the newest epoch in which its copy took part, if nobody has opened it since this machine started.
///
/// A server that cannot lead either must not get the role: this copy would stop counting although its disk may be back first.
pub fn proposal(
    state: &ClusterState,
    module: &ModuleName,
    me: ServerId,
    other: OtherCopy,
    reason: StepDownReason,
    used: Option<Epoch>,
) -> Option<Command> {
    let record = state.modules.get(module)?;
    let peer = candidate(state, record, me).filter(|_| other.is_ready)?;
    if record.in_sync.contains(&peer) {
        return Some(Command::StepDown(StepDown {
            module: module.clone(),
            epoch: record.epoch,
            server: me,
            // Any other reason claims that no copy has its newest writes in memory only (R16).
            reason: match record.received_only.is_empty() {
                true => reason,
                false => StepDownReason::DiskFailed,
            },
        }));
    }
    let is_whole = other.was_equal && state.uncounted_copy(module, me, used?) == Some(peer);
    is_whole.then(|| {
        Command::AddSecondary(AddSecondary {
            module: module.clone(),
            epoch: record.epoch,
            primary: me,
            server: peer,
        })
    })
}

/// What becomes of the role of a primary that is stopped without its copy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoppedRole {
    /// It ends with this proposal. The same copies count afterwards.
    Ends(StepDown),
    /// It stays on record, because its end would lose what is known about the other copy.
    Stays,
}

/// `None` unless `me` is a primary that is stopped while nobody can lead instead.
pub fn stop(
    state: &ClusterState,
    module: &ModuleName,
    me: ServerId,
    used: Option<Epoch>,
) -> Option<StoppedRole> {
    let record = state.modules.get(module)?;
    let is_stopped = record.primary == Some(me) && record.wanted_on(me) == Wanted::Stopped;
    if !is_stopped || candidate(state, record, me).is_some() {
        return None;
    }
    // Only this tenure can count that copy again.
    let has_uncounted = used.is_some_and(|used| state.uncounted_copy(module, me, used).is_some());
    // A stop claims that no copy has its newest writes in memory only (R16).
    if has_uncounted || !record.received_only.is_empty() {
        return Some(StoppedRole::Stays);
    }
    Some(StoppedRole::Ends(StepDown {
        module: module.clone(),
        epoch: record.epoch,
        server: me,
        reason: StepDownReason::Stopped,
    }))
}

#[cfg(test)]
mod tests;
