//! The packet filter of a farm: all servers have one address, and exactly one of them takes each packet.
//!
//! [`Rules`] hash a client into a bucket, [`deal`] gives each bucket to a server, and a [`Filter`] makes the kernel follow a
//! [`Table`] for as long as its lease lasts. The caller makes the servers agree: no bucket may have two owners at one time (R15).
//!
//! The deciding program is a tc filter below `clsact`, because that outlives a killed daemon without a pinned link, and because
//! several farms can share an interface. On a network card an XDP program in front of it drops the packets of other servers
//! earlier. Nothing depends on that one.
//!
//! [`ReplySource`] serves the addresses of mirrors too. It is here because this crate builds all programs for the kernel.

#[cfg(target_endian = "big")]
compile_error!("the kernel programs read addresses as little-endian words");

mod bucket_set;
mod calls;
mod counters;
mod deal;
mod error;
mod filter;
mod hook;
mod host;
mod kernel;
mod lan;
mod replies;
mod rules;
mod settings;
mod socket_calls;
mod table;
#[cfg(test)]
mod tests;

pub use bucket_set::BucketSet;
pub use calls::{Call, Calls};
pub use counters::Counters;
pub use deal::deal;
pub use error::{AttachError, SettingsError, SystemError};
pub use filter::{Filter, Health, check_support, remove_leftovers};
pub use hook::{Hook, HookChoice, WhyTc};
pub use host::flows::Flows;
pub use host_net::Mac;
pub use lan::SelfTest;
pub use replies::ReplySource;
pub use rules::{Place, Protocol, Rule, Rules, Spread};
pub use settings::{Delivery, Settings};
pub use socket_calls::SocketCalls;
pub use table::{GroupTable, Table};

/// The clients of a group are hashed into this many buckets.
pub const BUCKETS: usize = 1024;
/// Servers of one farm.
pub const SERVERS_MAX: usize = 16;
/// Groups of one farm. Each has its own weights and buckets.
pub const GROUPS_MAX: usize = 8;
/// Virtual addresses of one filter.
pub const ADDRESSES_MAX: usize = 16;
/// Rules of one filter.
pub const RULES_MAX: usize = 64;

/// The stable place of a server in its farm, below [`SERVERS_MAX`].
pub type Slot = u8;
