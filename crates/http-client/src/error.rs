//! Why a request has no answer.

use std::{fmt, io};

/// A step that failed. Before [`Step::Send`], nothing of the request has left this machine.
#[derive(Debug, thiserror::Error)]
#[error("{step}")]
pub struct Error {
    /// What was tried.
    pub step: Step,
    /// Why it failed.
    #[source]
    pub cause: io::Error,
}

/// The steps of a request, in their order. Each text is a host with its port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Looking the server up, and TCP.
    Connect(String),
    /// The same for a proxy, and asking it for a tunnel.
    Proxy(String),
    /// The handshake with the server.
    Tls(String),
    /// From the request to the head of the answer.
    Send,
    /// The body of the answer.
    Read,
}

impl Step {
    pub(crate) fn failed(self, cause: io::Error) -> Error {
        Error { step: self, cause }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Connect(server) => write!(f, "connect to {server}"),
            Step::Proxy(proxy) => write!(f, "connect through the proxy {proxy}"),
            Step::Tls(server) => write!(f, "start TLS with {server}"),
            Step::Send => f.write_str("send the request"),
            Step::Read => f.write_str("read the response"),
        }
    }
}
