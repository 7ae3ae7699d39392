//! The output file of one run of a script, and its limit.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::SystemTime;

use chrono::{DateTime, Utc};

use super::times;

const PREFIX: &str = "userlog_";
const SUFFIX: &str = ".ulog";
/// Stands before the number of a run that began in the same second as another one. No name of a script has it, and it sorts behind the dot.
const AGAIN: char = '~';
/// The number of output files that are kept for a module, newest first.
const FILES_MAX: usize = 100;
/// Together the files that are kept hold no more than this many full ones.
const FULL_FILES_MAX: u64 = 20;
/// How many runs of one script within one second get names of their own.
const SAME_SECOND_MAX: u32 = 1000;

/// The file to which a script and the processes that it started append.
#[derive(Debug)]
pub(super) struct ScriptLog {
    file: File,
    path: PathBuf,
    bytes_max: u64,
}

impl ScriptLog {
    /// Creates `userlog_<date>T<time>_<script>.ulog`, with the time in UTC.
    pub(super) fn create(directory: &Path, script: &str, bytes_max: u64) -> io::Result<ScriptLog> {
        store::reserve::make_room(directory);
        fs::create_dir_all(directory)?;
        let time = utc(SystemTime::now());
        for number in 1..=SAME_SECOND_MAX {
            let again = if number > 1 {
                format!("{AGAIN}{number}")
            } else {
                String::new()
            };
            let path = directory.join(format!("{PREFIX}{time}_{script}{again}{SUFFIX}"));
            // With append, every writer in any process writes at the current end, even after the file was cut.
            let opened = OpenOptions::new()
                .read(true)
                .append(true)
                .create_new(true)
                .mode(0o600)
                .open(&path);
            match opened {
                Ok(file) => {
                    return Ok(ScriptLog {
                        file,
                        path,
                        bytes_max,
                    });
                }
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::ErrorKind::AlreadyExists.into())
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn stdio(&self) -> io::Result<Stdio> {
        if self.bytes_max == 0 {
            return Ok(Stdio::null());
        }
        self.file.try_clone().map(Stdio::from)
    }

    pub(super) fn write_line(&self, text: &str, at: SystemTime) -> io::Result<()> {
        (&self.file).write_all(format!("{text}\n").as_bytes())?;
        self.file.set_modified(at)
    }

    /// Cuts a file that is over its limit: keeps the first half, with the beginning, and the newest quarter, with the latest events. Lines
    /// written at that very moment may be lost. True when the file was cut.
    pub(super) fn cut_to_limit(&self) -> io::Result<bool> {
        let length = self.file.metadata()?.len();
        if length <= self.bytes_max {
            return Ok(false);
        }
        let head = self.bytes_max / 2;
        let mut tail = vec![0; usize::try_from(self.bytes_max / 4).unwrap_or(0)];
        let tail_at = length - tail.len() as u64;
        self.file.read_exact_at(&mut tail, tail_at)?;
        self.file.set_len(head)?;
        times::cut(&self.path, head);
        let cut = format!("\n[sidekick: {} bytes cut here]\n", tail_at - head);
        let mut file = &self.file;
        file.write_all(&[cut.as_bytes(), &tail].concat())?;
        Ok(true)
    }
}

/// Removes the oldest output files in `directory` to make room for one more of at most `bytes_max`. The newest file of each script stays,
/// because the application may still write to it, however often a checker reports meanwhile. Its length is marked.
pub(super) fn prune(directory: &Path, bytes_max: u64) -> io::Result<()> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    let mut files: Vec<(String, u64)> = entries
        .filter_map(Result::ok)
        .filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            script_of(&name)?;
            Some((name, entry.metadata().ok()?.len()))
        })
        .collect();
    // The names begin with the time, so they sort by it.
    files.sort_unstable_by(|one, other| other.cmp(one));
    let mut scripts = BTreeSet::new();
    let mut bytes = bytes_max;
    for (index, (name, length)) in files.iter().enumerate() {
        bytes = bytes.saturating_add(*length);
        let has_place = index + 1 < FILES_MAX
            && (bytes_max == 0 || bytes <= bytes_max.saturating_mul(FULL_FILES_MAX));
        let is_newest = scripts.insert(script_of(name));
        if is_newest && *length > 0 {
            times::mark(&directory.join(name), *length);
        }
        if has_place || is_newest {
            continue;
        }
        store::unless_missing(std::fs::remove_file(directory.join(name)))?;
    }
    Ok(())
}

