//! Everything that exists only while this server leads: the mounted copy, its gate, its addresses, its peer sync.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use consensus::Lease;
use consensus::state::{Epoch, MirrorRecord, ModuleName};
use fs_mirror::primary::replicator::OnLoneWrite;
use fs_mirror::{CopyGroup, Gate, PrimaryEvent, PrimaryGroup, PrimaryOptions, Unmount};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::freezer::Freezer;
use super::lan_failover::LanFailover;
use super::lease_gate::LeaseGate;
use super::peer_commands::PeerCommands;
use super::peer_sync::{PeerJobs, PeerSync, StreamHistory};
use super::pending_add::PendingAdd;
use super::tuning::MirrorTuning;
use crate::agent::mirror::copy::disk_failure::DiskFailure;
use crate::agent::mirror::copy::offline_changes::OfflineChanges;
use crate::agent::mirror::copy::overlay;
use crate::core::mirror::hand_over::Ending;
use crate::core::mirror::plan::Stage;
use crate::core::replication::peer_stream::PeerStream;
use crate::core::replication::resync_progress::{Reintegration, ShownProgress};
use crate::core::vip::lifetime::AddressTimes;
use crate::member::Member;
use crate::membership::activity::record_lone_write;
use crate::modules::package_updates::OnData;
use crate::shell::addresses::{
    AddressError, AddressHolder, AddressTrouble, Repeats, Urgency, VipOptions, VirtualAddress,
};
use crate::shell::blocking::blocking;

/// How long the start of the application waits for the LAN to say whether an address is free. The agent asked when the mount began, so the
/// answer is mostly there already.
const ADDRESS_PATIENCE: Duration = Duration::from_millis(100);

/// The parts of a tenure.
pub(crate) struct PrimaryParts {
    /// The daemon.
    pub member: Arc<Member>,
    /// The module.
    pub module: ModuleName,
    /// The copy to mount.
    pub copy: Arc<CopyGroup>,
    /// Its directories, as the record names them.
    pub directories: Vec<String>,
    /// The packages of `<match>`.
    pub packages: std::collections::BTreeSet<String>,
    /// Names the LAN of replication.
    pub tuning: MirrorTuning,
    /// The note of a proposed addition.
    pub addition: Arc<PendingAdd>,
    /// Where a failure of the disk is noted.
    pub disk_failure: DiskFailure,
    /// This is the first tenure at its epoch, so copies that a switchover left identical are unchanged.
    pub is_first_tenure: bool,
    /// The directory was mounted over until a moment ago.
    pub was_covered: bool,
    /// Where clients reach the module.
    pub virtual_addresses: Vec<module::VirtualAddress>,
    /// How long to wait before the addresses are added: the former primary's may still be in its kernel.
    pub address_wait: Duration,
}

/// The directories that a tenure has mounted.
#[derive(Clone)]
pub(crate) struct Served {
    pub(super) primary: Arc<PrimaryGroup>,
    pub(super) copy: Arc<CopyGroup>,
    pub(super) directories: Arc<[String]>,
}

/// One tenure as primary.
pub(crate) struct PrimaryRole {
    stage: Stage,
    primary: Arc<PrimaryGroup>,
    served: watch::Sender<Served>,
    on_lone_write: OnLoneWrite,
    gate: Arc<Gate>,
    addresses: Vec<AddressHolder>,
    /// No address before this time: the former primary's may still be in its kernel.
    addresses_from: Instant,
    reintegration: Arc<Mutex<Reintegration>>,
    pub(crate) peer_commands: PeerCommands,
    tasks: Tasks,
    _on_data: Arc<OnData>,
}

/// Receives the events of the mounted copy.
struct CopyEventSink {
    module: ModuleName,
    disk_failure: DiskFailure,
    quiet: watch::Sender<Option<u64>>,
    events: mpsc::UnboundedSender<PrimaryEvent>,
}

impl CopyEventSink {
    fn tell(&self, event: PrimaryEvent) {
        match event {
            PrimaryEvent::LinkQuiet { session } => {
                self.quiet.send_replace(Some(session));
            }
            // Report the failure to the agent directly: the task of this tenure may have ended before a slow disk returns its error (R11).
            PrimaryEvent::LocalDiskFailed { operation, errno } => {
                let failure = format!("{operation} failed with errno {errno}");
                // Every request may fail from now on.
                if self.disk_failure.note(failure) {
                    tracing::error!(module = %self.module, operation, errno, "the disk of this copy failed");
                }
            }
            PrimaryEvent::SessionLost { .. } | PrimaryEvent::Resynced { .. } => {
                if self.events.send(event).is_err() {
                    tracing::debug!("this server is no longer primary");
                }
            }
            PrimaryEvent::MountLost => self.disk_failure.wake_agent(),
        }
    }
}

