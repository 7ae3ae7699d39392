//! A sled tree in a child process. A panic, a hang or a runaway allocation in sled becomes an error of one call.
//!
//! sled silently discards the damaged end of its log. So every update also stores a sequence number and a checksum of all records,
//! and the caller keeps the last synced [`TreeVersion`] elsewhere.

mod child;

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// `argv[0]` of the child.
const CHILD_NAME: &str = "sidekick-journal";
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const MESSAGE_BYTES_MAX: usize = 16 << 20;

static CAN_BE_CHILD: AtomicBool = AtomicBool::new(false);

/// A key and its value.
pub type Record = (Vec<u8>, Vec<u8>);
/// New values by key; `None` deletes a record. The empty key is reserved.
pub type Updates = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// Identifies one state of one tree. Stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TreeVersion {
    /// Chosen by the caller.
    pub id: u64,
    /// The number of updates; 0 for a new tree.
    pub sequence: u64,
}

#[derive(Serialize, Deserialize)]
enum Request {
    Scan(Range<Vec<u8>>),
    Update(Updates),
    Sync,
}

/// An open tree. Any error stops its child, and so does dropping it.
#[derive(Debug)]
pub struct IsolatedTree {
    child: Child,
    socket: UnixStream,
}

/// A program that uses [`IsolatedTree`] calls this first in `main`, because the child runs the same executable. In the child it does not return.
pub fn serve_if_child() {
    let mut arguments = std::env::args_os();
    if arguments.next().is_some_and(|name| name == CHILD_NAME) {
        let is_served = arguments
            .next()
            .is_some_and(|directory| child::serve(Path::new(&directory)).is_ok());
        std::process::exit(i32::from(!is_served));
    }
    CAN_BE_CHILD.store(true, Ordering::Relaxed);
}

impl IsolatedTree {
    /// Opens or creates the tree, and verifies all its records.
    ///
    /// # Errors
    /// The tree is damaged, is another one, or is older than `synced`.
    pub fn open(directory: &Path, synced: TreeVersion) -> io::Result<IsolatedTree> {
        if !CAN_BE_CHILD.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        socket.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
        // This path still works after an upgrade has replaced the executable.
        let child = Command::new("/proc/self/exe")
            .arg0(CHILD_NAME)
            .arg(directory)
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let mut tree = IsolatedTree { child, socket };
        tree.call::<()>(&synced)?;
        Ok(tree)
    }

    /// False once the child has exited.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Returns the first records in `keys`, and whether more follow.
    pub fn scan(&mut self, keys: Range<Vec<u8>>) -> io::Result<(Vec<Record>, bool)> {
        self.call(&Request::Scan(keys))
    }

    /// Applies the updates atomically. They are durable after the next [`IsolatedTree::sync`].
    pub fn update(&mut self, updates: Updates) -> io::Result<()> {
        self.call(&Request::Update(updates))
    }

    /// Makes all updates durable.
    pub fn sync(&mut self) -> io::Result<TreeVersion> {
        self.call(&Request::Sync)
    }

    fn call<T: DeserializeOwned>(&mut self, request: &impl Serialize) -> io::Result<T> {
        let response =
            send(&self.socket, request).and_then(|()| receive::<Result<T, String>>(&self.socket));
        let response = response.unwrap_or_else(|error| {
            Err(format!(
                "the database process has crashed or does not respond ({})",
                error.kind()
            ))
        });
        response
            .map_err(io::Error::other)
            .inspect_err(|_| self.stop())
    }

    fn stop(&mut self) {
        // Both fail only if the child is gone.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for IsolatedTree {
    fn drop(&mut self) {
        self.stop();
    }
}

fn send(mut socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let bytes = postcard::to_stdvec(message).map_err(io::Error::other)?;
    socket.write_all(&[&bytes.len().to_ne_bytes()[..], &bytes].concat())
}

fn receive<T: DeserializeOwned>(mut socket: &UnixStream) -> io::Result<T> {
    let mut length = [0; size_of::<usize>()];
    socket.read_exact(&mut length)?;
    let length = usize::from_ne_bytes(length);
    if length > MESSAGE_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; length];
    socket.read_exact(&mut bytes)?;
    postcard::from_bytes(&bytes).map_err(io::Error::other)
}
