//! The part of the handle that is about the third vote (R20) and about logs that fork (R21).

use std::time::Duration;

use prost::Message as _;
use thiserror::Error;
use tokio::time::timeout;

use super::Consensus;
use crate::clock;
use crate::liveness::{BootTime, Relation, VoteKeeper};
use crate::precedence::Side;
use crate::proto;
use crate::raft::fork::apply_rest;
use crate::state::{MemberKind, MemberName, Proposal, Rejection, ServerId};

/// How long a daemon that ends waits for the other server to take the vote.
const FAREWELL_MAX: Duration = Duration::from_secs(2);
/// How long a takeover by hand may wait for this server's own disk.
const SEIZE_MAX: Duration = Duration::from_secs(20);

/// The third vote, as this server sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ThirdVoteStatus {
    /// This server holds it.
    pub is_held_here: bool,
    /// This server could take it if the other one died now.
    pub is_ready: bool,
    /// Why it cannot, as far as it knows.
    pub obstacle: Option<String>,
    /// This server knows that its peer has continued without it.
    pub is_behind: bool,
    /// The store has yet to show whether the peer has taken over.
    pub is_reading_store: bool,
    /// This server keeps its lease without a quorum, because a switch turns it off before it is replaced.
    pub is_shielded: bool,
}

/// Why this server did not take over by hand.
#[derive(Debug, Error)]
pub enum SeizeError {
    /// The cluster state refuses it.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// Another member lives.
    #[error("{0} is reachable, so it is not switched off; see `skcli status`")]
    Heard(MemberName),
    /// This daemon has only just started.
    #[error(
        "this daemon has not waited long enough for a heartbeat from the other server; try again in a few seconds"
    )]
    TooEarly,
    /// This run is ending, and the next one can take over.
    #[error(
        "this daemon is restarting, because the other server has continued alone; try again in a few seconds"
    )]
    Restarting,
    /// This server has no whole log.
    #[error(
        "this server has discarded its own log for that of the other server, which must run until this one has rejoined"
    )]
    Rejoining,
    /// The log cannot be read.
    #[error("the log cannot be read ({0}); check the disk of the state directory")]
    Log(#[from] std::io::Error),
    /// The disk is slow.
    #[error(
        "the takeover is not yet written to the disk of the state directory, and continues when that disk responds; see `skcli status`"
    )]
    Slow,
}

impl Consensus {
    /// The third vote, for display.
    pub fn third_vote(&self) -> ThirdVoteStatus {
        self.keeper(|keeper| ThirdVoteStatus {
            is_held_here: keeper.uses_vote(),
            is_ready: keeper.is_ready(),
            obstacle: keeper.obstacle(),
            is_behind: keeper.is_behind(),
            is_reading_store: keeper.is_reading_store(),
            is_shielded: keeper.is_shielded(),
        })
    }

    /// Lets this run take the third vote, because nothing speaks of a clone (R19). It need not be admitted.
    pub fn allow_third_vote(&self) {
        self.keeper(VoteKeeper::allow);
    }

    /// Notes what this server has done without its peer, as of the wall-clock time `unix_ms` (R22).
    pub fn set_side(&self, side: Side, unix_ms: u64) {
        self.keeper(|keeper| keeper.set_side(side, unix_ms));
    }

    /// The time since the last heartbeat exchanged with `member` under one log. `None` when this run has had none.
    pub fn last_contact(&self, member: ServerId) -> Option<Duration> {
        self.inner.heard.age_any(member)
    }

    /// What this server tells a member that starts, for its [`Consensus::meet`].
    pub fn stance(&self) -> Vec<u8> {
        self.inner.liveness.stance().encode_to_vec()
    }

    /// Takes the stance with which `member` has answered a question that was asked at `asked`. False when the log of that member stays.
    pub fn meet(&self, member: ServerId, stance: &[u8], asked: BootTime) -> bool {
        let stance = proto::Stance::decode(stance).ok();
        self.inner
            .liveness
            .on_answered(member, stance, asked, false)
            != Relation::Yields
    }

    /// True when the log of this server descends from its own takeover by hand.
    pub fn has_seized(&self) -> bool {
        self.keeper(|keeper| keeper.note().lineage.by == self.inner.me.0)
    }

    /// True when this server knows of a log that outdates its own, and has not given up its own yet. It must run no module.
    pub fn must_yield(&self) -> bool {
        self.keeper(|keeper| keeper.note().is_outdated())
    }

    /// Returns when the other server has answered with a log that stays, or the store shows its takeover. The daemon must end its modules at once.
    pub async fn yielded(&self) {
        self.until(|keeper| keeper.has_yielded()).await;
    }

