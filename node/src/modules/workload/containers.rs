//! The containers of Compose projects as a [`Workload`].

use std::path::{Path, PathBuf};
use std::time::Duration;

use module::Configuration;
use protect::compose::Stack;
use protect::compose::engine::Client;
use protect::compose::guard::{ContainerGuard, Flag};
use protect::compose::lifecycle::{GuardStack, ResumeStack, StartStack, StopStack};

use super::{Fence, Guarding, Workload};
use crate::shell::blocking::blocking;
use crate::shell::cgroup::{Cgroup, CgroupError};
use crate::shell::task;

/// How long fencing waits for the engine, which would restart a container that it has not killed itself.
const ENGINE_KILL_MAX: Duration = Duration::from_secs(5);

pub(super) struct Containers {
    root: PathBuf,
    guard: ContainerGuard,
    /// `None` for fencing, and if only an earlier configuration had containers.
    stack: Option<Stack>,
}

impl Containers {
    pub(super) fn new(
        root: &Path,
        module: &str,
        configuration: Option<&Configuration>,
    ) -> Containers {
        Containers {
            root: root.to_owned(),
            guard: ContainerGuard::new(root, module),
            stack: configuration.and_then(|it| Stack::of(module, it)),
        }
    }

    pub(super) fn is_used(&self) -> bool {
        self.stack.is_some() || self.guard.has(Flag::Members)
    }
}

#[tonic::async_trait]
impl Workload for Containers {
    fn discover(&self) -> Result<Vec<Cgroup>, CgroupError> {
        let Some((_, ids)) = self.guard.members() else {
            return Ok(Vec::new());
        };
        Ok(Cgroup::of_containers()?
            .into_iter()
            .filter(|it| ids.contains(&it.0))
            .map(|it| it.1)
            .collect())
    }

    async fn guard(&self, guarding: Guarding) -> Result<(), String> {
        match (guarding, &self.stack) {
            (Guarding::Exactly, Some(stack)) => {
                task::run_attached(&self.root, GuardStack(stack.clone())).await
            }
            (Guarding::Exactly, None) => {
                let guard = self.guard.clone();
                blocking(move || guard.remove()).await.map_err(|it| it.why)
            }
            (Guarding::InAddition, _) => Ok(()),
        }
    }

    fn fence(&self, fence: Fence) -> std::io::Result<()> {
        let (guard, is_permitted) = (&self.guard, self.guard.has(Flag::Primary));
        match fence {
            Fence::Permit if is_permitted => Ok(()),
            Fence::Permit => guard
                .set(Flag::Started, false)
                .and(guard.set(Flag::Primary, true)),
            Fence::Delay(is_frozen) => guard.set(Flag::Frozen, is_frozen && is_permitted),
            Fence::Revoke => guard
                .set(Flag::Primary, false)
                .and(guard.set(Flag::Frozen, false)),
            Fence::Forget => guard.set(Flag::Members, false),
        }
    }

    fn kill(&self, deadline: Duration) -> Result<(), CgroupError> {
        // Their end is no change to record.
        let _ = self.guard.set(Flag::Started, false);
        let running = self.discover()?;
        if let Some((engine, ids)) = self.guard.members().filter(|_| !running.is_empty()) {
            running.iter().for_each(|it| drop(it.set_frozen(true)));
            // A call with more time follows, and until then they do no harm.
            if deadline.is_zero() {
                return Err(running[0].still_populated(deadline));
            }
            let (done, finished) = std::sync::mpsc::sync_channel(1);
            let _ = std::thread::Builder::new()
                .spawn(move || done.send(Client(engine).command(&["kill"]).args(ids).run()));
            let _ = finished.recv_timeout(ENGINE_KILL_MAX.min(deadline / 2));
        }
        Cgroup::kill_managed(|| self.discover(), deadline)
    }

    async fn start(&self) -> Result<Vec<String>, String> {
        match &self.stack {
            Some(stack) => task::run_attached(&self.root, StartStack(stack.clone())).await,
            None => Ok(Vec::new()),
        }
    }

    async fn resume(&self) -> Result<(), String> {
        match &self.stack {
            Some(stack) => task::run_attached(&self.root, ResumeStack(stack.clone())).await,
            None => Ok(()),
        }
    }

    async fn stop(&self) {
        if let Some(stack) = &self.stack
            && let Err(why) = task::run_attached(&self.root, StopStack(stack.clone())).await
        {
            tracing::warn!(
                module = stack.module,
                why,
                "the containers did not stop in order"
            );
        }
    }

    async fn reset(&self) {}
}
