//! SELinux labels. They are not replicated, and a new file inherits that of its directory, which a confined application may be denied.

use std::os::fd::{AsFd, AsRawFd as _};
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, lsetxattr};

const ATTRIBUTE: &str = "security.selinux";
const MODE_FILE: &str = "/sys/fs/selinux/enforce";
const LABEL_BYTES_MAX: usize = 1024;

/// Files keep their labels after SELinux is disabled.
fn is_enabled() -> bool {
    Path::new(MODE_FILE).exists()
}

/// False if SELinux is permissive or disabled.
#[must_use]
pub fn is_enforcing() -> bool {
    std::fs::read(MODE_FILE).is_ok_and(|mode| mode.starts_with(b"1"))
}

fn read(get: impl FnOnce(&mut [u8]) -> rustix::io::Result<usize>) -> Option<String> {
    let mut label = [0; LABEL_BYTES_MAX];
    let length = is_enabled().then(|| get(&mut label))?.ok()?;
    Some(
        str::from_utf8(&label[..length])
            .ok()?
            .trim_end_matches('\0')
            .to_owned(),
    )
}

pub(crate) fn label_of(path: &Path) -> Option<String> {
    read(|label| rustix::fs::lgetxattr(path, ATTRIBUTE, label))
}

/// The type in the label of an open file, such as `mysqld_db_t`. `None` without SELinux.
pub fn type_of(file: impl AsFd) -> Option<String> {
    // fgetxattr refuses a descriptor that was opened with O_PATH.
    let path = format!("/proc/self/fd/{}", file.as_fd().as_raw_fd());
    Some(
        read(|label| getxattr(path, ATTRIBUTE, label))?
            .split(':')
            .nth(2)?
            .to_owned(),
    )
}

/// The policy of this server may lack the type. The file then keeps its inherited label.
pub(crate) fn try_set(path: &Path, label: &str) {
    if is_enabled() {
        let _ = lsetxattr(
            path,
            ATTRIBUTE,
            format!("{label}\0").as_bytes(),
            XattrFlags::empty(),
        );
    }
}
