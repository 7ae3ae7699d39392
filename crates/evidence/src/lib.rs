//! The facts in the `author` and `evidence` of an event, as types.
//!
//! The log and the history store both as text, and servers of different releases read each other's events. So the phrases in this file are a
//! stored format: no other code may write or search for them, and none may be reworded. Other text in an event decides nothing.

pub mod notes;
pub mod outage;
#[cfg(test)]
mod tests;

use std::fmt;

const COMMAND: &str = "command";
const SCRIPT: &str = "command of a script";
const STOPPED_LAST: &str = "the module is stopped everywhere, and its primary has ended";
const MODIFIED: &str = "only its copy was modified while the module was stopped";
const BOOT: &str = "boot=";
const RULE: &str = "a failover rule forbids this server to lead: ";
const FAILURE: &str = "a failure on the primary: ";
const ORDERLY: &str = "application stopped, drained, unmounted";
const ABRUPT: &str = "nothing of the module runs here any more";
const ERRAND: &str = "; errand ";
const LAST_HEARD: &str = "; last on LAN ";
const AT_CONSOLE: &str = ", console, ";

/// Why a module was started, stopped or moved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// An operator has asked for it.
    Command,
    /// A script of the module has. The author is that script.
    Script,
    /// The secondary has waited for its primary to stop.
    StoppedLast,
    /// The server is promoted instead of the last primary, because its copy was modified while the module was stopped.
    Modified,
    /// The `boot` attribute of the module, with the text that follows `boot=`.
    Boot(String),
    /// This failover rule forbids the server to be primary.
    Rule(String),
    /// A rule, a script or `maxloop` has moved the role after this failure.
    Failure(String),
    /// Anything else, or nothing.
    Other(String),
}

impl Cause {
    /// The evidence of [`Cause::Command`].
    pub const COMMAND: &str = COMMAND;
    /// The evidence of [`Cause::Script`].
    pub const SCRIPT: &str = SCRIPT;

    /// True when the role has moved in an orderly way, but because of a failure.
    #[must_use]
    pub fn is_unplanned(&self) -> bool {
        matches!(self, Cause::Rule(_) | Cause::Failure(_))
    }

    fn read(text: &str) -> Cause {
        let after = |prefix| text.strip_prefix(prefix).map(str::to_owned);
        match text {
            COMMAND => Cause::Command,
            SCRIPT => Cause::Script,
            STOPPED_LAST => Cause::StoppedLast,
            MODIFIED => Cause::Modified,
            _ => (after(BOOT).map(Cause::Boot))
                .or_else(|| after(RULE).map(Cause::Rule))
                .or_else(|| after(FAILURE).map(Cause::Failure))
                .unwrap_or_else(|| Cause::Other(text.to_owned())),
        }
    }
}

impl Default for Cause {
    fn default() -> Cause {
        Cause::Other(String::new())
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Command => f.write_str(COMMAND),
            Cause::Script => f.write_str(SCRIPT),
            Cause::StoppedLast => f.write_str(STOPPED_LAST),
            Cause::Modified => f.write_str(MODIFIED),
            Cause::Boot(setting) => write!(f, "{BOOT}{setting}"),
            Cause::Rule(rule) => write!(f, "{RULE}{rule}"),
            Cause::Failure(failure) => write!(f, "{FAILURE}{failure}"),
            Cause::Other(text) => f.write_str(text),
        }
    }
}

/// How a primary has stopped before it gave up its role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shutdown {
    /// It stopped the application and unmounted, in this many milliseconds if that is known.
    Orderly(Option<u64>),
    /// In any other way.
    Abrupt,
}

impl Shutdown {
    /// Also returns the text before it.
    fn read(text: &str) -> Option<(&str, Shutdown)> {
        if let Some(before) = text.strip_suffix(ABRUPT) {
            return Some((before, Shutdown::Abrupt));
        }
        let (before, after) = text.rsplit_once(ORDERLY)?;
        let stop_ms = match after {
            "" => None,
            _ => Some(
                after
                    .strip_prefix(" in ")?
                    .strip_suffix(" ms")?
                    .parse()
                    .ok()?,
            ),
        };
        Some((before, Shutdown::Orderly(stop_ms)))
    }
}

impl fmt::Display for Shutdown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Shutdown::Orderly(Some(stop_ms)) => write!(f, "{ORDERLY} in {stop_ms} ms"),
            Shutdown::Orderly(None) => f.write_str(ORDERLY),
            Shutdown::Abrupt => f.write_str(ABRUPT),
        }
    }
}

