//! Interrupts a thread that waits for a socket.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::io::{read, retry_on_intr, write};

pub(super) struct Wakeup(OwnedFd);

impl Wakeup {
    pub(super) fn new() -> io::Result<Wakeup> {
        let flags = EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK;
        Ok(Wakeup(eventfd(0, flags)?))
    }

    /// Ends the current wait, or else the next one.
    pub(super) fn notify(&self) {
        // It fails only if the counter is full, and then a wakeup is pending.
        let _ = write(&self.0, &1_u64.to_ne_bytes());
    }

    /// Returns true if `socket` has data or an error.
    pub(super) fn wait(
        &self,
        socket: Option<BorrowedFd<'_>>,
        timeout: Duration,
    ) -> io::Result<bool> {
        let sources = std::iter::once(self.0.as_fd()).chain(socket);
        let mut polled =
            Vec::from_iter(sources.map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN)));
        retry_on_intr(|| poll(&mut polled, Timespec::try_from(timeout).ok().as_ref()))?;
        if !polled[0].revents().is_empty() {
            read(&self.0, &mut [0; 8])?;
        }
        Ok(polled.get(1).is_some_and(|it| !it.revents().is_empty()))
    }
}