/// The script whose output a file has; `None`: it is no output file.
fn script_of(file: &str) -> Option<&str> {
    let name = file.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
    let (_time, script) = name.split_once('_')?;
    Some(
        script
            .split_once(AGAIN)
            .map_or(script, |(script, _)| script),
    )
}

/// `2026-11-24T07:30:05` as `20261124T073005`, which is a good file name.
fn utc(time: SystemTime) -> String {
    DateTime::<Utc>::from(time)
        .format("%Y%m%dT%H%M%S")
        .to_string()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn dates() {
        let at = |seconds| utc(UNIX_EPOCH + Duration::from_secs(seconds));
        assert_eq!(at(0), "19700101T000000");
        assert_eq!(at(951_827_696), "20000229T123456");
        assert_eq!(at(1_709_251_199), "20240229T235959");
        assert_eq!(at(1_735_689_599), "20241231T235959");
        assert_eq!(at(4_107_542_400), "21000301T000000");
    }

    #[test]
    fn over_the_limit_beginning_and_end_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let log = ScriptLog::create(directory.path(), "start_prim", 1000).unwrap();
        let mut file = &log.file;
        file.write_all(b"first line\n").unwrap();
        for number in 0..10_000 {
            writeln!(file, "line {number}").unwrap();
            if number % 777 == 0 {
                log.cut_to_limit().unwrap();
            }
        }
        log.cut_to_limit().unwrap();
        let text = fs::read_to_string(log.path()).unwrap();
        assert!(text.len() < 1000, "{}", text.len());
        assert!(text.starts_with("first line\nline 0\n"), "{text}");
        assert!(text.ends_with("line 9999\n"), "{text}");
        assert!(text.contains("bytes cut here"), "{text}");
    }

    #[test]
    fn runs_within_one_second_get_files_of_their_own_and_old_ones_go() {
        let directory = tempfile::tempdir().unwrap();
        let paths: Vec<PathBuf> = (0..FILES_MAX + 2)
            .map(|_| ScriptLog::create(directory.path(), "s", 10).unwrap().path)
            .collect();
        fs::write(directory.path().join("other"), "").unwrap();
        let left = || paths.iter().filter(|path| path.exists()).count();
        prune(directory.path(), 10).unwrap();
        assert_eq!(left(), FILES_MAX - 1, "room for one more");
        for path in paths.iter().filter(|path| path.exists()) {
            fs::write(path, "0123456789").unwrap();
        }
        prune(directory.path(), 10).unwrap();
        assert_eq!(left() as u64, FULL_FILES_MAX - 1, "room for a full one");
        assert!(directory.path().join("other").exists());
    }

    /// Goal: a checker that reports again and again does not delete what the application has said since its start.
    #[test]
    fn regression_the_newest_output_of_each_script_stays() {
        let directory = tempfile::tempdir().unwrap();
        let write = |day: usize, script: &str| {
            let name = format!("{PREFIX}2026{day:04}T000000_{script}{SUFFIX}");
            let path = directory.path().join(name);
            fs::write(&path, "0123456789").unwrap();
            path
        };
        let (former, newest) = (write(1, "start_prim"), write(2, "start_prim"));
        for day in 0..FILES_MAX {
            write(100 + day, "sidekick");
        }
        prune(directory.path(), 10).unwrap();
        assert!(newest.exists());
        assert!(!former.exists());
    }
}
