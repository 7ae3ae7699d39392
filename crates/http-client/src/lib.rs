//! The HTTP client of Sidekick: one request of HTTP/1.1 on a connection of its own, directly or through a proxy.
//!
//! It never repeats a request, because the caller must know how often one may have acted. It follows no redirect, because that would
//! carry a secret elsewhere. No error names the path of a URL, which is often a secret too. The caller sets the time limit: dropping
//! a future closes its connection.

mod connection;
mod error;
mod origin;
mod pinning;
mod proxy;
mod tls;

pub use connection::{Answer, Connection, tcp_outward};
pub use error::{Error, Step};
pub use origin::Origin;
pub use pinning::{ConsoleTrust, certificate_refusal, pinned_verifier};
pub use proxy::Proxies;
pub use tls::{Trust, crypto_provider, system_roots, trusting};

#[cfg(test)]
mod tests;
