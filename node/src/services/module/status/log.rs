//! `skcli module log`: the output of the module's scripts on this server.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use api::v1::{LogLine, LogRequest};
use futures_util::Stream;
use futures_util::stream::BoxStream;
use tonic::Status;

use crate::daemon::Daemon;
use crate::services::rpc::disk_threads::STATE;
use crate::services::rpc::lookup::{require_member, require_module};
use crate::services::rpc::refusal::Refusal;
use crate::shell::scripts::LineTimes;

/// Lines sent when the caller gives no number.
const LINES_DEFAULT: usize = 100;
const LINES_MAX: usize = 10_000;
/// The daemon's own lines, where others have the name of their script.
const NOTES: &str = "sidekick";
/// How often new lines are looked for while the caller follows.
const LOOK_EVERY: Duration = Duration::from_millis(300);
/// Bytes read of one file at a time, so that a script that floods its log does not fill the memory.
const READ_BYTES_MAX: u64 = 1 << 20;
pub(crate) const NO_LOG: &str = "there is no log to show";

/// The log of a module on this server.
pub(crate) async fn here(
    daemon: &Daemon,
    request: LogRequest,
) -> Result<BoxStream<'static, Result<LogLine, Status>>, Refusal> {
    let member = require_member(daemon, NO_LOG)?;
    let record = require_module(&member, NO_LOG, &request.module).await?;
    let dir = member.paths.scripts(&record.name);
    let newest = usize::try_from(request.newest).unwrap_or(usize::MAX);
    // Note the positions before reading, so that a line written meanwhile is sent twice rather than never.
    let (following, lines) = STATE
        .run(NO_LOG, move || {
            Ok((Following::from_now(&dir), lines(&dir, newest)?))
        })
        .await?;
    Ok(if request.follow {
        Box::pin(follow(following, lines))
    } else {
        Box::pin(futures_util::stream::iter(lines.into_iter().map(Ok)))
    })
}

/// The newest lines of the scripts' output below `dir`, oldest first.
///
/// # Errors
/// The files cannot be read.
pub(crate) fn lines(dir: &Path, newest: usize) -> io::Result<Vec<LogLine>> {
    let newest = if newest == 0 {
        LINES_DEFAULT
    } else {
        newest.min(LINES_MAX)
    };
    newest_of(files(dir)?, newest)
}

/// Merges the lines of the files by their times. A file that was deleted after it was listed has none.
fn newest_of(files: Vec<PathBuf>, newest: usize) -> io::Result<Vec<LogLine>> {
    let mut files: Vec<_> = files
        .into_iter()
        .filter_map(|file| Some((LineTimes::of(&file).ok()?, file)))
        .collect();
    files.sort_by_key(|(times, _)| times.last);
    let mut lines: Vec<Timed> = Vec::new();
    for (times, file) in files.iter().rev() {
        if lines.len() == newest && lines.first().is_some_and(|(at, _)| *at >= times.last) {
            break;
        }
        let content = match fs::read(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            read => read?,
        };
        lines.splice(..0, lines_of(file, times, 0, &content));
        lines.sort_by_key(|(at, _)| *at);
        lines.drain(..lines.len().saturating_sub(newest));
    }
    Ok(lines.into_iter().map(|(_, line)| line).collect())
}

/// The newest lines that the daemon itself wrote below `dir`, oldest first.
///
/// # Errors
/// The files cannot be read.
pub(crate) fn notes(dir: &Path, newest: usize) -> io::Result<Vec<LogLine>> {
    let mut files = files(dir)?;
    files.retain(|file| script_of(file) == NOTES);
    newest_of(files, newest)
}

/// Sends `first`, then every new line, until the caller goes away.
pub(crate) fn follow(
    following: Following,
    first: Vec<LogLine>,
) -> impl Stream<Item = Result<LogLine, Status>> + Send {
    let state = (following, first.into_iter());
    futures_util::stream::try_unfold(state, |(mut following, mut batch)| async move {
        loop {
            if let Some(line) = batch.next() {
                return Ok::<_, Status>(Some((line, (following, batch))));
            }
            tokio::time::sleep(LOOK_EVERY).await;
            let looked = STATE.run("the log cannot be followed", move || {
                let lines = following.take_new()?;
                Ok((following, lines))
            });
            let (back, lines) = looked.await?;
            following = back;
            batch = lines.into_iter();
        }
    })
}

/// The position up to which each file was sent.
pub(crate) struct Following {
    dir: PathBuf,
    sent: BTreeMap<PathBuf, u64>,
}

