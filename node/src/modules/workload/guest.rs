//! A guest of libvirt as a [`Workload`].

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use module::Configuration;
use protect::guest::Guest;
use protect::guest::guard::{Flag, GuestGuard};
use protect::guest::lifecycle::{StartGuest, StopGuest};
use rustix::process::Signal;

use super::{Fence, Guarding, Workload};
use crate::shell::blocking::blocking;
use crate::shell::cgroup::{Cgroup, CgroupError};
use crate::shell::task;

const KILL_INTERVAL: Duration = Duration::from_millis(10);
/// For libvirt to power the guest off after `stoptimeout`.
const POWER_OFF_MAX: Duration = Duration::from_secs(30);
/// For a guest that only an earlier configuration had.
const FORMER_STOP_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct Machine {
    root: PathBuf,
    guard: GuestGuard,
    module: String,
    directories: Vec<PathBuf>,
    settings: Option<module::Guest>,
}

impl Machine {
    pub(super) fn new(root: &Path, module: &str, configuration: Option<&Configuration>) -> Machine {
        Machine {
            root: root.to_owned(),
            guard: GuestGuard::new(root, module),
            module: module.to_owned(),
            directories: configuration
                .map(|it| it.rfs.directories.clone())
                .unwrap_or_default(),
            settings: configuration.and_then(|it| it.guest.clone()),
        }
    }

    pub(super) fn is_used(&self) -> bool {
        self.settings.is_some() || self.guard.has(Flag::Name)
    }

    pub(super) fn stop_limit(&self) -> Duration {
        self.settings
            .as_ref()
            .map_or(Duration::ZERO, |it| it.stop_timeout + POWER_OFF_MAX)
    }

    fn guest(&self, name: String) -> Guest {
        Guest {
            module: self.module.clone(),
            name,
            directories: self.directories.clone(),
        }
    }

    fn clear(&self, flags: &[Flag]) -> std::io::Result<()> {
        flags.iter().try_for_each(|it| self.guard.set(*it, None))
    }
}

#[tonic::async_trait]
impl Workload for Machine {
    /// QEMU is fenced by signals.
    fn discover(&self) -> Result<Vec<Cgroup>, CgroupError> {
        Ok(Vec::new())
    }

    async fn guard(&self, guarding: Guarding) -> Result<(), String> {
        let (guard, name) = (
            self.guard.clone(),
            self.settings.as_ref().map(|it| it.name.clone()),
        );
        blocking(move || {
            // A guest of the former configuration stays guarded for as long as it runs.
            if matches!(guarding, Guarding::InAddition)
                || guard.process().is_some() && guard.get(Flag::Name) != name
            {
                return Ok(());
            }
            guard
                .set(Flag::Name, name.as_deref())
                .map_err(|it| it.to_string())?;
            name.map_or(Ok(()), |it| guard.install(&it))
                .map_err(|it| it.why)
        })
        .await
    }

    fn fence(&self, fence: Fence) -> std::io::Result<()> {
        let (guard, is_permitted) = (&self.guard, self.guard.has(Flag::Primary));
        match fence {
            Fence::Permit if is_permitted => Ok(()),
            Fence::Permit => self
                .clear(&[Flag::Ready])
                .and_then(|()| guard.set(Flag::Primary, Some(""))),
            Fence::Delay(is_frozen) => {
                let flagged = guard.set(Flag::Frozen, (is_frozen && is_permitted).then_some(""));
                guard.signal(if is_frozen {
                    Signal::STOP
                } else {
                    Signal::CONT
                });
                flagged
            }
            Fence::Revoke => {
                self.clear(&[Flag::Primary, Flag::Frozen, Flag::Expected, Flag::Admitted])
            }
            Fence::Forget => self.clear(&[Flag::Name]),
        }
    }

    fn kill(&self, deadline: Duration) -> Result<(), CgroupError> {
        let began = Instant::now();
        while self.guard.signal(Signal::KILL) {
            if began.elapsed() >= deadline {
                return Err(CgroupError::StillPopulated {
                    cgroup: "machine.slice".into(),
                    waited: deadline,
                    members: format!("QEMU of {}", self.module),
                });
            }
            std::thread::sleep(KILL_INTERVAL);
        }
        Ok(())
    }

    async fn start(&self) -> Result<Vec<String>, String> {
        let guarded = self.guard(Guarding::Exactly).await;
        // A full or read-only /etc must not cost the service, as long as fencing knows the guest.
        match self.guard.get(Flag::Name) {
            Some(name) => task::run_attached(&self.root, StartGuest(self.guest(name))).await,
            None => guarded.map(|()| Vec::new()),
        }
    }

    async fn stop(&self) {
        let guard = &self.guard;
        let has_work =
            guard.process().is_some() || guard.has(Flag::Ready) || guard.has(Flag::Arriving);
        if let Some(name) = guard
            .get(Flag::Name)
            .filter(|_| has_work && !guard.has(Flag::Primary))
        {
            let timeout = self
                .settings
                .as_ref()
                .map_or(FORMER_STOP_TIMEOUT, |it| it.stop_timeout);
            if let Err(why) = task::run_attached(
                &self.root,
                StopGuest {
                    guest: self.guest(name),
                    timeout,
                },
            )
            .await
            {
                tracing::warn!(module = self.module, why, "the guest did not stop in order");
            }
        }
    }

    async fn reset(&self) {
        if let Err(error) = self.clear(&[Flag::Ready, Flag::Progress]) {
            tracing::warn!(module = self.module, %error, "could not reset the flags of the guest");
        }
    }
}
