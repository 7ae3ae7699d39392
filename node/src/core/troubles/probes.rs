//! What the observations of one server prove about a module. `services/observer/probes` makes them, and `troubles/health.rs` combines
//! the results of all servers.

pub(crate) mod application;
pub(crate) mod interruption;
pub(crate) mod network;
pub(crate) mod tablespaces;
