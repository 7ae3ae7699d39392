//! Serves reads: asynchronously where they bypass the page cache of the copy, and otherwise in a thread that waits for the disk.

use std::cell::RefCell;
use std::os::fd::AsFd as _;
use std::sync::Arc;

use fuser::ReplyData;

use super::blocking::BlockingRequests;
use super::convert::errno;
use super::{Answer, Frontend};
use crate::aligned::AlignedBuffer;
use crate::async_reads::ReadRequest;
use crate::copy::StartedCall;
use crate::fs::direct_reads::DirectFile;
use crate::fs::{Errno, Fs, HandleId};

thread_local! {
    /// Grows to the largest read of its thread.
    static READ_BUFFER: RefCell<AlignedBuffer> = RefCell::default();
}

struct Read {
    fs: Arc<Fs<Answer>>,
    handle: HandleId,
    offset: u64,
    size: usize,
    /// The kernel keeps the result in its page cache.
    is_cached: bool,
    direct: Option<DirectFile>,
    reply: ReplyData,
}

pub(super) struct AsyncRead {
    read: Read,
    file: DirectFile,
    call: StartedCall,
    fallback: Arc<BlockingRequests>,
}

impl Frontend {
    pub(super) fn read_and_reply(
        &self,
        handle: HandleId,
        offset: u64,
        size: usize,
        is_cached: bool,
        reply: ReplyData,
    ) {
        let direct = self
            .fs
            .direct_file_for(handle, offset, size as u64, is_cached);
        let mut read = Read {
            fs: Arc::clone(&self.fs),
            handle,
            offset,
            size,
            is_cached,
            direct: direct.clone(),
            reply,
        };
        if let Some(file) = direct
            && let Some(_thread) = self.blocking.reserve_for_submission()
            && let Some(call) = self.fs.start_async_read()
        {
            let request = AsyncRead {
                read,
                file: file.clone(),
                call,
                fallback: Arc::clone(&self.blocking),
            };
            match self.async_reads.submit(file.as_fd(), offset, size, request) {
                Ok(()) => return,
                Err(request) => read = request.read,
            }
        }
        self.blocking.read(|| read.run());
    }
}

impl Read {
    fn run(self) {
        READ_BUFFER.with_borrow_mut(|buffer| {
            if buffer.len() < self.size {
                *buffer = AlignedBuffer::new(self.size);
            }
            match self.fill(&mut buffer[..self.size]) {
                Ok(length) => self.reply.data(&buffer[..length]),
                Err(e) => self.reply.error(errno(e)),
            }
        });
    }

    fn fill(&self, buffer: &mut [u8]) -> Result<usize, Errno> {
        if let Some(file) = &self.direct
            && let Some(length) = self.fs.read_directly(file, self.offset, buffer)?
        {
            return Ok(length);
        }
        match self.is_cached {
            true => self.fs.load_pages(self.handle, self.offset, buffer),
            false => self.fs.read(self.handle, self.offset, buffer),
        }
    }
}

impl ReadRequest for AsyncRead {
    fn complete(self, data: Option<&[u8]>) {
        let read = self.read;
        match (read.fs.finish_async_read(&self.file, self.call), data) {
            (Ok(true), Some(data)) => read.reply.data(data),
            (Ok(_), _) => self.fallback.read_in_pool(|| read.run()),
            (Err(e), _) => read.reply.error(errno(e)),
        }
    }
}
