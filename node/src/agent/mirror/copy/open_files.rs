//! The replicated directory before the mirror is mounted over it: writes that a process makes there, or through a descriptor that it keeps,
//! are not replicated.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;

use crate::agent::blocking;
use crate::agent::mirror::MirrorAgent;
use crate::core::mirror::goal::Goal;
use crate::core::mirror::planner::STEP_RETRY;
use crate::shell::open_files::{Holder, find_holder};

/// Limit for the search through all processes, because a server with very many of them must still serve.
const SEARCH_DEADLINE: Duration = Duration::from_secs(2);

impl MirrorAgent {
    /// True when no process uses the bare directory. Otherwise the agent names the process and the module waits until it ends. A secondary
    /// that takes over does not search again, because its directory was covered until a moment ago.
    pub(crate) async fn is_directory_free(&mut self, goal: Goal) -> bool {
        self.end_asked_scripts().await;
        if self.may_wait_for_helpers(goal) {
            self.installed.application.evict_helpers().await;
        } else {
            self.installed.application.hold_helpers().await;
        }
        self.excuse_prestart().await;
        if self.is_directory_checked {
            return true;
        }
        let (holder, directory) = match holder_of(self.installed.directories()).await {
            Occupancy::By(holder, directory) => (holder, directory),
            Occupancy::Free | Occupancy::Unknown => {
                self.is_directory_checked = true;
                return true;
            }
        };
        self.installed.application.hold_helpers().await;
        let said = format!(
            "{} (process {}) uses {} without the module, and what it writes there would be lost. Type: {}; the module goes on by itself then",
            holder.name,
            holder.process,
            directory.display(),
            holder.way_out()
        );
        if self.report.borrow().trouble.as_ref() != Some(&said) {
            tracing::warn!(module = %self.module, "{said}");
            self.installed.application.note(&format!("warning: {said}"));
            let trouble = Some(said.clone());
            self.report.send_modify(|report| report.trouble = trouble);
        }
        self.give_way(&said).await;
        self.pause(STEP_RETRY);
        false
    }
}

/// The result of the search for a process outside the module that uses a directory.
pub(crate) enum Occupancy {
    Free,
    By(Holder, PathBuf),
    /// The search did not end in time.
    Unknown,
}

/// The first process that uses one of the directories. `Free` only when every search has ended without one.
pub(crate) async fn holder_of(directories: &[PathBuf]) -> Occupancy {
    let mut found = Occupancy::Free;
    for occupancy in join_all(directories.iter().map(|each| search(each))).await {
        match occupancy {
            Occupancy::By(..) => return occupancy,
            Occupancy::Unknown => found = occupancy,
            Occupancy::Free => {}
        }
    }
    found
}

async fn search(directory: &Path) -> Occupancy {
    let searched = directory.to_owned();
    let search = blocking(move || find_holder(&searched, SEARCH_DEADLINE));
    match tokio::time::timeout(SEARCH_DEADLINE, search).await {
        Ok(Ok(Ok(holder))) => holder.map_or(Occupancy::Free, |holder| {
            Occupancy::By(holder, directory.to_owned())
        }),
        Ok(Ok(Err(error))) => {
            tracing::info!(%error, "could not find out which process uses {}", directory.display());
            Occupancy::Unknown
        }
        Ok(Err(error)) => {
            tracing::error!(%error, "looking for processes failed");
            Occupancy::Unknown
        }
        Err(_elapsed) => {
            tracing::info!(
                "the search for processes that use {} takes too long",
                directory.display()
            );
            Occupancy::Unknown
        }
    }
}
