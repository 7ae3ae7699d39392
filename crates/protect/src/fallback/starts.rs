//! Learns with which settings an application has started. Only a failure to start with other settings can lead to a revert.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use module::Matching;
use serde::{Deserialize, Serialize};

use super::{Fallback, SETTINGS, current, file, stored};
use crate::error::{Context as _, Result};
use crate::files::Snapshot;
use crate::guard::Guard;
use crate::systemd::{Systemd, Unit};
use crate::{processes, tree};

/// A program that still runs after this time has accepted its settings.
pub(crate) const SETTLED_AFTER: Duration = Duration::from_secs(10);
const JUDGED_WITHIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const STARTS: &str = "starts.json";
const STARTED_MAX: usize = 256;

/// Identifies a set of settings. It has no key, so it must not leave the tasks and the files of root.
pub type Digest = [u8; 32];

pub(super) fn digest(settings: &Snapshot) -> Digest {
    settings.digest(&[0; 32])
}

/// One service or container.
pub(crate) struct Part {
    /// Differs for each of its starts.
    pub(crate) run: String,
    pub(crate) state: State,
    /// The time since its start.
    pub(crate) age: Duration,
    /// The paths that it can read; `None` for all.
    pub(crate) sees: Option<Vec<PathBuf>>,
}

/// From best to worst, so that the state of an application is the highest of its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    /// It has reported that it is ready, has opened a port, or has run for [`SETTLED_AFTER`].
    Started,
    Starting,
    /// It has exited by itself with an error, or could not be executed.
    Failed,
    /// It was killed, has crashed or has timed out, which says nothing about its settings.
    Interrupted,
}

impl State {
    /// A shell exits with 128 plus the number of the signal that has ended its child.
    pub(crate) fn after_exit(status: u64) -> State {
        match status {
            // systemd uses these for a program that it could not execute.
            0..=128 | 200..=255 => State::Failed,
            _ => State::Interrupted,
        }
    }
}

/// `None` for a service that has not been started, or that has finished.
fn state_of(unit: &Unit, age: Duration, is_listening: impl Fn() -> bool) -> Option<State> {
    const EXITED: u64 = 1;
    // systemd calls such a service active before its program has read anything.
    let reports_readiness = !matches!(unit.get("Type"), "simple" | "exec" | "idle");
    let has_exited = unit.number("ExecMainCode") <= EXITED;
    Some(match (unit.state(), unit.get("Result")) {
        _ if matches!(unit.get("LoadState"), "bad-setting" | "error") => State::Failed,
        ("active" | "reloading", _) if reports_readiness || age >= SETTLED_AFTER => State::Started,
        ("active" | "reloading", _) if is_listening() => State::Started,
        ("inactive", "success") => return None,
        ("active" | "reloading", _) | (_, "success") => State::Starting,
        (_, "resources" | "protocol") => State::Failed,
        (_, "exit-code" | "start-limit-hit") if has_exited => {
            State::after_exit(unit.number("ExecMainStatus"))
        }
        _ => State::Interrupted,
    })
}

/// How long ago a service began to read its settings, and how long it has been active. During a start, the second is that of its
/// previous run.
fn ages(unit: &Unit, uptime: Duration) -> [Duration; 2] {
    let since = |name| uptime.saturating_sub(Duration::from_micros(unit.number(name)));
    let age = since("InactiveExitTimestampMonotonic").min(since("ExecMainStartTimestampMonotonic"));
    [age, since("ActiveEnterTimestampMonotonic")]
}

