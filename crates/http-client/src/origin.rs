//! The server that a URL names.

use std::net::{SocketAddr, ToSocketAddrs};
use std::{fmt, io};

use http::Uri;

/// Scheme, host and port. It is shown as the URL without a path.
#[derive(Debug, Clone)]
pub struct Origin {
    is_tls: bool,
    /// An IPv6 address has no brackets here.
    name: String,
    /// `None`: the usual one.
    port: Option<u16>,
}

impl Origin {
    /// `host` is a name or an address.
    pub(crate) fn new(is_tls: bool, host: &str, port: Option<u16>) -> Origin {
        let name = host.trim_matches(['[', ']']).to_owned();
        Origin { is_tls, name, port }
    }

    /// # Errors
    /// The URL has no host, or another scheme than `http` and `https`.
    pub fn of(url: &Uri) -> io::Result<Origin> {
        let problem = match (url.scheme_str(), url.host()) {
            (Some(scheme @ ("https" | "http")), Some(host)) => {
                return Ok(Origin::new(scheme == "https", host, url.port_u16()));
            }
            (_, None) => "the URL has no host",
            (_, Some(_)) => "the URL does not start with https:// or http://",
        };
        Err(io::Error::other(problem))
    }

    /// True for `https`.
    pub fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// The addresses of the host. Blocks.
    ///
    /// # Errors
    /// The name is unknown, or the name server does not answer.
    pub fn look_up(&self) -> io::Result<Vec<SocketAddr>> {
        Ok((self.name(), self.port()).to_socket_addrs()?.collect())
    }

    /// The host as a URL has it.
    pub fn host(&self) -> String {
        if self.name.contains(':') {
            format!("[{}]", self.name)
        } else {
            self.name.clone()
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn port(&self) -> u16 {
        self.port.unwrap_or(if self.is_tls { 443 } else { 80 })
    }

    pub(crate) fn host_and_port(&self) -> String {
        format!("{}:{}", self.host(), self.port())
    }

    /// For the header `Host`: with the port only if the URL has one.
    pub(crate) fn authority(&self) -> String {
        self.port
            .map_or_else(|| self.host(), |_| self.host_and_port())
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.authority())
    }
}
