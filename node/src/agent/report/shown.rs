//! The state of a module on this server as operators see it, derived from the report of its agent.

use api::v1::{ModuleState, Quality};
use checkers::Resources;
use consensus::state::{MirrorRecord, ServerId, Wanted};
use fs_mirror::Unsaved;

use super::Report;
use crate::core::mirror::plan::{Running, Stage};
use crate::shell::addresses::{AddressTrouble, Urgency};

/// The state as operators see it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShownState {
    /// STOP, WAIT, ALONE, PRIM, SECOND, UP.
    pub state: ModuleState,
    /// Green, orange, red.
    pub quality: Quality,
    /// The second label.
    pub detail: String,
}

impl ShownState {
    /// Without the current record, a secondary cannot know whether the primary has continued without its copy.
    pub(crate) fn given_record(self, is_current: bool) -> ShownState {
        if is_current || (self.state, self.quality) != (ModuleState::Second, Quality::Ready) {
            return self;
        }
        ShownState {
            state: ModuleState::Second,
            quality: Quality::Transient,
            detail: "may be out of date: this server has no quorum".to_owned(),
        }
    }
}

impl Report {
    /// True when only the next time of `syncat` keeps this secondary from its resync.
    pub fn waits_for_schedule(
        &self,
        record: &MirrorRecord,
        me: ServerId,
        is_down: impl Fn(ServerId) -> bool,
    ) -> bool {
        self.follows()
            && self.impediment(record, me, |_| String::new()).is_none()
            && self.scheduled_sync(record, me, is_down).is_some()
    }

    /// The state that operators see for server `me`. `name` returns a server's name, `is_down` whether it counts as down.
    pub fn shown(
        &self,
        record: Option<&MirrorRecord>,
        me: ServerId,
        name: impl Fn(ServerId) -> String,
        is_down: impl Fn(ServerId) -> bool,
    ) -> ShownState {
        let (state, quality, detail) = match (self.running, record) {
            (_, None) => (
                ModuleState::Stop,
                Quality::NotReady,
                "not installed".to_owned(),
            ),
            (Running::Leading(stage), Some(record)) => self.leading(stage, record),
            (Running::Following, Some(record)) => self.following(record, me, name, is_down),
            (Running::Nothing, Some(record)) => match record.wanted_on(me) {
                Wanted::Stopped => (ModuleState::Stop, Quality::NotReady, "stopped".to_owned()),
                Wanted::Started if self.is_script_running => {
                    let detail = "starting: prestart or a stop script is running".to_owned();
                    (ModuleState::Wait, Quality::Transient, detail)
                }
                Wanted::Started => {
                    let forbidden = self.failed_copy(record, me).or_else(|| self.forbidden());
                    let starting = "starting".to_owned();
                    forbidden.unwrap_or((ModuleState::Wait, Quality::Transient, starting))
                }
            },
        };
        self.with_troubles(state, quality, detail)
    }

    /// The state that operators see of a farm or light module that is `wanted` here.
    pub fn shown_of_farm(&self, wanted: Wanted) -> ShownState {
        let (state, quality, detail) = match (&self.farm, wanted) {
            (Some(farm), _) => (farm.state, farm.quality, farm.detail.as_str()),
            (None, Wanted::Started) => (ModuleState::Wait, Quality::Transient, "starting"),
            (None, Wanted::Stopped) => (ModuleState::Stop, Quality::NotReady, "stopped"),
        };
        self.with_troubles(state, quality, detail.to_owned())
    }

