//! The parts of the file that describe protected applications, backups, users and channels.

use serde::{Deserialize, Serialize};
use std::ops::Not;
use std::path::PathBuf;

/// The options of `skcli protect`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Protect {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) units: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) compose: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) vm: String,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) whole_server: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) address: String,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) farm: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) directories: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) files: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) local: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) without: Vec<String>,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) no_data: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) logins: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) host_name: Option<bool>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) test: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) expect: String,
    /// Where the paths above lead on this machine.
    #[serde(skip)]
    pub(crate) targets: std::collections::BTreeMap<String, PathBuf>,
}

/// The options of `skcli module backup --schedule`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Backup {
    pub(crate) schedule: String,
    pub(crate) command: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) timeout_s: Option<u64>,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) pause_replication: bool,
}

/// A user of the console.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) role: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) modules: Vec<String>,
    pub(crate) password_file: PathBuf,
}

/// The fields of a channel in the REST API, with files in place of its secrets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Channel {
    pub(crate) name: String,
    pub(crate) kind: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) to: String,
    /// The URL of a webhook is often a secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) to_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) least: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) language: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) modules: Vec<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) format: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) server: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) security: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) from: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) user: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) secret_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) ca_pem: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) oauth: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) tenant: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) client_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) refresh_token_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) token_url: String,
}
