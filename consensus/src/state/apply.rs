//! Applying an entry: the order of the log made into members, roles and history.
//!
//! Every arm checks first and changes after, so that a refused command leaves no trace. Roles change through one
//! door, [`ClusterState::change_roles`], which alone makes an epoch grow together with its event.

mod documents;
mod farms;
mod force;
mod lost;
mod membership;
mod modules;
mod presence;
mod roles;
mod succession;
mod third_vote;
mod voters;
mod without_files;

use std::collections::BTreeSet;

use super::ClusterState;
use super::command::{Accepted, Command, Proposal};
use super::events::{EVENTS_MAX, EVIDENCE_MAX, Event, EventKind};
use super::ids::{Epoch, EventId, MemberName, ModuleName, ServerId, Who};
use super::members::{Member, MemberKind};
use super::mirror::MirrorRecord;
use super::rejection::Rejection;

/// Where a command stands in the log, and who made it.
#[derive(Clone, Copy)]
struct EntryContext<'a> {
    index: u64,
    author: &'a str,
    evidence: &'a str,
    at_unix_ms: u64,
}

/// New roles of a module, and the event that says why.
struct RoleChange {
    primary: Option<ServerId>,
    in_sync: BTreeSet<ServerId>,
    received_only: BTreeSet<ServerId>,
    kind: EventKind,
    cause: Option<EventId>,
}

impl ClusterState {
    /// Applies the entry at `index` of the log. Total and deterministic: no clock, no I/O, no panic.
    ///
    /// # Errors
    /// The command was refused, and nothing changed.
    pub fn apply(&mut self, index: u64, proposal: &Proposal) -> Result<Accepted, Rejection> {
        let entry = EntryContext {
            index,
            author: &proposal.author,
            evidence: &proposal.evidence,
            at_unix_ms: proposal.at_unix_ms,
        };
        if let Command::InitCluster(init) = &proposal.command {
            return self.init_cluster(entry, init);
        }
        if self.cluster.is_none() {
            return Err(Rejection::NoCluster);
        }
        let accepted = self.apply_in_cluster(entry, &proposal.command)?;
        self.settle_without_files(entry);
        self.note_hearts();
        Ok(accepted)
    }

    fn apply_in_cluster(
        &mut self,
        entry: EntryContext<'_>,
        command: &Command,
    ) -> Result<Accepted, Rejection> {
        match command {
            Command::InitCluster(init) => self.init_cluster(entry, init),
            Command::CreateToken(create) => self.create_token(entry, create),
            Command::AddMember(add) => self.add_member(entry, add),
            Command::SetCertificate(set) => self.set_certificate(entry, set),
            Command::RemoveMember(remove) => self.remove_member(entry, remove),
            Command::ServerStarted(started) => self.server_started(entry, started),
            Command::Declare(declare) => self.declare(entry, declare),
            Command::Withdraw(withdraw) => self.withdraw(entry, withdraw),
            Command::InstallModule(install) => self.install_module(entry, install),
            Command::ReconfigureModule(change) => self.reconfigure_module(entry, change, None),
            Command::ChangeDirectories(change) => {
                self.reconfigure_module(entry, &change.configuration, Some(change.source))
            }
            Command::ChangeServedDirectories(change) => {
                self.change_served_directories(entry, change)
            }
            Command::UninstallModule(uninstall) => self.uninstall_module(entry, uninstall),
            Command::SetWanted(set) => self.set_wanted(entry, set),
            Command::ClaimFirst(claim) => self.claim_first(entry, claim),
            Command::DropSecondary(drop) => self.drop_secondary(entry, drop),
            Command::AddSecondary(add) => self.add_secondary(entry, add),
            Command::Switchover(switch) => self.switchover(entry, switch),
            Command::StepDown(step) => self.step_down(entry, step),
            Command::TakeOver(take) => self.take_over(entry, take),
            Command::Force(force) => self.force(entry, force),
            Command::DiscardDiverged(discard) => self.discard_diverged(entry, discard),
            Command::ApplicationStarted(started) => self.application_started(entry, started),
            Command::ForgetMember(forget) => self.forget_member(entry, forget),
            Command::ReplaceMember(replace) => self.replace_member(entry, replace),
            Command::PlaceCopy(place) => self.place_copy(entry, place),
            Command::ChangeMember(change) => self.change_member(entry, change),
            Command::SettleVoters(settle) => Ok(self.settle_voters(entry, settle)),
            Command::InstallFarm(install) => self.install_farm(entry, install),
            Command::ReconfigureFarm(change) => self.reconfigure_farm(entry, change),
            Command::SetPresence(set) => self.set_presence(entry, set),
            Command::ConfirmRevoked(confirm) => self.confirm_revoked(confirm),
            Command::SetDrained(set) => self.set_drained(entry, set),
            Command::WriteDocument(write) => self.write_document(entry, write),
            Command::NoteOnModule(note) => Ok(self.note_on_module(entry, note)),
            Command::SetTiebreaker(set) => self.set_tiebreaker(entry, set),
            Command::TakeVote(take) => self.take_vote(entry, take),
            Command::ReturnVote(back) => self.return_vote(entry, back),
            Command::SeizeVote(seize) => self.seize_vote(entry, seize),
            Command::Rejoin(rejoin) => self.rejoin(entry, rejoin),
        }
    }