fn services(root: &Path, module: &str) -> Result<Vec<Part>> {
    let guard = Guard::new(root, module);
    let names = guard.units();
    if names.is_empty() || !guard.is_permitted() {
        return Ok(Vec::new());
    }
    let mut units = Systemd::of(root).show(&names)?;
    units.retain(|unit| unit.is_service() && !unit.get("TriggeredBy").contains(".timer"));
    // A wrapper such as postgresql.service stays active while its parts restart.
    if units.iter().any(|unit| unit.get("SubState") == "running") {
        units.retain(|unit| unit.get("SubState") != "exited");
    }
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    let uptime = Duration::try_from(now).unwrap_or_default();
    let part = |unit: &Unit| {
        let [age, active_for] = ages(unit, uptime);
        let is_listening = || {
            let all = processes::all();
            !processes::listeners(all.iter().filter(|process| process.unit == unit.id())).is_empty()
        };
        // Until the drop-in for its host name is renewed, a unit starts with its former commands.
        let has_old_commands = unit.list(&["DropInPaths"]).iter().any(|path| {
            path.ends_with(crate::host_name::DROP_IN)
                && changed_unix_ms(Path::new(path)).is_some_and(|time| is_within_last(age, time))
        });
        Some(Part {
            run: unit.get("InvocationID").to_owned(),
            state: match state_of(unit, active_for, is_listening)? {
                State::Started if has_old_commands => State::Interrupted,
                state => state,
            },
            age,
            sees: None,
        })
    };
    Ok(units.iter().filter_map(part).collect())
}

fn parts(root: &Path, module: &str) -> Result<Vec<Part>> {
    let mut parts = services(root, module)?;
    parts.extend(crate::compose::starts::parts(root, module)?);
    Ok(parts)
}

fn changed_unix_ms(path: &Path) -> Option<i64> {
    let metadata = path.symlink_metadata().ok()?;
    Some(metadata.ctime() * 1000 + metadata.ctime_nsec() / 1_000_000)
}

/// A time in the future is from before the clock was set back.
fn is_within_last(period: Duration, unix_ms: i64) -> bool {
    let ago_ms = u128::try_from(chrono::Utc::now().timestamp_millis() - unix_ms);
    ago_ms.is_ok_and(|ago_ms| ago_ms < period.as_millis())
}

/// Whether no part has seen a change of `settings` since it started. `expected` are paths that may have been removed.
fn is_unchanged<'a>(
    parts: &[Part],
    settings: &'a Snapshot,
    expected: impl Iterator<Item = &'a PathBuf>,
) -> bool {
    let missing = expected.filter(|path| settings.entry(path).is_none());
    let mut times = settings.files.keys().chain(missing).filter_map(|path| {
        let time = settings.changed_unix_ms(path);
        Some((
            path,
            time.or_else(|| path.ancestors().find_map(changed_unix_ms))?,
        ))
    });
    !times.any(|(path, time)| {
        parts.iter().any(|part| {
            is_within_last(part.age, time)
                && part
                    .sees
                    .as_ref()
                    .is_none_or(|all| tree::is_below(path, all))
        })
    })
}

#[derive(Default, Serialize, Deserialize)]
struct Starts {
    /// The sets with which the application has started on any server, oldest first.
    started: Vec<Digest>,
    /// The starts of its parts that were seen last. Later edits are not what they have started with.
    runs: BTreeSet<String>,
    /// The settings of those starts, until they become the fallback.
    candidate: Option<Fallback>,
}

impl Starts {
    fn add(&mut self, digest: Digest) -> bool {
        let is_new = !self.started.contains(&digest);
        if is_new {
            self.started.push(digest);
            self.started
                .drain(..self.started.len().saturating_sub(STARTED_MAX));
        }
        is_new
    }

    /// `change` returns whether it has changed them.
    fn edit(
        root: &Path,
        module: &str,
        change: impl FnOnce(&mut Starts) -> Result<bool>,
    ) -> Result<Starts> {
        let file = file(root, module, STARTS);
        let directory = tree::parent(file.path());
        let Some(lock) = tree::unless_missing(File::open(directory)).at("lock", directory)? else {
            return Ok(Starts::default());
        };
        lock.lock().at("lock", directory)?;
        let read = file.read_json().at("read", file.path())?;
        let mut starts = read.unwrap_or_default();
        if change(&mut starts)? {
            file.write_json(&starts).at("write", file.path())?;
        }
        Ok(starts)
    }
}

/// What a server knows about the starts of a module.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Known {
    /// The sets of settings with which it has started on any server.
    pub started: Vec<Digest>,
    /// That of the stored fallback.
    pub fallback: Option<Digest>,
}

impl Known {
    /// Whether this server knows every start that `other` knows.
    pub fn includes(&self, other: &Known) -> bool {
        other.started.iter().all(|set| self.started.contains(set))
    }
}