/// The tasks of a tenure; they end with it.
struct Tasks([JoinHandle<()>; 3]);

impl Drop for Tasks {
    fn drop(&mut self) {
        for task in &self.0 {
            task.abort();
        }
    }
}

impl PrimaryRole {
    /// Mounts the copy read-write behind a gate that opens as far as the right reaches.
    ///
    /// # Errors
    /// The epoch cannot be made durable, or the mount fails: nothing is left behind.
    pub(crate) async fn mount(
        parts: PrimaryParts,
        epoch: Epoch,
        counts_peer: bool,
        retained: Vec<fs_mirror::mount::RetainedMount>,
    ) -> anyhow::Result<PrimaryRole> {
        let gate = Arc::new(Gate::closed());
        let freezer = Freezer::new(parts.member.paths.root(), parts.module.clone())?;
        // Ask first, so that the neighbours have answered when the copy is mounted.
        let lease = parts.member.consensus.lease();
        let addresses_from = Instant::now() + parts.address_wait;
        let addresses = ask_for(&parts.virtual_addresses, addresses_from, &gate, &lease)?;
        let (events_in, events) = mpsc::unbounded_channel();
        let (quiet_in, quiet) = watch::channel(None);
        let copy = Arc::clone(&parts.copy);
        let primary_gate = Arc::clone(&gate);
        let sink = CopyEventSink {
            module: parts.module.clone(),
            disk_failure: parts.disk_failure.clone(),
            quiet: quiet_in,
            events: events_in,
        };
        let primary = blocking(move || {
            let options = PrimaryOptions::default();
            PrimaryGroup::start_on(
                retained,
                &copy,
                fs_mirror::Epoch(epoch.0),
                counts_peer,
                primary_gate,
                Box::new(move |event| sink.tell(event)),
                options,
            )
        })
        .await?;
        let primary = Arc::new(primary);
        let (member, module) = (Arc::clone(&parts.member), parts.module.clone());
        let on_lone_write: OnLoneWrite =
            Arc::new(move |epoch| record_lone_write(&member, &module, Epoch(epoch.0)));
        primary.on_lone_write(&on_lone_write);
        let on_change = Arc::clone(&on_lone_write);
        let on_offline_change = move || on_change(fs_mirror::Epoch(epoch.0));
        let served = watch::Sender::new(Served {
            primary: Arc::clone(&primary),
            copy: Arc::clone(&parts.copy),
            directories: parts.directories.into(),
        });
        let lease_gate = Arc::new(LeaseGate {
            consensus: parts.member.consensus.clone(),
            module: parts.module.clone(),
            lease_watch: parts.member.lease_watch.clone(),
            me: parts.member.id(),
            start_is_applied: parts.member.start_is_applied(),
            is_excluded: parts.member.is_excluded(),
            addition: Arc::clone(&parts.addition),
            gate: Arc::clone(&gate),
            adjusted: Notify::new(),
            adjusting: Mutex::default(),
        });
        let on_data =
            overlay::before_first_write(&parts.member, &parts.module, &parts.copy, parts.packages)
                .await;
        // Set the gate now, because the task below may start after the first request.
        lease_gate.adjust(&lease);
        let lan_failover = LanFailover {
            tuning: parts.tuning.clone(),
            member: Arc::clone(&parts.member),
            module: parts.module.clone(),
            served: served.subscribe(),
        };
        let peer_sync = PeerSync {
            jobs: PeerJobs::new(parts.copy, &parts.tuning),
            tuning: parts.tuning,
            member: parts.member,
            module: parts.module.clone(),
            primary: Arc::clone(&primary),
            served: served.subscribe(),
            addition: parts.addition,
            lease_gate: Arc::clone(&lease_gate),
            events,
            stream: PeerStream::new(parts.is_first_tenure),
            started: Instant::now(),
            disk_failure: parts.disk_failure,
            reintegration: Arc::default(),
            told: StreamHistory::default(),
            offline_changes: OfflineChanges::of(&primary, parts.was_covered, on_offline_change),
        };
        Ok(PrimaryRole {
            _on_data: on_data,
            stage: Stage::Mounted,
            primary,
            served,
            on_lone_write,
            gate,
            addresses,
            addresses_from,
            reintegration: Arc::clone(&peer_sync.reintegration),
            peer_commands: peer_sync.jobs.peer_commands.clone(),
            tasks: Tasks([
                tokio::spawn(lease_gate.run(freezer)),
                tokio::spawn(lan_failover.run(quiet)),
                tokio::spawn(peer_sync.run()),
            ]),
        })
    }

