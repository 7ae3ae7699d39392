//! Support files that wait in memory until their link is used or ends.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::crypto::{random, sha256};

const LINK_LIFE: Duration = Duration::from_secs(60);
/// A further file ends the oldest link.
const LINKS_MAX: usize = 2;

#[derive(Default)]
pub(crate) struct SupportFiles {
    /// Held while a file is made.
    pub(crate) making: Arc<tokio::sync::Mutex<()>>,
    /// Each with the SHA-256 of the secret in its link.
    ready: Mutex<VecDeque<(String, Vec<u8>)>>,
}

impl SupportFiles {
    /// Returns the secret for the link.
    pub(crate) fn offer(self: &Arc<Self>, file: Vec<u8>) -> String {
        let secret = hex::encode(random::<32>());
        let mut ready = self.ready.lock();
        ready.push_front((sha256(secret.as_bytes()), file));
        ready.truncate(LINKS_MAX);
        let (files, expiring) = (Arc::clone(self), secret.clone());
        tokio::spawn(async move {
            tokio::time::sleep(LINK_LIFE).await;
            files.take(&expiring);
        });
        secret
    }

    pub(crate) fn take(&self, secret: &str) -> Option<Vec<u8>> {
        let (mut ready, wanted) = (self.ready.lock(), sha256(secret.as_bytes()));
        let place = ready.iter().position(|(hash, _)| *hash == wanted)?;
        ready.remove(place).map(|(_, file)| file)
    }
}
