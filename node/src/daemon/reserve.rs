//! Refills the reserve of disk space in the state directory.

use std::path::PathBuf;
use std::time::Duration;

use crate::shell::blocking::blocking;

const REFILL_EVERY: Duration = Duration::from_secs(60);

pub(super) async fn keep_filled(state: PathBuf) {
    loop {
        let state = state.clone();
        if let Err(error) = blocking(move || store::reserve::refill(&state)).await {
            tracing::debug!(%error, "could not reserve disk space");
        }
        tokio::time::sleep(REFILL_EVERY).await;
    }
}
