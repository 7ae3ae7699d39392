//! The users and groups that applications have given files to on this server. Only this server knows which names those numbers meant.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use parking_lot::Mutex;

/// Further ones are left to the survey of the tree.
const OWNERS_MAX: usize = 1024;

/// A number, and whether it is that of a group.
pub type OwnerId = (u32, bool);

/// Those since the copy was opened, without root.
#[derive(Default)]
pub struct AssignedOwners {
    all: Mutex<BTreeSet<OwnerId>>,
    on_new: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl AssignedOwners {
    /// The numbers so far.
    pub fn all(&self) -> BTreeSet<OwnerId> {
        self.all.lock().clone()
    }

    /// Sets the function that a request calls after adding a number. It must not block. Only the first call counts.
    pub fn on_new(&self, notify: impl Fn() + Send + Sync + 'static) {
        self.on_new.get_or_init(|| Box::new(notify));
    }

    pub(crate) fn add(&self, owners: impl IntoIterator<Item = OwnerId>) {
        for owner in owners.into_iter().filter(|(number, _)| *number != 0) {
            let mut all = self.all.lock();
            if all.len() < OWNERS_MAX
                && all.insert(owner)
                && let Some(notify) = self.on_new.get()
            {
                notify();
            }
        }
    }
}

impl std::fmt::Debug for AssignedOwners {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.all.fmt(f)
    }
}

/// The users and groups in an extended attribute, if that is an ACL (`linux/posix_acl_xattr.h`).
pub(crate) fn in_xattr(name: &[u8], value: &[u8]) -> impl Iterator<Item = OwnerId> {
    const USER: u8 = 2;
    const GROUP: u8 = 8;
    let entries = value
        .get(4..)
        .filter(|_| name.starts_with(b"system.posix_acl_"))
        .unwrap_or_default();
    entries
        .as_chunks::<8>()
        .0
        .iter()
        .filter(|it| [USER, GROUP].contains(&it[0]))
        .map(|[tag, _, _, _, id @ ..]| (u32::from_le_bytes(*id), *tag == GROUP))
}
