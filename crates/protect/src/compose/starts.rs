//! What the containers of a module show of their last start.

use std::path::Path;
use std::time::Duration;

use super::container::Container;
use super::record::now_unix_s;
use super::storage::real;
use super::{Client, ContainerGuard};
use crate::Result;
use crate::fallback::starts::{Part, SETTLED_AFTER, State};

/// The running containers, and those that have just failed.
pub(crate) fn parts(root: &Path, module: &str) -> Result<Vec<Part>> {
    let members = ContainerGuard::new(root, module).members();
    let Some((engine, ids)) = members.filter(|(engine, _)| Client(*engine).is_running()) else {
        return Ok(Vec::new());
    };
    let since = |unix_s: i64| Duration::from_secs((now_unix_s() - unix_s).try_into().unwrap_or(0));
    let part = |container: &Container| {
        // The engines report whole seconds.
        let age = since(container.started_unix_s() + 1);
        let state = match (container.status(), container.exit_code()) {
            ("running", _) if age >= SETTLED_AFTER || container.health() == "healthy" => {
                State::Started
            }
            ("running", _) => State::Starting,
            (_, 0) => return None,
            _ if since(container.finished_unix_s()) > SETTLED_AFTER => return None,
            (_, code) => State::after_exit(code.unsigned_abs()),
        };
        let sources = container.mounts().into_iter();
        Some(Part {
            run: format!("{} {}", container.id(), container.started_unix_s()),
            state,
            age,
            sees: Some(sources.map(|mount| real(&mount.source)).collect()),
        })
    };
    let all = Client(engine).containers(None)?;
    let own = all.iter().filter(|one| ids.iter().any(|id| id == one.id()));
    Ok(own.filter_map(part).collect())
}
