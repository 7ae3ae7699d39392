//! Finds a process that uses a replicated directory before the mirror is mounted over it: writes that it makes there, or through a
//! descriptor that it keeps, are not replicated.

use std::path::PathBuf;
use std::time::Duration;

use crate::shell::blocking::blocking;
use crate::shell::open_files::{Holder, find_holder};

/// Limit for the search through all processes, because a server with very many of them must still serve.
const SEARCH_DEADLINE: Duration = Duration::from_secs(2);

/// The result of the search for a process outside the module that uses a directory.
pub(crate) enum Occupancy {
    Free,
    By(Holder),
    /// The search did not end in time.
    Unknown,
}

/// The first process that uses one of the directories. `Free` only when the search has ended without one.
pub(crate) async fn holder_of(directories: &[PathBuf]) -> Occupancy {
    let directories = directories.to_vec();
    let search = blocking(move || find_holder(&directories, SEARCH_DEADLINE));
    match tokio::time::timeout(SEARCH_DEADLINE, search).await {
        Ok(Ok(holder)) => holder.map_or(Occupancy::Free, Occupancy::By),
        Ok(Err(error)) => {
            tracing::info!(%error, "could not find out which process uses the replicated directories");
            Occupancy::Unknown
        }
        Err(_elapsed) => {
            tracing::info!(
                "the search for processes that use the replicated directories takes too long"
            );
            Occupancy::Unknown
        }
    }
}
