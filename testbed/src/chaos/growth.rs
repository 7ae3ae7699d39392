//! Judges whether the memory, descriptors, threads and state directory of a server stop growing during a soak test.

use crate::lab::Lab;
use crate::oracle::leaks::{holdings, status_kib};
use anyhow::{Context as _, ensure};
use std::fmt::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// A quarter of a run needs this many samples in one role for a meaningful median.
const SAMPLES_MIN: usize = 10;
/// The history keeps every event until it reaches this documented size, which takes longer than a run.
const HISTORY_KIB_MAX: u64 = 64 << 10;
/// Each quantity, and by how much its median may rise from the third to the last quarter of a run.
const QUANTITIES: [(&str, u64); 4] = [
    ("memory KiB", 2048),
    ("descriptors", 2),
    ("threads", 2),
    ("state KiB", 1024),
];

/// One server after one fault.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    is_primary: bool,
    /// In the order of [`QUANTITIES`].
    values: [u64; 4],
    history_kib: u64,
}

impl Sample {
    pub(super) fn take(lab: &Lab, server: &str, is_primary: bool) -> anyhow::Result<Sample> {
        let held = holdings(lab, server)?;
        let pid = lab.server(server)?.daemon_pid().context("no daemon")?;
        let state = lab.root(server).join("var/lib/sidekick");
        let history_kib = allocated_kib(&state.join("history"));
        Ok(Sample {
            is_primary,
            values: [
                held.resident_kib,
                // Those of replicated files follow the application, and the audit after each fault limits them.
                u64::try_from(held.descriptors - held.replicated.len())?,
                status_kib(pid, "Threads:"),
                allocated_kib(&state).saturating_sub(history_kib),
            ],
            history_kib,
        })
    }
}

/// Omits the application's own log, and files that disappear meanwhile.
fn allocated_kib(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => {
            let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
            entries.map(|it| allocated_kib(&it.path())).sum()
        }
        Ok(metadata) if !path.ends_with("postgresql.log") => metadata.blocks() / 2,
        Ok(_) | Err(_) => 0,
    }
}

/// The median of one quantity in each quarter of the run, among the samples in one role. `None` if a quarter has too few.
fn medians(samples: &[Sample], is_primary: bool, quantity: usize) -> Option<[u64; 4]> {
    let quarters = samples.chunks(samples.len().div_ceil(4).max(1));
    let medians = quarters.map(|quarter| {
        let in_role = quarter.iter().filter(|it| it.is_primary == is_primary);
        let mut values = Vec::from_iter(in_role.map(|it| it.values[quantity]));
        values.sort_unstable();
        (values.len() >= SAMPLES_MIN).then(|| values[values.len() / 2])
    });
    medians.collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// The samples of one server, in order.
#[derive(Debug, Default)]
pub(super) struct Growth(pub(super) Vec<Sample>);

impl Growth {
    /// Role, quantity, allowed rise and medians.
    fn series(&self) -> impl Iterator<Item = (&str, &str, u64, Option<[u64; 4]>)> {
        let roles = [("primary", true), ("secondary", false)].into_iter();
        roles.flat_map(move |(role, is_primary)| {
            let quantities = QUANTITIES.into_iter().enumerate();
            quantities.map(move |(index, (name, allowed))| {
                (role, name, allowed, medians(&self.0, is_primary, index))
            })
        })
    }

    fn history_kib(&self) -> u64 {
        self.0.last().map_or(0, |it| it.history_kib)
    }

    pub(super) fn verify(&self) -> anyhow::Result<()> {
        for (role, name, allowed, medians) in self.series() {
            let [.., third, last] = medians
                .with_context(|| format!("rejected: too few samples as {role}; run for longer"))?;
            ensure!(
                last <= third + allowed,
                "{name} as {role} still grew from {third} to {last}"
            );
        }
        let history = self.history_kib();
        ensure!(history <= HISTORY_KIB_MAX, "the history has {history} KiB");
        Ok(())
    }

    /// The medians of the four quarters.
    pub(super) fn describe(&self, server: &str) -> String {
        let mut text = format!("{server}: history KiB {}", self.history_kib());
        for (role, name, _, medians) in self.series() {
            if let Some(medians) = medians {
                let _infallible = write!(text, "\n{server} as {role}: {name} {medians:?}");
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(count: u64, quantity: usize, value: impl Fn(u64) -> u64) -> Growth {
        let sample = |step| {
            let mut values = [0; 4];
            values[quantity] = value(step);
            Sample {
                is_primary: step % 2 == 0,
                values,
                history_kib: step,
            }
        };
        Growth(Vec::from_iter((0..count).map(sample)))
    }

    #[test]
    fn a_leak_fails_and_a_plateau_passes() {
        for (quantity, (name, allowed)) in QUANTITIES.into_iter().enumerate() {
            let leak = run(400, quantity, |step| step * allowed / 20);
            assert!(leak.verify().unwrap_err().to_string().contains(name));
            let plateau = run(400, quantity, |step| step.min(200) * allowed);
            plateau.verify().unwrap();
        }
    }

    #[test]
    fn a_short_run_is_rejected() {
        let error = run(40, 0, |_| 1).verify().unwrap_err();
        assert!(error.to_string().starts_with("rejected"), "{error}");
    }
}