impl Following {
    /// Follows from here on: lines that are already written are not sent.
    pub(super) fn from_now(dir: &Path) -> Following {
        let files = files(dir).unwrap_or_default();
        let sent = files.into_iter().map(|path| {
            let length = fs::metadata(&path).map_or(0, |status| status.len());
            (path, length)
        });
        Following {
            sent: sent.collect(),
            dir: dir.to_owned(),
        }
    }

    /// The whole lines that were written since the last call.
    fn take_new(&mut self) -> io::Result<Vec<LogLine>> {
        let mut lines = Vec::new();
        for path in files(&self.dir)? {
            let from = self.sent.entry(path.clone()).or_insert(0);
            let mut file = match File::open(&path) {
                Ok(file) => file,
                // The file was deleted after it was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            let length = file.metadata()?.len();
            if length < *from {
                // The file was cut to its size limit, and new lines follow from its beginning.
                *from = 0;
            }
            file.seek(SeekFrom::Start(*from))?;
            let mut content = Vec::new();
            file.take(READ_BYTES_MAX).read_to_end(&mut content)?;
            let is_flooded = content.len() as u64 == READ_BYTES_MAX;
            let whole = match content.iter().rposition(|byte| *byte == b'\n') {
                Some(last) => last + 1,
                None if is_flooded => content.len(),
                None => 0,
            };
            if whole > 0
                && let Ok(times) = LineTimes::of(&path)
            {
                lines.extend(lines_of(&path, &times, *from, &content[..whole]));
            }
            *from += whole as u64;
        }
        lines.sort_by_key(|(at, _)| *at);
        Ok(lines.into_iter().map(|(_, line)| line).collect())
    }
}

/// The scripts' output files, oldest first: their names begin with the time.
fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files: Vec<PathBuf> = match fs::read_dir(dir) {
        Ok(entries) => entries
            .map(|entry| entry.map(|entry| entry.path()))
            .collect::<io::Result<_>>()?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(error),
    };
    files.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "ulog")
    });
    files.sort();
    Ok(files)
}

/// A line with its exact time.
type Timed = (SystemTime, LogLine);

/// The lines of `content`, which stands at `offset` in its file.
fn lines_of(file: &Path, times: &LineTimes, mut offset: u64, content: &[u8]) -> Vec<Timed> {
    let script = script_of(file);
    let line = |bytes: &[u8]| {
        let at = times.at(offset);
        offset += bytes.len() as u64;
        let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
        let text = String::from_utf8_lossy(bytes);
        let (level, text) = match text.split_once(": ") {
            Some((level @ ("warning" | "error"), rest)) if script == NOTES => (level, rest),
            Some(_) | None => ("info", text.as_ref()),
        };
        let line = LogLine {
            at_unix_ms: u64::try_from(since.as_millis()).unwrap_or(u64::MAX),
            level: level.to_owned(),
            text: text.trim_end_matches(['\r', '\n']).to_owned(),
            script: script.clone(),
        };
        (at, line)
    };
    content
        .split_inclusive(|byte| *byte == b'\n')
        .map(line)
        .collect()
}

/// `userlog_2026-01-31T120000_start_prim.ulog` is of `start_prim`, and `..._start_prim~2.ulog` as well.
fn script_of(file: &Path) -> String {
    let file = file.file_name().unwrap_or_default().to_string_lossy();
    let stem = file.split('~').next().unwrap_or(&file);
    let stem = stem.strip_suffix(".ulog").unwrap_or(stem);
    stem.splitn(3, '_').nth(2).unwrap_or(stem).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    fn texts(lines: Vec<LogLine>) -> Vec<String> {
        lines
            .into_iter()
            .map(|line| format!("{}: {}", line.script, line.text))
            .collect()
    }

    /// Goal: a follower gets every whole line once, from files that grow, appear and are cut.
    #[test]
    fn whole_lines_are_sent_once() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let first = dir.path().join("userlog_2026-01-31T120000_start_prim.ulog");
        fs::write(&first, "one\ntwo\n")?;
        assert_eq!(
            texts(lines(dir.path(), 1)?),
            ["start_prim: two"],
            "the newest"
        );
        let mut following = Following::from_now(dir.path());
        assert_eq!(texts(following.take_new()?), Vec::<String>::new());
        let mut file = fs::OpenOptions::new().append(true).open(&first)?;
        file.write_all(b"three\nfo")?;
        assert_eq!(texts(following.take_new()?), ["start_prim: three"]);
        file.write_all(b"ur\n")?;
        let second = dir.path().join("userlog_2026-01-31T120001_stop_prim.ulog");
        fs::write(second, "five\n")?;
        assert_eq!(
            texts(following.take_new()?),
            ["start_prim: four", "stop_prim: five"]
        );
        fs::write(&first, "six\n")?;
        assert_eq!(texts(following.take_new()?), ["start_prim: six"]);
        Ok(())
    }
}
