//! Turns the result of a request into its answer.

use std::sync::Arc;

use fuser::{Errno, ReplyAttr, ReplyCreate, ReplyEmpty, ReplyEntry, ReplyWrite, ReplyXattr};

use super::convert::{errno, file_attr};
use super::{Answer, Frontend};
use crate::fs::{self, Changed, HandleId};

impl Frontend {
    pub(super) fn sync_and_reply(
        &self,
        sync: impl FnOnce(&fs::Fs<Answer>) -> Result<Changed<()>, fs::Errno> + Send + 'static,
        reply: ReplyEmpty,
    ) {
        let fs = Arc::clone(&self.fs);
        self.blocking.sync(move || match sync(&fs) {
            Ok(synced) => fs.complete(synced.map(|()| Answer::Done(reply))),
            Err(e) => reply.error(errno(e)),
        });
    }

    pub(super) fn finish_write(
        &self,
        handle: HandleId,
        written: Result<fs::Written, fs::Errno>,
        reply: ReplyWrite,
    ) {
        match written {
            Ok(fs::Written::Done(changed)) => self.reply_written(Ok(changed), reply),
            Ok(fs::Written::Undone(failed)) => self
                .fs
                .complete(failed.map(|e| Answer::WriteFailed(reply, errno(e)))),
            Ok(fs::Written::NeedsSync(write)) => {
                let fs = Arc::clone(&self.fs);
                self.blocking
                    .sync(move || match fs.sync_write(handle, write) {
                        Ok(synced) => {
                            fs.complete(synced.map(|bytes| Answer::WriteOutcome { reply, bytes }))
                        }
                        Err(e) => reply.error(errno(e)),
                    });
            }
            Err(e) => reply.error(errno(e)),
        }
    }

    pub(super) fn reply_entry(
        &self,
        changed: Result<Changed<fs::KernelAttributes>, fs::Errno>,
        reply: ReplyEntry,
    ) {
        match changed {
            Ok(changed) => self.fs.complete(changed.map(|value| Answer::Entry {
                reply,
                timeout: self.timeout(),
                attr: file_attr(&value),
            })),
            Err(e) => reply.error(errno(e)),
        }
    }

    pub(super) fn reply_attributes(
        &self,
        changed: Result<Changed<fs::KernelAttributes>, fs::Errno>,
        reply: ReplyAttr,
    ) {
        match changed {
            Ok(changed) => self.fs.complete(changed.map(|value| Answer::Attributes {
                reply,
                timeout: self.timeout(),
                attr: file_attr(&value),
            })),
            Err(e) => reply.error(errno(e)),
        }
    }

    pub(super) fn reply_created(
        &self,
        changed: Result<Changed<(fs::KernelAttributes, HandleId)>, fs::Errno>,
        flags: u32,
        reply: ReplyCreate,
    ) {
        match changed {
            Ok(changed) => self
                .fs
                .complete(changed.map(|(value, handle)| Answer::Created {
                    reply,
                    timeout: self.timeout(),
                    attr: file_attr(&value),
                    handle,
                    flags: self.open_flags(handle, flags),
                })),
            Err(e) => reply.error(errno(e)),
        }
    }

    pub(super) fn reply_written(
        &self,
        changed: Result<Changed<u32>, fs::Errno>,
        reply: ReplyWrite,
    ) {
        match changed {
            Ok(changed) => self
                .fs
                .complete(changed.map(|bytes| Answer::WriteOutcome { reply, bytes })),
            Err(e) => reply.error(errno(e)),
        }
    }

    pub(super) fn reply_done(&self, changed: Result<Changed<()>, fs::Errno>, reply: ReplyEmpty) {
        match changed {
            Ok(changed) => self.fs.complete(changed.map(|()| Answer::Done(reply))),
            Err(e) => reply.error(errno(e)),
        }
    }
}

pub(super) fn reply_xattr(value: Result<Vec<u8>, fs::Errno>, size: u32, reply: ReplyXattr) {
    match value {
        Ok(value) if size == 0 => reply.size(value.len() as u32),
        Ok(value) if value.len() > size as usize => reply.error(Errno::ERANGE),
        Ok(value) => reply.data(&value),
        Err(e) => reply.error(errno(e)),
    }
}
