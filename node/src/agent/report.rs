//! The state of a module on this server, as its agent reports it.

mod shown;

use std::sync::{Arc, Weak};

use checkers::Resources;
use consensus::state::{Epoch, ModuleName, Wanted};
use fs_mirror::stream::stats::ReplicationStats;
use fs_mirror::{AsideGroup, CopyGroup, Unsaved};
use tokio::time::Instant;

use api::v1::ModuleState;

use super::app::scripts::FailedScripts;
use super::{FarmReport, PeerCommands, RuleReport};
use crate::core::mirror::failed_copy::Failures;
use crate::core::mirror::plan::{Running, Stage};
use crate::core::replication::resync_progress::ShownProgress;
use crate::shell::addresses::AddressTrouble;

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
    /// The directories on which the application was last started, as the record names them.
    pub directories: Option<Vec<String>>,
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
    /// The application has exceeded its restart limit, and has not started since.
    pub is_retrying: bool,
    /// It has left this server for that reason, and has not worked here since.
    pub handover: Option<crate::core::app::recovery::Handover>,
    /// The operators' wish: the module is started or stopped here.
    pub wanted: Wanted,
    /// A start or stop script is under way.
    pub is_script_running: bool,
    /// `start_prim` has succeeded, and left no process in the control group.
    pub has_left_nothing: bool,
    /// The application may still run here, because `stop_prim force` has failed.
    pub has_stop_failed: bool,
    /// The scripts that have failed without stopping the module.
    pub failed_scripts: FailedScripts,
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
    /// This server is a replacement that must not start the application yet.
    pub is_held: bool,
    /// What is watched; `None`: the module is not ready on this server.
    pub resources: Option<Resources>,
    /// The configuration that this server has loaded.
    pub configuration: Option<Arc<module::Configuration>>,
    /// The running checkers. They may be those of an earlier configuration until the application restarts.
    pub checkers: Arc<[module::Checker]>,
    /// When a test write to the data disks last finished, and its error.
    pub disk_probe: Option<(Instant, Option<String>)>,
    /// The failover rules in force.
    pub rules: Vec<RuleReport>,
    /// An operator has switched the rules off.
    pub are_checkers_off: bool,
    /// The application is not supervised because of maintenance, or not yet again.
    pub in_maintenance: bool,
    /// Why the application is not started, although that is the next step.
    pub start_waits: Option<String>,
    /// The module is stopped, so `copies` needs [`super::AgentHandle::open_copy`].
    pub is_closed: bool,
    /// On a secondary whose sessions are in sync.
    pub backup_source: Option<fs_mirror::secondary::BackupSource>,
    /// A backup keeps this secondary from its resync.
    pub is_paused_for_backup: bool,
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
            directories: None,
            copies: Weak::new(),
            service: None,
            trouble: None,
            application_trouble: None,
            is_trouble_final: false,
            is_retrying: false,
            handover: None,
            wanted: Wanted::Stopped,
            is_script_running: false,
            has_left_nothing: false,
            has_stop_failed: false,
            failed_scripts: FailedScripts::default(),
            address_trouble: None,
            slow_start: None,
            waits: None,
            is_bystander: false,
            excluded_by: None,
            is_held: false,
            resources: None,
            configuration: None,
            checkers: Arc::default(),
            disk_probe: None,
            rules: Vec::new(),
            are_checkers_off: false,
            in_maintenance: false,
            start_waits: None,
            is_closed: false,
            backup_source: None,
            is_paused_for_backup: false,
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

    /// Whether an observer may restart parts of the application. A slow standby stalls them, which a restart would not cure.
    pub fn may_repair(&self) -> bool {
        !self.in_maintenance && !self.are_checkers_off && !self.is_peer_slow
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
}
