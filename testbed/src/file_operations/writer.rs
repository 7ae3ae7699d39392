//! A program outside the module that changes the tree at random, until its standard input ends.
//!
//! Its threads work in the same few directories, so that they meet. Many operations fail, and every error is allowed: the mount is
//! read-only or gone while roles change. It prints a line for each operation, which says how that ended.

use crate::cluster::package;
use crate::lab::{self, Lab};
use crate::mixed_access::{Access, MixedFile, PAGE_BYTES};
use crate::wait;
use anyhow::{Context as _, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rustix::fs::{AtFlags, CWD, FallocateFlags, OFlags, RenameFlags, XattrFlags};
use std::fs::{self, File, Permissions};
use std::io::{self, BufRead as _, BufReader, ErrorKind, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

/// The paths that are not replicated.
pub(super) const LOCAL_PATHS: [&str; 3] = ["f0", "d0/f0", "d1/f0"];

const THREADS: u64 = 2;
const DIRECTORIES: u64 = 3;
const FILES: u64 = 6;
const FILE_BYTES_MAX: u64 = 200_000;
/// A file is closed after this time, because a switchover waits for open files.
const OPEN_MAX: Duration = Duration::from_millis(700);
/// The rest after an error of the mount itself.
const REST: Duration = Duration::from_millis(1);
/// `cap_net_bind_service=ep`, as `setcap` stores it.
const CAPABILITY: [u8; 20] = [1, 0, 0, 2, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

const DONE: &str = "done";
const FULL: &str = "full";
const FAILED: &str = "failed";

/// Options of `testbed __operate-files`.
#[derive(Debug, clap::Args)]
pub struct Options {
    directory: PathBuf,
    seed: u64,
    /// Use up the bytes and the inodes of the disk again and again
    #[arg(long)]
    fill: bool,
}

/// How many operations have ended in each way.
#[derive(Default)]
struct Counts {
    done: AtomicU64,
    full: AtomicU64,
    all: AtomicU64,
}

/// The running program.
pub(super) struct Writer {
    child: Child,
    counts: Arc<Counts>,
    fills: bool,
}

impl Writer {
    pub(super) fn start(lab: &Lab, server: &str, seed: u64, fills: bool) -> anyhow::Result<Writer> {
        let testbed = lab::program("testbed")?.display().to_string();
        let mut child = lab
            .command(server, &[&testbed, "__operate-files"])?
            .arg(package::replicated_directory(lab))
            .arg(seed.to_string())
            .args(fills.then_some("--fill"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let lines = BufReader::new(child.stdout.take().context("no pipe")?).lines();
        let counts = Arc::new(Counts::default());
        let counting = Arc::clone(&counts);
        thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                counting
                    .done
                    .fetch_add((line == DONE).into(), Ordering::Relaxed);
                counting
                    .full
                    .fetch_add((line == FULL).into(), Ordering::Relaxed);
                counting.all.fetch_add(1, Ordering::Relaxed);
            }
        });
        Ok(Writer {
            child,
            counts,
            fills,
        })
    }

    /// Waits for so many more operations. They must succeed, unless the disk is being filled.
    pub(super) fn wait_operations(&self, count: u64, deadline: Duration) -> anyhow::Result<()> {
        let counter = if self.fills {
            &self.counts.all
        } else {
            &self.counts.done
        };
        let wanted = counter.load(Ordering::Relaxed) + count;
        Ok(wait::until("file operations", deadline, || {
            let now = counter.load(Ordering::Relaxed);
            (now >= wanted)
                .then_some(())
                .ok_or(format!("{now} of {wanted}"))
        })?)
    }

    /// Returns how many operations succeeded, and how many met a full disk.
    pub(super) fn stop(mut self, deadline: Duration) -> anyhow::Result<(u64, u64)> {
        drop(self.child.stdin.take());
        let ended = wait::end_of(&mut self.child, deadline)?;
        ensure!(
            ended.is_some_and(|status| status.success()),
            "the writer ended with {ended:?}"
        );
        let Counts { done, full, .. } = &*self.counts;
        Ok((done.load(Ordering::Relaxed), full.load(Ordering::Relaxed)))
    }
}

/// Changes the tree until standard input ends.
///
/// # Errors
/// Standard output is closed.
pub fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let input = thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    let work = |number: u64| -> io::Result<()> {
        let mut hand = Hand {
            options,
            random: StdRng::seed_from_u64(options.seed ^ number),
            open: None,
        };
        while !input.is_finished() {
            let word = match hand
                .operate()
                .map_err(|error| (error.kind(), error.raw_os_error()))
            {
                Ok(()) => DONE,
                Err((ErrorKind::StorageFull, _)) => FULL,
                Err((_, Some(libc::EROFS | libc::ENOTCONN | libc::EIO))) => {
                    hand.open = None;
                    thread::sleep(REST);
                    FAILED
                }
                Err(_) => FAILED,
            };
            writeln!(io::stdout(), "{word}")?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS)
            .map(|number| scope.spawn(move || work(number)))
            .collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().expect("a writer does not panic"))
    })?;
    Ok(ExitCode::SUCCESS)
}

