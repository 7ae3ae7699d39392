//! The history of this server on its disk: events and logins as JSON lines. Every function may block.
//!
//! Changes, logins and refused logins each have a chain of files with its own limit, so that no flood of one pushes out another.
//! The lines of all three are numbered together.

mod chain;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use api::console::v1::{Event, HistoryReply, HistoryRequest};

use chain::{Chain, Series};

/// The kind of a login.
pub const LOGGED_IN: &str = "logged_in";
/// The kind of a refused login.
pub const LOGIN_REFUSED: &str = "login_refused";

const CHANGES: Series = Series {
    name: "changes",
    files_max: 48,
};
const LOGINS: Series = Series {
    name: "logins",
    files_max: 8,
};
const REFUSED: Series = Series {
    name: "refused",
    files_max: 8,
};
const EVENTS_DEFAULT: usize = 100;
const EVENTS_MAX: usize = 1000;

/// The writing end. After an error it must be opened anew, which cuts off a torn line.
pub struct History {
    changes: Chain,
    logins: Chain,
    refused: Chain,
}

impl History {
    /// Finds the ends of the chains in `directory`, which it makes if need be.
    ///
    /// # Errors
    /// The disk fails.
    pub fn open(directory: &Path) -> io::Result<History> {
        if !directory.is_dir() {
            DirBuilder::new().mode(0o700).create(directory)?;
        }
        Ok(History {
            changes: Chain::open(directory, CHANGES)?,
            logins: Chain::open(directory, LOGINS)?,
            refused: Chain::open(directory, REFUSED)?,
        })
    }

    /// The number of the last event of `cluster` that is written; 0 for a new cluster.
    pub fn last_event(&self, cluster: &str) -> u64 {
        let last = self.changes.last().filter(|last| last.cluster == cluster);
        last.map_or(0, |last| last.event.id)
    }

    /// The number after which the events of `cluster` are still to be written. `time_of` gives the time of an event that the cluster state has.
    /// A server that has given up its log (R21) has written events that the state does not have, under numbers that it has.
    ///
    /// # Errors
    /// The disk fails.
    pub fn written(
        &self,
        directory: &Path,
        cluster: &str,
        time_of: impl Fn(u64) -> Option<u64>,
    ) -> io::Result<u64> {
        let mut written = self.last_event(cluster);
        let last = self.changes.last().filter(|_| written > 0);
        if last.is_none_or(|last| time_of(written) == Some(last.event.at_unix_ms)) {
            return Ok(written);
        }
        CHANGES.read_back(directory, u64::MAX, &mut |line| {
            let is_shared = time_of(line.event.id) == Some(line.event.at_unix_ms);
            if is_shared && line.cluster == cluster {
                written = line.event.id;
            }
            !is_shared && line.cluster == cluster
        })?;
        Ok(written)
    }

    /// Adds a line, which is not durable on return. `cluster` is empty while this server has none.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub fn append(&mut self, cluster: &str, mut event: Event) -> io::Result<()> {
        let last_event = self.last_event(cluster);
        if last_event > 0 && event.id > last_event + 1 && event.kind != GAP {
            self.append(cluster, gap(last_event, &event))?;
        }
        let ends = [&self.changes, &self.logins, &self.refused].map(Chain::last_number);
        event.line = ends.into_iter().fold(0, u64::max).saturating_add(1);
        let chain = match event.kind.as_str() {
            LOGGED_IN if event.id == 0 => &mut self.logins,
            LOGIN_REFUSED if event.id == 0 => &mut self.refused,
            _ => &mut self.changes,
        };
        chain.append(cluster, event)
    }
}

const GAP: &str = "history_gap";

/// Stands for the events between `last_event` and `next`.
fn gap(last_event: u64, next: &Event) -> Event {
    let count = next.id - last_event - 1;
    Event {
        id: next.id - 1,
        at_unix_ms: next.at_unix_ms,
        kind: GAP.to_owned(),
        fields: [("count".to_owned(), count.to_string())].into(),
        text: format!("events that this server could not write in time: {count}"),
        ..Event::default()
    }
}

/// The newest lines of `cluster` that `request` selects. Somebody may append meanwhile.
///
/// # Errors
/// The disk fails.
pub fn read(directory: &Path, cluster: &str, request: &HistoryRequest) -> io::Result<HistoryReply> {
    let limit = match request.limit {
        0 => EVENTS_DEFAULT,
        limit => EVENTS_MAX.min(limit as usize),
    };
    let before = if request.before == 0 {
        u64::MAX
    } else {
        request.before
    };
    let mut reply = HistoryReply::default();
    let refused = (!request.without_refused_logins).then_some(REFUSED);
    for series in [CHANGES, LOGINS].into_iter().chain(refused) {
        let enough = reply.events.len() + limit;
        let damage = series.read_back(directory, before, &mut |line| {
            if (line.cluster == cluster || line.cluster.is_empty()) && selects(request, &line.event)
            {
                reply.events.push(line.event);
            }
            reply.events.len() < enough
        })?;
        if reply.damage.is_empty() {
            reply.damage = damage.unwrap_or_default();
        }
    }
    reply.events.sort_by_key(|event| Reverse(event.line));
    reply.events.truncate(limit);
    Ok(reply)
}

fn selects(request: &HistoryRequest, event: &Event) -> bool {
    (request.module.is_empty() || request.module == event.module)
        && (request.kind.is_empty() || request.kind == event.kind)
        && event.author.contains(&request.author)
}