    /// Changes to the directories of `record`, whose copies are `copy`; see [`PrimaryGroup::regrouped`].
    ///
    /// # Errors
    /// A mount has failed, or has not come off. The tenure is fenced then.
    pub(crate) async fn regroup(
        &mut self,
        copy: &Arc<CopyGroup>,
        record: &MirrorRecord,
    ) -> anyhow::Result<()> {
        let (former, copies) = (Arc::clone(&self.primary), Arc::clone(copy));
        let on_lone_write = Arc::clone(&self.on_lone_write);
        let epoch = fs_mirror::Epoch(record.epoch.0);
        let regrouped = blocking(move || {
            // The peer lacks the files of an added directory.
            on_lone_write(epoch);
            let regrouped = former.regrouped(&copies, epoch);
            regrouped.inspect(|primary| primary.on_lone_write(&on_lone_write))
        });
        self.primary = Arc::new(regrouped.await.inspect_err(|_| self.fence())?);
        self.served.send_replace(Served {
            primary: Arc::clone(&self.primary),
            copy: Arc::clone(copy),
            directories: record.directories.as_slice().into(),
        });
        Ok(())
    }

    /// How far this primary has come.
    pub(crate) fn stage(&self) -> Stage {
        self.stage
    }

    /// Notes how far this primary has come.
    pub(crate) fn set_stage(&mut self, stage: Stage) {
        self.stage = stage;
    }

    /// True when no task looks after the peer any more, because for a moment the record did not name this server.
    pub(crate) fn has_peer_sync_ended(&self) -> bool {
        let Tasks([_, _, peer_sync]) = &self.tasks;
        peer_sync.is_finished()
    }

    pub(crate) fn stats(&self) -> Vec<fs_mirror::stream::stats::ReplicationStats> {
        self.primary.stats()
    }

    /// True when writers often wait long for the secondary.
    pub(crate) fn is_peer_slow(&self) -> bool {
        self.primary.is_peer_slow()
    }

    /// True when somebody else unmounted the mirror: the application may be writing to the bare directory.
    pub(crate) fn has_lost_mount(&self) -> bool {
        self.primary.has_lost_mount()
    }

    /// The peer's reintegration. `counts`: the record names the peer.
    pub(crate) fn progress(&self, counts: bool) -> Option<ShownProgress> {
        self.reintegration
            .lock()
            .look(self.primary.progress(), counts)
    }

    /// Adds the virtual addresses and announces them to the neighbours. An address that cannot be added, or that another machine has, is
    /// retried in the background, because the application still serves clients that reach it in another way.
    pub(crate) async fn add_addresses(&mut self) {
        for address in &self.addresses {
            address.want();
        }
        if Instant::now() < self.addresses_from {
            return;
        }
        let until = Instant::now() + ADDRESS_PATIENCE;
        for address in &mut self.addresses {
            let patience = until.saturating_duration_since(Instant::now());
            address.settled(patience).await;
        }
    }

    /// Follows a new configuration: drops addresses that it lacks or changes, and adds new ones.
    pub(crate) fn change_addresses(
        &mut self,
        new: &[module::VirtualAddress],
        lease: &Lease,
    ) -> anyhow::Result<()> {
        let is_of = |holder: &AddressHolder, each: &module::VirtualAddress| {
            let held = holder.wanted();
            held.ip == each.addr && held.interface == each.interface
        };
        self.addresses.retain(|holder| {
            let still = new.iter().find(|each| is_of(holder, each));
            still.inspect(|each| holder.set_manners(manners_of(each)));
            still.is_some()
        });
        let is_held =
            |each: &&module::VirtualAddress| self.addresses.iter().any(|held| is_of(held, each));
        let added: Vec<_> = new.iter().filter(|each| !is_held(each)).cloned().collect();
        let added = ask_for(&added, self.addresses_from, &self.gate, lease)?;
        if self.stage > Stage::Mounted {
            added.iter().for_each(AddressHolder::want);
        }
        self.addresses.extend(added);
        Ok(())
    }

    /// The worst trouble with an address that this server should have alone.
    pub(crate) fn address_trouble(&self) -> Option<AddressTrouble> {
        let troubles = self.addresses.iter().filter_map(AddressHolder::trouble);
        troubles.max_by_key(|trouble| trouble.urgency)
    }

    /// The addresses with which something is wrong, mostly because another machine has them, too.
    pub(crate) fn troubled_addresses(&self) -> BTreeMap<IpAddr, String> {
        let troubled = |holder: &AddressHolder| {
            let trouble = holder.trouble()?;
            (trouble.urgency != Urgency::Mended).then_some((holder.wanted().ip, trouble.text))
        };
        self.addresses.iter().filter_map(troubled).collect()
    }

    /// Removes the virtual addresses before it returns.
    pub(crate) fn drop_addresses(&mut self) {
        for address in &self.addresses {
            address.let_go();
        }
    }

    /// Waits until every copy that counts has every acknowledged write on its disk.
    ///
    /// # Errors
    /// The deadline passed, or a disk failed.
    pub(crate) async fn drain(&self, deadline: Duration) -> anyhow::Result<()> {
        let primary = Arc::clone(&self.primary);
        Ok(blocking(move || primary.drain(deadline)).await?)
    }

