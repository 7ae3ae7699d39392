//! `skconsole --support`: one support file for `skcli support`, with the rights of its caller and without a port.

use std::fs;
use std::io::{Cursor, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use api::console::v1::update::Change;
use api::console::v1::{Overview, Setup, SetupRequest, WatchRequest};
use module::Package;
use serde_json::Value;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::archive::{self, readable};
use super::collect::Source;
use super::contents::Contents;
use super::learn;
use super::scrub::Scrubber;
use crate::daemon::{Daemon, answer};

/// A daemon that is silent for so long counts as down.
const DAEMON_DEADLINE: Duration = Duration::from_secs(10);
/// Each has at most a megabyte.
const HISTORY_FILES_MAX: usize = 2;

/// Returns the archive, and what is missing in it.
pub(crate) async fn make(
    root: &Path,
    socket: PathBuf,
    hides_names: bool,
) -> anyhow::Result<(Vec<u8>, Vec<String>)> {
    let daemon = Daemon::at(socket);
    let seen = tokio::time::timeout(DAEMON_DEADLINE, look(&daemon)).await;
    let (setup, overview) = match seen.unwrap_or_else(|_| Err(anyhow!("it does not respond"))) {
        Ok(seen) => seen,
        Err(error) if hides_names => {
            bail!(
                "only the daemon knows which names to hide, and it did not report them: {error:#}"
            )
        }
        Err(error) => return from_disk(&root.join("var/lib/sidekick"), &error),
    };
    let wanted = Contents::of(&overview);
    let source = Source::new(daemon, Arc::new(setup), None, Arc::new(overview));
    let making = tokio::task::spawn_blocking(move || archive::make(&source, wanted, hides_names));
    let (file, contents) = making.await??;
    Ok((file, contents.missing))
}

async fn look(daemon: &Daemon) -> anyhow::Result<(Setup, Overview)> {
    let mut setups = answer(daemon.access().watch_setup(SetupRequest {})).await?;
    let setup = setups.message().await?.context("it is stopping")?;
    let mut updates = answer(daemon.observer().watch(WatchRequest {})).await?;
    loop {
        let update = updates.message().await?.context("it is stopping")?;
        if let Some(Change::Overview(overview)) = update.change {
            ensure!(!overview.members.is_empty(), "it is not in a cluster");
            return Ok((setup, overview));
        }
    }
}

/// What the daemon has left on this server: its log, and the history without the logins.
fn from_disk(state: &Path, absence: &anyhow::Error) -> anyhow::Result<(Vec<u8>, Vec<String>)> {
    let mut scrubber = Scrubber::default();
    for path in files_in(&state.join("packages"))? {
        let package = fs::read(path).ok();
        if let Some(package) = package.and_then(|bytes| Package::read(&bytes).ok()) {
            learn::package(&mut scrubber, &package);
        }
    }
    let mut missing = vec![format!(
        "the overview, the modules and the other servers, because the daemon did not report them: {absence:#}"
    )];
    let log = ["older.log", "newer.log"]
        .map(|name| fs::read(state.join("daemon-log").join(name)).unwrap_or_default())
        .concat();
    let log = readable(&mut scrubber, &String::from_utf8_lossy(&log));
    let history = history(&state.join("history")).map(|mut events| {
        scrubber.json(&mut events);
        format!("{events:#}\n")
    });
    let mut files = Vec::new();
    if log.is_empty() {
        missing.push("daemon.log: the daemon left no log".to_owned());
    } else {
        files.push(("daemon.log", log));
    }
    match history {
        Ok(text) => files.push(("history.json", text)),
        Err(error) => missing.push(format!("history.json: {error:#}")),
    }
    let present = files.iter().map(|(name, _)| format!("{name}\n"));
    let absent = missing.iter().map(|line| format!("missing: {line}\n"));
    let list: String = present.chain(absent).collect();
    files.push(("contents.txt", readable(&mut scrubber, &list)));
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, text) in files {
        archive.start_file(name, SimpleFileOptions::default())?;
        archive.write_all(text.as_bytes())?;
    }
    Ok((archive.finish()?.into_inner(), missing))
}

/// The newest event first. A damaged line is skipped.
fn history(directory: &Path) -> anyhow::Result<Value> {
    let mut files = files_in(directory)?;
    files.retain(|path| {
        let name = path.file_name().unwrap_or_default();
        name.to_string_lossy().starts_with("changes-")
    });
    let mut events = Vec::new();
    for path in files.iter().rev().take(HISTORY_FILES_MAX) {
        let bytes = fs::read(path)?;
        let lines = bytes.rsplit(|byte| *byte == b'\n');
        let lines = lines.filter_map(|line| serde_json::from_slice::<Value>(line).ok());
        events.extend(lines.filter_map(|line| line.get("event").cloned()));
    }
    Ok(Value::Array(events))
}

/// Sorted by name.
fn files_in(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries =
        fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))?;
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.sort();
    Ok(files)
}
