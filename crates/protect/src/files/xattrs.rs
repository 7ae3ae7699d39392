//! The extended attributes of a file, which include its ACLs and capabilities.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustix::buffer::spare_capacity;
use rustix::fs::{XattrFlags, lgetxattr, llistxattr, llistxattr_query, lremovexattr, lsetxattr};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::accounts::{Index, Kind};

const ACL: &str = "system.posix_acl_";
/// The other namespaces hold properties of one type of file system.
const COPIED: [&str; 4] = ["user.", "trusted.", "security.", ACL];
/// These describe the file on one server only.
const LOCAL: [&str; 4] = [
    "security.selinux",
    "security.evm",
    "trusted.sidekick.",
    "trusted.overlay.",
];
/// The limit of Linux.
const VALUE_BYTES_MAX: usize = 64 << 10;
/// The header of an ACL, and the tags of the rules that name an account (`linux/posix_acl_xattr.h`).
const ACL_VERSION: [u8; 4] = 2_u32.to_le_bytes();
const NAMED_USER: u16 = 2;
const NAMED_GROUP: u16 = 8;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Xattrs(BTreeMap<String, Value>);

#[derive(Clone, Serialize, Deserialize)]
enum Value {
    /// In base64.
    Bytes(String),
    Acl(BTreeSet<Rule>),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Rule {
    tag: u16,
    /// A name, because the numbers may differ between the servers.
    account: Option<(Kind, String)>,
    permissions: u16,
}

fn names(path: &Path) -> io::Result<Vec<String>> {
    let mut list = Vec::new();
    // The kernel allocates a buffer of the given size, and most files have no attribute.
    let listed = llistxattr_query(path).and_then(|length| {
        list.reserve(length);
        (length > 0)
            .then(|| llistxattr(path, spare_capacity(&mut list)))
            .transpose()
    });
    match listed {
        Err(Errno::NOTSUP | Errno::NOENT) => {}
        listed => _ = listed?,
    }
    let list = String::from_utf8(list).map_err(io::Error::other)?;
    let is_among = |name: &str, all: [&str; 4]| all.iter().any(|start| name.starts_with(start));
    Ok(list
        .split('\0')
        .filter(|name| is_among(name, COPIED) && !is_among(name, LOCAL))
        .map(str::to_owned)
        .collect())
}

impl Xattrs {
    pub(super) fn read(path: &Path, accounts: &Index) -> io::Result<Xattrs> {
        let mut all = BTreeMap::new();
        for name in names(path)? {
            let mut bytes = Vec::with_capacity(VALUE_BYTES_MAX);
            lgetxattr(path, &name, spare_capacity(&mut bytes))?;
            let value = match bytes.strip_prefix(&ACL_VERSION) {
                Some(rules) if name.starts_with(ACL) => Value::Acl(decode_acl(rules, accounts)),
                _ => Value::Bytes(BASE64_STANDARD.encode(bytes)),
            };
            all.insert(name, value);
        }
        Ok(Xattrs(all))
    }

    /// Also removes the others, such as an inherited ACL.
    pub(super) fn write(&self, path: &Path, accounts: &Index) -> io::Result<()> {
        for name in names(path)? {
            if !self.0.contains_key(&name) {
                lremovexattr(path, name)?;
            }
        }
        // An ACL may withdraw the permission that is needed to write `user.` attributes, which sort last.
        for (name, value) in self.0.iter().rev() {
            let bytes = match value {
                Value::Bytes(text) => BASE64_STANDARD.decode(text).map_err(io::Error::other)?,
                Value::Acl(rules) => encode_acl(rules, accounts)?,
            };
            lsetxattr(path, name, &bytes, XattrFlags::empty())
                .map_err(|errno| io::Error::other(format!("attribute {name:?}: {errno}")))?;
        }
        Ok(())
    }

    pub(super) fn add_to(&self, hasher: &mut blake3::Hasher) {
        if !self.0.is_empty() {
            hasher.update(&serde_json::to_vec(self).unwrap_or_default());
        }
    }

    fn rules(&self) -> impl Iterator<Item = &Rule> {
        let acls = self.0.values().filter_map(|value| match value {
            Value::Acl(rules) => Some(rules),
            Value::Bytes(_) => None,
        });
        acls.flatten()
    }

    pub(super) fn accounts(&self) -> impl Iterator<Item = (Kind, String)> {
        self.rules().filter_map(|rule| rule.account.clone())
    }

    /// The names of the attributes, and the accounts in the ACLs with their permissions.
    pub(super) fn describe(&self) -> impl Iterator<Item = String> {
        let grants = self.rules().filter_map(|rule| {
            let (kind, name) = rule.account.as_ref()?;
            Some(format!("{kind}:{name}:{:o}", rule.permissions))
        });
        self.0.keys().cloned().chain(grants)
    }

    pub(super) fn renamed(&self, rename: impl Fn(Kind, &str) -> String) -> Xattrs {
        let mut renamed = self.clone();
        for value in renamed.0.values_mut() {
            if let Value::Acl(rules) = value {
                *rules = BTreeSet::from_iter(rules.iter().cloned().map(|rule| Rule {
                    account: rule.account.map(|(kind, name)| (kind, rename(kind, &name))),
                    ..rule
                }));
            }
        }
        renamed
    }
}

fn decode_acl(rules: &[u8], accounts: &Index) -> BTreeSet<Rule> {
    let decode = |&[tag_low, tag_high, low, high, id @ ..]: &[u8; 8]| {
        let tag = u16::from_le_bytes([tag_low, tag_high]);
        let kind = match tag {
            NAMED_USER => Some(Kind::User),
            NAMED_GROUP => Some(Kind::Group),
            _ => None,
        };
        Rule {
            tag,
            account: kind.map(|kind| (kind, accounts.name(kind, u32::from_le_bytes(id)))),
            permissions: u16::from_le_bytes([low, high]),
        }
    };
    rules.as_chunks().0.iter().map(decode).collect()
}

fn encode_acl(rules: &BTreeSet<Rule>, accounts: &Index) -> io::Result<Vec<u8>> {
    let mut numbered = BTreeSet::new();
    for rule in rules {
        let id = match &rule.account {
            Some((kind, name)) => accounts.id(*kind, name)?,
            None => u32::MAX,
        };
        numbered.insert((rule.tag, id, rule.permissions));
    }
    let mut bytes = ACL_VERSION.to_vec();
    for (tag, id, permissions) in numbered {
        bytes.extend(tag.to_le_bytes());
        bytes.extend(permissions.to_le_bytes());
        bytes.extend(id.to_le_bytes());
    }
    Ok(bytes)
}
