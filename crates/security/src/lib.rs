//! Identity, certificates, join tokens and TLS of a server.
//!
//! `cluster init` makes a certificate authority for each cluster. Every server holds its key, so that any of them can let a new member in;
//! a witness does not. A member's certificate has one name only, `server-<id>.<cluster id>.sidekick`, so the handshake fails with a
//! certificate of another cluster or another server. A joiner has no certificate yet. It recognises the authority by the fingerprint in its
//! token, so nobody in between can take the token or imitate the cluster.
//!
//! **Invariant:** a private key is made where it is used and never leaves. Only the authority's key travels, to a joining server, over the
//! connection that the server's token has verified. The keys of the console travel sealed, and open nothing between members.

#![allow(missing_docs, reason = "its only user is the daemon")]

mod authority;
pub mod console_certificate;
mod enrolment;
mod error;
pub mod files;
mod identity;
pub mod listener;
mod peer;
mod pinned;
mod sealing;
mod shown;
mod tls;
mod token;

pub use enrolment::{Enrolment, Signed, SigningRequest};
pub use error::SecurityError;
pub use identity::{Founding, Identity, Known};
pub use peer::{PeerIdentity, Role};
pub(crate) use pinned::is_other_authority;
pub use sealing::ServerSecret;
pub use shown::Validity;
pub(crate) use tls::stranger_config;
pub use tls::{ALPN_GRPC, ALPN_MIRROR, Security, join_config};
pub use token::{JoinToken, TokenError};

#[cfg(test)]
pub(crate) mod test_members;
#[cfg(test)]
mod tests;

/// SHA-256, which identifies certificates and secrets.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    let mut hash = [0; 32];
    hash.copy_from_slice(digest.as_ref());
    hash
}

/// A fingerprint in the form that operators compare.
fn in_pairs(fingerprint: &[u8; 32]) -> String {
    fingerprint.map(|byte| format!("{byte:02X}")).join(":")
}

/// A fresh key for a certificate. The default of rcgen is P-384, for which ring has no fast code, and each call to a member has a handshake.
fn generate_key() -> Result<rcgen::KeyPair, rcgen::Error> {
    rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// Fresh random bytes.
fn random<const N: usize>() -> Result<[u8; N], SecurityError> {
    let mut bytes = [0; N];
    ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut bytes)
        .map_err(|_| SecurityError::NoRandomness)?;
    Ok(bytes)
}
