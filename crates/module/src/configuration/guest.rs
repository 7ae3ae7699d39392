//! `<guest>`: a virtual machine of libvirt.

use std::time::Duration;

use serde::Serialize;

use super::reading::Reading;
use super::{AckMode, Replication};
use crate::error::ConfigError;
use crate::xml::Element;

const NAME_BYTES_MAX: usize = 200;
/// A switchover has 15 minutes in all.
const MOVE_TIMEOUT_MAX: Duration = Duration::from_secs(840);

/// `<guest>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Guest {
    /// The name of the domain.
    pub name: String,
    /// How a planned change of roles moves it.
    pub method: MoveMethod,
    /// A move that takes longer is cancelled.
    pub move_timeout: Duration,
    /// A guest that has not shut down after this time is powered off.
    pub stop_timeout: Duration,
}

/// `move` of `<guest>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum MoveMethod {
    /// Its memory is copied while it runs.
    Live,
    /// It pauses while its memory passes through a file in the mirror.
    Save,
    /// It shuts down and boots.
    Restart,
}

impl Guest {
    pub(super) fn read(
        element: &Element,
        rfs: &Replication,
        reading: &Reading,
    ) -> Result<Guest, ConfigError> {
        reading.attributes(element, &["name", "move", "movetimeout", "stoptimeout"])?;
        reading.childless(element)?;
        let name = reading.needed(element, "name")?;
        if !Guest::is_name(&name.text) {
            return Err(name.wrong("the name of a libvirt domain, which is not a number"));
        }
        if rfs.directories.is_empty() {
            return Err(
                name.wrong("a guest whose disks are in a <replicated> directory of this module")
            );
        }
        // The arriving QEMU reads the standby's copy, which must have applied each flush, and whose mount must last.
        let may_migrate =
            rfs.ack == AckMode::Disk && !rfs.tuning.gathers_writes && !rfs.has_nested();
        let method = match reading
            .value(element, "move")?
            .map(|it| it.word(&["live", "save", "restart"]))
            .transpose()?
        {
            Some("restart") => MoveMethod::Restart,
            Some("live") | None if may_migrate => MoveMethod::Live,
            _ => MoveMethod::Save,
        };
        let move_timeout = match reading.value(element, "movetimeout")? {
            Some(value) if value.duration("s")? > MOVE_TIMEOUT_MAX => {
                return Err(value.wrong(format!("at most {} s", MOVE_TIMEOUT_MAX.as_secs())));
            }
            Some(value) => value.duration("s")?,
            None => Duration::from_secs(600),
        };
        let stop_timeout = reading
            .value(element, "stoptimeout")?
            .map_or(Ok(Duration::from_secs(120)), |it| it.duration_or_zero("s"))?;
        Ok(Guest {
            name: name.text.clone(),
            method,
            move_timeout,
            stop_timeout,
        })
    }

    /// Whether a module can name a guest so. `virsh` would take a number for the ID of another one.
    #[must_use]
    pub fn is_name(text: &str) -> bool {
        (1..=NAME_BYTES_MAX).contains(&text.len())
            && text.trim() == text
            && text.parse::<i64>().is_err()
            && !text.starts_with(['-', '.'])
            && !text.contains(|it: char| it == '/' || it.is_control())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn method(rfs: &str, guest: &str) -> Option<MoveMethod> {
        let text = format!(
            "<safe><service mode='mirror'><rfs {rfs}><replicated dir='/srv/a'/></rfs><guest {guest}/></service></safe>"
        );
        Some(crate::Configuration::parse(&text).ok()?.0.guest?.method)
    }

    #[test]
    fn a_guest_migrates_only_where_the_standby_applies_each_flush() {
        assert_eq!(
            method("cache='writebehind'", "name='Windows 11'"),
            Some(MoveMethod::Live)
        );
        for rfs in ["async='second'", "async='semisync'", "cache='writeback'"] {
            assert_eq!(method(rfs, "name='a' move='live'"), Some(MoveMethod::Save));
        }
        for guest in [
            "",
            "name='7'",
            "name='../a'",
            "name='--all'",
            "name='a' movetimeout='900'",
        ] {
            assert_eq!(method("", guest), None, "{guest}");
        }
    }
}
