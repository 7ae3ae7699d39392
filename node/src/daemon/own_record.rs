//! Follows this member's name and addresses in the cluster state.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::Daemon;
use super::participation::{others_known, others_of};
use crate::listener::{MemberDialer, is_here};
use crate::member::Member;
use crate::membership::rejoin_check::recall;
use crate::security::Security;

/// Pause between two attempts to listen on a missing address.
const ADDRESS_RETRY: Duration = Duration::from_secs(2);

impl Daemon {
    /// Follows changes of this server's name and addresses: listens on the new addresses too, and saves them for the next start. Until then
    /// it also listens on the old ones. It does not take over addresses that this machine does not have, because they may be a typing
    /// error, and the command that corrects it must reach this server at its old ones, even after a restart. It also saves the addresses of
    /// the other members, to ask them at the next start.
    pub(super) async fn follow_own_record(
        self: Arc<Self>,
        member: Arc<Member>,
        security: Arc<Security>,
        mut listens_at: BTreeSet<SocketAddr>,
    ) {
        // Wait first, because the applied state may be older than the saved identity.
        if !self.be_found(&member, &security, &mut listens_at).await {
            return;
        }
        let mut applied = member.consensus.watch();
        let mut identity = member.identity.clone();
        let mut doubted = Vec::new();
        loop {
            let state = Arc::clone(&applied.borrow_and_update().state);
            let before = identity.clone();
            let mut is_behind = false;
            member.dialer.forget_moves(|peer, addresses| {
                let record = state.members.get(&peer);
                record.is_none_or(|record| record.addresses == addresses)
            });
            // `renumber` listens at the addresses that it is given.
            listens_at.extend(self.renumbered.lock().iter().copied());
            if let Some(record) = state.members.get(&member.id()) {
                identity.server = record.name.clone();
                let wanted = [record.addresses.as_slice(), &identity.addresses].concat();
                let wanted: BTreeSet<SocketAddr> = wanted.into_iter().collect();
                let missing: Vec<SocketAddr> = wanted.difference(&listens_at).copied().collect();
                if !missing.is_empty() {
                    match self.listen(&member, &security, &missing).await {
                        Ok((bound, _)) => listens_at.extend(bound),
                        Err(error) => tracing::debug!(%error, "no new address yet"),
                    }
                    is_behind = missing.iter().any(|address| !listens_at.contains(address));
                }
                if record.addresses != identity.addresses {
                    let is_ours =
                        |address: &SocketAddr| listens_at.contains(address) && is_here(*address);
                    if record.addresses.iter().all(is_ours) {
                        identity.addresses.clone_from(&record.addresses);
                        member.dialer.set_own(identity.addresses.clone());
                    } else {
                        is_behind = true;
                        if doubted != record.addresses {
                            doubted.clone_from(&record.addresses);
                            tracing::error!(
                                addresses = ?record.addresses,
                                "the cluster looks for this server at addresses that it does not have; give this machine these addresses, or type `skcli cluster set {} --address ...` on another member",
                                record.name
                            );
                        }
                    }
                }
            }
            if (&identity.server, &identity.addresses) != (&before.server, &before.addresses) {
                tracing::info!(name = %identity.server, addresses = ?identity.addresses, "this server's name or addresses changed");
            }
            let known = others_of(&state, member.id());
            if !state.members.is_empty() {
                identity.known = known;
            }
            if identity != before
                && let Err(error) = identity.save(&self.paths.identity())
            {
                tracing::error!(
                    error = format!("{:#}", anyhow::Error::new(error)),
                    "could not save the names and addresses of the members: trying again at the next change"
                );
            }
            let changed = if is_behind {
                let changed = tokio::time::timeout(ADDRESS_RETRY, applied.changed()).await;
                changed.unwrap_or(Ok(()))
            } else {
                applied.changed().await
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Waits until this member has applied a recent state; false when it never will. A member that joined with a wrong address of its own
    /// hears nothing, not even the correction. So it asks the others where they look for it, and listens there too.
    async fn be_found(
        self: &Arc<Self>,
        member: &Arc<Member>,
        security: &Arc<Security>,
        listens_at: &mut BTreeSet<SocketAddr>,
    ) -> bool {
        let mut fresh = member.start_is_applied();
        // Dial from any address, because its own may be the wrong one.
        let dialer = MemberDialer::new(Arc::clone(security), Vec::new());
        loop {
            let heard = fresh.wait_for(|is_fresh| *is_fresh);
            if let Ok(heard) = tokio::time::timeout(ADDRESS_RETRY, heard).await {
                return heard.is_ok();
            }
            let found_at = recall(&dialer, &others_known(member)).await.found_at;
            let is_new = |address: &SocketAddr| !listens_at.contains(address) && is_here(*address);
            let missing: Vec<SocketAddr> = found_at.iter().copied().filter(is_new).collect();
            if missing.is_empty() {
                continue;
            }
            match self.listen(member, security, &missing).await {
                Ok((bound, _)) => {
                    tracing::info!(
                        ?found_at,
                        "the cluster looks for this server at other addresses: it listens there as well"
                    );
                    listens_at.extend(bound);
                    member.dialer.set_own(found_at);
                }
                Err(error) => tracing::debug!(%error, "no new address yet"),
            }
        }
    }
}
