//! Why a filter could not be attached or removed.

use std::error::Error;
use std::io;
use std::net::IpAddr;

use crate::Mac;

/// Why a filter was not attached. The machine is as it was before.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    /// No machine could follow these settings.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The interface does not exist.
    #[error("this server has no interface {0}; `ip link` lists those it has")]
    NoInterface(String),
    /// The interface has no MAC.
    #[error(
        "{0} cannot carry a farm address, because it is not an Ethernet interface; `ip link` lists the others"
    )]
    NotEthernet(String),
    /// Another interface receives the frames of this one.
    #[error(
        "{0} cannot carry a farm address, because it is part of a bond, a bridge or a VRF; `ip link show {0}` names its master"
    )]
    HasMaster(String),
    /// The bond tells each neighbour another MAC, and the filter takes frames for one alone.
    #[error(
        "{0} cannot carry a farm with vmac_directed, because a bond in the mode balance-alb gives its neighbours different MACs; use the mode active-backup or 802.3ad"
    )]
    BalancesByArp(String),
    /// An `ingress` qdisc has the place of `clsact`.
    #[error(
        "the farm filter needs the qdisc clsact on {0}, but an ingress qdisc is in its place; `tc filter show dev {0} ingress` shows what uses it"
    )]
    HookTaken(String),
    /// An operator or another module has the address on this server.
    #[error(
        "this server already has the address {0}, so the farm cannot use it; `ip address show to {0}` shows where"
    )]
    AddressPresent(IpAddr),
    /// The kernel did not load the programs.
    #[error(
        "the kernel refuses the farm filter, which needs root and Linux 5.10 or later with eBPF"
    )]
    Refused(#[source] Box<dyn Error + Send + Sync>),
    /// A step failed.
    #[error(transparent)]
    System(#[from] SystemError),
}

impl AttachError {
    pub(crate) fn refused(cause: impl Error + Send + Sync + 'static) -> AttachError {
        AttachError::Refused(Box::new(cause))
    }
}

/// What is wrong with [`Settings`](crate::Settings).
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// The name is empty or has control characters.
    #[error("{0:?} cannot be the name of a farm")]
    Name(String),
    /// A limit is exceeded.
    #[error("the farm has {count} {what}, but at most {max} are possible")]
    TooMany {
        /// What was counted.
        what: &'static str,
        /// How many there are.
        count: usize,
        /// The limit.
        max: usize,
    },
    /// The switch would not flood this MAC as unknown.
    #[error("{0} cannot be the virtual MAC, which must be a unicast address that no interface has")]
    VirtualMac(Mac),
    /// The address is of a kind that servers cannot share.
    #[error("{0} cannot be a farm address, which must be an ordinary unicast address")]
    Address(IpAddr),
    /// The list of addresses repeats one.
    #[error("the farm has the address {0} twice")]
    AddressTwice(IpAddr),
    /// A rule could never apply.
    #[error("a rule names {0}, which is not an address of the farm")]
    RuleAddress(IpAddr),
}

/// The system refused a step.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action}")]
pub struct SystemError {
    action: String,
    source: io::Error,
}

/// Names the step that an error of the system belongs to.
pub(crate) trait During<T> {
    fn during(self, action: impl Into<String>) -> Result<T, SystemError>;
}

impl<T> During<T> for io::Result<T> {
    fn during(self, action: impl Into<String>) -> Result<T, SystemError> {
        self.map_err(|source| SystemError {
            action: action.into(),
            source,
        })
    }
}
