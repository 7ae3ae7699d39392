//! Stops the application's processes while its primary has no right to serve.
//!
//! The gate holds back every request that reaches the file system. But the kernel answers reads of cached pages by itself, and an
//! application answers from its own memory. A frozen process does neither, so no client gets old data from here after another server has
//! begun to lead.

use std::path::Path;
use std::time::Duration;

use consensus::state::ModuleName;
use fs_mirror::Gate;

use crate::modules::workload::{Fence, Workloads};
use crate::shell::blocking::blocking;
use crate::shell::cgroup::{Cgroup, CgroupError};

/// The runs of these scripts hold the application. A stop script must go on.
const START_SCRIPTS: [&str; 3] = ["start_prim", "start_both", "start_sec"];

/// Pause before another attempt to let the application go on.
const THAW_AGAIN: Duration = Duration::from_millis(50);

/// Freezes and thaws the application of one tenure.
pub(crate) struct Freezer {
    module: ModuleName,
    /// The cgroup of the module.
    cgroup: Cgroup,
    workloads: Workloads,
    is_frozen: bool,
    /// The parts that an operator had paused before the last freeze. Their manager could not resume them after a thaw.
    paused: Vec<Cgroup>,
}

impl Freezer {
    /// The freezer of the module whose daemon works in `root`.
    ///
    /// # Errors
    /// There is no cgroup v2.
    pub(crate) fn new(root: &Path, module: ModuleName) -> Result<Freezer, CgroupError> {
        let cgroup = Cgroup::of_root(root)?.child(module.as_ref())?;
        Ok(Freezer {
            workloads: Workloads::for_fencing(root, &[module.to_string()]),
            module,
            cgroup,
            is_frozen: false,
            paused: Vec::new(),
        })
    }

    /// Freezes the application when this server may not serve, and lets it go on when it may again.
    pub(crate) async fn follow(&mut self, may_serve: bool) {
        let is_frozen = !may_serve;
        if self.is_frozen == is_frozen {
            return;
        }
        // Some runs may be frozen although another one failed.
        self.is_frozen = true;
        let (cgroup, workloads) = (self.cgroup.clone(), self.workloads.clone());
        let mut paused = self.paused.clone();
        let ((runs, failure), paused) = blocking(move || {
            (
                set_frozen(&cgroup, &workloads, is_frozen, &mut paused),
                paused,
            )
        })
        .await;
        self.paused = paused;
        if let Some(error) = failure {
            let error = format!("{:#}", anyhow::Error::new(error));
            tracing::warn!(module = %self.module, error, "could not freeze or resume the application");
            return;
        }
        self.is_frozen = is_frozen;
        if runs > 0 && is_frozen {
            tracing::warn!(module = %self.module, "the application is frozen until this server may serve again");
        } else if runs > 0 {
            tracing::info!(module = %self.module, "the application is resumed");
        }
    }

    /// True while a part of the application may be frozen.
    pub(super) fn is_frozen(&self) -> bool {
        self.is_frozen
    }

    /// Returns when [`follow`](Freezer::follow) has something to do although neither lease nor record has changed.
    pub(crate) async fn is_due(&self, gate: &Gate) {
        match (gate.remaining(), self.is_frozen) {
            (Some(left), false) => tokio::time::sleep(left).await,
            // The gate closed a moment ago.
            (None, false) => {}
            // It could not let every process go on.
            (Some(_), true) => tokio::time::sleep(THAW_AGAIN).await,
            (None, true) => std::future::pending().await,
        }
    }
}

/// Freezes or thaws every run that may hold the application. Returns how many there are, and the first failure.
/// A freeze fills `paused`, and a thaw leaves those alone.
fn set_frozen(
    cgroup: &Cgroup,
    workloads: &Workloads,
    is_frozen: bool,
    paused: &mut Vec<Cgroup>,
) -> (usize, Option<CgroupError>) {
    let (mut runs, mut failure) = (0, None);
    // A part that starts meanwhile is either delayed or discovered.
    workloads.fence(Fence::Delay(is_frozen));
    let of_scripts = START_SCRIPTS.map(|script| cgroup.children_of(script));
    let parts = workloads.discover();
    if is_frozen {
        let found = parts.iter().flatten();
        *paused = found
            .filter(|it| it.is_freeze_requested())
            .cloned()
            .collect();
    }
    for listed in of_scripts.into_iter().chain([parts]) {
        match listed {
            Ok(found) => {
                for run in found.iter().filter(|it| !paused.contains(it)) {
                    runs += 1;
                    failure = failure.or(run.set_frozen(is_frozen).err());
                }
            }
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    (runs, failure)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    #[ignore = "needs root"]
    async fn regression_a_paused_container_stays_paused_when_the_lease_returns() {
        needs::root();
        let root = tempfile::tempdir().unwrap();
        let top = needs::made(Cgroup::of_root(root.path()), "cgroups");
        let ids = [(); 2].map(|()| format!("{:064x}", rand::random::<u128>()));
        let [running, paused] = ids.each_ref().map(|it| top.child(it).unwrap());
        let flags = root.path().join("run/sidekick/containers/shop");
        fs::create_dir_all(&flags).unwrap();
        let members = serde_json::to_vec(&(module::Engine::Docker, &ids)).unwrap();
        fs::write(flags.join("members"), members).unwrap();
        paused.set_frozen(true).unwrap();

        let mut freezer = Freezer::new(root.path(), "shop".parse().unwrap()).unwrap();
        let mut states = Vec::new();
        for (may_serve, is_unpaused) in
            [(false, false), (true, true), (false, false), (true, false)]
        {
            freezer.follow(may_serve).await;
            states.push(
                [&running, &paused].map(|it| {
                    fs::read_to_string(it.path().join("cgroup.freeze")).unwrap() == "1\n"
                }),
            );
            if is_unpaused {
                paused.set_frozen(false).unwrap();
            }
        }
        top.remove().unwrap();
        assert_eq!(
            states,
            [[true, true], [false, true], [true, true], [false, false]]
        );
    }
}
