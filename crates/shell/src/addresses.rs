//! Virtual addresses: an address that follows its module, and is on this machine only while the server has the right to it.
//!
//! The kernel is the last fence (R8). The address has a lifetime of one second and lives on only because a thread keeps renewing it. A
//! frozen or killed daemon renews nothing, so the kernel removes the address by itself, a second or two after the last renewal
//! (`crates/node-core/src/vip/lifetime.rs`). The address is a /32 (/128), so that it never becomes the primary address of a subnet, whose removal would
//! remove other addresses, too.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use host_net::Mac;

mod configure;
mod connections;
mod contact;
mod holder;
mod interfaces;
mod keeper;
mod lan;
mod neighbours;
mod probe;
mod replies;
mod routes;
#[cfg(test)]
mod tests;
mod timer;

pub use configure::{Removed, remove_all, remove_configured, remove_leftovers};
pub use connections::reset as reset_connections;
pub use contact::{lan_contact, responds, third_machine};
pub use holder::{AddressHolder, AddressTrouble, Urgency};
pub use interfaces::{Interface, common_interface, find_interface, on_link};
pub use keeper::{AddressKeeper, RENEW_EVERY};
pub use neighbours::pin_neighbours;
pub use probe::{PROBE_WAIT, ask_for_announcement, probe, probe_for_strangers};
pub use replies::UdpReplies;

/// An address to be held, and its interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VirtualAddress {
    /// The address itself.
    pub ip: IpAddr,
    /// The name of the interface; `None`: the one whose subnet contains the address.
    pub interface: Option<String>,
}

/// What a module wants for its address beside having it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VipOptions {
    /// TCP connections end with a reset before the address leaves this server.
    pub resets_connections: bool,
    /// The address is announced for longer than usual.
    pub repeats: Option<Repeats>,
    /// The routes that come and go with the address.
    pub routes: module::Routes,
}

/// Announcements beside the first few, for neighbours that miss them or forget them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Repeats {
    /// The pause between two.
    pub every: Duration,
    /// For how long after the address was added.
    pub lasting: Duration,
}

impl Repeats {
    /// True when one is due, this long after the address was added and after the last announcement.
    fn is_due(&self, since_added: Duration, since_last: Duration) -> bool {
        since_added <= self.lasting && since_last >= self.every
    }
}

/// Why an address could not be added.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// No interface has a subnet with this address in it.
    #[error(
        "no interface of this server is in a network with {address} (networks here: {networks}); \
         name the interface in the module's configuration or give this server an address in that network; \
         behind a load balancer, use --address none or --set ADDRESS=none"
    )]
    NoInterface {
        /// The address that has no place.
        address: IpAddr,
        /// The networks of this server, for the operator.
        networks: String,
    },
    /// The configuration names an interface that does not exist.
    #[error("interface {name} does not exist on this server (there are: {known})")]
    UnknownInterface {
        /// The name asked for.
        name: String,
        /// The names there are.
        known: String,
    },
    /// The interface is down, so nobody could reach the address.
    #[error("interface {name} is down, {address} would be unreachable through it")]
    InterfaceDown {
        /// The interface.
        name: String,
        /// The address to be added.
        address: IpAddr,
    },
    /// Another machine on the LAN answers for the address.
    #[error("{address} is in use on the LAN of {interface}: {mac} responds for it")]
    InUse {
        /// The address.
        address: IpAddr,
        /// The interface that received the answer.
        interface: String,
        /// The machine that answered.
        mac: Mac,
    },
    /// This machine has the address permanently, because somebody configured it by hand.
    #[error(
        "{address} is configured permanently on {interface}; a virtual address must belong to its module alone"
    )]
    AlreadyPermanent {
        /// The address.
        address: IpAddr,
        /// The interface that has it.
        interface: String,
    },
    /// The right to hold the address ended before it was added.
    #[error("the right to hold {address} expired before it was added")]
    NotAllowed {
        /// The address.
        address: IpAddr,
    },
    /// The kernel refused.
    #[error("{action}")]
    System {
        /// The operation that failed.
        action: &'static str,
        /// The error of the kernel.
        #[source]
        source: io::Error,
    },
}

impl AddressError {
    /// For `map_err`: names the operation that failed.
    fn during(action: &'static str) -> impl FnOnce(io::Error) -> AddressError {
        move |source| AddressError::System { action, source }
    }
}
