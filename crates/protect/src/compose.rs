//! The containers of Compose projects (`docs/internals/containers.md`).
//!
//! Sidekick never runs Compose. The primary records the containers that exist, in the mirror, and the next primary creates the same ones.

pub(crate) mod container;
mod definition;
pub mod engine;
pub mod guard;
mod holding;
pub(crate) mod jobs;
pub(crate) mod layer;
pub mod lifecycle;
pub mod observation;
pub(crate) mod record;
mod resources;
pub(crate) mod sidecar;
mod sources;
pub mod standby;
pub(crate) mod starts;
pub(crate) mod storage;
mod trial;
pub mod verdict;

use std::path::Path;

use module::{Compose, Configuration};
use serde::{Deserialize, Serialize};

use self::container::Container;
use self::engine::Client;
use self::guard::ContainerGuard;
use crate::Result;
use crate::coverage::Coverage;

/// The projects of one module.
#[derive(Clone, Serialize, Deserialize)]
pub struct Stack {
    /// The module.
    pub module: String,
    /// Its `<compose>`.
    pub settings: Compose,
    /// Its paths.
    pub coverage: Coverage,
    /// Its virtual IPs.
    pub addresses: Vec<std::net::IpAddr>,
}

impl Stack {
    /// `None` for a module without `<compose>`.
    pub fn of(module: &str, configuration: &Configuration) -> Option<Stack> {
        Some(Stack {
            settings: configuration.compose.clone()?,
            module: module.to_owned(),
            coverage: Coverage::of(configuration),
            addresses: configuration.addresses(),
        })
    }

    pub(crate) fn client(&self) -> Client {
        Client(self.settings.engine)
    }

    fn guard(&self, root: &Path) -> ContainerGuard {
        ContainerGuard::new(root, &self.module)
    }

    pub(crate) fn owns(&self, container: &Container) -> bool {
        container.is_of_compose() && self.settings.projects.contains(container.project())
    }

    /// Lists its containers on this server, and makes them known to fencing.
    fn track(&self, root: &Path) -> Result<Vec<Container>> {
        let (client, projects) = (self.client(), &self.settings.projects);
        // One list for several projects is faster, but a damaged container of another project makes it fail.
        let together = (projects.len() > 1).then(|| client.containers(None));
        let mut all = together.and_then(Result::ok).unwrap_or_default();
        if all.is_empty() {
            for project in projects {
                all.extend(client.containers(Some(project))?);
            }
        }
        all.retain(|it| self.owns(it));
        self.guard(root)
            .set_members(self.settings.engine, all.iter().map(Container::id))?;
        Ok(all)
    }
}
