//! Brings members together that have booted with new addresses, so that there is no quorum to record these.
//!
//! An operator tells each member its own addresses, and one member those of the others. Members then dial both the recorded and the new
//! addresses, and certificates show who answers. Once a quorum is back, each member records its own. Until then nothing is stored, so a
//! restart undoes a mistake.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use consensus::ProposeError;
use consensus::state::command::ChangeMember;
use consensus::state::{Command, ServerId};

use super::Daemon;
use super::participation::others_known;
use crate::listener::{MemberDialer, is_here};
use crate::member::Member;
use crate::membership::rejoin_check::recall_moved;
use crate::security::Known;

/// Pause between two attempts to reach the others and to record the addresses.
const TRY_AGAIN: Duration = Duration::from_millis(500);
const RECORD_DEADLINE: Duration = Duration::from_secs(2);

/// The warning of a member whose machine has none of its addresses.
pub(crate) fn lost_addresses(member: &Member) -> Option<String> {
    let own = member.dialer.own();
    if own.iter().any(|address| is_here(*address)) {
        return None;
    }
    let name = member.name();
    Some(format!(
        "this machine has none of the addresses of {name} ({}), so no member reaches it. If it has new ones, type `skcli cluster set {name} --address HOST:PORT` here; if it is a clone, `skcli cluster leave --alone`",
        listed(&own)
    ))
}

pub(crate) fn listed(addresses: &[SocketAddr]) -> String {
    let each: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    each.join(",")
}

/// Looks for another member at `addresses`: for `expected`, or for any while this one knows no names. With `keeps`, the two go on dialling
/// each other where they are now. True when one answers.
pub(crate) async fn meet(
    member: &Member,
    expected: Option<ServerId>,
    addresses: &[SocketAddr],
    keeps: bool,
) -> bool {
    let others = others_known(member).into_iter();
    let asked: Vec<Known> = others
        .filter(|other| expected.is_none_or(|id| id.0 == other.id))
        .map(|other| Known {
            id: other.id,
            addresses: addresses.to_vec(),
        })
        .collect();
    // A new dialer, which knows of no move, shows who answers at these very addresses.
    let dialer = MemberDialer::new(Arc::clone(&member.security), Vec::new());
    let own = if keeps {
        member.dialer.own()
    } else {
        Vec::new()
    };
    let answered = recall_moved(&dialer, &asked, &own).await.answered;
    for peer in answered.keys().filter(|_| keeps) {
        member.dialer.also_try(*peer, addresses.to_vec());
    }
    !answered.is_empty()
}

impl Daemon {
    /// Listens at `addresses` and dials from them, and records them as soon as there is a quorum.
    ///
    /// # Errors
    /// It can listen at none of them.
    pub(crate) async fn renumber(
        self: &Arc<Self>,
        member: &Arc<Member>,
        addresses: Vec<SocketAddr>,
        author: String,
    ) -> anyhow::Result<()> {
        let (bound, _) = self.listen(member, &member.security, &addresses).await?;
        self.renumbered.lock().extend(bound);
        member.dialer.set_own(addresses.clone());
        tokio::spawn(record(Arc::clone(member), addresses, author));
        Ok(())
    }
}

async fn record(member: Arc<Member>, addresses: Vec<SocketAddr>, author: String) {
    while !*member.is_excluded().borrow() && member.dialer.own() == addresses {
        recall_moved(&member.dialer, &others_known(&member), &addresses).await;
        // The name in an older state may be outdated.
        if *member.start_is_applied().borrow() {
            let command = Command::ChangeMember(ChangeMember {
                server: member.id(),
                name: member.name(),
                addresses: addresses.clone(),
            });
            let proposal = member.proposal_by(command, &author, "skcli cluster set");
            match member.consensus.propose(proposal, RECORD_DEADLINE).await {
                Ok(_) => return,
                // Another member may still be recorded at this address.
                Err(ProposeError::Rejected(rejection)) => {
                    tracing::warn!(%rejection, "the new addresses of this member are not recorded yet");
                    tokio::time::sleep(TRY_AGAIN * 20).await;
                }
                Err(error) => tracing::debug!(%error, "no quorum yet"),
            }
        }
        tokio::time::sleep(TRY_AGAIN).await;
    }
}
