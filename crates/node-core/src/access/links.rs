//! The links that `skcli console open` has printed on this server. They are not replicated, because a fresh server has no cluster yet.

use std::collections::VecDeque;

use consensus::liveness::BootTime;

const VALID_NS: u64 = 15 * 60 * 1_000_000_000;
/// One more ends the oldest.
const LINKS_MAX: usize = 16;

/// The SHA-256 of each secret, and when it was made.
#[derive(Default)]
pub struct Links(VecDeque<([u8; 32], BootTime)>);

impl Links {
    pub fn add(&mut self, hash: [u8; 32], made: BootTime) {
        self.0.push_front((hash, made));
        self.0.truncate(LINKS_MAX);
    }

    pub fn is_good(&self, hash: [u8; 32], now: BootTime) -> bool {
        self.0
            .iter()
            .any(|(known, made)| *known == hash && now.ns_since(*made) < VALID_NS)
    }

    /// Uses a link up. Returns when it was made; `None` when somebody else was faster.
    pub fn take(&mut self, hash: [u8; 32]) -> Option<BootTime> {
        let at = self.0.iter().position(|(known, _)| *known == hash)?;
        self.0.remove(at).map(|(_, made)| made)
    }
}
