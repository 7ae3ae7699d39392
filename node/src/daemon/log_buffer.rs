//! The newest lines of this process's log, in memory, because the console may not read the journal.
//!
//! A thread of its own copies them to the disk for the next daemon. Only a daemon that dies waits for that thread, and not for a disk that hangs.

mod disk;
mod output;
mod patience;

use std::collections::VecDeque;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, ThreadId};

use parking_lot::Mutex;

/// The oldest lines make room.
const BYTES_MAX: usize = 256 << 10;
/// The rest of a line is not kept.
const LINE_BYTES_MAX: usize = 4096;
/// While so many lines wait for a slow disk, further ones do not get there, except the last words.
const UNWRITTEN_MAX: usize = 256;

/// A line, and a channel that is closed when it is written.
type Unwritten = (String, Option<Sender<()>>);

/// The thread that copies the lines to the disk.
struct Copier {
    lines: Sender<Unwritten>,
    id: ThreadId,
    /// Its file `stat` in `/proc`.
    stat: PathBuf,
}

impl Copier {
    fn send(&self, line: &[u8], waiter: Option<Sender<()>>) {
        UNWRITTEN.fetch_add(1, Ordering::Relaxed);
        let _ = self.lines.send((cut(line), waiter));
    }
}

static COPIER: OnceLock<Copier> = OnceLock::new();
/// How many lines wait for the copier.
static UNWRITTEN: AtomicUsize = AtomicUsize::new(0);
/// The last lines of earlier daemons.
static EARLIER: OnceLock<Ring> = OnceLock::new();

static STDERR: Mutex<output::Output> = Mutex::new(output::Output::new());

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
        let line = cut(line);
        self.bytes += line.len();
        self.lines.push_back(line);
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

fn cut(line: &[u8]) -> String {
    String::from_utf8_lossy(&line[..line.len().min(LINE_BYTES_MAX)]).into_owned()
}

/// Takes over the lines that earlier daemons have left in `directory`, and from now on leaves the new ones there.
pub fn keep_in(directory: PathBuf) -> io::Result<()> {
    let (lines, unwritten) = channel::<Unwritten>();
    let (tell, told) = channel();
    let copy = move || {
        let _ = tell.send(patience::own_stat());
        EARLIER.get_or_init(|| {
            let mut ring = Ring::default();
            for line in disk::read(&directory).split_inclusive(|byte| *byte == b'\n') {
                ring.keep(line);
            }
            ring
        });
        for (line, _waiter) in unwritten {
            UNWRITTEN.fetch_sub(1, Ordering::Relaxed);
            // A complaint would be one more line for this disk. Standard error has them all.
            let _ = disk::append(&directory, &line);
        }
    };
    let builder = thread::Builder::new().name("daemon-log".to_owned());
    let id = builder.spawn(copy)?.thread().id();
    let stat = told.recv().unwrap_or_default();
    COPIER.get_or_init(|| Copier { lines, id, stat });
    Ok(())
}

/// Leaves the cause of this daemon's end to the next one.
pub fn leave_last_words(cause: &str) {
    let (waiter, written) = channel();
    if let Some(copier) = COPIER.get()
        && copier.id != thread::current().id()
    {
        let line = format!("the daemon has died: {}", cause.replace('\n', " "));
        copier.send(line.as_bytes(), Some(waiter));
        patience::wait(&written, || patience::ticks_if_runnable(&copier.stat));
    }
}

/// Writes to standard error, and keeps each write as one line.
pub struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        RING.lock().keep(line);
        if let Some(copier) = COPIER.get()
            && UNWRITTEN.load(Ordering::Relaxed) < UNWRITTEN_MAX
        {
            copier.send(line, None);
        }
        let notice = |count| {
            let text = format!("{count} lines were dropped, because nothing read the log");
            match line.first() {
                Some(b'{') => {
                    format!(r#"{{"level":"WARN","fields":{{"message":"{text}"}}}}"#) + "\n"
                }
                _ => text + "\n",
            }
        };
        STDERR.lock().write(io::stderr(), line, notice)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// The lines that are kept, oldest first.
pub fn lines() -> Vec<String> {
    let ring = RING.lock();
    let earlier = EARLIER.get().into_iter().flat_map(|kept| &kept.lines);
    earlier
        .chain(&ring.lines)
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
