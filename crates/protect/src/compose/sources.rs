//! The files from which Compose has created a container. They are searched for words, because only Compose can evaluate them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use module::Matching;

use super::container::Container;
use crate::{coverage, paths, tree};

const FILE_BYTES_MAX: u64 = 1 << 20;
/// The values of these keys are files of the server. Any other absolute path may be one in a container.
const FILE_KEYS: [&str; 3] = ["env_file", "include", "file"];
/// These may stand between such a key and a path.
const FILLERS: [&str; 7] = ["-", "path", "required", "true", "false", "format", "raw"];

/// An unreadable file is empty.
fn read(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned()
}

/// The words of a Compose file that may name a file of the server.
fn candidates(text: &str) -> impl Iterator<Item = &str> {
    let mut follows_key = false;
    text.lines()
        .filter_map(|line| line.split(" #").next())
        .filter(|line| !line.starts_with('#'))
        .flat_map(|line| line.split(|it: char| it.is_whitespace() || ":,\"'[]{}".contains(it)))
        .filter(|word| !word.is_empty())
        .filter(move |word| {
            follows_key = FILE_KEYS.contains(word)
                || follows_key && (FILLERS.contains(word) || word.contains(['/', '.']));
            follows_key || !word.starts_with('/')
        })
}

/// The Compose files of a container, and the files that they name, as with `env_file` and `include`.
pub(super) fn files(container: &Container) -> BTreeSet<PathBuf> {
    let named = ["project.config_files", "project.environment_file"]
        .into_iter()
        .flat_map(|it| container.label(it).split(','));
    let mut pending = Vec::from_iter(
        named
            .chain([".env"])
            .map(|it| paths::resolve(container.directory(), Path::new(it))),
    );
    let mut found = BTreeSet::new();
    while let Some(file) = pending.pop() {
        let is_usable = file.is_absolute()
            && !coverage::is_volatile(&file)
            && fs::metadata(&file).is_ok_and(|it| it.is_file() && it.len() <= FILE_BYTES_MAX);
        if is_usable
            && found.insert(file.clone())
            && file
                .extension()
                .is_some_and(|it| it == "yml" || it == "yaml")
        {
            pending.extend(
                candidates(&read(&file))
                    .map(|it| paths::resolve(tree::parent(&file), Path::new(it))),
            );
        }
    }
    found.retain(|it| Matching::may_copy(it));
    found
}

/// The content of each file of `containers`.
pub(super) fn contents(containers: &[Container]) -> Vec<String> {
    let all = BTreeSet::from_iter(containers.iter().flat_map(files));
    all.iter().map(|it| read(it)).collect()
}

/// Whether `text` names `subnet`, or the prefix from which a variable forms it.
pub(super) fn names_subnet(text: &str, subnet: &str) -> bool {
    let address = subnet.split('/').next().unwrap_or_default();
    let prefix = address.strip_suffix(".0").unwrap_or(address);
    text.match_indices(prefix).any(|(at, _)| {
        !text[..at].ends_with(|it: char| it.is_ascii_digit())
            && !text[at + prefix.len()..].starts_with(|it: char| it.is_ascii_digit())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absolute_path_counts_only_as_the_value_of_a_file_key() {
        let text = "include: [/opt/base.yml]
services:
  web:
    env_file: # shared
      - ./web.env
      # for all projects
      - /opt/a.env
      - path: /opt/b.env
        required: false
      - /opt/c.env
    volumes: ['/etc/hosts:/etc/hosts']";
        assert_eq!(
            Vec::from_iter(candidates(text).filter(|it| it.contains('/'))),
            [
                "/opt/base.yml",
                "./web.env",
                "/opt/a.env",
                "/opt/b.env",
                "/opt/c.env"
            ]
        );
    }

    #[test]
    fn a_subnet_is_named_in_full_or_by_its_prefix() {
        for case @ (text, subnet, expected) in [
            ("subnet: 172.20.0.0/16", "172.20.0.0/16", true),
            ("subnet: ${NETWORK:-172.22.1}.0/24", "172.22.1.0/24", true),
            ("subnet: fd00:95::/64", "fd00:95::/64", true),
            ("subnet: 172.22.10.0/24", "172.22.1.0/24", false),
            ("dns: 110.89.0.1", "10.89.0.0/24", false),
            ("dns: 192.168.1.1", "192.168.0.0/20", false),
        ] {
            assert_eq!(names_subnet(text, subnet), expected, "{case:?}");
        }
    }
}
