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

impl ProbeProtocol {
    pub(super) fn read(value: &Value) -> Result<ProbeProtocol, ConfigError> {
        let names = [
            "postgresql",
            "mysql",
            "redis",
            "http",
            "smb",
            "nfs",
            "firebird",
            "generic",
        ];
        Ok(match value.word(&names)? {
            "postgresql" => ProbeProtocol::Postgresql,
            "mysql" => ProbeProtocol::Mysql,
            "redis" => ProbeProtocol::Redis,
            "http" => ProbeProtocol::Http,
            "smb" => ProbeProtocol::Smb,
            "nfs" => ProbeProtocol::Nfs,
            "firebird" => ProbeProtocol::Firebird,
            _generic => ProbeProtocol::Generic,
        })
    }
}
