//! Takes a new configuration for an installed module while it runs.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use consensus::state::{ModuleName, Outline, PackageHash};
use futures_util::FutureExt as _;
use module::Package;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::member::Member;
use crate::modules::packages;
use crate::modules::packages::PackageUnavailable;
use crate::modules::versions;
use crate::modules::versions::Version;
use crate::shell::blocking::blocking;

/// Pause before the agent asks again for a package that no member could give.
const FETCH_AGAIN: Duration = Duration::from_secs(5);

type Unpacked = Result<(Package, PathBuf), PackageUnavailable>;

/// How long a start of the application waits for new scripts, because an operator who changes them and restarts the application wants
/// those.
const AWAITED_MAX: Duration = Duration::from_secs(2);

/// Fetches and unpacks a package in the background, because nothing may delay the agent.
#[derive(Default)]
pub(crate) struct Reconfiguring {
    under_way: Option<(PackageHash, JoinHandle<Unpacked>)>,
    since: Option<Instant>,
    not_before: Option<Instant>,
}

impl Reconfiguring {
    /// True while the application is about to get new scripts.
    pub(super) fn awaits_scripts(&self) -> bool {
        let is_soon = |since: Instant| since.elapsed() < AWAITED_MAX;
        self.under_way.is_some() && self.since.is_some_and(is_soon)
    }

    /// Returns the package of `record` once it is unpacked here, or why it is not. Begins to fetch it if need be.
    pub(super) fn fetched(
        &mut self,
        member: &Arc<Member>,
        record: &Outline,
    ) -> Option<anyhow::Result<(Package, PathBuf)>> {
        let ended = self.under_way.take_if(|(_, task)| task.is_finished());
        if let Some((_, task)) = ended.filter(|(package, _)| *package == record.package) {
            let unpacked = task.now_or_never()?.map_err(anyhow::Error::new);
            return Some(unpacked.and_then(|unpacked| Ok(unpacked?)));
        }
        if self.under_way.is_none() && self.not_before.is_none_or(|at| Instant::now() >= at) {
            let version = Version::in_force(&member.state(), record);
            let task = tokio::spawn(unpack(
                Arc::clone(member),
                record.name.clone(),
                record.package,
                version,
            ));
            self.under_way = Some((record.package, task));
            self.since = Some(Instant::now());
        }
        None
    }

    /// Notes whether the fetched package came into force.
    pub(super) fn note(&mut self, module: &ModuleName, outcome: anyhow::Result<()>) {
        match outcome {
            Ok(()) => tracing::info!(%module, "a new configuration is active here"),
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(%module, error, "could not apply the new configuration: the previous one stays active");
                self.not_before = Some(Instant::now() + FETCH_AGAIN);
            }
        }
    }
}

/// Fetches and unpacks a package, and notes it as `version`.
pub(crate) async fn unpack(
    member: Arc<Member>,
    module: ModuleName,
    package: PackageHash,
    version: Version,
) -> Unpacked {
    let unpacked = packages::unpacked(&member, &module, &package).await?;
    blocking(move || versions::note(&member.paths.module(&module), version)).await?;
    Ok(unpacked)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: an application that is restarted right after `module config` starts with the new scripts, but a package that nobody can give
    /// does not keep it from starting.
    #[tokio::test]
    async fn regression_a_start_awaits_new_scripts_for_a_while() {
        let mut reconfiguring = Reconfiguring::default();
        assert!(!reconfiguring.awaits_scripts());
        let fetching = tokio::spawn(std::future::pending());
        reconfiguring.under_way = Some((PackageHash([7; 32]), fetching));
        reconfiguring.since = Some(Instant::now());
        assert!(reconfiguring.awaits_scripts());
        reconfiguring.since = Instant::now().checked_sub(AWAITED_MAX);
        assert!(!reconfiguring.awaits_scripts());
        reconfiguring.since = Some(Instant::now());
        reconfiguring.under_way = None;
        assert!(!reconfiguring.awaits_scripts());
    }
}
