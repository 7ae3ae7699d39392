//! Replicated directories: plain absolute paths. One may be inside another only in the same module.

use super::mirror::DIRECTORIES_MAX;
use super::rejection::{DirectoryProblem, Rejection};

/// The longest path the kernel takes, without its terminating NUL.
const PATH_BYTES_MAX: usize = 4095;

/// Checks the directories and returns them as the state keeps them, without a slash at the end.
pub(super) fn checked(given: &[String]) -> Result<Vec<String>, Rejection> {
    if given.is_empty() || given.len() > DIRECTORIES_MAX {
        return Err(Rejection::DirectoryCount { given: given.len() });
    }
    let mut kept: Vec<String> = Vec::with_capacity(given.len());
    for directory in given {
        let plain = plain(directory).map_err(|problem| Rejection::DirectoryInvalid {
            directory: shown(directory),
            problem,
        })?;
        if let Some(other) = kept.iter().find(|other| *other == plain) {
            return Err(Rejection::DirectoryOverlaps {
                directory: plain.to_owned(),
                other: None,
                other_directory: other.clone(),
            });
        }
        kept.push(plain.to_owned());
    }
    Ok(kept)
}

/// True when the directories are equal, or one lies in the other. Compares the parts of the paths: `/srv/a` and `/srv/ab` do not overlap.
pub(super) fn overlap(a: &str, b: &str) -> bool {
    let (a, b) = (a.split('/'), b.split('/'));
    // The shorter path decides: all its parts are those of the longer one.
    a.zip(b).all(|(a, b)| a == b)
}

/// True when each directory that only one of the lists has lies neither in nor around another one.
pub(super) fn differ_in_separate_ones(old: &[String], new: &[String]) -> bool {
    let all = || old.iter().chain(new);
    all()
        .filter(|path| !old.contains(path) || !new.contains(path))
        .all(|path| all().all(|other| other == path || !overlap(path, other)))
}

fn plain(directory: &str) -> Result<&str, DirectoryProblem> {
    if directory.len() > PATH_BYTES_MAX {
        return Err(DirectoryProblem::TooLong);
    }
    if directory.contains('\0') {
        return Err(DirectoryProblem::Nul);
    }
    let Some(below) = directory.strip_prefix('/') else {
        return Err(DirectoryProblem::NotAbsolute);
    };
    if below.split('/').all(|part| matches!(part, "" | "." | "..")) {
        return Err(DirectoryProblem::Root);
    }
    let below = below.strip_suffix('/').unwrap_or(below);
    if below.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return Err(DirectoryProblem::NotPlain);
    }
    Ok(directory.strip_suffix('/').unwrap_or(directory))
}

/// The beginning of a path from outside, for a message.
fn shown(directory: &str) -> String {
    directory.chars().take(200).collect()
}
