//! Compares the programs that no package has installed, by their digests.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use store::StateFile;

use crate::tree;

/// Those that an application has opened on one server.
#[derive(Default, Serialize, Deserialize)]
pub struct Builds(BTreeMap<PathBuf, Build>);

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Build {
    digest: [u8; 32],
    /// The inode, and the seconds and nanoseconds of its last change.
    stamp: (u64, i64, i64),
}

impl Builds {
    /// Reads only the `programs` that have changed since `cache` was written.
    pub(super) fn read<'a>(programs: impl Iterator<Item = &'a PathBuf>, cache: &Path) -> Builds {
        let cache = StateFile::new(cache);
        let stored = cache.read().ok().flatten().unwrap_or_default();
        let Builds(known) = serde_json::from_slice(&stored).unwrap_or_default();
        let build = |path: &PathBuf| {
            let file = tree::open(path, OFlags::NONBLOCK).ok()?;
            let metadata = file.metadata().ok()?;
            let stamp = (metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
            let digest = match known.get(path).filter(|build| build.stamp == stamp) {
                Some(build) => build.digest,
                None => blake3::Hasher::new()
                    .update_reader(file)
                    .ok()?
                    .finalize()
                    .into(),
            };
            Some((path.clone(), Build { digest, stamp }))
        };
        let builds = Builds(programs.filter_map(build).collect());
        if !builds.0.is_empty() {
            // Without it, the next comparison only takes longer.
            let _ = cache.write_json(&builds);
        }
        builds
    }

    /// The programs that `standby` has in another build.
    pub fn differing<'a>(&'a self, standby: &'a Builds) -> impl Iterator<Item = &'a PathBuf> {
        self.0
            .iter()
            .filter_map(|(path, ours)| (standby.0.get(path)?.digest != ours.digest).then_some(path))
    }
}

#[test]
fn regression_a_program_of_the_same_size_is_another_build() {
    let directory = tempfile::tempdir().unwrap();
    let [program, next, cache] =
        ["server", "next", "cache"].map(|name| directory.path().join(name));
    let install = |content| {
        std::fs::write(&next, content).unwrap();
        std::fs::rename(&next, &program).unwrap();
        Builds::read([&program].into_iter(), &cache)
    };
    let (first, same, other) = (install("1.0"), install("1.0"), install("1.1"));
    assert_eq!(first.differing(&same).count(), 0);
    assert_eq!(Vec::from_iter(first.differing(&other)), [&program]);
    assert_eq!(first.differing(&Builds::default()).count(), 0);
}
