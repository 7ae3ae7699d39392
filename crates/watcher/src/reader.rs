//! Reads the events while their processes still exist.

use std::collections::HashMap;
use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::time::{Duration, Instant};

use fanotify::Event;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::State;
use crate::owner::Owners;
use crate::table::{Access, Kind, Table};

const BUFFER_BYTES: usize = 128 << 10;
/// A busy queue is read at its interval, so that its cost does not grow with the number of events.
const FILES_INTERVAL: Duration = Duration::from_millis(10);
const SETTINGS_INTERVAL: Duration = Duration::from_micros(500);
/// The reads that a quiet queue saves up, as time.
const BURST: Duration = Duration::from_secs(1);
/// After this many reads, none is watched for the rest of the period. That bounds their cost on a server that reads all the time.
const READS_MAX: usize = 100_000;
const READS_PERIOD: Duration = Duration::from_secs(10);
/// The highest priority without real-time scheduling.
const NICENESS: i32 = -20;
/// With this many changes, the reader waits for the table.
const BACKLOG_MAX: usize = 4096;
const BACKLOG_INTERVAL: Duration = Duration::from_millis(1);

/// Changes of the table that wait for its lock. The holder may lack a processor for longer than a short program lives, so the reader
/// continues meanwhile.
type Backlog = Vec<Box<dyn FnOnce(&mut Table)>>;

pub(crate) fn run(state: &State) -> io::Result<Infallible> {
    raise_priority();
    let (mounts, mut buffer) = (File::open("/proc/self/mountinfo")?, vec![0; BUFFER_BYTES]);
    let (mut owners, mut spent_until) = (Owners::new(Instant::now()), [Instant::now(); 3]);
    let mut reads = ReadQuota {
        count: 0,
        renewed_at: Instant::now(),
    };
    let mut backlog = Backlog::new();
    let groups = [
        (&state.settings, Kind::Setting),
        (&state.writes, Kind::Write),
        (&state.reads, Kind::Read),
    ];
    loop {
        let pauses = spent_until.map(|it| it.saturating_duration_since(Instant::now() + BURST));
        // The kernel would wake this thread for each event of a polled descriptor, whatever the flags.
        let open = groups.iter().zip(pauses).filter(|it| it.1.is_zero());
        let mut polled = vec![PollFd::new(&mounts, PollFlags::PRI)];
        polled.extend(open.map(|it| PollFd::new(it.0.0, PollFlags::IN)));
        let timeout = pauses
            .into_iter()
            .filter(|it| !it.is_zero())
            .chain(reads.pause(Instant::now()))
            .chain(backlog.first().map(|_| BACKLOG_INTERVAL))
            .min()
            .and_then(|it| Timespec::try_from(it).ok());
        rustix::io::retry_on_intr(|| poll(&mut polled, timeout.as_ref()))?;
        for ((group, kind), spent_until) in groups.into_iter().zip(&mut spent_until) {
            let (events, now) = (group.read(&mut buffer)?, Instant::now());
            // A queue with a backlog is read again immediately.
            if (1..BUFFER_BYTES / 512).contains(&events.len()) {
                *spent_until = (*spent_until).clamp(now, now + BURST)
                    + if kind == Kind::Setting {
                        SETTINGS_INTERVAL
                    } else {
                        FILES_INTERVAL
                    };
            }
            if kind == Kind::Read {
                reads.spend(state, &mut backlog, events.len(), now)?;
            }
            record(&mut backlog, &mut owners, events, kind, now);
        }
        if !polled[0].revents().is_empty() {
            backlog.push(Box::new(|table| table.has_new_mounts = true));
        }
        let is_full = backlog.len() >= BACKLOG_MAX;
        if let Some(mut table) = state
            .table
            .try_lock()
            .or_else(|| is_full.then(|| state.table.lock()))
        {
            backlog.drain(..).for_each(|change| change(&mut table));
            if table.has_work() {
                state.has_work.notify_one();
            }
        }
    }
}

struct ReadQuota {
    count: usize,
    renewed_at: Instant,
}

impl ReadQuota {
    /// The time until reads are watched again.
    fn pause(&self, now: Instant) -> Option<Duration> {
        (self.count >= READS_MAX).then(|| READS_PERIOD.saturating_sub(now - self.renewed_at))
    }

    fn spend(
        &mut self,
        state: &State,
        backlog: &mut Backlog,
        count: usize,
        now: Instant,
    ) -> io::Result<()> {
        if now - self.renewed_at >= READS_PERIOD {
            if self.count >= READS_MAX {
                backlog.push(Box::new(|table| {
                    (table.has_new_mounts, table.has_lost_marks) = (true, true)
                }));
            }
            (self.count, self.renewed_at) = (0, now);
        }
        self.count += count;
        if count > 0 && self.count >= READS_MAX {
            state.reads.unwatch_file_systems()?;
        }
        Ok(())
    }
}

/// On a busy machine, an ordinary thread waits for longer than `cat` lives. Some control groups forbid real-time scheduling.
#[expect(unsafe_code, reason = "rustix lacks sched_setscheduler(2)")]
fn raise_priority() {
    let lowest: libc::c_int = 1;
    // SAFETY: the kernel reads a `struct sched_param`, which is one integer.
    if unsafe {
        libc::syscall(
            libc::SYS_sched_setscheduler,
            0,
            libc::SCHED_FIFO,
            &raw const lowest,
        )
    } < 0
    {
        let _ = rustix::process::setpriority_process(None, NICENESS);
    }
}

fn record(
    backlog: &mut Backlog,
    owners: &mut Owners,
    events: Vec<Event<'_>>,
    kind: Kind,
    now: Instant,
) {
    let mut of_batch = HashMap::from([(0, None)]);
    for event in events {
        if event.has(libc::FAN_Q_OVERFLOW) && kind != Kind::Read {
            backlog.push(Box::new(move |table| {
                (table.complete_since, table.has_new_directories) = (now, true)
            }));
        } else if kind == Kind::Setting && event.has(crate::disks::SETTING_CHANGES) {
            let is_directory = event.has(libc::FAN_ONDIR);
            backlog.push(Box::new(move |table| {
                table.setting_changes += 1;
                table.has_new_directories |= is_directory;
            }));
        }
        let process = event.process();
        if let Some(owner) = of_batch
            .entry(process)
            .or_insert_with(|| owners.of(process, now))
            && (kind == Kind::Write || owner.has_settings() && !event.has(libc::FAN_ONDIR))
            && let Some((directory, name)) = event.directory().zip(event.name())
        {
            let access = Access {
                owner: owner.clone(),
                kind,
                file_system: event.file_system(),
                directory,
            };
            let (name, file) = (name.to_owned(), event.file());
            // The second record of such an event is the new directory.
            let is_rename = event.has(libc::FAN_RENAME);
            backlog.push(Box::new(move |table| match file {
                Some(to) if is_rename => table.enqueue_rename(access, to),
                file => table.enqueue(access, &name, file, now),
            }));
        }
    }
}
