//! Keeps the filter of a farm in step with the record and the lease, and tells the cluster what this server offers (R15).
//!
//! The kernel closes the filter when its lease has run out, whatever these tasks do. So a frozen daemon answers no client (R8).

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use consensus::state::{Command, FarmRecord, ModuleName, Presence};
use module::Configuration;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::super::PROPOSAL_DEADLINE;
use super::attached::Attached;
use crate::core::farm::plan::Attachment;
use crate::core::farm::table::{confirmation, offer, owes_confirmation};
use crate::member::Member;
use crate::shell::blocking::blocking;

/// Pause before a proposal is repeated, and between two looks at old connections.
const TELL_AGAIN: Duration = Duration::from_secs(1);
/// Pause between two rounds of announcements and questions on the LAN.
const PATROL_EVERY: Duration = Duration::from_secs(1);

/// The clients of one farm on this server.
pub(super) struct Traffic {
    steering: Arc<Steering>,
    presence: watch::Sender<Presence>,
    _telling: JoinSet<()>,
    /// The tasks that run while a filter is attached.
    keeping: JoinSet<()>,
}

struct Steering {
    member: Arc<Member>,
    module: ModuleName,
    installation: u64,
    /// Locked from reading the record to setting the filter, so that an older table never follows a newer one.
    attached: Mutex<Option<Arc<Attached>>>,
}

impl Traffic {
    pub(super) fn start(member: &Arc<Member>, module: &ModuleName, installation: u64) -> Traffic {
        let steering = Arc::new(Steering {
            member: Arc::clone(member),
            module: module.clone(),
            installation,
            attached: Mutex::new(None),
        });
        let (presence, offered) = watch::channel(Presence::Absent);
        let mut telling = JoinSet::new();
        telling.spawn(Arc::clone(&steering).keep_telling(offered));
        Traffic {
            steering,
            presence,
            _telling: telling,
            keeping: JoinSet::new(),
        }
    }

    /// The record of this installation of the module.
    pub(super) fn record(&self) -> Option<FarmRecord> {
        self.steering.record()
    }

    /// Sets what this server offers to clients.
    pub(super) fn offer(&self, presence: Presence) {
        self.presence
            .send_if_modified(|known| std::mem::replace(known, presence) != presence);
    }

    pub(super) fn attachment(&self, record: Option<&FarmRecord>) -> Attachment {
        match (self.steering.attached(), record) {
            (Some(attached), Some(farm)) if attached.fits(farm) => Attachment::Current,
            (Some(_), _) => Attachment::Outdated,
            (None, Some(farm)) if !farm.settings.addresses.is_empty() => Attachment::Missing,
            (None, _) => Attachment::Needless,
        }
    }

    /// Attaches the filter. `configuration` is that of `farm`.
    pub(super) async fn attach(
        &mut self,
        farm: &FarmRecord,
        configuration: &Configuration,
    ) -> anyhow::Result<()> {
        let (member, farm, configuration) = (
            Arc::clone(&self.steering.member),
            farm.clone(),
            configuration.clone(),
        );
        let attached =
            Arc::new(blocking(move || Attached::new(member, &farm, &configuration)).await?);
        self.keeping
            .spawn(keep_patrolling(Arc::downgrade(&attached)));
        *self.steering.attached.lock() = Some(attached);
        self.keeping
            .spawn(Arc::clone(&self.steering).keep_steering());
        Ok(())
    }

    pub(super) async fn detach(&mut self) {
        self.keeping.shutdown().await;
        let Some(attached) = self.steering.attached() else {
            return;
        };
        if let Err(error) = blocking(move || attached.detach()).await {
            let error = format!("{error:#}");
            tracing::error!(module = %self.steering.module, error, "the filter is closed, but parts of it stay until the daemon starts again");
        }
        // Only now, because a server without a filter confirms every epoch.
        *self.steering.attached.lock() = None;
    }

    /// Waits a moment until the record says that this server does not serve. Otherwise the voters notice that it is gone.
    pub(super) async fn say_goodbye(&self) {
        let Steering { member, module, .. } = &*self.steering;
        let mut applied = member.consensus.watch();
        let known = applied.wait_for(|applied| {
            !applied
                .state
                .farm(module)
                .is_some_and(|farm| farm.is_served_by(member.id()))
        });
        if timeout(PROPOSAL_DEADLINE, known).await.is_err() {
            tracing::info!(%module, "the cluster does not know yet that the module has stopped here");
        }
    }

