//! Extended attributes, ACLs among them.

use rustix::fs::{Mode, XattrFlags, chmod, getxattr, listxattr, removexattr, setxattr};

use crate::copy::errno::Errno;
use crate::copy::{OWN_ATTRIBUTE, flags};
use crate::fs::inodes::{Inode, NodeId};
use crate::fs::shipping::{Completion, Ticket};
use crate::fs::{Changed, Fs, SMALL_CHANGE_BYTES};
use crate::stream::change::{AttributeChange, Change};

/// Longest value, and longest list of names, in bytes: the limits of the kernel.
pub(crate) const XATTR_BYTES_MAX: usize = 64 * 1024;

/// Labels belong to the policy of each server, which sets them itself and may refuse ours.
const NOT_REPLICATED: &[u8] = b"security.selinux";

const ACCESS_ACL: &[u8] = b"system.posix_acl_access";

impl<C: Completion> Fs<C> {
    /// `getxattr(2)`: the value.
    ///
    /// # Errors
    /// As the system call.
    pub fn xattr(&self, node: NodeId, name: &[u8]) -> Result<Vec<u8>, Errno> {
        self.admit_resolving()?;
        if is_own(name) {
            return Err(Errno::NODATA);
        }
        // libvirt counts the users of a disk in these. It tolerates their absence, but not that it cannot change them.
        if self.expects_promotion() && name.starts_with(b"trusted.libvirt.") {
            return Err(Errno::NOTSUP);
        }
        let inode = self.inode(node)?;
        let value = self.calls.brief("getxattr", || value(&inode, name))?;
        self.admit_resolving().map(|()| value)
    }

    /// `listxattr(2)`: the names, each followed by NUL.
    ///
    /// # Errors
    /// As the system call.
    pub fn xattr_names(&self, node: NodeId) -> Result<Vec<u8>, Errno> {
        self.admit()?;
        let inode = self.inode(node)?;
        let mut names = self.calls.brief("listxattr", || names(&inode))?;
        hide_own(&mut names);
        self.confirm(names)
    }

    /// `setxattr(2)` with `XATTR_CREATE` or `XATTR_REPLACE`.
    ///
    /// # Errors
    /// As the system call.
    pub fn set_xattr(
        &self,
        node: NodeId,
        name: &[u8],
        value: &[u8],
        flags: u32,
    ) -> Result<Changed<()>, Errno> {
        self.admit_growth(value.len())?;
        let inode = self.inode(node)?;
        // A backup of the real directory has it, and its restore must not fail.
        if is_own(name) {
            return Ok(Changed::new(Ticket::NotShipped, ()));
        }
        self.permit_change(&inode, false)?;
        let _changing = self.changing()?;
        self.bind_on_use(&inode);
        let mut order = inode.order.lock();
        self.mark_bytes(&inode, &mut order, 0..0)?;
        let flags = XattrFlags::from_bits_retain(flags);
        let path = inode.path()?;
        self.on_disk("setxattr", || setxattr(path.as_c_str(), name, value, flags))?;
        self.owners.add(crate::copy::owners::in_xattr(name, value));
        self.ship_xattr(&inode, name, Some(value))
    }

