//! What a primary does about its peer because an operator or a schedule says so.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use api::v1::VerificationReply;
use consensus::state::{MirrorRecord, ServerId};
use fs_mirror::CopyGroup;
use fs_mirror::primary::verify::Verification;
use module::Schedule;
use tokio::sync::{mpsc, watch};

use super::PeerSync;
use super::scan::Scan;
use crate::agent::mirror::primary::peer_commands::{
    Done, Order, PeerCommandError, PeerCommands, ResyncOrder,
};
use crate::agent::mirror::primary::tuning::{MirrorTuning, Schedules};
use crate::agent::requests::answer;
use crate::core::replication::peer_sync::{Facts, StreamState};
use crate::core::replication::resync_progress::Reintegration;
use crate::core::replication::sync_window::{SyncWindow, WindowFacts};
use crate::shell::blocking::blocking;

/// How often the clock is read while the module has a schedule. The clock may be set at any time.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The same with `verifyat` alone, which has no window that must close in time.
const VERIFY_LOOK_EVERY: Duration = Duration::from_secs(5);

/// The orders and schedules of one tenure.
pub(crate) struct PeerJobs {
    pub(crate) peer_commands: PeerCommands,
    orders: mpsc::Receiver<Order>,
    pub(super) copy: Arc<CopyGroup>,
    schedules: watch::Receiver<Schedules>,
    looked_at: SystemTime,
    /// The time of `verifyat` has come. The pass waits until the peer is in sync.
    is_verification_due: bool,
    scan: Scan,
    /// `None`: replication is continuous.
    window: Option<SyncWindow>,
    /// Why the peer is being sent away.
    parting: Option<Parting>,
}

enum Parting {
    Ordered(ResyncOrder),
    /// The background scan has found this.
    Bypassed(String),
    UntilNextSync,
}

impl PeerJobs {
    pub(crate) fn new(copy: Arc<CopyGroup>, tuning: &MirrorTuning) -> PeerJobs {
        let (peer_commands, orders) = PeerCommands::new();
        PeerJobs {
            peer_commands,
            orders,
            copy,
            schedules: tuning.schedules.subscribe(),
            looked_at: SystemTime::now(),
            is_verification_due: false,
            scan: Scan::default(),
            window: None,
            parting: None,
        }
    }

    /// Waits for an order, or until the schedules need a look.
    pub(super) async fn next(&mut self) -> Option<Order> {
        let has_schedule = *self.schedules.borrow() != Schedules::default();
        let period = match self.schedules.borrow().sync_at {
            Some(_) => LOOK_EVERY,
            None => VERIFY_LOOK_EVERY,
        };
        tokio::select! {
            order = self.orders.recv() => order,
            () = self.scan.changed() => None,
            Ok(()) = self.schedules.changed() => None,
            () = tokio::time::sleep(fs_mirror::tick::until_tick(period)), if has_schedule => None,
        }
    }

    /// True between the times of `syncat`.
    pub(super) fn rests(&self) -> bool {
        self.window == Some(SyncWindow::Closed)
    }

    fn is_verifying(&self) -> bool {
        self.peer_commands.verifications.running().is_some()
    }
}

impl PeerSync {
    pub(super) fn on_order(&mut self, order: Order) {
        match order {
            Order::Verify(_, done) if self.jobs.is_verifying() => {
                answer(done, Err(PeerCommandError::Busy))
            }
            Order::Verify(_, done) if self.stream.state() != StreamState::CaughtUp => {
                answer(done, Err(PeerCommandError::NotInSync))
            }
            Order::Verify(found, done) => self.verify(found, Some(done)),
            Order::Resync(order) if self.jobs.parting.is_some() => {
                answer(order.done, Err(PeerCommandError::Busy))
            }
            Order::Resync(order) => self.jobs.parting = Some(Parting::Ordered(order)),
        }
    }

    fn verify(&self, found: Arc<Verification>, done: Option<Done<VerificationReply>>) {
        let verifications = &self.jobs.peer_commands.verifications;
        verifications.start(self.module.clone(), self.primary.verifiers(), found, done);
    }

