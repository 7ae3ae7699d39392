//! The state that all requests and tasks share.

use crate::daemon::Daemon;
use crate::login::guessing::Guessing;
use crate::login::notes::LoginNotes;
use crate::notify::Notifier;
use crate::pages::Pages;
use crate::picture::Picture;
use crate::quota::Quota;
use crate::setup::Setups;
use crate::support::SupportFiles;
use ring::rand::{SecureRandom as _, SystemRandom};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) const STREAMS_MAX: usize = 256;
pub(crate) const STREAMS_OF_USER_MAX: usize = 16;

/// Handlers take it as `State<Arc<App>>`.
pub(crate) struct App {
    /// The directory of `--root`.
    pub(crate) root: PathBuf,
    pub(crate) daemon: Daemon,
    pub(crate) picture: Picture,
    pub(crate) setup: Setups,
    pub(crate) pages: Pages,
    pub(crate) guessing: Guessing,
    pub(crate) logins: LoginNotes,
    /// The open event streams, by user.
    pub(crate) streams: Quota,
    pub(crate) notifier: Notifier,
    pub(crate) support: SupportFiles,
}

impl App {
    /// Starts the tasks that follow the daemon. It need not run yet.
    pub(crate) fn start(root: PathBuf, pages: Pages) -> Arc<App> {
        let daemon = Daemon::below(&root);
        Arc::new(App {
            picture: Picture::follow(daemon.clone()),
            setup: Setups::follow(daemon.clone()),
            logins: LoginNotes::start(daemon.clone()),
            guessing: Guessing::default(),
            notifier: Notifier::default(),
            support: SupportFiles::default(),
            streams: Quota::new(STREAMS_OF_USER_MAX, STREAMS_MAX),
            root,
            daemon,
            pages,
        })
    }
}

pub(crate) fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap_or_default().as_millis() as u64
}

/// Bytes that nobody can guess.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .expect("getrandom waits, and does not fail");
    bytes
}

/// SHA-256 in hexadecimal digits.
pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}
