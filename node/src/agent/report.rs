//! The state of a module on this server: what its agent reports, and what operators see.

use std::sync::Weak;

use checkers::Resources;
use consensus::state::{Epoch, MirrorRecord, ModuleName, ServerId, Wanted};
use fs_mirror::stream::stats::ReplicationStats;
use fs_mirror::{AsideGroup, CopyGroup, Unsaved};
use tokio::time::Instant;

use api::v1::{ModuleState, Quality};

use super::{FarmReport, PeerCommands, RuleReport};
use crate::core::mirror::failed_copy::Failures;
use crate::core::mirror::plan::{Running, Stage};
use crate::core::replication::resync_progress::ShownProgress;
use crate::shell::addresses::{AddressTrouble, Urgency};

/// The directory of this server's copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CopyReport {
    /// Not opened yet.
    #[default]
    Unknown,
    /// Its path leads to no directory, or to another one.
    Missing,
    /// In place.
    Open,
    /// In place, and equal to the other copy when it was last in use, as far as this server knows.
    Equal,
}

/// The facts an agent publishes after each look.
#[derive(Clone)]
pub struct Report {
    /// The part of the module that runs here.
    pub running: Running,
    /// The agent is handing the role over or fencing.
    pub is_leaving: bool,
    /// The record names this server, but its lease has run out.
    pub right_is_lost: bool,
    /// The record names this server, but it must hear from a majority before it may act as primary.
    pub waits_for_majority: bool,
    /// The reason for that is an addition of the peer that may have been committed without this server's knowledge.
    pub addition_open: bool,
    /// Why this copy cannot be brought up to date.
    pub copy_trouble: Option<String>,
    /// Writers often wait long for the secondary.
    pub is_peer_slow: bool,
    /// Failures of this copy.
    pub failures: Failures,
    /// Files of this copy that were set aside.
    pub aside: Option<AsideGroup>,
    /// The epoch since which this copy must be saved before its resync.
    pub diverged_since: Option<Epoch>,
    /// The directory of this copy.
    pub copy: CopyReport,
    /// This server was stopped without its copy, and the record goes on naming it primary.
    pub keeps_role: bool,
    /// The copies, while they are open.
    pub copies: Weak<CopyGroup>,
    /// `<service>` of a mirror, as it is in force here.
    pub service: Option<module::Service>,
    /// Why the last step failed; `None` when nothing is wrong.
    pub trouble: Option<String>,
    /// Why the application does not run; cleared when it runs, or when an operator starts the module again.
    pub application_trouble: Option<String>,
    /// That trouble has made this server stop the module.
    pub is_trouble_final: bool,
    /// The operators' wish: the module is started or stopped here.
    pub wanted: Wanted,
    /// A start or stop script is under way.
    pub is_script_running: bool,
    /// `start_prim` has succeeded, and left no process in the control group.
    pub has_left_nothing: bool,
    /// The trouble with an address that this server should have, or have alone.
    pub address_trouble: Option<AddressTrouble>,
    /// A warning about a start script that does not end.
    pub slow_start: Option<String>,
    /// The failover rule that forbids this server to lead.
    pub waits: Option<String>,
    /// `failover="off"`, and another server led last: this one does not take over.
    pub is_bystander: bool,
    /// The module of the same `exclusive` group that runs here.
    pub excluded_by: Option<ModuleName>,
    /// What is watched; `None`: the module is not ready on this server.
    pub resources: Option<Resources>,
    /// The failover rules in force.
    pub rules: Vec<RuleReport>,
    /// An operator has switched the rules off.
    pub are_checkers_off: bool,
    /// The package that this server has loaded.
    pub package: Option<consensus::state::PackageHash>,
    /// The application was started with other variables or scripts than that package has.
    pub needs_restart: bool,
    /// The running or last reintegration of the peer, on a primary.
    pub resync: Option<ShownProgress>,
    /// The figures of each directory, on a primary.
    pub stats: Vec<ReplicationStats>,
    /// The words of `<rfs>`, as they are configured here.
    pub tuning: Option<fs_mirror::TuningValues>,
    /// The next time of `syncat`, on a secondary without a stream.
    pub next_sync: Option<String>,
    /// Takes orders about the peer, on a primary.
    pub peer_commands: Option<PeerCommands>,
    /// The state of a farm or light module.
    pub farm: Option<FarmReport>,
    /// The epoch the agent has seen.
    pub epoch: Option<Epoch>,
    /// When this was written.
    pub at: Instant,
}

impl Default for Report {
    fn default() -> Self {
        Self {
            running: Running::Nothing,
            is_leaving: false,
            right_is_lost: false,
            waits_for_majority: false,
            addition_open: false,
            copy_trouble: None,
            is_peer_slow: false,
            failures: Failures::default(),
            aside: None,
            diverged_since: None,
            copy: CopyReport::Unknown,
            keeps_role: false,
            copies: Weak::new(),
            service: None,
            trouble: None,
            application_trouble: None,
            is_trouble_final: false,
            wanted: Wanted::Stopped,
            is_script_running: false,
            has_left_nothing: false,
            address_trouble: None,
            slow_start: None,
            waits: None,
            is_bystander: false,
            excluded_by: None,
            resources: None,
            rules: Vec::new(),
            are_checkers_off: false,
            package: None,
            needs_restart: false,
            resync: None,
            stats: Vec::new(),
            tuning: None,
            next_sync: None,
            peer_commands: None,
            farm: None,
            epoch: None,
            at: Instant::now(),
        }
    }
}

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

