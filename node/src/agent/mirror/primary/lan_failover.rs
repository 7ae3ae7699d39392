//! Keeps the secondary when one LAN fails: the session goes on over whichever LAN answers.

use std::sync::Arc;

use consensus::state::{ModuleName, ServerId};
use fs_mirror::{Hello, PrimaryGroup, Start};
use futures_util::future::join_all;
use tokio::sync::watch;

use super::peer_sync::greeting;
use super::role::Served;
use super::tuning::MirrorTuning;
use crate::member::Member;

/// Moves the sessions of one tenure. This is a task of its own, because the session ends after a second of silence and the peer sync may
/// be waiting for the log.
pub(crate) struct LanFailover {
    pub(crate) member: Arc<Member>,
    pub(crate) module: ModuleName,
    pub(crate) served: watch::Receiver<Served>,
    pub(crate) tuning: MirrorTuning,
}

impl LanFailover {
    /// Works until the tenure ends. `quiet` names the session whose link is silent, again and again as long as it is.
    pub(crate) async fn run(self, mut quiet: watch::Receiver<Option<u64>>) {
        while quiet.changed().await.is_ok() {
            let session = *quiet.borrow_and_update();
            if let Some(hello) = session.and_then(|session| self.hello(session)) {
                let primary = Arc::clone(&self.served.borrow().primary);
                let directories = 0..primary.directory_count();
                let silent = directories.filter(|each| primary.is_quiet(*each, hello.session));
                join_all(silent.map(|each| self.move_on(&primary, each, hello.clone()))).await;
            }
        }
    }

    /// `None` when this server is not the primary any more.
    fn hello(&self, session: u64) -> Option<Hello> {
        let me = self.member.id();
        let state = self.member.consensus.state();
        let record = state.modules.get(&self.module)?;
        let peer = record.peer_of(me).filter(|_| record.primary == Some(me))?;
        // The primary fills in the number of received bytes when it gives up the old link.
        let start = Start::Resume { received: 0 };
        Some(greeting(me, record, peer, session, start))
    }

    async fn move_on(&self, primary: &Arc<PrimaryGroup>, directory: usize, hello: Hello) {
        let (module, peer) = (&self.module, hello.to);
        let link = match self
            .member
            .dial_mirror(ServerId(peer), self.tuning.lan())
            .await
        {
            Ok(link) => link,
            Err(error) => {
                tracing::debug!(%module, %error, "server {peer} does not respond on any LAN");
                return;
            }
        };
        // The old link is given up from here on, so check again: it may work by now, or the session may be over.
        if !primary.is_quiet(directory, hello.session) {
            return;
        }
        let primary = Arc::clone(primary);
        match tokio::task::spawn_blocking(move || primary.resume(directory, link, &hello)).await {
            Ok(Ok(())) => tracing::info!(%module, "the stream continues over another connection"),
            Ok(Err(error)) => {
                tracing::info!(%module, %error, "the stream could not continue over another connection");
            }
            Err(error) => tracing::error!(%module, %error, "moving the stream panicked"),
        }
    }
}
