//! What the guests show when a round fails or stalls.

use super::Guests;
use crate::{lab, wait};
use std::fs;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// Beside the directory of the labs, because the next lab empties that one.
const DIRECTORY: &str = "sidekick-guest-logs";
/// The name of a file, and the script that fills it. The output of `start_prim` is also the log of PostgreSQL.
const PARTS: [(&str, &str); 4] = [
    (
        "threads",
        "ps -eL -o pid,stat,etimes,wchan:24,comm; ip address; ip neighbour; ss -tanpi",
    ),
    ("journal", "journalctl --no-pager -o short-precise"),
    (
        "scripts",
        "find /var/lib/sidekick/modules/*/scripts -type f -name '*.ulog' -exec tail -v -n +1 {} +",
    ),
    (
        "state",
        "timeout 30 skcli module state; timeout 30 skcli cluster events -n 200",
    ),
];

/// Keeps the logs of all guests in files, and says where.
pub(super) fn keep(guests: &Guests, why: &str) {
    match write(guests) {
        Ok(directory) => eprintln!("{why}: the logs are in {}", directory.display()),
        Err(error) => eprintln!("{why}, and the logs cannot be kept: {error:#}"),
    }
}

fn write(guests: &Guests) -> anyhow::Result<PathBuf> {
    let top = lab::files::base().with_file_name(DIRECTORY);
    let directory = top.join(wait::unix_ms().to_string());
    fs::create_dir_all(&directory)?;
    guests.on_all(|guest| {
        let file = |part: &str| directory.join(format!("{}.{part}", guest.name()));
        let console = fs::read(guest.file("console"));
        fs::write(file("console"), console.unwrap_or_default())?;
        for (part, script) in PARTS {
            match guest.exec(script) {
                Ok((_, output)) => fs::write(file(part), output)?,
                // Each further question would take as long.
                Err(error) => return Ok(fs::write(file(part), format!("{error:#}\n"))?),
            }
        }
        Ok(())
    })?;
    Ok(directory)
}

/// Runs a round. If that takes longer than `usual`, the logs are kept at once, while the threads show what they wait for, and again when
/// it has passed.
pub(super) fn when_late<T>(
    guests: &Guests,
    usual: Duration,
    round: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let (running, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        let watch = scope.spawn(move || {
            let is_late = ended.recv_timeout(usual) == Err(RecvTimeoutError::Timeout);
            if is_late {
                let why = format!("this round takes more than {} s", usual.as_secs());
                keep(guests, &why);
            }
            is_late
        });
        let outcome = {
            let _running = running;
            round()
        };
        if watch.join().expect("keeping logs does not panic") && outcome.is_ok() {
            keep(guests, "the slow round has passed");
        }
        outcome
    })
}