    /// Returns when the next start knows what this run knows of the other log.
    pub async fn noted(&self) {
        self.until(|keeper| keeper.saved_note().is_some()).await;
    }

    /// True while this server has given up its log, and the other log does not say so yet. Its applied state may be of any age.
    pub fn is_rejoining(&self) -> bool {
        self.keeper(|keeper| keeper.note().rejoin.is_some())
    }

    /// Returns when this server is not rejoining, and will not be after a restart.
    pub async fn rejoined(&self) {
        if self.is_rejoining() {
            self.until(|keeper| {
                keeper
                    .saved_note()
                    .is_some_and(|note| note.rejoin.is_none())
            })
            .await;
        }
    }

    /// Tells the other servers that this daemon has been asked to stop (R23).
    pub fn begin_shutdown(&self) {
        self.keeper(|keeper| keeper.begin_shutdown(clock::now()));
    }

    /// Returns when another server is stopping too, or a lease after [`Consensus::begin_shutdown`].
    pub async fn await_peer_shutdown(&self) {
        let done = self.until(|keeper| !keeper.awaits_peer_shutdown(clock::now()));
        // The keeper reports nothing while its disk hangs.
        let _ = timeout(self.inner.lease.length(), done).await;
    }

    /// True while `server` is shutting down and still stopping its modules.
    pub fn is_draining(&self, server: ServerId) -> bool {
        self.keeper(|keeper| keeper.draining_peers(clock::now()).any(|id| id == server))
    }

    /// Tells the other server of a pair that the modules of this run have ended, so that it takes the vote at once and switches nothing off.
    /// Servers that are stopping too get up to `patience` to stop their modules first.
    pub async fn farewell(&self, patience: Duration) {
        self.keeper(|keeper| keeper.leave(clock::now()));
        let drained = self.until(|keeper| keeper.draining_peers(clock::now()).next().is_none());
        if timeout(patience, drained).await.is_err() {
            tracing::info!("another server is still stopping its modules");
        }
        let handed_over = self.until(|keeper| keeper.has_handed_over(clock::now()));
        if timeout(FAREWELL_MAX, handed_over).await.is_err() {
            tracing::info!("the other server has not taken the third vote yet");
        }
    }

    /// The refusals of [`Consensus::seize`] that depend on neither reason nor author.
    ///
    /// # Errors
    /// [`SeizeError`].
    pub fn check_seize(&self) -> Result<(), SeizeError> {
        let (inner, state) = (&*self.inner, self.state());
        if self.is_rejoining() {
            return Err(SeizeError::Rejoining);
        }
        if self.keeper(|keeper| keeper.has_yielded()) {
            return Err(SeizeError::Restarting);
        }
        let members = state.members.values();
        match members
            .clone()
            .filter(|m| m.kind == MemberKind::Server)
            .count()
        {
            2 => {}
            servers => return Err(Rejection::NoPair { servers }.into()),
        }
        for other in members.filter(|member| member.id != inner.me) {
            let age = inner.heard.age_any(other.id);
            if age.is_some_and(|age| age <= inner.lease.length()) {
                return Err(SeizeError::Heard(other.name.clone()));
            }
        }
        if !self.keeper(|keeper| keeper.has_listened(clock::now())) {
            return Err(SeizeError::TooEarly);
        }
        Ok(())
    }

    /// Lets this server decide alone, on the word of an operator that the other one is off. `proposal` has a
    /// [`SeizeVote`](crate::state::command::SeizeVote). Returns when that is applied here.
    ///
    /// # Errors
    /// [`SeizeError`].
    pub async fn seize(&self, proposal: Proposal) -> Result<(), SeizeError> {
        let inner = &*self.inner;
        self.check_seize()?;
        // It commits the whole log, and nothing may refuse it then.
        let applied = inner.applied.borrow().clone();
        let mut state = (*applied.state).clone();
        apply_rest(&mut state, &inner.log, applied.position.index + 1)?;
        state.apply(self.held().index + 1, &proposal)?;
        self.keeper(|keeper| keeper.seize(proposal));
        let seized = self.until(|keeper| keeper.note().seizure.is_none());
        timeout(SEIZE_MAX, seized)
            .await
            .map_err(|_| SeizeError::Slow)
    }

    fn keeper<T>(&self, act: impl FnOnce(&mut VoteKeeper) -> T) -> T {
        self.inner.liveness.with_keeper(act)
    }

    async fn until(&self, holds: impl Fn(&mut VoteKeeper) -> bool) {
        let mut kept = self.inner.liveness.kept.subscribe();
        // The sender lives as long as this handle.
        while !self.keeper(&holds) && kept.changed().await.is_ok() {}
    }
}