    pub(super) fn filter(&self) -> Weak<Attached> {
        self.steering
            .attached()
            .as_ref()
            .map(Arc::downgrade)
            .unwrap_or_default()
    }

    /// Machines outside the farm that have one of its addresses.
    pub(super) fn strangers(&self) -> BTreeMap<IpAddr, String> {
        self.steering
            .attached()
            .map(|attached| attached.strangers())
            .unwrap_or_default()
    }

    /// True when the packets of clients do not reach this server.
    pub(super) fn is_deaf(&self) -> bool {
        self.steering
            .attached()
            .is_some_and(|attached| attached.why_deaf().is_some())
    }

    /// Why clients may not reach this server.
    pub(super) fn trouble(&self) -> Option<String> {
        self.steering.attached()?.trouble()
    }
}

impl Steering {
    fn record(&self) -> Option<FarmRecord> {
        let state = self.member.state();
        state
            .farm(&self.module)
            .filter(|farm| farm.installation == self.installation)
            .cloned()
    }

    fn attached(&self) -> Option<Arc<Attached>> {
        self.attached.lock().clone()
    }

    /// Sets the filter as record and lease allow now. Returns that record; `None`: this server must not act on any.
    fn steer(&self) -> Option<FarmRecord> {
        let attached = self.attached.lock();
        // The lease is read first: an older lease on a newer record is harmless, a newer lease on an older record is not.
        let until = self.member.consensus.lease().valid_until();
        let may_act =
            *self.member.start_is_applied().borrow() && !*self.member.is_excluded().borrow();
        let record = self.record().filter(|_| may_act);
        if let Some(attached) = &*attached {
            attached.steer(record.as_ref(), until);
        }
        record
    }

    async fn keep_steering(self: Arc<Self>) {
        let consensus = &self.member.consensus;
        let (mut applied, mut lease) = (consensus.watch(), consensus.lease().changed());
        loop {
            self.steer();
            let changed = tokio::select! {
                changed = applied.changed() => changed,
                changed = lease.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Proposes one thing at a time. It looks again when this module's record or offer has changed, and after a pause.
    async fn keep_telling(self: Arc<Self>, mut offered: watch::Receiver<Presence>) {
        let mut applied = self.member.consensus.watch();
        loop {
            let presence = *offered.borrow_and_update();
            let seen = self.record().map(|farm| farm.epoch);
            if let Some(command) = self.next_proposal(presence).await {
                let proposal = self.member.proposal(command, "");
                if let Err(error) = self
                    .member
                    .consensus
                    .propose(proposal, PROPOSAL_DEADLINE)
                    .await
                {
                    tracing::debug!(module = %self.module, %error, "the cluster did not accept the report of this server");
                }
            }
            let goes_on = tokio::select! {
                next = applied.wait_for(|applied| applied.state.farm(&self.module).map(|farm| farm.epoch) != seen), if seen.is_some() => next.is_ok(),
                changed = offered.changed() => changed.is_ok(),
                () = sleep(TELL_AGAIN) => true,
            };
            if !goes_on {
                return;
            }
        }
    }

    async fn next_proposal(&self, presence: Presence) -> Option<Command> {
        let (farm, me, attached) = (self.steer()?, self.member.id(), self.attached());
        let offer = offer(
            &farm,
            me,
            presence,
            attached.as_ref().map(|attached| attached.mac),
        );
        if offer.is_some() || !owes_confirmation(&farm, me) {
            return offer;
        }
        // The connections are listed after the table was set, so none can begin later in a revoked bucket.
        let used = blocking(move || attached.map(|attached| attached.used_buckets())).await;
        confirmation(&farm, me, &used.unwrap_or_default())
    }
}

async fn keep_patrolling(attached: Weak<Attached>) {
    for round in 1.. {
        sleep(PATROL_EVERY).await;
        let Some(attached) = attached.upgrade() else {
            return;
        };
        blocking(move || attached.patrol(round)).await;
    }
}
