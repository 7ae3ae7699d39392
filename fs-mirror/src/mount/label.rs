//! The SELinux label of a mount. Without one, everything on a FUSE mount is `fusefs_t`, which confined services must not use.

use std::path::Path;

use super::fuse::Answer;
use crate::fs::{Fs, NodeId};

/// Exists while SELinux has a policy. Otherwise the kernel refuses the option, although files may have labels.
const SWITCH: &str = "/sys/fs/selinux/enforce";

/// The types of a directory that nobody has labelled for an application. Containers and virtual machines may not write to these,
/// whereas the policy can let them write to `fusefs_t`.
const GENERIC_TYPES: [&str; 4] = ["default_t", "mnt_t", "unlabeled_t", "var_t"];

/// The mount option that gives every file the label of the real directory.
pub(super) fn option_for(fs: &Fs<Answer>) -> Option<String> {
    if !Path::new(SWITCH).exists() {
        return None;
    }
    let label = fs.while_mounting(|| fs.xattr(NodeId::ROOT, b"security.selinux"));
    option_of(&label.ok()?)
}

/// Quoted, because the categories of a label are separated by commas, as options are.
fn option_of(attribute: &[u8]) -> Option<String> {
    let label = std::str::from_utf8(attribute.strip_suffix(b"\0").unwrap_or(attribute)).ok()?;
    let is_plain = |byte: u8| byte.is_ascii_graphic() && byte != b'"';
    let kind = label.split(':').nth(2)?;
    // `:Z` gives a directory the categories of one container. Its successor has others, and cannot relabel a mount.
    let parts = if kind == "container_file_t" {
        4
    } else {
        usize::MAX
    };
    let shared = Vec::from_iter(label.split(':').take(parts)).join(":");
    (label.bytes().all(is_plain) && !GENERIC_TYPES.contains(&kind))
        .then(|| format!("context=\"{shared}\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_becomes_one_option_or_none() {
        let cases: [(&[u8], Option<&str>); 8] = [
            (
                b"system_u:object_r:mysqld_db_t:s0\0",
                Some(r#"context="system_u:object_r:mysqld_db_t:s0""#),
            ),
            (
                b"u:r:container_file_t:s0:c1,c2",
                Some(r#"context="u:r:container_file_t:s0""#),
            ),
            (b"u:r:t:s0:c1,c2", Some(r#"context="u:r:t:s0:c1,c2""#)),
            (b"system_u:object_r:unlabeled_t:s0\0", None),
            (b"u:r:t:s0\",user_id=7", None),
            (b"u:r:t\0s0", None),
            (b"unconfined_u:object_r:var_t:s0\0", None),
            (b"unlabeled", None),
        ];
        for (attribute, expected) in cases {
            assert_eq!(option_of(attribute).as_deref(), expected, "{attribute:?}");
        }
    }
}