/// One thread.
struct Hand<'a> {
    options: &'a Options,
    random: StdRng,
    /// Stays open whatever happens to its names. With the time at which it was opened.
    open: Option<(File, Instant)>,
}

impl Hand<'_> {
    fn operate(&mut self) -> io::Result<()> {
        self.open.take_if(|(_, since)| since.elapsed() > OPEN_MAX);
        let (file, other, object) = (self.file(), self.file(), self.object());
        let (from, to) = (self.directory(1), self.directory(1));
        match self.random.random_range(0..100) {
            0..20 => {
                self.open = Some((open(&file)?, Instant::now()));
                self.change_content(&other)
            }
            20..40 => self.change_content(&other),
            40..46 => fs::rename(file, other),
            46..53 => fs::hard_link(file, other),
            53..61 => fs::remove_file(file),
            61..67 => fs::create_dir(to),
            67..69 => fs::rename(from, to),
            69 => exchange(&from, &to),
            70 => exchange(&file, &other),
            71 => fs::remove_dir(from),
            72 if self.random.random_bool(0.2) => fs::remove_dir_all(from),
            72..74 => symlink("nowhere", file),
            74..76 => self.link_unnamed(&file),
            76..79 if self.options.fill => self.change_ballast(),
            _ => self.change_attributes(&object),
        }
    }

    fn directory(&mut self, depth_min: u64) -> PathBuf {
        let mut path = self.options.directory.clone();
        for _ in 0..self.random.random_range(depth_min..=2) {
            path.push(format!("d{}", self.random.random_range(0..DIRECTORIES)));
        }
        path
    }

    fn file(&mut self) -> PathBuf {
        let name = format!("f{}", self.random.random_range(0..FILES));
        self.directory(0).join(name)
    }

    fn object(&mut self) -> PathBuf {
        match self.random.random_bool(0.25) {
            true => self.directory(0),
            false => self.file(),
        }
    }

    fn change_content(&mut self, source: &Path) -> io::Result<()> {
        let (file, _) = self.open.as_ref().ok_or(ErrorKind::NotFound)?;
        let mut offset = self.random.random_range(0..FILE_BYTES_MAX);
        let length = self.random.random_range(1..FILE_BYTES_MAX / 8);
        let allocate = |mode| Ok(rustix::fs::fallocate(file, mode, offset, length)?);
        match self.random.random_range(0..15) {
            0..6 => file.write_all_at(&vec![self.random.random(); length as usize], offset),
            6..8 => file.set_len(offset),
            8 => allocate(FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE),
            9 => allocate(FallocateFlags::empty()),
            10 => file.sync_all(),
            11..14 => {
                let (file, offset) = (MixedFile::of(file)?, offset - offset % PAGE_BYTES as u64);
                let [write, read] = [(); 2].map(|()| Access::ALL[self.random.random_range(0..3)]);
                file.write(write, offset, self.random.random())?;
                file.read(read, offset).map(drop)
            }
            _ => {
                let source = File::open(source)?;
                rustix::fs::copy_file_range(
                    source,
                    None,
                    file,
                    Some(&mut offset),
                    length as usize,
                )?;
                Ok(())
            }
        }
    }

    fn change_attributes(&mut self, path: &Path) -> io::Result<()> {
        let set = |name: &str, value: &[u8]| {
            Ok(rustix::fs::lsetxattr(
                path,
                name,
                value,
                XattrFlags::empty(),
            )?)
        };
        let name = format!("trusted.{}", self.random.random_range(0..3));
        let number = self.random.random_range(0..3);
        match self.random.random_range(0..10) {
            0 => fs::set_permissions(
                path,
                Permissions::from_mode(self.random.random_range(0..0o10_000)),
            ),
            1 => lchown(path, Some(number), Some(self.random.random_range(0..3))),
            2 => File::open(path)?
                .set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(number.into())),
            3 | 4 => set("security.capability", &CAPABILITY),
            5 => set("system.posix_acl_access", &acl(number)),
            6 => set("system.posix_acl_default", &acl(number)),
            7 => Ok(rustix::fs::lremovexattr(path, name)?),
            _ => set(&name, &vec![number as u8; self.random.random_range(0..600)]),
        }
    }

    /// Makes a file without a name, and gives it one.
    fn link_unnamed(&mut self, name: &Path) -> io::Result<()> {
        let file = File::options()
            .write(true)
            .custom_flags(OFlags::TMPFILE.bits() as i32)
            .open(self.directory(0))?;
        file.write_all_at(b"unnamed", self.random.random_range(0..FILE_BYTES_MAX))?;
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        Ok(rustix::fs::linkat(
            CWD,
            path,
            CWD,
            name,
            AtFlags::SYMLINK_FOLLOW,
        )?)
    }

    /// Fills the disk with a directory that has bytes or inodes, or moves or removes that directory.
    fn change_ballast(&mut self) -> io::Result<()> {
        let [ballast, other] = [(); 2].map(|()| {
            let name = format!("ballast{}", self.random.random_range(0..2));
            self.options.directory.join(name)
        });
        match self.random.random_range(0..8) {
            0 => fs::remove_dir_all(ballast),
            1..4 => fs::rename(ballast, other),
            kind => {
                fs::create_dir_all(&ballast)?;
                let content = vec![1; if kind < 6 { 1 << 20 } else { 0 }];
                loop {
                    fs::write(
                        ballast.join(self.random.random::<u32>().to_string()),
                        &content,
                    )?;
                }
            }
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .custom_flags(libc::O_NOFOLLOW)
        .open(path)
}

fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    Ok(rustix::fs::renameat_with(
        CWD,
        one,
        CWD,
        other,
        RenameFlags::EXCHANGE,
    )?)
}

/// An access control list that lets this user read and write, as the kernel takes it.
fn acl(user: u32) -> Vec<u8> {
    const VERSION: u32 = 2;
    const NOBODY: u32 = u32::MAX;
    // The owner, one user, the group, the mask, and others.
    let entries: [(u16, u16, u32); 5] = [
        (1, 7, NOBODY),
        (2, 6, user),
        (4, 5, NOBODY),
        (16, 7, NOBODY),
        (32, 4, NOBODY),
    ];
    let mut bytes = VERSION.to_le_bytes().to_vec();
    for (tag, rights, id) in entries {
        bytes.extend(
            [
                &tag.to_le_bytes()[..],
                &rights.to_le_bytes(),
                &id.to_le_bytes(),
            ]
            .concat(),
        );
    }
    bytes
}