    /// Before the attribute `name` is set: a new ACL clears the setgid bit as `chmod` does, unless the caller `may_keep` it for the group
    /// of the object. The file system below does not do that, because the daemon has every right.
    pub(crate) fn before_acl(
        &self,
        node: NodeId,
        name: &[u8],
        may_keep: impl FnOnce(u32) -> bool,
    ) -> Result<(), Errno> {
        if name != ACCESS_ACL {
            return Ok(());
        }
        self.admit_change(SMALL_CHANGE_BYTES)?;
        let inode = self.inode(node)?;
        self.permit_change(&inode, false)?;
        // The kernel holds the lock of the inode, so nobody changes its mode or group meanwhile.
        let stat = self.checked("stat", inode.stat())?;
        let mode = Mode::from_raw_mode(stat.st_mode & 0o7777);
        if !mode.contains(Mode::SGID) || may_keep(stat.st_gid) {
            return Ok(());
        }
        let _changing = self.changing()?;
        self.bind_on_use(&inode);
        let mut order = inode.order.lock();
        self.mark_bytes(&inode, &mut order, 0..0)?;
        let (path, mode) = (inode.path()?, mode - Mode::SGID);
        self.on_disk("chmod", || chmod(path.as_c_str(), mode))?;
        let change = AttributeChange {
            mode: Some(mode.as_raw_mode()),
            ..AttributeChange::default()
        };
        // The answer waits for the ACL, which follows in the order of the object.
        self.ship_for(&inode, |file| Change::SetAttributes { file, change });
        Ok(())
    }

    /// `removexattr(2)`.
    ///
    /// # Errors
    /// As the system call.
    pub fn remove_xattr(&self, node: NodeId, name: &[u8]) -> Result<Changed<()>, Errno> {
        self.admit_change(SMALL_CHANGE_BYTES)?;
        if is_own(name) {
            return Err(Errno::PERM);
        }
        let inode = self.inode(node)?;
        self.permit_change(&inode, false)?;
        let _changing = self.changing()?;
        self.bind_on_use(&inode);
        let mut order = inode.order.lock();
        self.mark_bytes(&inode, &mut order, 0..0)?;
        let path = inode.path()?;
        self.on_disk("removexattr", || removexattr(path.as_c_str(), name))?;
        self.ship_xattr(&inode, name, None)
    }

    pub(super) fn ship_xattr(
        &self,
        inode: &Inode,
        name: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Changed<()>, Errno> {
        if !is_replicated(name) {
            return Ok(Changed::new(Ticket::NotShipped, ()));
        }
        let ticket = self.ship_for(inode, |file| match value {
            Some(value) => Change::SetXattr { file, name, value },
            None => Change::RemoveXattr { file, name },
        });
        Ok(Changed::new(ticket, ()))
    }
}

pub(super) fn is_replicated(name: &[u8]) -> bool {
    name != NOT_REPLICATED && name != OWN_ATTRIBUTE
}

/// Applications neither see nor change these attributes.
fn is_own(name: &[u8]) -> bool {
    [OWN_ATTRIBUTE, flags::ATTRIBUTE].contains(&name)
}

fn hide_own(names: &mut Vec<u8>) {
    let all = names.split_inclusive(|byte| *byte == 0);
    let is_hidden = |name: &[u8]| name.strip_suffix(b"\0").is_some_and(is_own);
    if all.clone().any(is_hidden) {
        let others = all.filter(|name| !is_hidden(name));
        *names = others.flatten().copied().collect();
    }
}

/// The value of one attribute.
pub(super) fn value(inode: &Inode, name: &[u8]) -> Result<Vec<u8>, Errno> {
    let path = inode.path()?;
    sized(|buffer| getxattr(path.as_c_str(), name, buffer))
}

/// The names of all attributes, each followed by NUL; none where the file system below has none.
pub(super) fn names(inode: &Inode) -> Result<Vec<u8>, Errno> {
    let path = inode.path()?;
    match sized(|buffer| listxattr(path.as_c_str(), buffer)) {
        Err(Errno::OPNOTSUPP) => Ok(Vec::new()),
        other => other,
    }
}

/// Most values are short: a small buffer first, the largest when that is not enough.
fn sized(read: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<Vec<u8>, Errno> {
    let mut small = [0; 256];
    match read(&mut small) {
        Ok(length) => Ok(small[..length].to_vec()),
        Err(Errno::RANGE) => {
            let mut large = vec![0; XATTR_BYTES_MAX];
            let length = read(&mut large)?;
            large.truncate(length);
            Ok(large)
        }
        Err(e) => Err(e),
    }
}
