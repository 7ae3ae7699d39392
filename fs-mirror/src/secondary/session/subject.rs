//! Names what a refused change was about. Objects have numbers in the stream, and operators need a path.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use crate::secondary::session::object::Object;
use crate::secondary::session::tree::{NameInDirectory, ObjectTree};
use crate::stream::change::Change;

/// Of any change.
pub(super) fn of_change(tree: &ObjectTree, change: &Change<'_>) -> Option<String> {
    match *change {
        Change::Create { parent, name, .. }
        | Change::Link { parent, name, .. }
        | Change::Unlink { parent, name }
        | Change::Rmdir { parent, name }
        | Change::Rename { parent, name, .. }
        | Change::Bind { parent, name, .. }
        | Change::Entry { parent, name, .. }
        | Change::Absent { parent, name } => of_name(tree, NameInDirectory { parent, name }),
        Change::Write { file, .. }
        | Change::SetAttributes { file, .. }
        | Change::SetXattr { file, .. }
        | Change::RemoveXattr { file, .. }
        | Change::Allocate { file, .. }
        | Change::CopyRange { file, .. }
        | Change::Sync { file, .. }
        | Change::BlockDigest { file, .. }
        | Change::Forget { file }
        | Change::Unbind { file }
        | Change::CreateUnnamed { parent: file, .. }
        | Change::DirectoryBegin {
            directory: file, ..
        }
        | Change::DirectoryEnd {
            directory: file, ..
        } => of_object(tree.find(file)?, change),
        Change::Barrier => None,
    }
}

pub(super) fn of_name(tree: &ObjectTree, place: NameInDirectory<'_>) -> Option<String> {
    let directory = tree.find(place.parent)?.path()?;
    Some(format!(
        "{:?}",
        directory.join(OsStr::from_bytes(place.name))
    ))
}

/// Of a change of this object.
pub(super) fn of_object(object: &Object, change: &Change<'_>) -> Option<String> {
    let path = object.path()?;
    Some(match change {
        Change::SetXattr { name, value, .. } => {
            let (name, bytes) = (OsStr::from_bytes(name), value.len());
            format!("the attribute {name:?} of {path:?}, which has {bytes} bytes")
        }
        _ => format!("{path:?}"),
    })
}
