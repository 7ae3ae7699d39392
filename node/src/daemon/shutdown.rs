//! Stops this daemon together with a peer that is stopping too, as when a UPS shuts both servers down (R23).

use std::sync::atomic::Ordering;

use consensus::state::{MemberKind, ServerId};
use tokio::time::Instant;

use super::{Daemon, LEAVE_DEADLINE};
use crate::member::Member;

impl Daemon {
    /// Stops the modules, and returns when the other servers no longer need this daemon.
    pub(super) async fn shut_down(&self) {
        let began = Instant::now();
        let member = || self.member().filter(|_| self.unfit().is_none());
        if let Some(member) = member().filter(|it| it.identity.kind == MemberKind::Server) {
            member.consensus.begin_shutdown();
            if !self.must_restart.load(Ordering::SeqCst) && reaches_a_peer(&member) {
                member.consensus.await_peer_shutdown().await;
            }
        }
        self.leave().await;
        if let Some(member) = member() {
            let patience = LEAVE_DEADLINE.saturating_sub(began.elapsed());
            member.consensus.farewell(patience).await;
        }
    }
}

/// True when a server is reachable that shares a mirror or the third vote with this one.
fn reaches_a_peer(member: &Member) -> bool {
    let (state, me) = (member.state(), member.id());
    let of_mirrors = state.modules.values().filter_map(|it| it.peer_of(me));
    let of_vote = state.tiebreaker().and(state.peer_server(me));
    let is_reachable = |peer: ServerId| {
        let contact = member.consensus.last_contact(peer);
        contact.is_some_and(|age| age <= member.lease_length())
    };
    of_mirrors.chain(of_vote).any(is_reachable)
}