    /// Unmounts in order. The second value says how the tenure has ended.
    ///
    /// # Errors
    /// A process still holds the mount, so the mount was aborted.
    pub(crate) async fn unmount(self) -> (anyhow::Result<()>, Ending) {
        self.end(Unmount::Clean).await
    }

    /// No request is answered with success from now on.
    pub(crate) fn fence(&self) {
        self.gate.fence();
        self.primary.fence();
    }

    /// Aborts the mount, even while processes use it.
    ///
    /// # Errors
    /// The kernel refused; the mount is dead all the same.
    pub(crate) async fn abort(self) -> anyhow::Result<()> {
        self.end(Unmount::Abort).await.0
    }

    async fn end(self, how: Unmount) -> (anyhow::Result<()>, Ending) {
        let PrimaryRole { primary, tasks, .. } = self;
        let Tasks([lease_gate, lan_failover, peer_sync]) = &tasks;
        peer_sync.abort();
        // A clean end serves processes outside the module for some seconds more, and syncs their files, so the gate must follow the lease.
        if how == Unmount::Abort {
            lease_gate.abort();
            lan_failover.abort();
        }
        blocking(move || {
            let stopped = primary.stop(how).map_err(anyhow::Error::new);
            let ending = Ending {
                was_attached: primary.was_attached(),
                is_confirmed: primary.is_confirmed(),
                // If the mount did not come off in order, its holder may have written data that was never sent.
                is_clean: stopped.is_ok(),
            };
            (stopped, ending)
        })
        .await
    }
}

/// Begins to ask the LAN about each address. The addresses are renewed only while `gate` is open.
fn ask_for(
    addresses: &[module::VirtualAddress],
    from: Instant,
    gate: &Arc<Gate>,
    lease: &Lease,
) -> Result<Vec<AddressHolder>, AddressError> {
    let ask = |wanted: &module::VirtualAddress| {
        let (gate, lease) = (Arc::clone(gate), lease.clone());
        let address = VirtualAddress {
            ip: wanted.addr,
            interface: wanted.interface.clone(),
        };
        let holder = AddressHolder::ask(address, from.into_std(), move || {
            AddressTimes::of_lease(lease.length()).renewal(gate.remaining())
        })?;
        holder.set_manners(manners_of(wanted));
        Ok(holder)
    };
    addresses.iter().map(ask).collect()
}

fn manners_of(address: &module::VirtualAddress) -> VipOptions {
    VipOptions {
        routes: address.routes,
        resets_connections: address.resets_connections,
        repeats: address.announcements.map(|wanted| Repeats {
            every: wanted.every,
            lasting: wanted.lasting,
        }),
    }
}

#[cfg(test)]
mod tests {
    use consensus::state::ServerId;

    use super::*;
    use crate::core::mirror::failed_copy::Failures;
    use crate::core::replication::peer_sync::{Facts, Move, StreamState, next_move};
    use crate::services::story::record;

    const ME: ServerId = ServerId(1);
    const PEER: ServerId = ServerId(2);

    /// Goal: a server took over with a copy that had only received its last writes, lost its lease, and then a sync fails. When the lease
    /// returns, it does not drop the only whole copy (R11, R16). Method: the event, after every task of the tenure has ended.
    #[test]
    fn regression_a_sync_that_fails_after_the_tenure_counts_in_the_next() {
        let disk_failure = DiskFailure::default();
        let (quiet, _) = watch::channel(None);
        let (events, of_tenure) = mpsc::unbounded_channel();
        let sink = CopyEventSink {
            module: "m".parse().unwrap(),
            disk_failure: disk_failure.clone(),
            quiet,
            events,
        };
        drop(of_tenure);
        let mut led = record(8, Some(ME), &[ME, PEER]);
        led.received_only.insert(ME);
        let next = |has_failed_disk| {
            let facts = Facts {
                me: ME,
                is_fresh: true,
                has_lease: true,
                stream: StreamState::Down,
                addition_open: None,
                peer_is_down: true,
                may_begin_identical: false,
                is_obeyed: true,
                has_failed_disk,
            };
            next_move(&led, facts)
        };
        assert_eq!(next(disk_failure.is_noted()), Move::DropPeer);
        sink.tell(PrimaryEvent::LocalDiskFailed {
            operation: "syncfs",
            errno: 5,
        });
        assert_eq!(next(disk_failure.is_noted()), Move::Wait);
        let failures = Failures {
            disk: disk_failure.text(),
            not_applied: None,
        };
        assert_eq!(
            failures.against_leading(&led, ME).as_deref(),
            Some("its disk failed: syncfs failed with errno 5")
        );
    }
}