    /// Does what is due. True when the facts may have changed.
    pub(super) async fn do_duties(
        &mut self,
        record: &MirrorRecord,
        peer: ServerId,
        facts: Facts,
    ) -> bool {
        if self.jobs.parting.is_none() {
            self.follow_schedules(record, peer);
        }
        let Some(parting) = self.jobs.parting.take() else {
            return false;
        };
        let may_count = record.in_sync.contains(&peer) || facts.addition_open == Some(record.epoch);
        if may_count && facts.has_failed_disk {
            parting.refuse(PeerCommandError::FailedDisk);
            return false;
        }
        if may_count {
            // The stream lives until the peer is dropped, so that no write waits for the log.
            self.drop_peer_because(record, peer, &parting.evidence())
                .await;
            self.jobs.parting = Some(parting);
            return true;
        }
        self.primary.end_session();
        self.stream.on_new_peer();
        match parting {
            Parting::Ordered(order) => {
                let begun = self.begin_resync(order.keeps_differing).await;
                answer(order.done, begun.map_err(PeerCommandError::Journal));
            }
            Parting::Bypassed(_) => {
                if let Err(error) = self.begin_resync(true).await {
                    tracing::error!(module = %self.module, %error, "could not remove the journal, so the copies still differ: skcli module verify {} --repair", self.module);
                }
            }
            Parting::UntilNextSync => {}
        }
        true
    }

    fn follow_schedules(&mut self, record: &MirrorRecord, peer: ServerId) {
        let schedules = self.jobs.schedules.borrow_and_update().clone();
        let now = SystemTime::now();
        let before = std::mem::replace(&mut self.jobs.looked_at, now);
        let has_come = |schedule: &Schedule| schedule.is_between(before, now);
        let counts = record.in_sync.contains(&peer);
        let is_due = schedules
            .verify_at
            .is_some_and(|at| self.jobs.is_verification_due || has_come(&at));
        let can_verify = counts && self.stream.state() == StreamState::CaughtUp;
        self.jobs.is_verification_due = is_due && !can_verify;
        if is_due && can_verify && !self.jobs.is_verifying() {
            self.verify(Arc::default(), None);
        }
        if can_verify && !self.jobs.is_verifying() {
            self.follow_scan();
        }
        match schedules.sync_at {
            Some(at) => self.move_window(WindowFacts {
                // A new copy is filled at once, because there is only one until then.
                has_come: has_come(&at) || record.unfilled.contains(&peer),
                has_stream: self.stream.state() != StreamState::Down,
                counts,
            }),
            None => self.jobs.window = None,
        }
    }

    fn follow_scan(&mut self) {
        let Some(found) = self.jobs.scan.step(&self.primary) else {
            return;
        };
        let (module, path, what) = (&self.module, found.path, found.aspect.name);
        let evidence = format!("{path:?} was changed below the mount of one server ({what})");
        let warning = format!(
            "{evidence}. Restart the program that wrote it. A full resync follows, and the secondary saves the files that it replaces: skcli module diverged {module}"
        );
        self.jobs.peer_commands.verifications.warn(module, &warning);
        self.jobs.parting = Some(Parting::Bypassed(evidence));
    }

    fn move_window(&mut self, facts: WindowFacts) {
        let now = self.started.elapsed();
        let window = self.jobs.window.unwrap_or_default().next(now, facts);
        self.jobs.window = Some(window);
        // The checkpoint makes the next run cost what changes from now on.
        if window.is_over(now) && !self.primary.is_checkpointing() && !self.jobs.is_verifying() {
            self.jobs.parting.get_or_insert(Parting::UntilNextSync);
        }
    }

    /// No session runs, so no checkpoint can bring the journals back.
    async fn begin_resync(&mut self, keeps_differing: bool) -> std::io::Result<()> {
        let copy = Arc::clone(&self.jobs.copy);
        let given_up = blocking(move || {
            // First, because without journals the next daemon replaces the differing files too.
            if keeps_differing {
                copy.aside().note_by_hand();
            }
            copy.give_up_journals()
        })
        .await;
        *self.reintegration.lock() = Reintegration::default();
        self.jobs.window = self.jobs.window.and(Some(SyncWindow::Running));
        if keeps_differing {
            self.offline_changes.keep_differing();
        }
        given_up
    }
}

impl Parting {
    fn evidence(&self) -> String {
        match self {
            Parting::Ordered(order) => format!("{} asks for a full comparison", order.author),
            Parting::Bypassed(evidence) => evidence.clone(),
            Parting::UntilNextSync => "the secondary waits for the next time of syncat".to_owned(),
        }
    }

    fn refuse(self, error: PeerCommandError) {
        match self {
            Parting::Ordered(order) => answer(order.done, Err(error)),
            Parting::Bypassed(_) | Parting::UntilNextSync => {}
        }
    }
}
