//! Waiting for conditions with a deadline. Nothing in the testbed waits without one.

use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// The shortest and the longest time between two looks.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// A living daemon answers within this time, even on a busy machine.
const ANSWER_DEADLINE: Duration = Duration::from_secs(20);

/// A condition did not become true in time.
#[derive(Debug, thiserror::Error)]
#[error("{what} did not happen within {} ms{}", .deadline.as_millis(), last_text(.last))]
pub struct TimedOut {
    /// The awaited condition.
    pub what: String,
    /// How long.
    pub deadline: Duration,
    /// The result of the last look.
    pub last: String,
}

fn last_text(last: &str) -> String {
    if last.is_empty() {
        String::new()
    } else {
        format!(" (last seen: {last})")
    }
}

/// A look through `skcli` keeps several daemons busy. So the pause grows with its duration, and leaves the processor to other labs.
fn pause_after(look_began: Instant) {
    std::thread::sleep((3 * look_began.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX));
}

/// Looks until `look` answers with a value; its `Err` text describes the present state.
///
/// # Errors
/// `TimedOut` with the last thing seen.
pub fn until<T>(
    what: &str,
    deadline: Duration,
    mut look: impl FnMut() -> Result<T, String>,
) -> Result<T, TimedOut> {
    let began = Instant::now();
    loop {
        let look_began = Instant::now();
        match look() {
            Ok(value) => return Ok(value),
            Err(last) if began.elapsed() >= deadline => {
                return Err(TimedOut {
                    what: what.to_owned(),
                    deadline,
                    last,
                });
            }
            Err(_) => pause_after(look_began),
        }
    }
}

/// Repeats a question until there is an answer, because one may get none while a peer is dead or the machine is busy.
///
/// # Errors
/// `TimedOut` with the error of the last question.
pub fn answer<T>(what: &str, mut ask: impl FnMut() -> anyhow::Result<T>) -> Result<T, TimedOut> {
    until(what, ANSWER_DEADLINE, || {
        ask().map_err(|error| format!("{error:#}"))
    })
}

/// Asks for this time, and once more after it. Every answer must be right, and only the last question needs one.
///
/// # Errors
/// The first answer that `verify` refuses, or there is none in the end.
pub fn stays<T>(
    what: &str,
    duration: Duration,
    mut ask: impl FnMut() -> anyhow::Result<T>,
    verify: impl Fn(T) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let end = Instant::now() + duration;
    while Instant::now() < end {
        let look_began = Instant::now();
        ask().ok().map_or(Ok(()), &verify)?;
        pause_after(look_began);
    }
    verify(answer(what, ask)?)
}

/// The result of a command that had a deadline.
#[derive(Debug)]
pub struct Finished {
    /// Exit status; `None` when the deadline passed and it was killed.
    pub status: Option<ExitStatus>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Finished {
    /// It ended by itself with status 0.
    pub fn is_success(&self) -> bool {
        self.status.is_some_and(|s| s.success())
    }

    /// One line for people: how it ended, with its output.
    pub fn summary(&self) -> String {
        let how = match self.status {
            Some(status) => status.to_string(),
            None => "killed at its deadline".to_owned(),
        };
        format!("{how}: {} {}", self.stderr.trim(), self.stdout.trim())
    }
}

/// Runs `command` to its end, or kills it when `deadline` has passed.
///
/// # Errors
/// The program could not be started.
pub fn run(command: &mut Command, deadline: Duration) -> std::io::Result<Finished> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let stdout = drain(child.stdout.take());
    let stderr = drain(child.stderr.take());
    let status = end_of(&mut child, deadline)?;
    Ok(Finished {
        status,
        stdout: stdout.collect(),
        stderr: stderr.collect(),
    })
}

/// Waits for a child; at the deadline it is killed and `None` is returned.
///
/// # Errors
/// The child could not be waited for.
pub fn end_of(child: &mut Child, deadline: Duration) -> std::io::Result<Option<ExitStatus>> {
    let end = Instant::now() + deadline;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        if Instant::now() >= end {
            child.kill()?;
            child.wait()?;
            return Ok(None);
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Collects one output of a child beside it, so that a full pipe never blocks the child.
struct Drained(std::sync::mpsc::Receiver<Vec<u8>>);

/// A grandchild that keeps the pipe open must not keep us.
const DRAIN_GRACE: Duration = Duration::from_millis(500);

impl Drained {
    fn collect(self) -> String {
        let mut all = Vec::new();
        while let Ok(part) = self.0.recv_timeout(DRAIN_GRACE) {
            all.extend(part);
        }
        String::from_utf8_lossy(&all).into_owned()
    }
}

fn drain(source: Option<impl std::io::Read + Send + 'static>) -> Drained {
    let (sender, receiver) = std::sync::mpsc::channel();
    if let Some(mut source) = source {
        std::thread::spawn(move || {
            let mut buffer = [0_u8; 16 * 1024];
            while let Ok(count @ 1..) = source.read(&mut buffer) {
                if sender.send(buffer[..count].to_vec()).is_err() {
                    break;
                }
            }
        });
    }
    Drained(receiver)
}

/// Milliseconds of the wall clock, to compare with the product's events. All servers of a lab share one clock.
pub fn unix_ms() -> u64 {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
}

/// Boot time, the clock of every figure the oracles give. Nanoseconds.
pub fn boot_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    u64::try_from(now.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(now.tv_nsec).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::{bail, ensure};

    #[test]
    fn only_another_answer_ends_what_stays() {
        let look = |wrong_at: u32| {
            let mut asked = 0;
            let ask = || {
                asked += 1;
                if asked % 2 == 1 {
                    bail!("no answer");
                }
                Ok(asked)
            };
            stays("it", PAUSE_MAX, ask, |answer| {
                ensure!(answer < wrong_at, "answered {answer}");
                Ok(())
            })
        };
        look(u32::MAX).expect("nothing else was answered");
        let error = look(2).expect_err("the first answer is wrong");
        assert_eq!(error.to_string(), "answered 2");
    }
}
