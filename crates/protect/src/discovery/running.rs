//! The services that run on this server.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::application::Application;
use crate::compose::Stack;
use crate::compose::observation::{ObserveStack, StackState};
use crate::compose::verdict::{FAILURE_GRACE, Verdict};
use crate::coverage::Coverage;
use crate::processes::{self, Process};
use crate::systemd::{Systemd, Unit, is_among};
use crate::{Error, Result, guard, tree};

/// A service that cannot use its data usually fails within this time.
const STABLE_AFTER: Duration = Duration::from_secs(3);
const PORTS_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// These serve the guests of libvirt, which are listed themselves.
const OF_GUESTS: [&str; 2] = ["virtlockd.service", "virtlogd.service"];

/// Lists the services that could be protected.
#[derive(Serialize, Deserialize)]
pub struct ListServices;

/// A running service that belongs neither to the server nor to a module.
#[derive(Serialize, Deserialize)]
pub struct Service {
    /// Its unit.
    pub unit: String,
    /// The description of the unit.
    pub description: String,
    /// The ports on which it listens.
    pub ports: BTreeSet<u16>,
}

pub(super) fn services(systemd: &Systemd, processes: &[Process]) -> Result<Vec<Unit>> {
    let names = BTreeSet::from_iter(
        processes
            .iter()
            .map(|it| &it.unit)
            .filter(|it| !it.is_empty() && !module::is_system_unit(it)),
    );
    let units = systemd.show(&Vec::from_iter(names))?.into_iter();
    Ok(units
        .filter(|it| it.is_active() && it.get("Transient") != "yes")
        .collect())
}

fn ports<'a>(processes: impl Iterator<Item = &'a Process>) -> BTreeSet<u16> {
    processes::listeners(processes)
        .iter()
        .map(|it| it.0.port())
        .collect()
}

impl ListServices {
    pub(crate) fn run(self, root: &Path) -> Result<Vec<Service>> {
        if !systemd::Systemd::of(root).is_booted() {
            return Ok(Vec::new());
        }
        let (processes, guarded) = (
            processes::all(),
            Vec::from_iter(guard::blocked(root).into_values().flatten()),
        );
        let service = |unit: &Unit| Service {
            unit: unit.id().to_owned(),
            description: unit.get("Description").to_owned(),
            ports: ports(processes.iter().filter(|it| it.unit == unit.id())),
        };
        Ok(services(&Systemd::of(root), &processes)?
            .iter()
            .filter(|it| !is_among(it.id(), &guarded) && !OF_GUESTS.contains(&it.id()))
            .map(service)
            .collect())
    }
}

/// Waits until a restarted application listens on its ports again. systemd calls a simple service started before it has opened a file.
#[derive(Serialize, Deserialize)]
pub struct AwaitStart(pub Application);

impl AwaitStart {
    /// Fails if a unit ends or restarts. Returns the ports that are still closed.
    pub(crate) fn run(self, root: &Path) -> Result<Vec<u16>> {
        let (systemd, began, application) = (Systemd::of(root), Instant::now(), self.0);
        let before = systemd.show(&application.units)?;
        loop {
            std::thread::sleep(POLL_INTERVAL);
            for (now, before) in systemd.show(&application.units)?.iter().zip(&before) {
                if !now.is_active() || now.get("InvocationID") != before.get("InvocationID") {
                    return Err(Error::new(
                        format!("{} exited just after its start", now.id()),
                        module::shell_words(&["journalctl", "-u", now.id()]),
                    ));
                }
            }
            let containers = application
                .compose
                .as_ref()
                .map(|it| observe(root, it))
                .transpose()?;
            if let Some(Verdict::Failed(error, true)) = containers.as_ref().map(|it| &it.verdict) {
                if began.elapsed() >= FAILURE_GRACE {
                    return Err(error.clone());
                }
                continue;
            }
            let mut open = ports(processes::all().iter().filter(|it| {
                containers.is_some() || it.id == 1 || is_among(&it.unit, &application.guarded)
            }));
            open.extend(
                containers
                    .iter()
                    .flat_map(|it| &it.ports)
                    .map(|it| it.port()),
            );
            let closed = Vec::from_iter(
                application
                    .ports(None)
                    .into_keys()
                    .filter(|it| !open.contains(it)),
            );
            if began.elapsed()
                >= if closed.is_empty() {
                    STABLE_AFTER
                } else {
                    PORTS_TIMEOUT
                }
            {
                return Ok(closed);
            }
        }
    }
}

fn observe(root: &Path, settings: &module::Compose) -> Result<StackState> {
    let stack = Stack {
        module: tree::name(&settings.directory).to_owned(),
        settings: settings.clone(),
        coverage: Coverage::default(),
        addresses: Vec::new(),
    };
    ObserveStack::passive(stack).run(root)
}
