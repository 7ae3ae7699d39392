//! Requests to the agents that run the modules on this server.

use consensus::state::ModuleName;

use super::refusal::Refusal;
use crate::agent;
use crate::daemon::Daemon;

pub(crate) fn ask_agent(
    daemon: &Daemon,
    module: &ModuleName,
    request: agent::Request,
    what: &str,
) -> Result<(), Refusal> {
    match daemon.agent(module) {
        Some(agent) if agent.ask(request) => Ok(()),
        Some(_) => Err(Refusal::unavailable(
            what,
            "the agent of the module is busy",
        )),
        None => Err(Refusal::not_now(
            what,
            "the module has no agent on this server",
        )),
    }
}

/// See [`agent::AgentHandle::open_copy`].
pub(crate) async fn open_copy(
    daemon: &Daemon,
    module: &ModuleName,
) -> Option<tokio::sync::oneshot::Receiver<()>> {
    daemon.agent(module)?.open_copy().await
}
