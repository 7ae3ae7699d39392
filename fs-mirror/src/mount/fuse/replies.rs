//! Turns the result of a request into its answer.

use fuser::{Errno, ReplyCreate, ReplyEmpty, ReplyEntry, ReplyWrite, ReplyXattr};

use super::convert::{errno, file_attr};
use super::{Answer, Frontend};
use crate::fs::{self, Changed, HandleId};

impl Frontend {
    pub(super) fn reply_entry(
        &self,
        changed: Result<Changed<fs::KernelAttributes>, fs::Errno>,
        reply: ReplyEntry,
    ) {
        match changed {
            Ok(Changed { ticket, value }) => {
                let (timeout, attr) = (self.timeout, file_attr(&value));
                self.fs.complete(
                    ticket,
                    Answer::Entry {
                        reply,
                        timeout,
                        attr,
                    },
                );
            }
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
            Ok(Changed {
                ticket,
                value: (attributes, handle),
            }) => {
                let (timeout, attr, flags) =
                    (self.timeout, file_attr(&attributes), self.open_flags(flags));
                self.fs.complete(
                    ticket,
                    Answer::Created {
                        reply,
                        timeout,
                        attr,
                        handle,
                        flags,
                    },
                );
            }
            Err(e) => reply.error(errno(e)),
        }
    }

    pub(super) fn reply_written(
        &self,
        changed: Result<Changed<u32>, fs::Errno>,
        reply: ReplyWrite,
    ) {
        match changed {
            Ok(Changed {
                ticket,
                value: bytes,
            }) => self
                .fs
                .complete(ticket, Answer::WriteOutcome { reply, bytes }),
            Err(e) => reply.error(errno(e)),
        }
    }

    pub(super) fn reply_done(&self, changed: Result<Changed<()>, fs::Errno>, reply: ReplyEmpty) {
        match changed {
            Ok(Changed { ticket, value: () }) => self.fs.complete(ticket, Answer::Done(reply)),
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