/// Records the start of the running application, also if an operator has restarted it with its own tools.
pub(crate) fn observe(
    root: &Path,
    module: &str,
    matching: &Matching,
    settings: &Snapshot,
) -> Result<Known> {
    if module.is_empty() || !matching.follows {
        return Ok(Known::default());
    }
    record(root, module, matching, settings, &parts(root, module)?)
}

fn record(
    root: &Path,
    module: &str,
    matching: &Matching,
    settings: &Snapshot,
    parts: &[Part],
) -> Result<Known> {
    let mut fallback = None;
    let starts = Starts::edit(root, module, |starts| {
        fallback = stored(root, module)?;
        let state = parts.iter().map(|part| part.state).max();
        if state.is_none_or(|state| state > State::Starting) {
            return Ok(false);
        }
        let runs = BTreeSet::from_iter(parts.iter().map(|part| part.run.clone()));
        let mut has_changed = !runs.is_subset(&starts.runs);
        if has_changed {
            let former = fallback.iter().flat_map(|old| old.snapshot.files.keys());
            starts.runs = runs;
            starts.candidate =
                is_unchanged(parts, settings, former.chain(&matching.files)).then(|| Fallback {
                    tops: matching.files.clone(),
                    snapshot: settings.clone(),
                });
        }
        if let Some(candidate) = starts
            .candidate
            .as_ref()
            .filter(|_| state == Some(State::Started))
        {
            has_changed |= starts.add(digest(&candidate.snapshot));
        }
        let is_settled = parts.iter().all(|part| part.age >= SETTLED_AFTER);
        if let Some(proven) = starts
            .candidate
            .take_if(|_| state == Some(State::Started) && is_settled)
        {
            let file = file(root, module, SETTINGS);
            file.write_json(&proven).at("write", file.path())?;
            (fallback, has_changed) = (Some(proven), true);
        }
        Ok(has_changed)
    })?;
    Ok(Known {
        started: starts.started,
        fallback: fallback.map(|stored| digest(&stored.snapshot)),
    })
}

/// Stores what another server knows.
pub(crate) fn learn(
    root: &Path,
    module: &str,
    started: &[Digest],
    fallback: Option<&Fallback>,
) -> Result<()> {
    let learnt = Starts::edit(root, module, |starts| {
        if let Some(fallback) = fallback {
            let file = file(root, module, SETTINGS);
            file.write_json(fallback).at("write", file.path())?;
        }
        // A full list has dropped the sets before the last common one, and they must not displace newer ones.
        let last_common = started.iter().rposition(|set| starts.started.contains(set));
        let dropped = last_common.filter(|_| starts.started.len() == STARTED_MAX);
        let newer = started.iter().skip(dropped.unwrap_or(0));
        let added = newer.filter(|set| starts.add(**set));
        Ok(added.count() > 0)
    });
    learnt.map(drop)
}

/// What a start says about the settings.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Start {
    /// The application has started with them.
    Worked,
    /// It has failed with this set, with which it has started nowhere, and there are earlier settings.
    Failed(Digest),
    /// Nothing.
    Undecided,
}

/// Follows a start of the module. It waits for the outcome only if that could lead to a revert, or must confirm one.
#[derive(Serialize, Deserialize)]
pub struct JudgeStart {
    /// The module.
    pub module: String,
    /// Its files.
    pub matching: Matching,
    /// This start has the earlier settings.
    pub is_trial: bool,
}

impl JudgeStart {
    pub(crate) fn run(self, root: &Path) -> Result<Start> {
        let (module, began) = (&self.module, Instant::now());
        let settings = current(root, module, &self.matching, None)?;
        let set = digest(&settings);
        loop {
            let parts = parts(root, module)?;
            let known = record(root, module, &self.matching, &settings, &parts)?;
            let state = parts.iter().map(|part| part.state).max();
            let is_unproven = !known.started.contains(&set)
                && known.fallback.is_some_and(|earlier| earlier != set);
            match state {
                Some(State::Started) => return Ok(Start::Worked),
                Some(State::Failed) if is_unproven => return Ok(Start::Failed(set)),
                Some(State::Starting)
                    if (is_unproven || self.is_trial) && began.elapsed() < JUDGED_WITHIN =>
                {
                    std::thread::sleep(POLL_INTERVAL);
                }
                Some(State::Starting | State::Failed | State::Interrupted) | None => {
                    return Ok(Start::Undecided);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
