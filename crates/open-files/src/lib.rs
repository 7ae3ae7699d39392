//! The files that a process has open or mapped, from `/proc`. Nothing here touches those files, which may be on a share that hangs.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::OFlags;
use rustix::io::Errno;

/// An open file, socket or pipe of a process.
pub struct Descriptor {
    process: u32,
    /// 1 is the standard output, for example.
    pub number: u32,
    /// As the process sees it. Only that of a file is absolute.
    pub target: PathBuf,
}

/// How a descriptor was opened.
pub struct Opening {
    /// The ID of the mount through which it was opened.
    pub mount: u64,
    /// It was opened for writing.
    pub is_writable: bool,
    /// Each write goes to the end of the file.
    pub is_appending: bool,
}

/// A file in the memory of a process.
pub struct Mapping<'a> {
    /// As the process sees it.
    pub path: &'a Path,
    /// The major and the minor number.
    pub device: (u32, u32),
    /// The process can write to the file through it, even after closing the descriptor.
    pub is_written: bool,
}

/// All descriptors of `process`, or none if it has ended.
pub fn descriptors(process: u32) -> io::Result<Vec<Descriptor>> {
    let mut all = Vec::new();
    for entry in if_present(fs::read_dir(format!("/proc/{process}/fd")))?
        .into_iter()
        .flatten()
    {
        let Some(entry) = if_present(entry)? else {
            break;
        };
        let number = entry
            .file_name()
            .to_str()
            .and_then(|name| name.parse().ok());
        if let Some((number, target)) = number.zip(target_of(entry.path())?) {
            all.push(Descriptor {
                process,
                number,
                target,
            });
        }
    }
    Ok(all)
}

impl Descriptor {
    /// The link that leads to its file, in whichever mount namespace.
    pub fn link(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", self.process, self.number).into()
    }

    /// The inode, if it is a socket.
    pub fn socket(&self) -> Option<u64> {
        let name = self.target.to_str()?;
        name.strip_prefix("socket:[")?
            .strip_suffix(']')?
            .parse()
            .ok()
    }

    /// `None` if it was closed meanwhile.
    pub fn opening(&self) -> io::Result<Option<Opening>> {
        opening(self.process, self.number)
    }
}

/// [`Descriptor::opening`] for a descriptor whose number is known.
pub fn opening(process: u32, number: u32) -> io::Result<Option<Opening>> {
    let info =
        if_present(fs::read(format!("/proc/{process}/fdinfo/{number}")))?.unwrap_or_default();
    let info = String::from_utf8_lossy(&info);
    let field = |name, radix| {
        let value = info.lines().find_map(|line| line.strip_prefix(name))?;
        u64::from_str_radix(value.trim(), radix).ok()
    };
    let fields = field("mnt_id:", 10).zip(field("flags:", 8));
    // The lowest two bits are the access mode.
    Ok(fields.map(|(mount, flags)| Opening {
        mount,
        is_writable: flags & 0b11 != 0,
        is_appending: flags & u64::from(OFlags::APPEND.bits()) != 0,
    }))
}

/// The files in the text of `/proc/PID/maps`.
pub fn mappings(text: &str) -> impl Iterator<Item = Mapping<'_>> {
    // Addresses, rights, offset, device, inode, path.
    text.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        let (rights, (major, minor)) = (fields.nth(1)?, fields.nth(1)?.split_once(':')?);
        let number = |hex| u32::from_str_radix(hex, 16).ok();
        Some(Mapping {
            path: Path::new(&line[line.find('/')?..]),
            device: (number(major)?, number(minor)?),
            is_written: rights == "rw-s",
        })
    })
}

/// `None` when the process or its descriptor is gone, or the kernel denies even root access to it, which no retry would change.
pub fn if_present<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read.as_ref().err().and_then(Errno::from_io_error) {
        Some(Errno::NOENT | Errno::SRCH | Errno::INVAL | Errno::ACCESS | Errno::PERM) => Ok(None),
        _ => read.map(Some),
    }
}

/// The target of a link in `/proc`. `None` also for a path that is too long, with which any user could otherwise block every module.
pub fn target_of(link: impl AsRef<Path>) -> io::Result<Option<PathBuf>> {
    match fs::read_link(link) {
        Err(error) if Errno::from_io_error(&error) == Some(Errno::NAMETOOLONG) => Ok(None),
        target => if_present(target),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_and_sockets_of_a_process_are_found() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let _sockets = std::os::unix::net::UnixStream::pair().unwrap();
        let _reading = fs::File::open(file.path()).unwrap();
        let all = descriptors(std::process::id()).unwrap();
        let of_file = all
            .iter()
            .filter(|open| open.target == file.path().canonicalize().unwrap());
        let modes = of_file.map(|open| open.opening().unwrap().unwrap().is_writable);
        assert_eq!(Vec::from_iter(modes), [true, false]);
        assert!(all.iter().filter_map(Descriptor::socket).count() >= 2);
        assert!(descriptors(u32::MAX).unwrap().is_empty());
    }
}