    fn with_troubles(&self, state: ModuleState, quality: Quality, detail: String) -> ShownState {
        let overdue = self.resources.as_ref().and_then(Resources::overdue);
        let (quality, detail) = match overdue {
            _ if let Some(why) = &self.start_waits => (Quality::NotReady, why.clone()),
            _ if self.is_paused_for_backup && quality != Quality::NotReady => (
                Quality::Transient,
                "replication is paused for a backup".to_owned(),
            ),
            _ if self.in_maintenance => (quality, format!("{detail}; in maintenance")),
            Some(overdue) if quality == Quality::Ready && !self.are_checkers_off => {
                (Quality::NotReady, overdue)
            }
            Some(_) | None => (quality, detail),
        };
        match self.trouble.as_ref().or(self.application_trouble.as_ref()) {
            None if quality == Quality::Ready
                && let Some(trouble) = &self.address_trouble =>
            {
                shown_beside(state, trouble)
            }
            None => ShownState {
                state,
                quality,
                detail,
            },
            Some(trouble) if self.is_stopped_as_primary(state) => ShownState {
                state,
                quality,
                detail: format!("stopped, but stays the primary on record: {trouble}"),
            },
            // The next start would clear a failure of the application, so say first what keeps it from starting.
            Some(trouble)
                if self.trouble.is_none()
                    && (state, quality) == (ModuleState::Wait, Quality::NotReady) =>
            {
                ShownState {
                    state,
                    quality,
                    detail: format!("{detail}; before that: {trouble}"),
                }
            }
            Some(trouble) => ShownState {
                state,
                quality: Quality::NotReady,
                detail: trouble.clone(),
            },
        }
    }

    fn following(
        &self,
        record: &MirrorRecord,
        me: ServerId,
        name: impl Fn(ServerId) -> String,
        is_down: impl Fn(ServerId) -> bool,
    ) -> (ModuleState, Quality, String) {
        if let Some(shown) = self.impediment(record, me, &name) {
            return shown;
        }
        if let Some(next) = self.scheduled_sync(record, me, &is_down) {
            let detail = format!("not up to date: waits by syncat until {next}");
            return (ModuleState::Wait, Quality::NotReady, detail);
        }
        following(record, me, name, is_down)
    }

    /// The state of a secondary that cannot take over or be resynced.
    fn impediment(
        &self,
        record: &MirrorRecord,
        me: ServerId,
        name: impl Fn(ServerId) -> String,
    ) -> Option<(ModuleState, Quality, String)> {
        if self.waits_for_majority {
            let why = match record.peer_of(me) {
                Some(peer) if self.addition_open => format!(
                    "{} may have been marked up to date just before this server lost quorum",
                    name(peer)
                ),
                Some(_) | None => "the other copy may be primary by now".to_owned(),
            };
            let detail = format!("waits for quorum: {why}");
            return Some((ModuleState::Wait, Quality::NotReady, detail));
        }
        if let Some(failed) = self.failed_copy(record, me) {
            return Some(failed);
        }
        if let Some(forbidden) = self.forbidden() {
            return Some(forbidden);
        }
        let is_led = record.primary.is_some_and(|primary| primary != me);
        if self.is_bystander && !is_led && record.in_sync.contains(&me) {
            let detail = format!(
                "failover is off: it does not take over from the last primary; to promote it: skcli module promote {} --server {}",
                record.name,
                name(me)
            );
            return Some((ModuleState::Wait, Quality::NotReady, detail));
        }
        let is_outdated = record.primary.is_some() && !record.in_sync.contains(&me);
        if is_outdated && let Some(trouble) = &self.copy_trouble {
            return Some((ModuleState::Second, Quality::NotReady, trouble.clone()));
        }
        if is_outdated && let Some(unsaved) = self.unsaved() {
            let quality = match unsaved {
                Unsaved::InProgress => Quality::Transient,
                Unsaved::NoSpace { .. } | Unsaved::Failed(..) => Quality::NotReady,
            };
            return Some((ModuleState::Second, quality, format!("diverged: {unsaved}")));
        }
        None
    }

    /// The time of `syncat` at which this outdated copy is resynced.
    fn scheduled_sync(
        &self,
        record: &MirrorRecord,
        me: ServerId,
        is_down: impl Fn(ServerId) -> bool,
    ) -> Option<&str> {
        let is_due = record.primary.is_some_and(|primary| !is_down(primary))
            && !record.in_sync.contains(&me)
            && !record.unfilled.contains(&me);
        self.next_sync.as_deref().filter(|_| is_due)
    }

    /// The state of a server that a failover rule forbids to lead.
    fn forbidden(&self) -> Option<(ModuleState, Quality, String)> {
        let rule = self.waits.as_ref()?;
        let detail = format!("waits by the rule {rule}");
        Some((ModuleState::Wait, Quality::NotReady, detail))
    }

