//! The search for processes and mounts that lead past the cover. Only a complete search that finds none allows a mount.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use fs_mirror::CopyGroup;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::shell::open_files::{Bypass, find_bypass};

/// How long the agent waits for the search in one turn. The search continues in the background.
const TURN_MAX: Duration = Duration::from_secs(1);
/// How long searches may run or fail before that is reported, and the other server may be promoted.
const PATIENCE: Duration = Duration::from_secs(10);

/// Whether a mirror may be mounted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Clearance {
    Granted,
    Pending,
    /// With the message for the operator.
    Refused(String),
}

/// The message about the first bypass, if there is one.
type Outcome = anyhow::Result<Option<String>>;

/// The searches below one cover, one at a time.
#[derive(Default)]
pub(super) struct BypassSearch {
    running: Option<JoinHandle<Outcome>>,
    undecided_since: Option<Instant>,
    is_clear: bool,
}

impl BypassSearch {
    pub(super) fn is_clear(&self) -> bool {
        self.is_clear
    }

    /// Starts `search` unless one is running, and waits briefly for the result.
    pub(super) async fn poll(
        &mut self,
        now: Instant,
        search: impl FnOnce() -> Outcome + Send + 'static,
    ) -> Clearance {
        if self.is_clear {
            return Clearance::Granted;
        }
        let since = *self.undecided_since.get_or_insert(now);
        let mut running = self
            .running
            .take()
            .unwrap_or_else(|| tokio::task::spawn_blocking(search));
        let why = match timeout(TURN_MAX, &mut running).await.map(|joined| joined?) {
            Ok(Ok(found)) => {
                (self.is_clear, self.undecided_since) = (found.is_none(), None);
                return found.map_or(Clearance::Granted, Clearance::Refused);
            }
            Ok(Err(error)) => format!("has failed, and is retried: {error:#}"),
            Err(_elapsed) => {
                self.running = Some(running);
                "has not finished. To find a process that hangs, type: ps -eo stat,pid,comm | grep ^D".to_owned()
            }
        };
        if now < since + PATIENCE {
            return Clearance::Pending;
        }
        Clearance::Refused(format!(
            "the module waits, because the search for processes that would bypass the mirror {why}"
        ))
    }
}

pub(crate) fn search(copies: &CopyGroup) -> Outcome {
    let directories = Vec::from_iter(
        copies
            .copies()
            .iter()
            .map(|copy| (copy.directory(), copy.root())),
    );
    let found = find_bypass(&directories, |_| false).context("search /proc")?;
    Ok(found.map(|(directory, bypass)| message(&bypass, &directory)))
}

pub(super) fn message(bypass: &Bypass, directory: &Path) -> String {
    let directory = directory.display();
    match bypass {
        Bypass::Process(holder) => format!(
            "{} (process {}) uses {directory} without the module, and what it writes there would be lost. Type: {}; the module then continues automatically",
            holder.name,
            holder.process,
            holder.way_out()
        ),
        Bypass::BindMount(point) => format!(
            "the bind mount {0} uses {directory} without the module, and writes to it would not be replicated. Mount it in start_prim instead, and type: {1}; the module then starts automatically",
            point.display(),
            module::shell_words(&["umount", &point.to_string_lossy()])
        ),
        Bypass::Volume(holder, path) => format!(
            "{} (process {}) uses {directory} without the module: its container or mount namespace has it at {}, and writes there would not be replicated. Stop the container, or type: {}; the module then starts automatically",
            holder.name,
            holder.process,
            path.display(),
            holder.way_out()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn regression_a_failed_or_slow_search_allows_no_mount() {
        let (mut searches, start) = (BypassSearch::default(), Instant::now());
        let failing = || Err(anyhow::anyhow!("too many open files"));
        assert_eq!(searches.poll(start, failing).await, Clearance::Pending);

        let (finish, finished) = std::sync::mpsc::channel();
        let slow = searches
            .poll(start + PATIENCE, move || Ok(finished.recv()?))
            .await;
        assert!(matches!(slow, Clearance::Refused(_)) && !searches.is_clear());

        finish.send(None).unwrap();
        assert_eq!(
            searches.poll(start + PATIENCE, failing).await,
            Clearance::Granted
        );
    }
}
