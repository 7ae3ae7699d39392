//! Writes log lines without waiting for a reader that has stalled, such as journald on a hung disk. A blocked write would stop the
//! heartbeats and replication.

use std::io::{self, Write};
use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// How long the first line waits for a slow reader. Later ones do not wait until it has caught up.
const FIRST_WAIT: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 100_000_000,
};

/// One destination of lines.
pub(super) struct Output {
    dropped: u64,
}

impl Output {
    pub(super) const fn new() -> Output {
        Output { dropped: 0 }
    }

    /// Writes or drops `line`. The first line after a gap is preceded by the result of `notice` for the number of dropped ones.
    pub(super) fn write(
        &mut self,
        mut to: impl AsFd + Write,
        line: &[u8],
        notice: impl FnOnce(u64) -> String,
    ) -> io::Result<()> {
        let wait = match self.dropped {
            0 => FIRST_WAIT,
            _ => Timespec::default(),
        };
        if poll(&mut [PollFd::new(&to, PollFlags::OUT)], Some(&wait)) == Ok(0) {
            self.dropped += 1;
            return Ok(());
        }
        match std::mem::take(&mut self.dropped) {
            0 => to.write_all(line),
            count => to.write_all(&[notice(count).as_bytes(), line].concat()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn regression_a_stalled_reader_blocks_nothing() {
        const LINES: usize = 1000;
        let (mut reader, writer) = io::pipe().unwrap();
        let (mut output, notice) = (Output::new(), |count| format!("{count} "));
        for _ in 0..LINES {
            output.write(&writer, &[b'x'; 1024], notice).unwrap();
        }
        let written = reader.read(&mut vec![0; LINES * 1024]).unwrap() / 1024;
        output.write(&writer, b"next", notice).unwrap();
        drop(writer);
        let rest = io::read_to_string(reader).unwrap();
        assert_eq!(rest, format!("{} next", LINES - written));
    }
}
