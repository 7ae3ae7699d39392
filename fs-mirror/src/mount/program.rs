//! Runs the programs that touch our own mount for us.
//!
//! A thread that waits for a FUSE request cannot be killed. If it were one of the daemon, a killed daemon would wait for itself for ever.

use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use std::{io, thread};

/// Waits for the success of `command`. One that takes too long ends with the connection of the mount.
pub(super) fn run(command: &mut Command, within: Duration) -> io::Result<()> {
    let child = command
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    let (done, ended) = mpsc::channel();
    thread::Builder::new().spawn(move || done.send(child.wait_with_output()))?;
    let output = ended
        .recv_timeout(within)
        .map_err(|_| io::ErrorKind::TimedOut)??;
    match output.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(
            String::from_utf8_lossy(&output.stderr).trim(),
        )),
    }
}