impl Report {
    /// True when the mirror runs here as a secondary, whatever a failover rule says.
    pub fn follows(&self) -> bool {
        self.running == Running::Following && self.trouble.is_none()
    }

    /// True when the application is being stopped here.
    pub fn is_stopping(&self) -> bool {
        match &self.farm {
            Some(farm) => farm.is_stopping,
            None => self.is_leaving && matches!(self.running, Running::Leading(_)),
        }
    }

    /// True when a balancer may send clients here.
    pub fn takes_clients(&self) -> bool {
        match &self.farm {
            Some(farm) => farm.takes_clients,
            // A primary with a warning still is the only server that can answer.
            None => {
                self.running == Running::Leading(Stage::Serving)
                    && !(self.is_leaving || self.right_is_lost || self.is_script_running)
            }
        }
    }

    /// Why the diverged copy of this server is not saved yet.
    pub fn unsaved(&self) -> Option<Unsaved> {
        let since = fs_mirror::Epoch(self.diverged_since?.0);
        self.aside.as_ref()?.unsaved(since)
    }

    /// True when this server has stopped the module, because the application failed too often.
    pub fn is_given_up(&self) -> bool {
        self.application_trouble.is_some() && self.is_trouble_final
    }

    /// True when this server, which is shown in `state`, has stopped, and the record still names it primary.
    pub fn is_stopped_as_primary(&self, state: ModuleState) -> bool {
        let has_trouble = self.trouble.is_some() || self.application_trouble.is_some();
        self.keeps_role && has_trouble && state == ModuleState::Stop
    }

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

    /// Notes what runs here and what operators want. A failure to start is cleared where the application is not to run, and when an
    /// operator has started the module again, because the next start will tell.
    pub(super) fn look(&mut self, running: Running, wanted: Wanted) {
        let is_started_again = (self.wanted, wanted) == (Wanted::Stopped, Wanted::Started);
        if is_started_again || running == Running::Following {
            self.application_trouble = None;
        }
        self.running = running;
        self.wanted = wanted;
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
                    let detail = "starting: prestart is running".to_owned();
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
                    "{} may have been made an up-to-date copy just before this server lost the majority",
                    name(peer)
                ),
                Some(_) | None => "the other copy may lead by now".to_owned(),
            };
            let detail = format!("waits for a majority of the voters: {why}");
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
                "failover is off: it does not take over from the server that led; to make it primary: skcli module prim -m {} --server {}",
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
        Some((state, Quality::NotReady, format!("must not lead, {why}")))
    }

    fn leading(&self, stage: Stage, record: &MirrorRecord) -> (ModuleState, Quality, String) {
        if let Some(other) = self.excluded_by.as_ref().filter(|_| !self.is_leaving) {
            let detail = format!("refused, because {other} of the same exclusive group runs here");
            return (ModuleState::Wait, Quality::NotReady, detail);
        }
        let is_alone = record.in_sync.len() < 2;
        let state = if is_alone {
            ModuleState::Alone
        } else {
            ModuleState::Prim
        };
        let is_serving = stage == Stage::Serving && !self.is_leaving && !self.right_is_lost;
        if let Some(rule) = self.waits.as_ref().filter(|_| is_serving) {
            let detail = format!("should not lead, but no other server can: {rule}");
            return (state, Quality::NotReady, detail);
        }
        let (quality, detail) = match stage {
            _ if self.right_is_lost => (
                Quality::NotReady,
                "no lease from a majority: serves nothing until it returns",
            ),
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
            Stage::Serving if !record.has_files() => (Quality::Ready, "nothing is replicated"),
            Stage::Serving if is_alone && self.failures.disk.is_some() => (
                Quality::NotReady,
                "the only copy in sync, and its disk failed: another server leads as soon as its copy is in sync",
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
            "about to lead".to_owned(),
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
            "not up to date; what differs is set aside: skcli module diverged".to_owned(),
        ),
        Some(_) => (
            ModuleState::Second,
            Quality::Transient,
            "not up to date".to_owned(),
        ),
        None if record.in_sync.is_empty() => {
            let detail = "no copy was declared the good one yet: skcli module prim".to_owned();
            (ModuleState::Wait, Quality::NotReady, detail)
        }
        None if holds => (
            ModuleState::Wait,
            Quality::Transient,
            "up to date, about to lead".to_owned(),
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
    use super::*;
    use crate::core::mirror::goal::tests::record;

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

    /// Goal: a failure that was mended disappears from the state. `start --wait` never succeeded where an application had failed once.
    #[test]
    fn regression_a_failure_that_was_mended_is_not_shown() {
        const WHY: &str = "start_prim failed: it ended with exit status: 1";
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
            detail.ends_with("skcli module prim -m test --server s1"),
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
            "waits for a majority of the voters: s2 may have been made an up-to-date copy just before this server lost the majority"
        );
        let both = record(7, Some(ME), &[ME, PEER]);
        let waits = Report {
            waits_for_majority: true,
            ..follows()
        };
        assert_eq!(
            shown(&waits, &both).2,
            "waits for a majority of the voters: the other copy may lead by now"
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
            let detail = "must not lead, it may lack acknowledged writes: no space left";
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
