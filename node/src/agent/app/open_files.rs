//! Finds a process that uses a replicated directory before the mirror is mounted over it: writes that it makes there, or through a
//! descriptor that it keeps, are not replicated.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;

use crate::shell::blocking::blocking;
use crate::shell::open_files::{Holder, find_holder};

/// Limit for the search through all processes, because a server with very many of them must still serve.
const SEARCH_DEADLINE: Duration = Duration::from_secs(2);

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
        Ok(Ok(holder)) => holder.map_or(Occupancy::Free, |holder| {
            Occupancy::By(holder, directory.to_owned())
        }),
        Ok(Err(error)) => {
            tracing::info!(%error, "could not find out which process uses {}", directory.display());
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
