//! Tells a snapshot what a session has changed, and pauses the session for the snapshot's last pass.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::{Condvar, Mutex};

use fanotify::FileHandle;

use super::object::Object;
use super::tree::ObjectTree;
use crate::stream::change::Change;

/// Tracking is lost when a pass falls behind by more changes than this.
const CHANGES_MAX: usize = 2_000_000;

/// The changed objects, each with its changed bytes.
pub(crate) type Changed = HashMap<FileHandle, Vec<Range<u64>>>;

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    state: Mutex<State>,
    wakeup: Condvar,
}

#[derive(Debug, Default)]
struct State {
    applying: usize,
    /// A pause ends by itself, so that a snapshot that hangs delays no writer for longer.
    paused_until: Option<Instant>,
    /// `None` unless every change since [`Tracker::set_tracking`] was recorded.
    changed: Option<Changed>,
    count: usize,
}

/// A change that is being applied. Dropping it records the change.
#[derive(Debug)]
pub(crate) struct Applying {
    tracker: Arc<Tracker>,
    /// `None` for a change of a resync, which may affect any object.
    objects: Option<[Option<Arc<Object>>; 4]>,
    bytes: Range<u64>,
}

impl Tracker {
    /// Waits for the end of a pause. `None` if `change` modifies nothing.
    pub(super) fn admit(
        self: &Arc<Self>,
        tree: &ObjectTree,
        change: &Change<'_>,
    ) -> Option<Applying> {
        let one = |id| Some([tree.find(id).cloned(), None, None, None]);
        let span = |offset: u64, length| offset..offset.saturating_add(length);
        let (objects, bytes) = match *change {
            Change::Sync { .. }
            | Change::Barrier
            | Change::Bind { .. }
            | Change::Unbind { .. }
            | Change::Forget { .. }
            | Change::CreateUnnamed { .. } => return None,
            Change::Write { file, offset, data } => (one(file), span(offset, data.len() as u64)),
            Change::Allocate {
                file,
                offset,
                length,
                ..
            } => (one(file), span(offset, length)),
            Change::CopyRange {
                file,
                offset,
                length,
                ..
            } => (one(file), span(offset, length.into())),
            Change::SetAttributes { file, change } => {
                (one(file), change.size.map_or(0..0, |size| size..u64::MAX))
            }
            Change::SetXattr { file, .. } | Change::RemoveXattr { file, .. } => (one(file), 0..0),
            Change::Create { parent, .. }
            | Change::Link { parent, .. }
            | Change::Unlink { parent, .. }
            | Change::Rmdir { parent, .. }
            | Change::Absent { parent, .. } => (one(parent), 0..0),
            Change::Rename {
                parent,
                name,
                new_parent,
                new_name,
                flags,
            } => {
                // XFS updates the time of a directory that an exchange gives another parent.
                let exchanged = |parent, name| match flags & libc::RENAME_EXCHANGE {
                    0 => None,
                    _ => tree
                        .named(super::tree::NameInDirectory { parent, name })
                        .ok()
                        .flatten(),
                };
                let objects = [
                    tree.find(parent),
                    tree.find(new_parent),
                    exchanged(parent, name),
                    exchanged(new_parent, new_name),
                ];
                (Some(objects.map(|it| it.cloned())), 0..0)
            }
            Change::DirectoryBegin { .. }
            | Change::DirectoryEnd { .. }
            | Change::Entry { .. }
            | Change::BlockDigest { .. } => (None, 0..0),
        };
        let mut state = self.state.lock();
        while let Some(until) = state.paused_until {
            self.wakeup.wait_until(&mut state, until);
            state.paused_until.take_if(|until| Instant::now() >= *until);
        }
        state.applying += 1;
        Some(Applying {
            tracker: Arc::clone(self),
            objects,
            bytes,
        })
    }

    pub(crate) fn set_tracking(&self, is_tracking: bool) {
        let mut state = self.state.lock();
        (state.changed, state.count) = (is_tracking.then(Changed::new), 0);
    }

    /// The changes that were applied since the last call; `None` if some were not recorded.
    pub(crate) fn take(&self) -> Option<Changed> {
        let mut state = self.state.lock();
        state.count = 0;
        state.changed.as_mut().map(std::mem::take)
    }

    /// Admits no change until the deadline or [`Tracker::resume`]. True when those admitted before are applied.
    pub(crate) fn pause(&self, until: Instant) -> bool {
        let mut state = self.state.lock();
        state.paused_until = Some(until);
        self.wakeup
            .wait_while_until(&mut state, |it| it.applying > 0, until);
        state.applying == 0
    }

    /// True if no change was admitted since [`Tracker::pause`].
    pub(crate) fn resume(&self) -> bool {
        let has_lasted = self.state.lock().paused_until.take().is_some();
        self.wakeup.notify_all();
        has_lasted
    }
}

impl Applying {
    fn record(&self, state: &mut State) -> Option<()> {
        let changed = state.changed.as_mut()?;
        for object in self.objects.as_ref()?.iter().flatten() {
            let ranges = changed
                .entry(FileHandle::of(&*object.fd().ok()?).ok()?)
                .or_default();
            ranges.extend(Some(self.bytes.clone()).filter(|it| !it.is_empty()));
        }
        state.count += 1;
        (state.count <= CHANGES_MAX).then_some(())
    }
}

impl Drop for Applying {
    fn drop(&mut self) {
        let mut state = self.tracker.state.lock();
        if self.record(&mut state).is_none() {
            state.changed = None;
        }
        state.applying -= 1;
        if state.applying == 0 && state.paused_until.is_some() {
            self.tracker.wakeup.notify_all();
        }
    }
}
