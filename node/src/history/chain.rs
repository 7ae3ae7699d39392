//! Files of JSON lines in which each line has the hash of the one before. A file is named by the number of its first line.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use api::console::v1::Event;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

const FILE_BYTES_MAX: usize = 1_000_000;

#[derive(Serialize, Deserialize)]
pub(super) struct Line {
    previous: String,
    pub(super) cluster: String,
    pub(super) event: Event,
}

/// The files of one chain. The oldest one goes when there are too many.
#[derive(Clone, Copy)]
pub(super) struct Series {
    pub(super) name: &'static str,
    pub(super) files_max: usize,
}

impl Series {
    fn path(self, directory: &Path, first: u64) -> PathBuf {
        directory.join(format!("{}-{first:012}.jsonl", self.name))
    }

    /// The number of each file, oldest first.
    fn files(self, directory: &Path) -> io::Result<Vec<u64>> {
        let number = |name: &str| {
            name.strip_prefix(self.name)?
                .strip_prefix('-')?
                .strip_suffix(".jsonl")?
                .parse::<u64>()
                .ok()
        };
        let mut files = Vec::new();
        for entry in store::unless_missing(fs::read_dir(directory))?
            .into_iter()
            .flatten()
        {
            files.extend(entry?.file_name().to_str().and_then(number));
        }
        files.sort_unstable();
        Ok(files)
    }

    /// Hands the lines with numbers below `before` to `wants_more`, newest first. Returns the first damage on the way.
    pub(super) fn read_back(
        self,
        directory: &Path,
        before: u64,
        wants_more: &mut dyn FnMut(Line) -> bool,
    ) -> io::Result<Option<String>> {
        let (mut expected, mut damage) = (None, None);
        for first in self
            .files(directory)?
            .into_iter()
            .rev()
            .filter(|first| *first <= before)
        {
            let path = self.path(directory, first);
            let content = store::unless_missing(fs::read(&path))?.unwrap_or_default();
            for (index, bytes) in whole_lines(&content).into_iter().enumerate().rev() {
                let line = serde_json::from_slice::<Line>(bytes).ok();
                if line.is_none()
                    || expected.is_some_and(|expected: String| expected != hash(bytes))
                {
                    damage.get_or_insert_with(|| {
                        format!(
                            "line {} of {} was changed, or lines after it are missing",
                            index + 1,
                            path.display()
                        )
                    });
                }
                expected = line.as_ref().map(|line| line.previous.clone());
                if line.is_some_and(|line| line.event.line < before && !wants_more(line)) {
                    return Ok(damage);
                }
            }
        }
        Ok(damage)
    }
}

/// The writing end of a series. It keeps no file open.
pub(super) struct Chain {
    directory: PathBuf,
    series: Series,
    /// The number of the newest file, and its length.
    file: Option<(u64, usize)>,
    last_hash: String,
    last: Option<Line>,
}

impl Chain {
    /// Cuts off a line that was not written to its end.
    pub(super) fn open(directory: &Path, series: Series) -> io::Result<Chain> {
        let mut chain = Chain {
            directory: directory.to_owned(),
            series,
            file: None,
            last_hash: String::new(),
            last: None,
        };
        for first in series.files(directory)?.into_iter().rev() {
            let path = series.path(directory, first);
            let content = fs::read(&path)?;
            let lines = whole_lines(&content);
            let Some(last) = lines.last() else {
                fs::remove_file(&path)?;
                continue;
            };
            if chain.file.is_none() {
                let length = lines.iter().map(|line| line.len() + 1).sum();
                if length < content.len() {
                    File::options()
                        .write(true)
                        .open(&path)?
                        .set_len(length as u64)?;
                }
                (chain.file, chain.last_hash) = (Some((first, length)), hash(last));
            }
            chain.last = lines
                .iter()
                .rev()
                .find_map(|line| serde_json::from_slice(line).ok());
            if chain.last.is_some() {
                break;
            }
        }
        Ok(chain)
    }

    /// The newest line that can be read.
    pub(super) fn last(&self) -> Option<&Line> {
        self.last.as_ref()
    }

    pub(super) fn last_number(&self) -> u64 {
        let named = self.file.map_or(0, |(first, _)| first);
        self.last().map_or(0, |last| last.event.line).max(named)
    }

    pub(super) fn append(&mut self, cluster: &str, event: Event) -> io::Result<()> {
        let line = Line {
            previous: self.last_hash.clone(),
            cluster: cluster.to_owned(),
            event,
        };
        let mut bytes = serde_json::to_vec(&line)?;
        let its_hash = hash(&bytes);
        bytes.push(b'\n');
        let (first, length) = match self.file {
            Some((first, length)) if length + bytes.len() <= FILE_BYTES_MAX => (first, length),
            Some(_) | None => {
                self.end_file()?;
                (line.event.line, 0)
            }
        };
        let path = self.series.path(&self.directory, first);
        File::options()
            .append(true)
            .create(length == 0)
            .open(path)?
            .write_all(&bytes)?;
        (self.file, self.last_hash, self.last) =
            (Some((first, length + bytes.len())), its_hash, Some(line));
        Ok(())
    }

    /// Syncs the newest file, so that a power cut can tear the end of the chain alone, and makes room for another one.
    fn end_file(&self) -> io::Result<()> {
        let path = |first: &u64| self.series.path(&self.directory, *first);
        let files = self.series.files(&self.directory)?;
        if let Some(newest) = files.last() {
            File::open(path(newest))?.sync_data()?;
        }
        files
            .iter()
            .rev()
            .skip(self.series.files_max - 1)
            .map(path)
            .try_for_each(fs::remove_file)
    }
}

/// The lines that have their line feed, without it.
fn whole_lines(content: &[u8]) -> Vec<&[u8]> {
    let mut lines: Vec<&[u8]> = content.split(|byte| *byte == b'\n').collect();
    lines.pop();
    lines
}

fn hash(line: &[u8]) -> String {
    hex::encode(digest(&SHA256, line))
}