    /// The state of a copy that is in sync on record but must not lead.
    fn failed_copy(
        &self,
        record: &MirrorRecord,
        me: ServerId,
    ) -> Option<(ModuleState, Quality, String)> {
        let why = self.failures.against_leading(record, me)?;
        let is_led = record.primary.is_some_and(|primary| primary != me);
        let state = if is_led {
            ModuleState::Second
        } else {
            ModuleState::Wait
        };
        Some((
            state,
            Quality::NotReady,
            format!("must not be primary, {why}"),
        ))
    }

    fn leading(&self, stage: Stage, record: &MirrorRecord) -> (ModuleState, Quality, String) {
        if let Some(other) = self.excluded_by.as_ref().filter(|_| !self.is_leaving) {
            let detail = format!("refused, because {other} of the same exclusive group runs here");
            return (ModuleState::Wait, Quality::NotReady, detail);
        }
        if self.is_held && stage == Stage::Mounted && !self.is_leaving {
            let detail = "refused, because this server lacks the settings of the application";
            return (ModuleState::Wait, Quality::NotReady, detail.to_owned());
        }
        // Another server may already be primary, and scripts ask for this state before they run a job.
        if self.right_is_lost {
            let detail = "no lease from a quorum: serves nothing until it returns";
            return (ModuleState::Wait, Quality::NotReady, detail.to_owned());
        }
        let is_alone = record.in_sync.len() < 2;
        let state = if is_alone {
            ModuleState::Alone
        } else {
            ModuleState::Prim
        };
        let is_serving = stage == Stage::Serving && !self.is_leaving;
        if let Some(rule) = self.waits.as_ref().filter(|_| is_serving) {
            let detail = format!("should not be primary, but no other server can: {rule}");
            return (state, Quality::NotReady, detail);
        }
        let (quality, detail) = match stage {
            _ if self.is_leaving => (Quality::Transient, "stopping"),
            Stage::Mounted | Stage::Reachable => (
                Quality::Transient,
                self.slow_start
                    .as_deref()
                    .unwrap_or("starting the application"),
            ),
            Stage::Serving if self.is_script_running => {
                (Quality::Transient, "restarting the application")
            }
            Stage::Serving
                if self
                    .directories
                    .iter()
                    .any(|served| *served != record.directories) =>
            {
                (Quality::Transient, "changing its directories")
            }
            Stage::Serving if !record.has_files() => (Quality::Ready, "nothing is replicated"),
            Stage::Serving if is_alone && self.failures.disk.is_some() => (
                Quality::NotReady,
                "the only copy in sync, and its disk failed: another server is promoted as soon as its copy is in sync",
            ),
            Stage::Serving if is_alone => (Quality::Ready, "the only copy in sync"),
            Stage::Serving if self.is_peer_slow => {
                (Quality::Ready, "up to date, but the secondary is slow")
            }
            Stage::Serving => (Quality::Ready, "up to date"),
        };
        (state, quality, detail.to_owned())
    }
}

/// The state of a module that runs but does not have its address alone; never green while the address has a second owner.
fn shown_beside(state: ModuleState, trouble: &AddressTrouble) -> ShownState {
    let quality = match trouble.urgency {
        Urgency::Mended => Quality::Ready,
        Urgency::Passing => Quality::Transient,
        Urgency::Lasting => Quality::NotReady,
    };
    ShownState {
        state,
        quality,
        detail: trouble.text.clone(),
    }
}

