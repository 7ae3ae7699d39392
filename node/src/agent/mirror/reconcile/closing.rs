//! A stopped module closes its copy, so that the disk can be unmounted, and opens it again for whoever needs it.

use std::sync::Arc;

use consensus::state::{MirrorRecord, Wanted};
use fs_mirror::CopyGroup;
use tokio::sync::oneshot;

use super::MirrorAgent;
use crate::agent::mirror::copy::directories::Directories;
use crate::agent::mirror::installed::open_copy;
use crate::agent::requests::answer;
use crate::modules::covered::CoveredList;

/// Further requests are dropped, which their callers take for a closed copy.
const USERS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Closing {
    /// The last record, while the copy is closed.
    closed: Option<MirrorRecord>,
    requests: Vec<oneshot::Sender<oneshot::Receiver<()>>>,
    users: Vec<oneshot::Sender<()>>,
}

impl Closing {
    pub(super) fn is_closed(&self) -> bool {
        self.closed.is_some()
    }

    pub(super) fn request(&mut self, done: oneshot::Sender<oneshot::Receiver<()>>) {
        if self.requests.len() + self.users.len() < USERS_MAX {
            self.requests.push(done);
        }
    }

    /// Call it when the report is published.
    pub(super) fn respond(&mut self) {
        for done in self.requests.drain(..) {
            let (user, token) = oneshot::channel();
            self.users.push(user);
            answer(done, token);
        }
    }

    /// Returns when a user has finished.
    pub(super) async fn released(&mut self) {
        match self.users.first_mut() {
            Some(user) => user.closed().await,
            None => std::future::pending().await,
        }
    }
}

impl MirrorAgent {
    /// An uninstalled module needs it for the note that it leaves.
    fn needs_copy(&mut self, record: Option<&MirrorRecord>) -> bool {
        let (me, closing) = (self.cx.me(), &mut self.closing);
        closing.users.retain(|it| !it.is_closed());
        let is_stopped = record.is_some_and(|it| {
            it.has_files() && it.wanted_on(me) == Wanted::Stopped && it.primary != Some(me)
        });
        !(is_stopped && closing.users.is_empty() && closing.requests.is_empty())
    }

    /// Call it before anything uses the copy. False if the module must be prepared again, which reports why.
    pub(super) async fn reopen(&mut self, record: Option<&MirrorRecord>) -> bool {
        let needs_copy = self.needs_copy(record);
        if self.installed.has_other_directories(record)
            && !self.role.is_mounted()
            && !self.installed.application.is_busy()
        {
            return self.shutdown.is_asked();
        }
        let Some(last) = self
            .closing
            .closed
            .as_ref()
            .filter(|_| needs_copy && !self.shutdown.is_asked())
        else {
            return true;
        };
        let installed = &self.installed;
        let Ok(copy) = open_copy(
            &self.cx.member,
            last,
            &installed.configuration,
            &installed.tuning,
            Arc::default(),
        )
        .await
        else {
            return record.is_none();
        };
        self.set_copy(copy);
        self.closing.closed = None;
        true
    }

    pub(super) fn close_if_unused(&mut self, record: Option<&MirrorRecord>) {
        let is_bare = !self.role.is_mounted() && self.directories.is_released();
        if is_bare
            && !self.needs_copy(record)
            && !self.closing.is_closed()
            && !self.installed.has_other_directories(record)
        {
            self.cx
                .report
                .send_modify(|report| super::status::describe_copy(&self.installed.copy, report));
            self.set_copy(Arc::default());
            self.closing.closed = record.cloned();
        }
    }

    fn set_copy(&mut self, copy: Arc<CopyGroup>) {
        let next = Directories::new(
            &copy,
            CoveredList::of(&self.cx.member.paths, &self.cx.module),
        );
        self.directories.replace_by(next);
        self.installed.copy = copy;
        self.health.watch_disks(&self.cx, &self.installed);
    }
}
