//! Decides when an application without any port has failed.
//!
//! A slow start or a crash recovery must not be interrupted. So the application must have had a port on this server, and must be idle.

use std::time::Duration;

/// A port that closes sooner was temporary.
const LASTING: Duration = Duration::from_secs(15);
const IDLE_MAX: Duration = Duration::from_secs(20);
/// After these, that limit doubles each time, so that even a recovery that looks idle finishes.
const PROMPT_FAILURES: u32 = 3;
/// A hundredth of a core counts as work.
const IDLE_SHARE: u32 = 100;

/// The result of one probe.
#[derive(Clone, Copy)]
pub enum Ports {
    /// Clients can connect.
    Open,
    /// No port is left. Its processes have worked for this long; `None` if there is no process.
    Closed(Option<Duration>),
    /// The application needs no port, or a restart would not help.
    Irrelevant,
}

/// The ports of an application while this server is its primary. Times count from its last start.
#[derive(Default)]
pub struct PortLoss {
    opened_at: Option<Duration>,
    /// How long it took to open a lasting port. After a failure, the next start is expected to do the same.
    startup: Option<Duration>,
    has_failed: bool,
    /// The failures since it last had a port.
    failures: u32,
    /// With the time that it had worked until then.
    idle_since: Option<(Duration, Duration)>,
}

impl PortLoss {
    pub fn on_start(&mut self) {
        *self = PortLoss {
            startup: self.startup.filter(|_| self.has_failed),
            failures: self.failures,
            ..PortLoss::default()
        };
    }

    /// True if the application must be restarted.
    pub fn observe(&mut self, now: Duration, ports: Ports) -> bool {
        let (opened_at, idle_since) = (self.opened_at.take(), self.idle_since.take());
        self.startup = self.startup.or(opened_at.filter(|at| now >= *at + LASTING));
        match ports {
            Ports::Irrelevant => false,
            Ports::Open => {
                self.opened_at = opened_at.or(Some(now));
                (self.has_failed, self.failures) = (false, 0);
                false
            }
            Ports::Closed(used) => {
                let (startup, growth_max) =
                    used.map_or((Some(Duration::ZERO), 1), |_| (self.startup, u32::MAX));
                let used = used.unwrap_or_default();
                let is_idle = |&(at, before): &(Duration, Duration)| {
                    used.abs_diff(before) * IDLE_SHARE <= now.saturating_sub(at)
                };
                let since = idle_since.filter(is_idle).unwrap_or((now, used));
                let limit = IDLE_MAX
                    * 2_u32
                        .saturating_pow(self.failures.saturating_sub(PROMPT_FAILURES))
                        .min(growth_max);
                let is_due = startup.is_some_and(|it| now >= since.0 + limit + 2 * it);
                self.failures += u32::from(is_due);
                self.idle_since = (!is_due).then_some(since);
                self.has_failed |= is_due;
                is_due
            }
        }
    }
}

#[test]
fn only_an_idle_application_that_had_a_port_is_restarted() {
    // One probe every 10 s: open, idle, busy, without a process, in maintenance. `|` is a start, and a capital a failure.
    for story in [
        "oooiiI|iiI|ooo",
        "iiiiiiii",
        "oiiiiiii",
        "ooo|iiiiii",
        "ooobbbbbbbo",
        "ooobbbiI",
        "ioooiiiiI",
        "nnN",
        "ooiiI",
        "oooiiI|iiI|iiI|iiI|iiiiI",
        "oooiimiiI",
    ] {
        let (mut loss, mut now, mut used) = (PortLoss::default(), 0, 0);
        for letter in story.chars() {
            used += u64::from(letter == 'b');
            let ports = match letter.to_ascii_lowercase() {
                '|' => {
                    loss.on_start();
                    now = 0;
                    continue;
                }
                'o' => Ports::Open,
                'n' => Ports::Closed(None),
                'm' => Ports::Irrelevant,
                _ => Ports::Closed(Some(Duration::from_secs(used))),
            };
            assert_eq!(
                loss.observe(Duration::from_secs(now), ports),
                letter.is_uppercase(),
                "{story} at {now}"
            );
            now += 10;
        }
    }
}
