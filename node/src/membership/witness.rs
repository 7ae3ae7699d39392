//! Whether this daemon is a witness: by its flag, by its identity on disk, or since it has joined with the token of a witness.

use std::sync::Arc;

use consensus::state::MemberKind;

use crate::daemon::Daemon;
use crate::paths::Paths;
use crate::security::Identity;

/// True when the identity below `paths` is that of a witness. One that cannot be read is reported when the daemon runs.
pub fn has_joined_as_witness(paths: &Paths) -> bool {
    matches!(Identity::load(&paths.identity()), Ok(Some(identity)) if identity.kind == MemberKind::Witness)
}

impl Daemon {
    /// A witness votes, and has no modules, no console, no history and no health port.
    pub fn is_witness(&self) -> bool {
        let member = self.member();
        self.started_as_witness
            || member.is_some_and(|member| member.identity.kind == MemberKind::Witness)
    }

    /// Starts a task that only a server has. It ends when this daemon joins as a witness.
    pub fn spawn_for_server(self: &Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        if self.is_witness() {
            return;
        }
        let daemon = Arc::clone(self);
        let became_witness =
            async move { daemon.until_member().await.identity.kind == MemberKind::Witness };
        tokio::spawn(async move {
            tokio::select! {
                // A task that waits for the membership too must not get a turn on a witness.
                biased;
                true = became_witness => {}
                () = task => {}
            }
        });
    }
}
