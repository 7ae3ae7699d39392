//! What checkers need from the daemon.

use async_trait::async_trait;
use module::ProbeProtocol;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// A process that the program of a checker has started, and that has not ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Started {
    /// The name of its command.
    pub name: String,
    /// The time since it began.
    pub age: Duration,
}

/// What checkers need from the daemon.
#[async_trait]
pub trait Programs: Send + Sync {
    /// Runs `bin/PROGRAM` of the package until it ends; dropping the future ends the program. The answer says how it ended, in words: `Err`
    /// when it could not be started.
    async fn run(&self, program: &str, arguments: &[&str]) -> Result<String, String>;

    /// The processes of the [`run`](Programs::run) with these words, without the program itself.
    fn started_by(&self, _program: &str, _arguments: &[&str]) -> Vec<Started> {
        Vec::new()
    }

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

    /// True when `interface` reaches no machine of its LAN, although another server does.
    fn is_cut_off(&self, _interface: &str) -> bool {
        false
    }

    /// True while writes to the replicated directories wait for the secondary.
    fn waits_for_secondary(&self) -> bool {
        false
    }

    /// Why the virtual address is not here alone, in words that name it; `None`: it is. It must not block.
    fn other_owner(&self, address: IpAddr) -> Option<String>;

    /// Where the units of the module listen for `protocol`, apart from the ports of checkers other than the one for `port`. The best
    /// address comes first.
    ///
    /// # Errors
    /// Why the units cannot be examined.
    async fn listeners(
        &self,
        _protocol: Option<ProbeProtocol>,
        _port: u16,
    ) -> Result<Vec<SocketAddr>, String> {
        Ok(Vec::new())
    }

    /// False if repeated failures stop the module, which is worse than a crash loop.
    fn retries(&self) -> bool {
        false
    }
}
