//! Two servers in one directory. They take turns at the same paths, and run the real tasks with injected faults.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};

use module::Matching;

use crate::accounts::Accounts;
use crate::files::*;
use crate::{Error, Result, tree};

pub(super) const ACL: &str = "system.posix_acl_access";
/// The number of the user `keyed` on each server.
const KEYED: [u32; 2] = [5001, 5002];
/// The mount point inside the set.
pub(super) const VOLUME: &str = "v";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    None,
    /// The change with this number fails, and the later ones work.
    Error(usize),
    /// No change from this one on happens.
    Crash(usize),
    /// The disk reports this many free bytes.
    Free(u64),
}

pub(super) struct Site {
    directory: tempfile::TempDir,
    pub(super) set: Set,
    pub(super) matching: Matching,
    live: AtomicUsize,
    pub(super) fault: Mutex<Fault>,
    pub(super) changes: AtomicUsize,
    pub(super) now_unix_ms: AtomicI64,
    pub(super) shows_volumes: AtomicBool,
    /// Further lines of `/etc/passwd` on the second server.
    pub(super) further_users: String,
}

pub(super) struct Server<'a> {
    site: &'a Site,
    index: usize,
    root: PathBuf,
}

impl Host for Server<'_> {
    fn root(&self) -> &Path {
        &self.root
    }

    fn mount_points(&self) -> Result<MountPoints> {
        let is_mounted = !self.site.is_lost(self.index) && self.site.shows_volumes.load(Relaxed);
        let volume = is_mounted.then(|| self.site.top().join(VOLUME));
        Ok(MountPoints {
            all: volume.into_iter().chain(["/".into()]).collect(),
            shares: BTreeSet::new(),
        })
    }

    fn accounts(&self, _: BTreeSet<String>) -> Result<Accounts> {
        let further = ["", &self.site.further_users][self.index];
        let users = format!("keyed:x:{}:1:::\n{further}", KEYED[self.index]);
        Ok(Accounts::parse(&users, ""))
    }

    fn space(&self, _: &Path) -> io::Result<Space> {
        let total_bytes = 100 << 20;
        let free_bytes = match *self.site.fault.lock().unwrap() {
            Fault::Free(bytes) => bytes,
            _ => total_bytes,
        };
        Ok(Space {
            free_bytes,
            total_bytes,
        })
    }

    fn change<T>(&self, action: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let number = self.site.changes.fetch_add(1, Relaxed);
        let fault = *self.site.fault.lock().unwrap();
        match fault {
            Fault::Error(failing) if number == failing => Err(io::ErrorKind::StorageFull.into()),
            Fault::Crash(first) if number >= first => Err(io::Error::other("crashed")),
            _ => action(),
        }
    }
}

struct Route<'a>(&'a Site, usize);

impl Servers for Route<'_> {
    type Error = Error;

    async fn run<T: CopyTask>(&self, side: Side, task: T) -> Result<T::Output> {
        let index = match side {
            Side::Source => self.1,
            Side::Target => 1 - self.1,
        };
        task.run_on(&self.0.enter(index))
    }
}

/// A description of each object by its relative path, made without the code under test.
pub(super) type Tree = BTreeMap<PathBuf, String>;

impl Site {
    pub(super) fn new(set: Set) -> Site {
        let directory = tempfile::tempdir().unwrap();
        let top = directory.path().canonicalize().unwrap().join("live/top");
        let mut matching = Matching::default();
        match set {
            Set::Settings => matching.files.insert(top),
            Set::Content => matching.content.insert(top),
        };
        for path in ["live/top/v", "tree1/top/v", "root0", "root1"] {
            fs::create_dir_all(directory.path().join(path)).unwrap();
        }
        Site {
            directory,
            set,
            matching,
            live: AtomicUsize::new(0),
            fault: Mutex::new(Fault::None),
            changes: AtomicUsize::new(0),
            now_unix_ms: AtomicI64::new(1_800_000_000_000),
            shows_volumes: AtomicBool::new(true),
            further_users: String::new(),
        }
    }

    fn path(&self, name: &str, index: usize) -> PathBuf {
        self.directory.path().join(format!("{name}{index}"))
    }

    pub(super) fn top(&self) -> &Path {
        let Matching { files, content, .. } = &self.matching;
        files.first().or(content.first()).unwrap()
    }

