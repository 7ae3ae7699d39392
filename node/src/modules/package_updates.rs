//! What agents and surveys share with the task that follows dpkg (`services/module/maintenance/updates.rs`).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use consensus::state::ModuleName;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

/// A failover waits this long for dpkg's database. After that, a package may count as not converted although it is.
const OBSERVATION_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct PackageUpdates {
    /// The package manager has finished, so the survey is out of date.
    pub(crate) finished: Notify,
    /// Why the updates are not being recorded.
    pub(crate) failure: Mutex<Option<String>>,
    /// Counts the requests for an immediate observation.
    pub(crate) requested: watch::Sender<u64>,
    /// The last request that has been served.
    pub(crate) observed: watch::Sender<u64>,
    on_data: Mutex<BTreeMap<ModuleName, Weak<OnData>>>,
}

/// While it exists, the paths of a module lead to the data that this server serves.
pub(crate) struct OnData;

impl PackageUpdates {
    pub(crate) fn set_on_data(&self, module: &ModuleName) -> Arc<OnData> {
        let (token, mut all) = (Arc::new(OnData), self.on_data.lock());
        all.retain(|_, it| it.strong_count() > 0);
        all.insert(module.clone(), Arc::downgrade(&token));
        token
    }

    pub(crate) fn is_on_data(&self, module: &ModuleName) -> bool {
        self.on_data
            .lock()
            .get(module)
            .is_some_and(|it| it.strong_count() > 0)
    }

    /// Returns when the present state of dpkg's database is recorded.
    pub(crate) async fn observe(&self) {
        self.requested.send_modify(|it| *it += 1);
        let (request, mut observed) = (*self.requested.borrow(), self.observed.subscribe());
        let served = observed.wait_for(|it| *it >= request);
        if tokio::time::timeout(OBSERVATION_MAX, served).await.is_err() {
            tracing::warn!(
                "dpkg's database was not read in time, so `skcli module finish-update` may run a script again"
            );
        }
    }
}
