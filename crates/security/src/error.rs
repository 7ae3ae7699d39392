//! Errors of identities and certificates.

use std::io;
use std::path::{Path, PathBuf};

use rustls::pki_types::pem;

/// Why an identity could not be made, read or used.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// A file could not be read or written.
    #[error("{action} {path}")]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the system.
        #[source]
        source: io::Error,
    },
    /// The identity file does not have the form that this version writes.
    #[error(
        "{path} is damaged; restore it from a backup, or let this server join again under a new name"
    )]
    DamagedIdentity {
        /// The file.
        path: PathBuf,
        /// Where it is damaged.
        #[source]
        source: serde_json::Error,
    },
    /// The identity file was written by a newer version.
    #[error(
        "{path} has format {found}, this sknode reads {supported}: install the version that wrote it"
    )]
    NewerIdentity {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// The newest this version reads.
        supported: u32,
    },
    /// A certificate or key is not PEM.
    #[error("{what} is not readable as PEM")]
    Pem {
        /// The certificate or key.
        what: &'static str,
        /// The cause.
        #[source]
        source: pem::Error,
    },
    /// A certificate or key could not be made, or a request for one makes no sense.
    #[error("{action}")]
    Certificate {
        /// The operation that failed.
        action: &'static str,
        /// The cause.
        #[source]
        source: rcgen::Error,
    },
    /// TLS does not accept the certificates or keys.
    #[error("{action}")]
    Tls {
        /// The operation that failed.
        action: &'static str,
        /// The cause.
        #[source]
        source: rustls::Error,
    },
    /// The authority's certificate cannot verify other certificates.
    #[error("the certificate of the cluster's authority is unusable")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
    /// The received certificate does not match the request.
    #[error("the certificate received is not for this server: {0}")]
    NotOurs(&'static str),
    /// The answer to a request to join is invalid.
    #[error("the member that let this server in responded with a wrong {0}")]
    BadReply(&'static str),
    /// This member does not hold the authority's key.
    #[error("this member holds no key of the cluster's authority: only servers sign certificates")]
    CannotSign,
    /// The system's random number generator failed.
    #[error("the system gives no random numbers")]
    NoRandomness,
    /// The clock is before 1970.
    #[error("the clock of this server is not set")]
    NoClock,
}

impl SecurityError {
    /// For `map_err`.
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SecurityError {
        let path = path.to_owned();
        move |source| SecurityError::Io {
            action,
            path,
            source,
        }
    }

    /// For `map_err`.
    pub(super) fn making(action: &'static str) -> impl FnOnce(rcgen::Error) -> SecurityError {
        move |source| SecurityError::Certificate { action, source }
    }

    /// For `map_err`.
    pub(super) fn tls(action: &'static str) -> impl FnOnce(rustls::Error) -> SecurityError {
        move |source| SecurityError::Tls { action, source }
    }
}
