//! Direct, buffered and mapped access to one file, for the loads of the campaigns. Each kind takes another path through the caches above
//! and below the mount, and every kind of read must see every kind of write.
#![expect(unsafe_code, reason = "a shared mapping has no safe interface")]

use anyhow::ensure;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::fs::{Advice, MemfdFlags, fadvise, memfd_create};
use rustix::mm::{MapFlags, ProtFlags, madvise, mmap, munmap};
use std::ffi::c_void;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Not a multiple of the kinds of access, so that consecutive stamps give each slot every kind.
pub(crate) const SLOTS: u64 = 32;
pub(crate) const PAGE_BYTES: usize = 4096;
const FILE_BYTES: u64 = slot_offset(SLOTS);

/// The slots lie far apart and beyond the head of the file, where the mirror reads its copy directly.
pub(crate) const fn slot_offset(slot: u64) -> u64 {
    (1 << 20) + slot * (128 << 10)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Direct,
    Buffered,
    Mapped,
}

impl Access {
    pub(crate) const ALL: [Access; 3] = [Access::Direct, Access::Buffered, Access::Mapped];
}

#[repr(align(4096))]
struct Page([u8; PAGE_BYTES]);

/// One file, open in all three ways.
#[derive(Debug)]
pub(crate) struct MixedFile {
    buffered: File,
    direct: File,
    mapping: usize,
    /// The kernel copies between this file and the mapping, so a failed page fault is an error instead of `SIGBUS`.
    scratch: File,
}

impl MixedFile {
    /// Creates the file if it is missing. A slot that was never written has the stamp 0.
    pub(crate) fn open(path: &Path) -> io::Result<MixedFile> {
        let mut options = File::options();
        let file = options.read(true).write(true).create(true).open(path)?;
        if file.metadata()?.len() < FILE_BYTES {
            file.set_len(FILE_BYTES)?;
            file.sync_all()?;
        }
        MixedFile::of(&file)
    }

    /// `file` is open for reading and writing.
    pub(crate) fn of(file: &File) -> io::Result<MixedFile> {
        let direct = File::options()
            .read(true)
            .write(true)
            .custom_flags(libc::O_DIRECT)
            .open(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
        let (buffered, scratch) = (
            file.try_clone()?,
            memfd_create("page", MemfdFlags::CLOEXEC)?,
        );
        let (length, rights) = (FILE_BYTES as usize, ProtFlags::READ | ProtFlags::WRITE);
        // SAFETY: the kernel chooses a free address.
        let mapping = unsafe {
            mmap(
                std::ptr::null_mut(),
                length,
                rights,
                MapFlags::SHARED,
                file,
                0,
            )
        }?;
        Ok(MixedFile {
            buffered,
            direct,
            mapping: mapping.expose_provenance(),
            scratch: scratch.into(),
        })
    }

    /// Fills the page at `offset` with `stamp`.
    pub(crate) fn write(&self, access: Access, offset: u64, stamp: u64) -> io::Result<()> {
        let bytes = stamp.to_le_bytes();
        let page = Page(std::array::from_fn(|index| bytes[index % bytes.len()]));
        match access {
            Access::Direct => self.direct.write_all_at(&page.0, offset),
            Access::Buffered => self.buffered.write_all_at(&page.0, offset),
            Access::Mapped => {
                self.scratch.write_all_at(&page.0, 0)?;
                let (scratch, address) = (self.scratch.as_raw_fd(), self.address(offset));
                // SAFETY: the page lies within the mapping, to which no reference exists.
                copied(unsafe { libc::pread(scratch, address, PAGE_BYTES, 0) })
            }
        }
    }

    /// The stamp of the page at `offset`, or `None` if the page has parts of several.
    pub(crate) fn read(&self, access: Access, offset: u64) -> io::Result<Option<u64>> {
        let mut page = Page([0; PAGE_BYTES]);
        match access {
            Access::Direct => self.direct.read_exact_at(&mut page.0, offset)?,
            Access::Buffered => self.buffered.read_exact_at(&mut page.0, offset)?,
            Access::Mapped => {
                let (scratch, address) = (self.scratch.as_raw_fd(), self.address(offset));
                // SAFETY: as in `write`.
                copied(unsafe { libc::pwrite(scratch, address, PAGE_BYTES, 0) })?;
                self.scratch.read_exact_at(&mut page.0, 0)?;
            }
        }
        let (stamps, _) = page.0.as_chunks();
        let is_uniform = stamps.iter().all(|it| *it == stamps[0]);
        Ok(is_uniform.then(|| u64::from_le_bytes(stamps[0])))
    }

    /// Reads the page in every way, starting with `first`. Describes a read that returns none of the `expected` stamps.
    pub(crate) fn find_stale(
        &self,
        first: Access,
        offset: u64,
        expected: &[u64],
    ) -> io::Result<Option<String>> {
        for access in std::iter::once(first).chain(Access::ALL) {
            let found = self.read(access, offset)?;
            if !found.is_some_and(|it| expected.contains(&it)) {
                return Ok(Some(format!(
                    "a read ({access:?}) at byte {offset} returns the stamp {found:?} instead of {expected:?}"
                )));
            }
        }
        Ok(None)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.buffered.sync_data()
    }

    /// Frees the clean pages above the mount, so that the next reads reach the copy.
    pub(crate) fn evict(&self) -> io::Result<()> {
        // SAFETY: a shared mapping keeps its content.
        unsafe {
            madvise(
                self.address(0),
                FILE_BYTES as usize,
                rustix::mm::Advice::LinuxDontNeed,
            )
        }?;
        Ok(fadvise(&self.buffered, 0, None, Advice::DontNeed)?)
    }

    fn address(&self, offset: u64) -> *mut c_void {
        assert!(offset + PAGE_BYTES as u64 <= FILE_BYTES);
        std::ptr::with_exposed_provenance_mut(self.mapping + offset as usize)
    }
}

impl Drop for MixedFile {
    fn drop(&mut self) {
        // SAFETY: no reference to the mapping exists.
        unsafe { munmap(self.address(0), FILE_BYTES as usize) }.expect("the mapping exists");
    }
}

fn copied(result: isize) -> io::Result<()> {
    match usize::try_from(result) {
        Ok(PAGE_BYTES) => Ok(()),
        Ok(_) => Err(io::ErrorKind::UnexpectedEof.into()),
        Err(_) => Err(io::Error::last_os_error()),
    }
}

/// Options of `testbed __mix-access`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Must not exist.
    file: PathBuf,
    operations: u64,
    seed: u64,
}

/// Writes, syncs, evicts and reads at random.
///
/// # Errors
/// A read does not return the last write.
pub fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let (file, mut random) = (
        MixedFile::open(&options.file)?,
        StdRng::seed_from_u64(options.seed),
    );
    let mut model = [0; SLOTS as usize];
    for number in 1..=options.operations {
        let slot = random.random_range(0..SLOTS);
        let (offset, stamp) = (slot_offset(slot), &mut model[slot as usize]);
        let access = *Access::ALL.choose(&mut random).expect("not empty");
        match random.random_range(0..40) {
            0 => file.sync()?,
            1 => file.evict()?,
            2..20 => {
                file.write(access, offset, number)?;
                *stamp = number;
            }
            _ => {
                let found = file.read(access, offset)?;
                ensure!(
                    found == Some(*stamp),
                    "operation {number}: a read ({access:?}) at byte {offset} returns the stamp {found:?} instead of {stamp}"
                );
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}
