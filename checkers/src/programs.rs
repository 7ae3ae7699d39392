//! What checkers need from the daemon.

use async_trait::async_trait;
use std::net::IpAddr;

/// What checkers need from the daemon.
#[async_trait]
pub trait Programs: Send + Sync {
    /// Runs `bin/PROGRAM` of the package until it ends; dropping the future ends the program. The answer says how it ended, in words: `Err`
    /// when it could not be started.
    async fn run(&self, program: &str, arguments: &[&str]) -> Result<String, String>;

    /// Whether another module of this cluster serves (`None`: on this server).
    async fn is_module_up(&self, module: &str, server: Option<&str>) -> Result<bool, String>;

    /// False when this cluster does not have the module, or when `server` is none of its names and addresses.
    fn knows_module_at(&self, _module: &str, _server: &str) -> bool {
        true
    }

    /// False while requests to the replicated directories wait, because this server has no lease.
    fn may_serve(&self) -> bool {
        true
    }

    /// Why the virtual address is not here alone, in words that name it; `None`: it is. It may block: a thread for blocking work calls it.
    fn other_owner(&self, address: IpAddr) -> Option<String>;
}
