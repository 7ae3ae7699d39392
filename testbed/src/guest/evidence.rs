//! What the guests show when a round fails or stalls.

use super::Guests;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The daemon's log and view, the addresses, and what each thread waits for.
const SCRIPT: &str = "set +e; journalctl -u sidekick -n 60 -o short-monotonic; skcli module state; ip -brief address; \
    ps -eL -o stat,etimes,wchan:24,comm";

pub(super) fn show(guests: &Guests) {
    for guest in guests.all() {
        let said = guest.run(SCRIPT);
        eprintln!(
            "{}{}",
            guest.console(),
            said.unwrap_or_else(|error| format!("{error:#}"))
        );
    }
}

/// Runs `work`, and shows the evidence once if that takes longer than `usual`, because a stall that ends by itself leaves none.
pub(super) fn when_late<T>(guests: &Guests, usual: Duration, work: impl FnOnce() -> T) -> T {
    let (running, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            if ended.recv_timeout(usual) == Err(RecvTimeoutError::Timeout) {
                eprintln!("this round takes more than {} s:", usual.as_secs());
                show(guests);
            }
        });
        let _running = running;
        work()
    })
}