fn following(
    record: &MirrorRecord,
    me: ServerId,
    name: impl Fn(ServerId) -> String,
    is_down: impl Fn(ServerId) -> bool,
) -> (ModuleState, Quality, String) {
    let holds = record.in_sync.contains(&me);
    match record.primary {
        Some(primary) if primary == me => (
            ModuleState::Wait,
            Quality::Transient,
            "taking over".to_owned(),
        ),
        Some(_) if holds && !record.has_files() => {
            (ModuleState::Second, Quality::Ready, "stands by".to_owned())
        }
        None if !record.has_files() => (
            ModuleState::Wait,
            Quality::Transient,
            "about to be promoted".to_owned(),
        ),
        Some(_) if holds => (ModuleState::Second, Quality::Ready, "up to date".to_owned()),
        Some(primary) if is_down(primary) => (
            ModuleState::Wait,
            Quality::NotReady,
            waits_for(&[primary], name),
        ),
        Some(_) if record.diverged.contains_key(&me) => (
            ModuleState::Second,
            Quality::Transient,
            "not up to date; diverged files are saved: skcli module diverged".to_owned(),
        ),
        Some(_) => (
            ModuleState::Second,
            Quality::Transient,
            "not up to date".to_owned(),
        ),
        None if record.in_sync.is_empty() => {
            let detail = "no copy was declared the good one yet: skcli module promote".to_owned();
            (ModuleState::Wait, Quality::NotReady, detail)
        }
        None if holds => (
            ModuleState::Wait,
            Quality::Transient,
            "up to date, about to be promoted".to_owned(),
        ),
        None => {
            let holders: Vec<_> = record.in_sync.iter().copied().collect();
            (
                ModuleState::Wait,
                Quality::NotReady,
                waits_for(&holders, name),
            )
        }
    }
}

fn waits_for(holders: &[ServerId], name: impl Fn(ServerId) -> String) -> String {
    let names: Vec<String> = holders.iter().map(|holder| name(*holder)).collect();
    format!("waits for {}: it holds the newest copy", names.join(" or "))
}

#[cfg(test)]
mod tests {
    use consensus::state::Epoch;

    use super::*;
    use crate::core::mirror::failed_copy::Failures;
    use crate::services::story::record;

    const ME: ServerId = ServerId(1);
    const PEER: ServerId = ServerId(2);

    fn shown(report: &Report, record: &MirrorRecord) -> (ModuleState, Quality, String) {
        let shown = report.shown(Some(record), ME, |server| format!("s{server}"), |_| false);
        (shown.state, shown.quality, shown.detail)
    }

    fn follows() -> Report {
        Report {
            running: Running::Following,
            ..Report::default()
        }
    }

    #[test]
    fn regression_a_primary_without_a_lease_is_not_shown_as_primary() {
        let report = Report {
            running: Running::Leading(Stage::Serving),
            right_is_lost: true,
            ..Report::default()
        };
        let (state, quality, _) = shown(&report, &record(7, Some(ME), &[ME, PEER]));
        assert_eq!((state, quality), (ModuleState::Wait, Quality::NotReady));
    }

    /// Goal: a failure that was mended disappears from the state. `start --wait` never succeeded where an application had failed once.
    #[test]
    fn regression_a_failure_that_was_mended_is_not_shown() {
        const WHY: &str = "start_prim failed: it exited with exit status: 1";
        let mut report = Report::default();
        let mut led = record(7, Some(ME), &[ME, PEER]);
        report.look(Running::Leading(Stage::Reachable), Wanted::Started);
        report.application_trouble = Some(WHY.to_owned());
        // The next attempt says nothing yet.
        report.look(Running::Leading(Stage::Mounted), Wanted::Started);
        let failed = (ModuleState::Prim, Quality::NotReady, WHY.to_owned());
        assert_eq!(shown(&report, &led), failed);
        // The agent gave the module up: the reason is shown until an operator starts the module again.
        led.primary = Some(PEER);
        led.wanted.insert(ME, Wanted::Stopped);
        report.look(Running::Nothing, Wanted::Stopped);
        let given_up = (ModuleState::Stop, Quality::NotReady, WHY.to_owned());
        assert_eq!(shown(&report, &led), given_up);
        led.wanted.insert(ME, Wanted::Started);
        report.look(Running::Nothing, Wanted::Started);
        assert_eq!(shown(&report, &led).2, "starting");
        // The same holds after another server took over.
        report.application_trouble = Some(WHY.to_owned());
        report.look(Running::Following, Wanted::Started);
        assert_eq!(shown(&report, &led).1, Quality::Ready);
    }

