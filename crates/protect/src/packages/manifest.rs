//! Which files come from packages. The standby gets those by installing the same packages.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use md5::{Digest as _, Md5};
use program::Program;

use super::Manager;
use crate::{Result, tree};

/// A larger file is not the configuration file that its package has installed.
const SETTING_BYTES_MAX: u64 = 4 << 20;

/// The packaged files in `/etc`, each with its MD5 sum for dpkg, or its modification time for rpm.
pub(crate) struct Settings(Manager, HashMap<PathBuf, String>);

impl Settings {
    /// Whether `path` is as its package has installed it.
    pub(crate) fn is_pristine(&self, path: &Path) -> bool {
        let Some(original) = self.1.get(path) else {
            return false;
        };
        fs::symlink_metadata(path).is_ok_and(|metadata| match self.0 {
            Manager::Dpkg => {
                metadata.is_file()
                    && metadata.len() <= SETTING_BYTES_MAX
                    && fs::read(path).is_ok_and(|it| hex::encode(Md5::digest(it)) == *original)
            }
            Manager::Rpm | Manager::Unknown => metadata.mtime().to_string() == *original,
        })
    }
}

/// All packaged paths, as hashes.
#[derive(Default)]
pub(crate) struct Programs(RandomState, HashSet<u64>);

impl Programs {
    pub(crate) fn contains(&self, path: &Path) -> bool {
        path.to_str()
            .is_some_and(|it| self.1.contains(&self.hash(it)))
    }

    /// Older packages list /lib and /bin, which are links into /usr.
    fn hash(&self, path: &str) -> u64 {
        self.0.hash_one(path.strip_prefix("/usr").unwrap_or(path))
    }

    fn add(&mut self, list: &str) {
        for path in list.lines() {
            self.1.insert(self.hash(path));
        }
    }
}

impl Manager {
    pub(crate) fn programs(self) -> Result<Programs> {
        let mut all = Programs::default();
        match self {
            Manager::Dpkg => {
                for list in tree::children(Path::new("/var/lib/dpkg/info"))
                    .iter()
                    .filter(|it| tree::name(it).ends_with(".list"))
                {
                    all.add(&String::from_utf8_lossy(
                        &fs::read(list).unwrap_or_default(),
                    ));
                }
            }
            Manager::Rpm => all.add(&Program::new("rpm", &["-qal"]).run()?),
            Manager::Unknown => {}
        }
        Ok(all)
    }

    pub(crate) fn settings(self) -> Result<Settings> {
        let text = match self {
            Manager::Dpkg => {
                Program::new("dpkg-query", &["--show", "--showformat=${Conffiles}\n"]).run()?
            }
            Manager::Rpm => {
                Program::new("rpm", &["-qa", "--qf", "[%{FILENAMES} %{FILEMTIMES}\n]"]).run()?
            }
            Manager::Unknown => String::new(),
        };
        let entries = text
            .lines()
            .filter_map(|it| it.trim().trim_end_matches(" obsolete").rsplit_once(' '));
        let entries = entries.filter(|it| it.0.starts_with("/etc/"));
        Ok(Settings(
            self,
            entries
                .map(|(path, mark)| (path.into(), mark.to_owned()))
                .collect(),
        ))
    }
}
