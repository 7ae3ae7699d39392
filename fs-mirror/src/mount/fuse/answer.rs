//! Answers that wait for the other copy.

use std::time::Duration;

use fuser::{
    Errno, FileAttr, FileHandle, FopenFlags, Generation, ReplyAttr, ReplyCopyFileRange,
    ReplyCreate, ReplyEmpty, ReplyEntry, ReplyIoctl, ReplyWrite,
};

use crate::fs::HandleId;
use crate::fs::shipping::{Completion, Verdict};

/// The answer to a request that changed something, ready to be sent. A request whose answer is dropped gets EIO.
#[derive(Debug)]
pub enum Answer {
    /// Nothing but success.
    Done(ReplyEmpty),
    /// The same for an `ioctl`.
    Controlled(ReplyIoctl),
    /// Bytes written.
    WriteOutcome {
        /// The request.
        reply: ReplyWrite,
        /// The number of bytes.
        bytes: u32,
    },
    /// Bytes copied from one file to another.
    Copied {
        /// The request.
        reply: ReplyCopyFileRange,
        /// The number of bytes.
        bytes: u32,
    },
    /// A write that failed here after it was sent to the secondary.
    WriteFailed(ReplyWrite, Errno),
    /// An object and how long the kernel may believe it.
    Entry {
        /// The request.
        reply: ReplyEntry,
        /// The time for which the kernel may believe them.
        timeout: Duration,
        /// The object.
        attr: FileAttr,
    },
    /// New attributes and how long the kernel may believe them.
    Attributes {
        /// The request.
        reply: ReplyAttr,
        /// The time for which the kernel may believe them.
        timeout: Duration,
        /// The attributes.
        attr: FileAttr,
    },
    /// A new file, open.
    Created {
        /// The request.
        reply: ReplyCreate,
        /// The time for which the kernel may believe the attributes.
        timeout: Duration,
        /// The file.
        attr: FileAttr,
        /// Its handle.
        handle: HandleId,
        /// The kernel's treatment of the open file.
        flags: FopenFlags,
    },
}

impl Completion for Answer {
    fn finish(self, verdict: Verdict) {
        match verdict {
            Verdict::Acknowledged => self.succeed(),
            Verdict::Fenced => self.fail(),
        }
    }
}

impl Answer {
    fn succeed(self) {
        match self {
            Answer::Done(reply) => reply.ok(),
            Answer::Controlled(reply) => reply.ioctl(0, &[]),
            Answer::WriteOutcome { reply, bytes } => reply.written(bytes),
            Answer::Copied { reply, bytes } => reply.copied(bytes.into()),
            Answer::WriteFailed(reply, errno) => reply.error(errno),
            Answer::Entry {
                reply,
                timeout,
                attr,
            } => reply.entry(&timeout, &attr, Generation(0)),
            Answer::Attributes {
                reply,
                timeout,
                attr,
            } => reply.attr(&timeout, &attr),
            Answer::Created {
                reply,
                timeout,
                attr,
                handle,
                flags,
            } => {
                reply.created(&timeout, &attr, Generation(0), FileHandle(handle.0), flags);
            }
        }
    }

    fn fail(self) {
        match self {
            Answer::Done(reply) => reply.error(Errno::EIO),
            Answer::Controlled(reply) => reply.error(Errno::EIO),
            Answer::WriteOutcome { reply, .. } | Answer::WriteFailed(reply, _) => {
                reply.error(Errno::EIO)
            }
            Answer::Copied { reply, .. } => reply.error(Errno::EIO),
            Answer::Entry { reply, .. } => reply.error(Errno::EIO),
            Answer::Attributes { reply, .. } => reply.error(Errno::EIO),
            Answer::Created { reply, .. } => reply.error(Errno::EIO),
        }
    }
}
