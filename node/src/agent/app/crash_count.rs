//! How often the application died on this server, and why the module was stopped here: kept with the module, so that a restart of
//! the daemon neither starts the count anew nor forgets the reason.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::v1::{Counting, FailuresReply};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use store::StateFile;
use tokio::task::JoinHandle;

use crate::core::app::given_up::GivenUp;
use crate::core::app::recovery::{Handover, Recovery};
use crate::core::app::restart_limit::{DeathResponse, Limit, RestartLimit};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Notes {
    /// Unix times, seconds.
    deaths: Vec<u64>,
    /// When a rule rebooted the server, in the same form.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reboots: Vec<u64>,
    /// Why the module was given up on this server.
    given_up: Option<String>,
    /// The cluster does not know of that yet. Not written otherwise, so that the file stays as the first release wrote it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_unrecorded: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    handover: Option<Handover>,
}

/// The notes of one module on one server.
#[derive(Debug)]
pub(crate) struct CrashCount {
    path: PathBuf,
    notes: Notes,
    pending: Arc<PendingNotes>,
}

/// Writers take turns, and the newest notes win.
#[derive(Debug, Default)]
struct PendingNotes {
    content: Mutex<Option<Vec<u8>>>,
    /// The last write has succeeded.
    turn: Mutex<bool>,
}

impl CrashCount {
    /// Reads the notes of an earlier daemon. Unreadable notes count as none: at worst the agent starts an application once too often.
    pub(crate) fn load(module_dir: &Path) -> Self {
        let path = module_dir.join("deaths");
        let notes = StateFile::new(&path)
            .read_json()
            .ok()
            .flatten()
            .unwrap_or_default();
        Self {
            path,
            notes,
            pending: Arc::default(),
        }
    }

    /// Notes that the application died just now, and says what follows.
    pub(super) fn on_death(&mut self, limit: Limit) -> DeathResponse {
        let mut deaths = RestartLimit(std::mem::take(&mut self.notes.deaths));
        let answer = deaths.on_death(unix_s(), limit);
        self.notes.deaths = deaths.0;
        self.keep();
        answer
    }

    /// Reads or changes the count for a script, which decides itself what follows.
    pub(crate) fn count(&mut self, counting: Counting, limit: Limit) -> FailuresReply {
        match counting {
            Counting::Check => {}
            Counting::Add => {
                self.on_death(limit);
            }
            Counting::Reset => {
                self.notes.deaths.clear();
                self.keep();
            }
        }
        FailuresReply {
            failures: RestartLimit(self.notes.deaths.clone()).count(unix_s(), limit),
            failures_max: limit.restarts_max,
            within_s: limit.within.as_secs(),
            plan: Vec::new(),
        }
    }

    /// True when the server has not rebooted too often.
    pub(super) fn may_reboot(&self, limit: Limit) -> bool {
        RestartLimit(self.notes.reboots.clone()).on_reboot(unix_s(), limit)
    }

    /// Notes a reboot. The task answers true when the notes are durable; without them nothing would limit the reboots.
    pub(super) fn on_reboot(&mut self, limit: Limit) -> JoinHandle<bool> {
        let mut reboots = RestartLimit(std::mem::take(&mut self.notes.reboots));
        reboots.on_reboot(unix_s(), limit);
        self.notes.reboots = reboots.0;
        self.keep()
    }

    /// Why the module was given up on this server.
    pub(crate) fn given_up(&self) -> Option<&str> {
        self.notes.given_up.as_deref()
    }

    /// What the notes say of a module that was given up here.
    pub(crate) fn state(&self) -> GivenUp {
        GivenUp::of_earlier(self.notes.given_up.is_some(), !self.notes.is_unrecorded)
    }

    /// The module is given up on this server.
    pub(super) fn give_up(&mut self, why: &str) {
        self.notes.given_up = Some(why.to_owned());
        self.notes.is_unrecorded = true;
        self.keep();
    }

    /// The cluster knows that the module was given up here.
    pub(super) fn note_recorded(&mut self) {
        if std::mem::take(&mut self.notes.is_unrecorded) {
            self.keep();
        }
    }

    pub(super) fn handover(&self) -> Option<&Handover> {
        self.notes.handover.as_ref()
    }

    pub(super) fn record_handover(&mut self, recovery: &Recovery, why: String) {
        self.notes.handover = Some(recovery.handover(unix_s(), why));
        self.keep();
    }

    /// The application works here again, and gets its restarts back.
    pub(super) fn clear_handover(&mut self) {
        if self.notes.handover.take().is_some() {
            self.notes.deaths.clear();
            self.keep();
        }
    }

    /// An operator has looked after the module: the count begins anew.
    pub(crate) fn forget(&mut self) {
        if self.notes != Notes::default() {
            self.notes = Notes::default();
            self.keep();
        }
    }

    /// Writes in the background, because the disk may hang. At worst the count is lost with the daemon.
    fn keep(&self) -> JoinHandle<bool> {
        let path = self.path.clone();
        let pending = Arc::clone(&self.pending);
        *pending.content.lock() = serde_json::to_vec(&self.notes).ok();
        tokio::task::spawn_blocking(move || {
            let mut is_kept = pending.turn.lock();
            let Some(content) = pending.content.lock().take() else {
                return *is_kept;
            };
            let written = StateFile::new(&path).write(&content);
            *is_kept = written.is_ok();
            if let Err(error) = written {
                tracing::warn!(%error, "could not save the failure count of the application in {}", path.display());
            }
            *is_kept
        })
    }
}

fn unix_s() -> u64 {
    consensus::unix_ms() / 1000
}
