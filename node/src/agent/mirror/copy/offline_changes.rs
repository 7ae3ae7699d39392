//! A primary's copy that somebody changed by hand while the module was stopped, above all by restoring a backup.
//!
//! The resync of each directory protects the other server's newer files by itself (R24). The request here extends that to all directories
//! of the module, whose files belong together.

use std::io;

use api::peer::v1::peer_client::PeerClient;
use api::peer::v1::{ControlRequest, Verb};
use consensus::state::{MirrorRecord, ModuleName, ServerId};
use fs_mirror::PrimaryGroup;
use tokio::task::JoinHandle;

use crate::member::Member;

/// The check of a primary's copy for changes by hand, and what came of it.
#[derive(Debug)]
pub(crate) struct OfflineChanges {
    /// Begins with the tenure, because the application soon writes the same files.
    look: Option<JoinHandle<io::Result<bool>>>,
    /// The copy was not changed, or the peer sets its own files aside.
    is_settled: bool,
}

impl OfflineChanges {
    /// Begins to look. `was_covered`: the directory was mounted over until a moment ago. The look goes on when the tenure has
    /// ended, because the next one would not see what the application has changed meanwhile. `on_change` is called unless the copy is unchanged.
    pub(crate) fn of(
        primary: &PrimaryGroup,
        was_covered: bool,
        on_change: impl FnOnce() + Send + 'static,
    ) -> Self {
        let aside = primary.aside();
        Self {
            look: Some(tokio::task::spawn_blocking(move || {
                let is_changed = aside.is_changed_by_hand(was_covered);
                if !matches!(is_changed, Ok(false)) || aside.has_new_directory() {
                    on_change();
                }
                is_changed
            })),
            is_settled: false,
        }
    }

    /// True when the copy of `peer` may be brought up to date, because nothing that must be kept is lost from it.
    pub(crate) async fn peer_keeps_its_own(
        &mut self,
        me: &Member,
        record: &MirrorRecord,
        peer: ServerId,
    ) -> bool {
        if let Some(look) = self.look.take() {
            self.is_settled = !is_changed(&record.name, look).await;
        }
        if !self.is_settled {
            self.is_settled = ask_to_keep(me, &record.name, peer).await;
        }
        self.is_settled
    }

    /// True while the copy is searched.
    pub(crate) fn is_looking(&self) -> bool {
        self.look.as_ref().is_some_and(|look| !look.is_finished())
    }

    /// Makes the peer set its differing files aside in the next reintegration.
    pub(crate) fn keep_differing(&mut self) {
        (self.is_settled, self.look) = (false, None);
    }

    /// Notes that both copies are the same: changes by hand are on both.
    pub(crate) fn settle(&mut self) {
        self.is_settled = true;
        self.look = None;
    }
}

async fn is_changed(module: &ModuleName, look: JoinHandle<io::Result<bool>>) -> bool {
    let error = match look.await {
        Ok(Ok(is_changed)) => return is_changed,
        Ok(Err(error)) => error,
        Err(error) => io::Error::other(error),
    };
    tracing::warn!(%module, %error, "could not find out if the copy was changed manually: the other server saves its diverged files");
    true
}

/// False when `peer` has not answered.
async fn ask_to_keep(me: &Member, module: &ModuleName, peer: ServerId) -> bool {
    let state = me.state();
    let Some(member) = state.members.get(&peer) else {
        return false;
    };
    let request = ControlRequest {
        verb: Verb::KeepAll.into(),
        module: module.to_string(),
        errand: rand::random::<[u8; 16]>().to_vec().into(),
        ..ControlRequest::default()
    };
    let channel = match me.dialer.channel(peer, &member.addresses).await {
        Ok(channel) => channel,
        Err(error) => {
            tracing::debug!(%error, "cannot reach {}", member.name);
            return false;
        }
    };
    match PeerClient::new(channel).control(request).await {
        Ok(_) => {
            tracing::info!(%module, "the copy of this server was changed manually, or a repair is starting: {} saves its diverged files", member.name);
            true
        }
        Err(status) => {
            tracing::info!(%module, %status, "{} does not save its diverged files yet", member.name);
            false
        }
    }
}
