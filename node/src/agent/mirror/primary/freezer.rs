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
        let (runs, failure) = blocking(move || set_frozen(&cgroup, &workloads, is_frozen)).await;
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
fn set_frozen(
    cgroup: &Cgroup,
    workloads: &Workloads,
    is_frozen: bool,
) -> (usize, Option<CgroupError>) {
    let (mut runs, mut failure) = (0, None);
    // A part that starts meanwhile is either delayed or discovered.
    workloads.fence(Fence::Delay(is_frozen));
    let of_scripts = START_SCRIPTS.map(|script| cgroup.children_of(script));
    for listed in of_scripts.into_iter().chain([workloads.discover()]) {
        match listed {
            Ok(found) => {
                for run in found {
                    runs += 1;
                    failure = failure.or(run.set_frozen(is_frozen).err());
                }
            }
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    (runs, failure)
}
