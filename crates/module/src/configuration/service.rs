//! `<service>`: behaviour of the module as a whole.

use super::Schedule;
use super::reading::Reading;
use crate::error::ConfigError;
use crate::xml::Element;
use serde::Serialize;
use std::time::Duration;

/// Restarts of an application that died, when the file does not say.
const RESTARTS_MAX: u64 = 3;
/// The time within which restarts are counted, when the file does not say.
const RESTARTS_WITHIN: Duration = Duration::from_secs(24 * 3600);

/// Kind of module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// One primary, one secondary, replicated directories.
    Mirror,
    /// The application runs on all servers, which share the clients of one address.
    Farm,
    /// The application runs on one server or more, without replication and without an address.
    Light,
}

impl Mode {
    /// The value of `mode`.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Mode::Mirror => "mirror",
            Mode::Farm => "farm",
            Mode::Light => "light",
        }
    }
}

/// What a boot of the machine does to the module on that server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Boot {
    /// It runs if it ran, or should have run, before.
    AsBefore,
    /// It starts, even if somebody had stopped it.
    Started,
    /// It stays stopped until somebody starts it.
    Stopped,
}

/// `<service>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Service {
    /// `boot`.
    pub boot: Boot,
    /// `boot_delay`: how long after a boot the module starts.
    pub boot_delay: Duration,
    /// The secondary takes over by itself.
    pub failover: bool,
    /// `defaultprim`: the server that leads whenever its copy is in sync; `None`: the role stays where it is.
    pub default_primary: Option<String>,
    /// `defaultprim="lastprim"`: a server that stopped or was lost as the primary leads again when its copy is in sync.
    pub last_primary_returns: bool,
    /// `exclusive`: a server runs at most one of the mirrors that name this group.
    pub exclusive: Option<String>,
    /// `automatic_reboot`: the action `stopstart` reboots the server.
    pub reboots: bool,
    /// `maxloop`: how often an application that died is started again within `restarts_within`.
    pub restarts_max: u64,
    /// `loop_interval`; zero: restarts are not counted.
    pub restarts_within: Duration,
    /// `retry`: beyond that limit the application is still restarted, and the module stays started.
    pub retries: bool,
    /// `drillat`: when a mirror runs a drill.
    pub drill_at: Option<Schedule>,
}

const ATTRIBUTES: &[&str] = &[
    "mode",
    "boot",
    "boot_delay",
    "failover",
    "defaultprim",
    "maxloop",
    "loop_interval",
    "automatic_reboot",
    "exclusive",
    "drillat",
    "retry",
];

impl Service {
    /// Reads the attributes; the sections within are read by the caller.
    pub(super) fn read(
        element: &Element,
        reading: &mut Reading,
    ) -> Result<(Mode, Service), ConfigError> {
        reading.attributes(element, ATTRIBUTES)?;
        let mode = read_mode(element, reading)?;
        let (boot, boot_delay) = read_boot(element, reading)?;
        let failover = match reading.value(element, "failover")? {
            Some(failover) => failover.on_off()?,
            None => true,
        };
        let mut default_primary = read_default_primary(element, reading)?;
        let last_primary_returns = default_primary.take_if(|name| name == "lastprim").is_some();
        let (restarts_max, restarts_within) = read_loop(element, reading)?;
        let retries = match reading.value(element, "retry")? {
            Some(retry) => retry.on_off()?,
            None => reading.value(element, "maxloop")?.is_none(),
        };
        let reboots = reading.value(element, "automatic_reboot")?;
        let reboots = reboots.map_or(Ok(false), |reboots| reboots.on_off())?;
        let exclusive = reading
            .value(element, "exclusive")?
            .map(|group| group.text.to_string());
        let drill_at = Schedule::read(element, reading, "drillat")?;
        if drill_at.is_some() && mode != Mode::Mirror {
            reading.notice(
                element.at,
                "drillat has no effect, because only a mirror has a standby".to_owned(),
            );
        }
        let service = Service {
            drill_at,
            exclusive: exclusive.filter(|group| mode == Mode::Mirror && !group.is_empty()),
            boot,
            boot_delay,
            failover,
            default_primary,
            last_primary_returns,
            reboots,
            restarts_max,
            restarts_within,
            retries,
        };
        Ok((mode, service))
    }
}

fn read_mode(element: &Element, reading: &Reading) -> Result<Mode, ConfigError> {
    let mode = reading.needed(element, "mode")?;
    match mode.word(&["mirror", "farm", "light"])? {
        "farm" => Ok(Mode::Farm),
        "light" => Ok(Mode::Light),
        _mirror => Ok(Mode::Mirror),
    }
}

/// `ignore` leaves the decision to a switch of SafeKit's own; here it is `auto`.
fn read_boot(element: &Element, reading: &Reading) -> Result<(Boot, Duration), ConfigError> {
    let boot = match reading.value(element, "boot")? {
        Some(boot) => match boot.word(&["on", "off", "auto", "ignore"])? {
            "on" => Boot::Started,
            "off" => Boot::Stopped,
            _auto => Boot::AsBefore,
        },
        None => Boot::AsBefore,
    };
    let delay = reading.value(element, "boot_delay")?;
    let delay = delay.map_or(Ok(Duration::ZERO), |delay| delay.duration_or_zero("s"))?;
    Ok((boot, delay))
}

fn read_default_primary(
    element: &Element,
    reading: &mut Reading,
) -> Result<Option<String>, ConfigError> {
    let Some(value) = reading.value(element, "defaultprim")? else {
        return Ok(None);
    };
    if value.text.is_empty() {
        return Err(value.wrong("alone, lastprim or the name of a server"));
    }
    match value.text.as_ref() {
        "alone" => Ok(None),
        server => Ok(Some(server.to_owned())),
    }
}

/// How many restarts, and within which time.
fn read_loop(element: &Element, reading: &Reading) -> Result<(u64, Duration), ConfigError> {
    let restarts_max = match reading.value(element, "maxloop")? {
        Some(maxloop) => maxloop.number(0..=1000)?,
        None => RESTARTS_MAX,
    };
    let restarts_within = match reading.value(element, "loop_interval")? {
        Some(interval) => interval.duration_or_zero("h")?,
        None => RESTARTS_WITHIN,
    };
    Ok((restarts_max, restarts_within))
}