    /// Adds an event; the oldest makes room.
    fn record(
        &mut self,
        entry: EntryContext<'_>,
        module: Option<(&ModuleName, Epoch)>,
        kind: EventKind,
        cause: Option<EventId>,
    ) -> EventId {
        self.last_event = self.last_event.next();
        while self.events.len() >= EVENTS_MAX {
            self.events.pop_front();
        }
        let event = Event {
            id: self.last_event,
            entry: entry.index,
            at_unix_ms: entry.at_unix_ms,
            module: module.map(|(name, _)| name.clone()),
            epoch: module.map(|(_, epoch)| epoch),
            kind,
            author: cut(entry.author),
            evidence: cut(entry.evidence),
            cause,
        };
        self.facts.add(&event);
        self.events.push_back(event);
        self.last_event
    }

    /// The one door through which roles change (R1).
    fn change_roles(&mut self, entry: EntryContext<'_>, module: &ModuleName, change: RoleChange) {
        let Some(epoch) = self.modules.get(module).map(|record| record.epoch.next()) else {
            return;
        };
        let last_cause = self.record(entry, Some((module, epoch)), change.kind, change.cause);
        if let Some(record) = self.modules.get_mut(module) {
            record.epoch = epoch;
            record.primary = change.primary;
            record.identical = false;
            // With one whole copy left there is no better one to wait for.
            let is_shared = change.in_sync.len() > 1 && change.primary.is_some();
            record.received_only = if is_shared {
                change.received_only
            } else {
                BTreeSet::new()
            };
            record.in_sync = change.in_sync;
            // A copy that is whole again has nothing of its own any more.
            record
                .diverged
                .retain(|server, _| !record.in_sync.contains(server));
            record
                .unfilled
                .retain(|server| !record.in_sync.contains(server));
            record.last_cause = last_cause;
        }
    }

    /// A member by its number, for a sentence; records name only members that exist.
    fn named(&self, server: ServerId) -> Who {
        self.who(server).unwrap_or_else(|| Who {
            id: server,
            name: MemberName::of_unknown(server),
        })
    }

    fn named_all(&self, servers: impl IntoIterator<Item = ServerId>) -> Vec<Who> {
        servers
            .into_iter()
            .map(|server| self.named(server))
            .collect()
    }

    /// Whether `server` is a member that is not declared down.
    #[must_use]
    pub fn is_up(&self, server: ServerId) -> bool {
        self.members
            .get(&server)
            .is_some_and(|member| !member.is_down)
    }

    fn is_down(&self, server: ServerId) -> bool {
        !self.is_up(server)
    }

    fn member(&self, server: ServerId) -> Result<&Member, Rejection> {
        match self.members.get(&server) {
            Some(member) => Ok(member),
            None if self.removed.contains(&server) => Err(Rejection::RemovedServer { server }),
            None => Err(Rejection::UnknownServer { server }),
        }
    }

    fn server(&self, server: ServerId) -> Result<&Member, Rejection> {
        let member = self.member(server)?;
        match member.kind {
            MemberKind::Server => Ok(member),
            MemberKind::Witness => Err(Rejection::NotAServer {
                member: member.who(),
            }),
        }
    }

    fn module(&self, module: &ModuleName) -> Result<&MirrorRecord, Rejection> {
        self.modules
            .get(module)
            .ok_or_else(|| Rejection::UnknownModule {
                module: module.clone(),
            })
    }

    /// The compare of the compare-and-set (R1).
    fn module_at(&self, module: &ModuleName, given: Epoch) -> Result<&MirrorRecord, Rejection> {
        let record = self.module(module)?;
        let current = record.epoch;
        if given == current {
            Ok(record)
        } else {
            Err(Rejection::StaleEpoch {
                module: module.clone(),
                given,
                current,
            })
        }
    }

    fn check_of_module(&self, record: &MirrorRecord, server: ServerId) -> Result<(), Rejection> {
        let member = self.server(server)?;
        if record.servers.contains(&server) {
            return Ok(());
        }
        let servers = self.named_all(record.hosts());
        Err(Rejection::NotOfModule {
            module: record.name.clone(),
            server: member.who(),
            servers,
        })
    }
}

/// Texts of others are kept short: the whole state is in every snapshot.
fn cut(text: &str) -> String {
    text.chars().take(EVIDENCE_MAX).collect()
}
