//! `protocol` of `<tcp>`: how a checker asks an application for a response.

use super::value::Value;
use crate::error::ConfigError;
use serde::Serialize;

/// The protocol of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ProbeProtocol {
    /// PostgreSQL 12 and later.
    Postgresql,
    /// MariaDB and MySQL.
    Mysql,
    /// Redis and Valkey.
    Redis,
    /// HTTP without TLS.
    Http,
    /// SMB 2 and 3.
    Smb,
    /// NFS 4.
    Nfs,
    /// Firebird.
    Firebird,
    /// Any server that closes a connection when its client has.
    Generic,
}

const NAMES: [(&str, ProbeProtocol); 8] = [
    ("postgresql", ProbeProtocol::Postgresql),
    ("mysql", ProbeProtocol::Mysql),
    ("redis", ProbeProtocol::Redis),
    ("http", ProbeProtocol::Http),
    ("smb", ProbeProtocol::Smb),
    ("nfs", ProbeProtocol::Nfs),
    ("firebird", ProbeProtocol::Firebird),
    ("generic", ProbeProtocol::Generic),
];

impl ProbeProtocol {
    /// The protocol that `<tcp>` calls `name`.
    #[must_use]
    pub fn named(name: &str) -> Option<ProbeProtocol> {
        let found = NAMES.iter().find(|(known, _)| *known == name);
        found.map(|(_, protocol)| *protocol)
    }

    pub(super) fn read(value: &Value) -> Result<ProbeProtocol, ConfigError> {
        let name = value.word(&NAMES.map(|(name, _)| name))?;
        Ok(ProbeProtocol::named(name).unwrap_or(ProbeProtocol::Generic))
    }
}