    #[test]
    fn regression_an_earlier_failure_does_not_hide_why_a_module_waits() {
        let report = Report {
            application_trouble: Some("failure 1 of 3".to_owned()),
            waits: Some("module_failure".to_owned()),
            ..Report::default()
        };
        let (_, _, detail) = shown(&report, &record(7, Some(PEER), &[ME, PEER]));
        assert_eq!(
            detail,
            "waits by the rule module_failure; before that: failure 1 of 3"
        );
    }

    /// Goal: an application that is being restarted does not look as if it ran.
    #[test]
    fn regression_an_application_that_restarts_is_not_ready() {
        let led = record(7, Some(ME), &[ME, PEER]);
        let mut report = Report::default();
        report.look(Running::Leading(Stage::Serving), Wanted::Started);
        assert_eq!(shown(&report, &led).1, Quality::Ready);
        report.is_script_running = true;
        assert_eq!(shown(&report, &led).1, Quality::Transient);
    }

    /// Goal: an operator reads why nothing serves, and what to type.
    #[test]
    fn a_secondary_that_does_not_take_over_names_the_command() {
        let report = Report {
            is_bystander: true,
            ..follows()
        };
        let led = record(7, Some(PEER), &[ME, PEER]);
        assert_eq!(shown(&report, &led).0, ModuleState::Second);
        let (state, quality, detail) = shown(&report, &record(8, None, &[ME, PEER]));
        assert_eq!((state, quality), (ModuleState::Wait, Quality::NotReady));
        assert!(
            detail.ends_with("skcli module promote test --server s1"),
            "{detail}"
        );
    }

    /// Goal: a server that may not serve before a majority has answered says so, and why (R6).
    #[test]
    fn waiting_for_a_majority_is_told_with_its_reason() {
        let alone = record(7, Some(ME), &[ME]);
        let open = Report {
            waits_for_majority: true,
            addition_open: true,
            ..follows()
        };
        let (state, quality, detail) = shown(&open, &alone);
        assert_eq!((state, quality), (ModuleState::Wait, Quality::NotReady));
        assert_eq!(
            detail,
            "waits for quorum: s2 may have been marked up to date just before this server lost quorum"
        );
        let both = record(7, Some(ME), &[ME, PEER]);
        let waits = Report {
            waits_for_majority: true,
            ..follows()
        };
        assert_eq!(
            shown(&waits, &both).2,
            "waits for quorum: the other copy may be primary by now"
        );
    }

    /// Goal: a copy that is in sync on record and failed to apply what it acknowledged does not look as if it could take over (R11).
    #[test]
    fn a_copy_that_failed_to_apply_says_why_it_does_not_lead() {
        let failed = Report {
            failures: Failures {
                disk: None,
                not_applied: Some("no space left".to_owned()),
            },
            ..follows()
        };
        let expected = |state| {
            let detail = "must not be primary, it may lack acknowledged writes: no space left";
            (state, Quality::NotReady, detail.to_owned())
        };
        let tied = |primary| {
            let mut record = record(8, Some(primary), &[ME, PEER]);
            record.received_only.insert(ME);
            record
        };
        assert_eq!(shown(&failed, &tied(ME)), expected(ModuleState::Wait));
        assert_eq!(shown(&failed, &tied(PEER)), expected(ModuleState::Second));
        // A copy that does not acknowledge on receipt never acknowledged that change.
        let led = record(8, Some(PEER), &[ME, PEER]);
        assert_eq!(shown(&failed, &led).1, Quality::Ready);
    }

    #[test]
    fn a_copy_that_cannot_be_brought_up_to_date_says_why() {
        let theirs = record(7, Some(PEER), &[PEER]);
        let full = Report {
            copy_trouble: Some("no room".to_owned()),
            ..follows()
        };
        let expected = (ModuleState::Second, Quality::NotReady, "no room".to_owned());
        assert_eq!(shown(&full, &theirs), expected);
        // Failures of an earlier session do not matter any more.
        let whole = record(8, Some(PEER), &[ME, PEER]);
        assert_eq!(shown(&full, &whole).1, Quality::Ready);
        let mut diverged = theirs;
        diverged.diverged.insert(ME, Epoch(6));
        assert!(
            shown(&follows(), &diverged)
                .2
                .contains("skcli module diverged")
        );
    }
}
