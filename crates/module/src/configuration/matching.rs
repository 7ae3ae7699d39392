//! `<match>`: what must be the same on both servers, outside the replicated directories.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::is_program_name;
use super::reading::Reading;
use super::value::Value;
use crate::error::ConfigError;
use crate::xml::Element;

const ENTRIES_MAX: usize = 256;
/// These identify a server, or let people log in to it.
const SERVER_PATHS: &str = "/boot /dev /proc /run /sys /var/lib/sidekick /etc/sidekick /etc/NetworkManager /etc/crypttab /etc/fstab /etc/group \
    /etc/gshadow /etc/hostname /etc/hosts /etc/krb5.keytab /etc/localtime /etc/machine-id /etc/mtab /etc/netplan /etc/network /etc/nsswitch.conf /etc/os-release \
    /etc/passwd /etc/resolv.conf /etc/shadow /etc/ssh /etc/sudoers /etc/systemd/network /etc/systemd/system/multi-user.target.wants /root/.ssh";

/// `<match>`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Matching {
    /// Files and directories that are compared, and copied on request.
    pub files: BTreeSet<PathBuf>,
    /// Paths that stay on each server, also below those.
    pub ignored: BTreeSet<PathBuf>,
    /// Paths that only have to exist.
    pub required: BTreeSet<PathBuf>,
    /// Users that must have the same number, as must their primary groups.
    pub accounts: BTreeSet<String>,
    /// Packages that must be installed.
    pub packages: BTreeSet<String>,
    /// Changes of the files are copied to the standby automatically.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follows: bool,
    /// The directories that the source of a farm copies to its other servers.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub content: BTreeSet<PathBuf>,
    /// The logins of people are copied too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_logins: bool,
}

impl Matching {
    /// Whether nothing has to match.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Matching::default()
    }

    /// False for a path that is, contains or is inside one that belongs to the server itself.
    #[must_use]
    pub fn may_copy(path: &Path) -> bool {
        !SERVER_PATHS
            .split(' ')
            .any(|own| path.starts_with(own) || Path::new(own).starts_with(path))
    }

    pub(super) fn read(
        element: &Element,
        mode: super::Mode,
        reading: &Reading,
    ) -> Result<Matching, ConfigError> {
        reading.attributes(element, &["follow"])?;
        reading.children(
            element,
            &[
                "file", "content", "ignore", "require", "account", "package", "logins",
            ],
            &[],
        )?;
        let mut found = Matching {
            follows: reading
                .value(element, "follow")?
                .map_or(Ok(false), |it| it.on_off())?,
            ..Matching::default()
        };
        for (count, child) in element.children.iter().enumerate() {
            let kind = child.name.as_str();
            if kind == "logins" {
                reading.attributes(child, &[])?;
                reading.childless(child)?;
                found.has_logins = true;
                continue;
            }
            let attribute = if matches!(kind, "account" | "package") {
                "name"
            } else {
                "path"
            };
            reading.attributes(child, &[attribute])?;
            reading.childless(child)?;
            let value = reading.needed(child, attribute)?;
            match kind {
                _ if count >= ENTRIES_MAX => {
                    return Err(value.wrong(format!("at most {ENTRIES_MAX} entries in <match>")));
                }
                "content" if mode != super::Mode::Farm || !found.follows => {
                    return Err(value.wrong("<content> only in a farm with <match follow=\"on\">"));
                }
                "file" | "content" if !Matching::may_copy(&path(&value)?) => {
                    return Err(value.wrong("a path of the application, not of the server itself"));
                }
                "file" => found.files.insert(path(&value)?),
                "content" => found.content.insert(path(&value)?),
                "ignore" => found.ignored.insert(path(&value)?),
                "require" => found.required.insert(path(&value)?),
                "account" => found.accounts.insert(name(value)?),
                _package => found.packages.insert(name(value)?),
            };
        }
        Ok(found)
    }
}

fn path(value: &Value) -> Result<PathBuf, ConfigError> {
    let text = value.text.trim_end_matches('/');
    match text.strip_prefix('/').is_some_and(is_program_name) {
        true => Ok(text.into()),
        false => Err(value.wrong("an absolute path without \".\" and \"..\", such as /etc/shop")),
    }
}

fn name(value: Value) -> Result<String, ConfigError> {
    let text = &value.text;
    match !text.is_empty()
        && !text.starts_with('-')
        && text
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "._+-@".contains(it))
    {
        true => Ok(value.text),
        false => Err(value.wrong("a name of letters, digits, ., _, +, - and @")),
    }
}

#[cfg(test)]
mod tests {
    use crate::Configuration;

    #[test]
    fn the_identity_of_a_server_is_never_copied() {
        let read = |path| {
            Configuration::parse(&format!(
                r#"<safe><service mode="mirror"><match><file path="{path}"/></match></service></safe>"#
            ))
        };
        for path in [
            "/",
            "/etc",
            "/etc/shadow",
            "/etc/ssh/ssh_host_rsa_key",
            "/etc/shop/../passwd",
            "etc/shop",
            "/etc/systemd/system",
        ] {
            assert!(read(path).is_err(), "{path}");
        }
        assert!(read("/etc/hosts.shop/").is_ok());
    }
}
