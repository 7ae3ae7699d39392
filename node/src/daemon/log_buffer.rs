//! The newest lines of this process's log, in memory, because the console may not read the journal.

use std::collections::VecDeque;
use std::io::{self, Write};

use parking_lot::Mutex;

/// The oldest lines make room.
const BYTES_MAX: usize = 256 << 10;
/// The rest of a line is not kept.
const LINE_BYTES_MAX: usize = 4096;

static RING: Mutex<Ring> = Mutex::new(Ring {
    lines: VecDeque::new(),
    bytes: 0,
});

#[derive(Default)]
struct Ring {
    lines: VecDeque<String>,
    bytes: usize,
}

impl Ring {
    fn keep(&mut self, line: &[u8]) {
        let line = String::from_utf8_lossy(&line[..line.len().min(LINE_BYTES_MAX)]);
        self.bytes += line.len();
        self.lines.push_back(line.into_owned());
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

/// Writes to standard error, and keeps each write as one line.
pub struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        RING.lock().keep(line);
        io::stderr().write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// The lines that are kept, oldest first.
pub fn lines() -> Vec<String> {
    RING.lock()
        .lines
        .iter()
        .map(|line| line.trim_end().to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_are_cut_and_old_ones_go() {
        let mut ring = Ring::default();
        (0..100).for_each(|_| ring.keep(&[b'x'; 2 * LINE_BYTES_MAX]));
        ring.keep(b"last");
        assert_eq!(ring.lines.len(), BYTES_MAX / LINE_BYTES_MAX);
        assert_eq!(ring.lines.back().unwrap(), "last");
    }
}