    /// Puts the files of this server at the paths of the set.
    pub(super) fn enter(&self, index: usize) -> Server<'_> {
        let (former, live) = (self.live.swap(index, Relaxed), tree::parent(self.top()));
        if former != index {
            fs::rename(live, self.path("tree", former)).unwrap();
            fs::rename(self.path("tree", index), live).unwrap();
        }
        Server {
            site: self,
            index,
            root: self.path("root", index),
        }
    }

    pub(super) fn sh(&self, index: usize, script: &str) {
        self.enter(index);
        let mut shell = std::process::Command::new("sh");
        let status = shell.args(["-ec", script]).current_dir(self.top()).status();
        assert!(status.unwrap().success(), "{script}");
    }

    /// Where the volume is while it is not mounted.
    pub(super) fn disk(&self, index: usize) -> PathBuf {
        self.path("disk", index)
    }

    pub(super) fn is_lost(&self, index: usize) -> bool {
        self.disk(index).exists()
    }

    /// Unmounts the volume, which reveals an older file, or mounts it again.
    pub(super) fn toggle_volume(&self, index: usize) {
        self.enter(index);
        let point = self.top().join(VOLUME);
        if self.is_lost(index) {
            fs::remove_dir_all(&point).unwrap();
            fs::rename(self.disk(index), point).unwrap();
        } else {
            fs::rename(&point, self.disk(index)).unwrap();
            fs::create_dir(&point).unwrap();
            fs::write(point.join("a"), "from before the volume").unwrap();
        }
    }

    pub(super) fn inject(&self, fault: Fault) {
        *self.fault.lock().unwrap() = fault;
        self.changes.store(0, Relaxed);
    }

    pub(super) fn list(&self, index: usize) -> Result<Listing> {
        let (server, matching) = (self.enter(index), self.matching.clone());
        match self.set {
            Set::Settings => Listing::of_settings(&server, "shop", &matching, &[].into()),
            Set::Content => ListContent {
                module: "shop".to_owned(),
                matching,
            }
            .run_on(&server),
        }
    }

    pub(super) fn compare(&self, source: usize, choice: &Choice) -> Comparison {
        let [ours, theirs] = [source, 1 - source].map(|index| self.list(index).unwrap());
        Comparison::new(
            &Scope::of(self.set, &self.matching),
            ours.of(source as u64),
            theirs.of(1 - source as u64),
            choice,
        )
    }

    pub(super) fn backup(&self) -> PathBuf {
        let now = self.now_unix_ms.fetch_add(1, Relaxed);
        saved::directory_at(chrono::DateTime::from_timestamp_millis(now).unwrap())
    }

    pub(super) fn send(&self, source: usize, comparison: Comparison) -> Result<Apply> {
        let route = Route(self, source);
        let sending = std::pin::pin!(comparison.send(&route, "shop"));
        let Poll::Ready(update) = sending.poll(&mut Context::from_waker(Waker::noop())) else {
            unreachable!("no task waits");
        };
        Ok(Apply {
            module: "shop".to_owned(),
            update: update?,
            backup: self.backup(),
        })
    }

    pub(super) fn apply(&self, source: usize, comparison: Comparison) -> Result<()> {
        self.send(source, comparison)?
            .run_on(&self.enter(1 - source))
    }

    pub(super) fn copy(&self, source: usize, choice: &Choice) {
        self.apply(source, self.compare(source, choice)).unwrap();
    }

    /// As the daemon does some minutes later.
    pub(super) fn recover(&self, index: usize) -> Result<()> {
        let server = self.enter(index);
        let journal = server
            .root
            .join("var/lib/sidekick/copying/shop/journal.json");
        if let Ok(journal) = fs::File::open(journal) {
            journal.set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        let recover = Recover {
            module: "shop".to_owned(),
            abandoned: None,
        };
        recover.run_on(&server)
    }

    pub(super) fn tree(&self, index: usize) -> Tree {
        self.enter(index);
        self.describe(index, self.top())
    }

    /// The files in all saved sets of a server.
    pub(super) fn saved(&self, index: usize) -> BTreeSet<(PathBuf, String)> {
        let sets = tree::children(&self.path("root", index).join("var/lib/sidekick/replaced"));
        let top = self.top().strip_prefix("/").unwrap();
        let trees = sets.iter().map(|set| self.describe(index, &set.join(top)));
        trees.flatten().collect()
    }

    /// What transactions have left on a server.
    pub(super) fn leftovers(&self, index: usize) -> Vec<PathBuf> {
        let home = self
            .path("root", index)
            .join("var/lib/sidekick/copying/shop");
        let mut paths = Vec::from_iter(self.tree(index).into_keys());
        paths.retain(|path| path.to_string_lossy().contains(".sidekick"));
        [paths, tree::children(&home)].concat()
    }

    pub(super) fn describe(&self, index: usize, top: &Path) -> Tree {
        let mut all = Tree::new();
        let add = |path: &Path, metadata: &fs::Metadata| {
            let content = if metadata.is_dir() {
                "directory".to_owned()
            } else if metadata.is_symlink() {
                format!("link {:?}", fs::read_link(path).unwrap())
            } else {
                let time = matches!(self.set, Set::Content).then(|| metadata.modified().unwrap());
                format!("file {} {time:?}", blake3::hash(&fs::read(path).unwrap()))
            };
            let attribute = |name| {
                let mut value = [0; 100];
                let length = rustix::fs::lgetxattr(path, name, &mut value).unwrap_or(0);
                value[..length].to_vec()
            };
            let has_acl = attribute(ACL)
                .windows(4)
                .any(|id| id == KEYED[index].to_le_bytes());
            let (mode, note) = (metadata.mode(), attribute("user.note"));
            let relative = path.strip_prefix(top).unwrap().to_owned();
            all.insert(relative, format!("{content} {mode:o} {has_acl} {note:?}"));
            Ok(())
        };
        tree::walk(top, |_| false, add).unwrap();
        all
    }

    /// The names of each file that has several.
    pub(super) fn hard_links(&self, index: usize) -> BTreeSet<Vec<PathBuf>> {
        let mut names = BTreeMap::<_, Vec<_>>::new();
        for path in self.tree(index).into_keys() {
            let inode = self.top().join(&path).symlink_metadata().unwrap().ino();
            names.entry(inode).or_default().push(path);
        }
        names.into_values().filter(|all| all.len() > 1).collect()
    }
}

/// The value of [`ACL`] with which `keyed` may read a file on this server.
pub(super) fn acl(index: usize) -> Vec<u8> {
    let rules = [(1_u16, 7_u16), (2, 4), (4, 0), (0x10, 4), (0x20, 0)];
    let encode = |(tag, permissions): (u16, u16)| {
        let id = if tag == 2 { KEYED[index] } else { u32::MAX };
        [
            &tag.to_le_bytes()[..],
            &permissions.to_le_bytes(),
            &id.to_le_bytes(),
        ]
        .concat()
    };
    [2_u32.to_le_bytes().to_vec(), rules.map(encode).concat()].concat()
}