/// The evidence of an event about a module. `Display` gives the stored text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Evidence {
    /// Why it happened.
    pub cause: Cause,
    /// Present when a primary gives up its role.
    pub shutdown: Option<Shutdown>,
    /// The hexadecimal number by which a repeated request for a switchover is recognized.
    pub errand: Option<String>,
}

impl Evidence {
    /// Reads the stored text of any release.
    #[must_use]
    pub fn read(stored: &str) -> Evidence {
        let (text, errand) = split_errand(stored);
        let (cause, shutdown) = match Shutdown::read(text) {
            Some((before, shutdown)) => {
                (before.strip_suffix("; ").unwrap_or(before), Some(shutdown))
            }
            None => (text, None),
        };
        Evidence {
            cause: Cause::read(cause),
            shutdown,
            errand: errand.map(str::to_owned),
        }
    }

    /// How long the former primary took to stop, if it did so in an orderly way.
    #[must_use]
    pub fn stop_ms(&self) -> Option<u64> {
        match self.shutdown? {
            Shutdown::Orderly(stop_ms) => stop_ms,
            Shutdown::Abrupt => None,
        }
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause.fmt(f)?;
        match self.shutdown {
            Some(shutdown) if self.cause == Cause::default() => shutdown.fmt(f)?,
            Some(shutdown) => write!(f, "; {shutdown}")?,
            None => {}
        }
        self.errand
            .iter()
            .try_for_each(|errand| write!(f, "{ERRAND}{errand}"))
    }
}

/// The stored evidence without the part that only daemons read.
#[must_use]
pub fn for_people(stored: &str) -> &str {
    split_errand(stored).0
}

fn split_errand(stored: &str) -> (&str, Option<&str>) {
    match stored.rsplit_once(ERRAND) {
        Some((text, errand)) if errand.bytes().all(|digit| digit.is_ascii_hexdigit()) => {
            (text, Some(errand))
        }
        Some(_) | None => (stored, None),
    }
}

/// Who has stopped a module on one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoppedBy {
    /// An operator or a script.
    Request,
    /// The daemon, after the primary in a stop on all servers.
    LastOfAll,
    /// The daemon, because of the `boot` attribute.
    Boot,
    /// The daemon, because the application has failed too often. Only this stop is an outage.
    Failure,
}

impl StoppedBy {
    /// Reads the event of a stop. The cause counts first, because an operator may choose any name.
    #[must_use]
    pub fn read(author: &str, evidence: &str) -> StoppedBy {
        match Evidence::read(evidence).cause {
            Cause::StoppedLast => StoppedBy::LastOfAll,
            Cause::Boot(_) => StoppedBy::Boot,
            Cause::Command | Cause::Script | Cause::Modified => StoppedBy::Request,
            Cause::Rule(_) | Cause::Failure(_) | Cause::Other(_) => {
                match author.starts_with("server ") {
                    true => StoppedBy::Failure,
                    false => StoppedBy::Request,
                }
            }
        }
    }
}

/// When a voter last heard a server on one LAN. `Display` gives what the evidence of a declaration ends with, once for each LAN.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LastHeard {
    /// From 1.
    pub lan: usize,
    /// It is stored in tenths.
    pub seconds_ago: f64,
}

impl LastHeard {
    /// The least age in the evidence of a declaration. A voter that has started since the loss has none.
    fn age_ms(evidence: &str) -> Option<u64> {
        let ages = evidence.split(LAST_HEARD).skip(1).filter_map(|lan| {
            let (seconds, tenths) = lan.split(' ').nth(1)?.split_once('.')?;
            format!("{seconds}{tenths}00").parse().ok()
        });
        ages.min()
    }
}

impl fmt::Display for LastHeard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{LAST_HEARD}{} {:.1} s ago", self.lan, self.seconds_ago)
    }
}

/// The author of a change that `user` has made in the console, from `address`.
#[must_use]
pub fn author_at_console(user: &str, address: impl fmt::Display) -> String {
    format!("{user}{AT_CONSOLE}{address}")
}

/// The user of such an author.
#[must_use]
pub fn user_at_console(author: &str) -> Option<&str> {
    author.rsplit_once(AT_CONSOLE).map(|(user, _)| user)
}
