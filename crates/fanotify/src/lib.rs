//! fanotify(7) with file handles, as in Linux 5.9. Such events hold no file open and need no response, so a reader that stalls delays no
//! program and keeps no disk from being unmounted.

mod file_handle;
mod group;

pub use file_handle::FileHandle;
pub use group::{Event, Group};
