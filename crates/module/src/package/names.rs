//! The names of an archive as the operator meant them.
//!
//! Old programs on Windows separate directories by back slashes, many people pack the folder of a module instead of its
//! content, and file managers add files of their own. Such an archive reads like a clean one. Nothing is checked here: every
//! name that this file returns goes through `check_name`, and two that have become the same are refused there.

use super::CONFIGURATION;
use std::borrow::Cow;

/// A folder that macOS adds to archives.
const MAC_FOLDER: &[u8] = b"__MACOSX";
/// Files that file managers leave in folders.
const LEFT_OVERS: &[&[u8]] = &[b".DS_Store", b"Thumbs.db", b"desktop.ini"];

/// Returns the name that each name in an archive stands for. `None`: the entry belongs to no package and is skipped.
pub(super) fn meant<'a>(raw: impl Iterator<Item = &'a [u8]>) -> Vec<Option<Cow<'a, [u8]>>> {
    let names: Vec<Option<Cow<'a, [u8]>>> = raw
        .map(with_slashes)
        .map(|name| (!is_left_over(&name)).then_some(name))
        .collect();
    let Some(folder) = folder_around(&names) else {
        return names;
    };
    let within = |name: Cow<'a, [u8]>| {
        let rest = name.get(folder.len()..).unwrap_or_default();
        (!rest.is_empty()).then(|| Cow::Owned(rest.to_owned()))
    };
    names
        .into_iter()
        .map(|name| name.and_then(within))
        .collect()
}

/// A name with both kinds of slashes comes from Unix, where a back slash is a letter: it stays, and is refused later.
fn with_slashes(name: &[u8]) -> Cow<'_, [u8]> {
    if name.contains(&b'/') || !name.contains(&b'\\') {
        return name.into();
    }
    let slash = |byte: &u8| if *byte == b'\\' { b'/' } else { *byte };
    name.iter().map(slash).collect::<Vec<u8>>().into()
}

/// Whether a file manager made this file, and not whoever made the module.
pub(super) fn is_left_over(name: &[u8]) -> bool {
    let mut parts = name.split(|byte| *byte == b'/');
    let is_of_mac = parts.clone().next() == Some(MAC_FOLDER);
    is_of_mac
        || parts
            .next_back()
            .is_some_and(|last| LEFT_OVERS.contains(&last))
}

/// Returns the one folder, with its slash, that holds the configuration and everything else. Its own name may be anything, such as
/// one in a code page of Windows, because it is never written.
fn folder_around(names: &[Option<Cow<'_, [u8]>>]) -> Option<Vec<u8>> {
    let names = || names.iter().flatten();
    let configuration = CONFIGURATION.as_bytes();
    if names().any(|name| **name == *configuration) {
        return None;
    }
    let folder = names().find_map(|name| name.strip_suffix(configuration))?;
    let part = folder.strip_suffix(b"/")?;
    let is_one_part = !part.contains(&b'/') && !matches!(part, b"" | b"." | b"..");
    let holds_all = names().all(|name| name.starts_with(folder));
    (is_one_part && holds_all).then(|| folder.to_owned())
}
