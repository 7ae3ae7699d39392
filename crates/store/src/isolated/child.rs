//! The child process of an [`super::IsolatedTree`]. It serves the socket on its standard input until that is closed.

use std::error::Error;
use std::io;
use std::mem::ManuallyDrop;
use std::ops::Range;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{DumpableBehavior, Resource, Rlimit, set_dumpable_behavior, setrlimit};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::{Record, Request, TreeVersion, Updates, receive, send};
use crate::durability::Durability;
use crate::open::open_database;

/// Records are written and read in key order, so few pages are needed twice.
const CACHE_BYTES: u64 = 256 << 10;
const SCAN_BYTES_MAX: usize = 32 << 10;
/// sled allocates whatever a damaged length field says.
const MEMORY_BYTES_MAX: u64 = 1 << 30;
const HEADER_KEY: &[u8] = b"";
const CHECK_INTERVAL: Timespec = Timespec {
    tv_sec: 1,
    tv_nsec: 0,
};

type Fallible<T> = Result<T, Box<dyn Error>>;

/// Stored with every update.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Header {
    version: TreeVersion,
    /// The XOR of the digests of all other records.
    checksum: u128,
}

struct OpenTree {
    /// Its destructor would write, and delay the child of the next daemon.
    database: ManuallyDrop<sled::Db>,
    durability: Durability,
    header: Header,
}

pub(super) fn serve(directory: &Path) -> io::Result<()> {
    confine();
    let directory = &pin_parent(directory)?;
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    // sled's periodic flush keeps moving the pages of an idle tree: tens of MiB a minute. Updates reclaim space without it.
    let config = sled::Config::new()
        .path(directory)
        .cache_capacity(CACHE_BYTES)
        .flush_every_ms(None);
    exit_on_failure(socket.try_clone()?, config.clone())?;
    let mut tree = match OpenTree::open(directory, &config, receive(&socket)?) {
        Ok(tree) => tree,
        Err(error) => return respond::<()>(&socket, Err(error)),
    };
    respond(&socket, Ok(()))?;
    loop {
        match receive(&socket)? {
            Request::Scan(keys) => respond(&socket, tree.scan(keys))?,
            Request::Update(updates) => respond(&socket, tree.update(updates))?,
            Request::Sync => respond(&socket, tree.sync())?,
        }
    }
}

/// Returns a path to `directory` that keeps its present parent. sled creates all missing parents, also of a state directory that has just been
/// removed or unmounted.
fn pin_parent(directory: &Path) -> io::Result<PathBuf> {
    let (parent, name) = directory
        .parent()
        .zip(directory.file_name())
        .ok_or(io::ErrorKind::InvalidInput)?;
    std::env::set_current_dir(parent)?;
    Ok(Path::new("/proc/self/cwd").join(name))
}

/// Exits when the daemon is gone or sled has failed, even if the main thread is blocked. sled does not wake its waiters after every
/// failed background write.
fn exit_on_failure(socket: UnixStream, config: sled::Config) -> io::Result<()> {
    let watch = move || {
        let mut hangup = [PollFd::new(&socket, PollFlags::HUP)];
        while config.global_error().is_ok() && poll(&mut hangup, Some(&CHECK_INTERVAL)) != Ok(1) {}
        std::process::exit(1)
    };
    std::thread::Builder::new().spawn(watch).map(drop)
}

/// The tree works without any of these settings.
fn confine() {
    let limit = Some(MEMORY_BYTES_MAX);
    let _ = setrlimit(
        Resource::Data,
        Rlimit {
            current: limit,
            maximum: limit,
        },
    );
    let _ = std::fs::write("/proc/self/oom_score_adj", "0");
    let _ = rustix::thread::set_name(c"sk-journal");
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    // After a panic in one of sled's threads, the others may wait forever.
    std::panic::set_hook(Box::new(|_| std::process::abort()));
}

fn respond<T: Serialize>(socket: &UnixStream, result: Fallible<T>) -> io::Result<()> {
    send(
        socket,
        &result.map_err(|error| error.source().unwrap_or(&*error).to_string()),
    )
}

impl OpenTree {
    fn open(directory: &Path, config: &sled::Config, synced: TreeVersion) -> Fallible<OpenTree> {
        const DAMAGED: &str = "its files are damaged or outdated";
        let database = match open_database(directory, config) {
            Err(crate::OpenError::Damaged { .. }) => return Err(DAMAGED.into()),
            opened => ManuallyDrop::new(opened?),
        };
        let mut header = Header {
            version: TreeVersion {
                sequence: 0,
                ..synced
            },
            checksum: 0,
        };
        let mut checksum = 0;
        for record in evicting(&database, database.iter()) {
            match record? {
                (key, value) if key == HEADER_KEY => header = postcard::from_bytes(&value)?,
                (key, value) => checksum ^= digest(&key, &value),
            }
        }
        if header.version.id != synced.id
            || header.version.sequence < synced.sequence
            || header.checksum != checksum
        {
            return Err(DAMAGED.into());
        }
        Ok(OpenTree {
            database,
            durability: Durability::establish(directory)?,
            header,
        })
    }

    fn scan(&self, keys: Range<Vec<u8>>) -> Fallible<(Vec<Record>, bool)> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for record in evicting(&self.database, self.database.range(keys)) {
            if bytes >= SCAN_BYTES_MAX {
                return Ok((records, true));
            }
            let (key, value) = record?;
            bytes += key.len() + value.len();
            records.push((key.to_vec(), value.to_vec()));
        }
        Ok((records, false))
    }

    fn update(&mut self, updates: Updates) -> Fallible<()> {
        let mut batch = sled::Batch::default();
        for (key, value) in updates {
            if let Some(old) = self.database.get(&key)? {
                self.header.checksum ^= digest(&key, &old);
            }
            match value {
                Some(value) => {
                    self.header.checksum ^= digest(&key, &value);
                    batch.insert(key, value);
                }
                None => batch.remove(key),
            }
        }
        self.header.version.sequence += 1;
        batch.insert(HEADER_KEY, postcard::to_stdvec(&self.header)?);
        Ok(self.database.apply_batch(batch)?)
    }

    fn sync(&self) -> Fallible<TreeVersion> {
        self.durability
            .wait_durable(self.durability.ticket(), || self.database.flush())?;
        Ok(self.header.version)
    }
}

/// sled evicts pages only after about 16,000 accesses, and an iterator accesses each page once, so a scan would cache the whole tree.
/// A lookup of each record makes it evict about ten times earlier.
fn evicting(
    tree: &sled::Tree,
    records: sled::Iter,
) -> impl Iterator<Item = sled::Result<(sled::IVec, sled::IVec)>> {
    records.map(|record| record.and_then(|record| tree.contains_key(&record.0).map(|_| record)))
}

fn digest(key: &[u8], value: &[u8]) -> u128 {
    xxh3_128_with_seed(value, xxh3_64(key))
}
