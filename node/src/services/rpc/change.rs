//! Changes of the cluster state: every verb that changes something makes its commands through [`VerbChange`], or only shows them.
//!
//! With `--dry-run` the commands change a private copy of the applied state, through the same `apply` that decides about real
//! ones. The steps that servers would then take by themselves follow. The events and risks shown are the difference between the
//! copy and the original. Nothing is proposed.

use api::plan::{Line, Plan};
use consensus::state::command::{AddMember, CreateToken, DiscardDiverged, ReplaceMember};
use std::collections::BTreeSet;
use std::sync::Arc;

use consensus::state::{
    AckMode, ClusterState, Command, MemberKind, MirrorRecord, ModuleName, Proposal, Rejection,
    ServerId, THIRD_VOTER, Wanted,
};
use consensus::{Applied, ProposeError};

use super::lookup::{APPLIED_HERE_MAX, CHANGE_DEADLINE, state_for_change};
use super::refusal::{NO_MAJORITY, Refusal, not_proposed};
use crate::core::cluster::forecast::follow;
use crate::core::troubles::{stopped_by_voter, test_results_of};
use crate::daemon::Daemon;
use crate::member::{Member, unix_ms};
use crate::services::farm::risks::farm_risks;
use crate::services::module::copies::diverged::risk_of_filling;
use crate::services::module::status::explain::headline;

/// The commands of one verb, made or only shown.
pub(crate) struct VerbChange<'a> {
    member: &'a Arc<Member>,
    /// The first part of a refusal: what was not done.
    what: &'a str,
    author: &'a str,
    evidence: &'a str,
    /// The state applied here when the verb began.
    before: Arc<ClusterState>,
    /// `None`: the commands are made.
    trial: Option<Trial>,
    /// `make` waits until its command is applied here too.
    awaits: bool,
    /// A state that contains every command made. `None`: nothing waited for it, or it is not applied here yet.
    applied: Option<Arc<ClusterState>>,
    risks: Vec<Line>,
}

/// The trial of a dry run. Only `before` is compared with, whatever this server applies meanwhile.
struct Trial {
    before: Arc<ClusterState>,
    after: ClusterState,
    /// The number that the entry would get.
    index: u64,
}

impl Trial {
    fn on(applied: &Applied) -> Self {
        Self {
            before: Arc::clone(&applied.state),
            after: ClusterState::clone(&applied.state),
            index: applied.position.index + 1,
        }
    }

    fn apply(&mut self, proposal: &Proposal) -> Result<(), Rejection> {
        self.after.apply(self.index, proposal)?;
        follow(&mut self.after, self.index, unix_ms());
        Ok(())
    }

    /// The events that would be recorded, and the risks. `risks_besides` are those that the state does not show.
    fn lines(&self, risks_besides: &[Line]) -> Plan {
        let Self { before, after, .. } = self;
        let mut plan: Plan = after
            .events
            .iter()
            .filter(|event| event.id > before.last_event)
            .map(|event| match &event.module {
                Some(module) => Line::step(format!("{module}: {}", headline(event))),
                None => Line::step(headline(event).to_string()),
            })
            .collect();
        plan.extend(new_votes(before, after));
        if plan.lines.is_empty() {
            plan.push(Line::info("nothing would change: this is already the case"));
        }
        plan.push(Line::no_risk());
        plan.extend(risks_besides.iter().cloned());
        plan.extend(risks(before, after).into_iter().map(Line::risk));
        plan
    }
}

impl<'a> VerbChange<'a> {
    /// `what` begins every refusal and says what was not done.
    pub(crate) fn new(
        member: &'a Arc<Member>,
        what: &'a str,
        author: &'a str,
        is_dry_run: bool,
    ) -> Self {
        let applied = member.consensus.watch().borrow().clone();
        Self {
            member,
            what,
            author: if author.is_empty() { "unknown" } else { author },
            evidence: evidence::Cause::COMMAND,
            trial: is_dry_run.then(|| Trial::on(&applied)),
            before: applied.state,
            awaits: false,
            applied: None,
            risks: Vec::new(),
        }
    }

    /// Makes `make` wait for a moment until each command is applied here, so that the epoch in the answer includes it.
    pub(crate) fn awaited(self) -> Self {
        Self {
            awaits: true,
            ..self
        }
    }

    /// Sets the reason that the cluster records.
    pub(crate) fn because(self, evidence: &'a str) -> Self {
        Self { evidence, ..self }
    }

    /// True when the change is only shown. The caller then changes nothing else either.
    pub(crate) fn is_dry_run(&self) -> bool {
        self.trial.is_some()
    }

    /// Commits `command`, or shows it.
    ///
    /// # Errors
    /// The cluster refuses the command, or would refuse it.
    pub(crate) async fn make(&mut self, command: Command) -> Result<(), Refusal> {
        self.make_because(command, self.evidence).await
    }

    /// As [`VerbChange::make`], with a reason for this command alone.
    pub(crate) async fn make_because(
        &mut self,
        command: Command,
        evidence: &str,
    ) -> Result<(), Refusal> {
        let risk = risk_of(&command, |server| self.before.name_of(server));
        self.risks.extend(risk.map(Line::risk));
        let proposal = self.member.proposal_by(command, self.author, evidence);
        let Some(trial) = &mut self.trial else {
            return self.propose(proposal).await;
        };
        // A lease proves the quorum that the real run needs.
        if self.member.lease_remaining().is_none() {
            state_for_change(self.member, self.what).await?;
        }
        trial
            .apply(&proposal)
            .map_err(|rejection| crate::services::rpc::refusal::rejected(self.what, &rejection))
    }

    /// In a dry run, asks the servers that the primary would bring up to date how many of their files are at risk.
    pub(crate) async fn count_losses(&mut self, daemon: &Daemon, module: &ModuleName) {
        let Some(trial) = &self.trial else { return };
        let Some(record) = trial.after.modules.get(module) else {
            return;
        };
        for server in filled(record) {
            let risk = risk_of_filling(daemon, self.member, &trial.after, record, server).await;
            self.risks.extend(risk);
        }
    }

    async fn propose(&mut self, proposal: Proposal) -> Result<(), Refusal> {
        let consensus = &self.member.consensus;
        let outcome = if self.awaits {
            let done = consensus.propose_and_apply(proposal, CHANGE_DEADLINE, APPLIED_HERE_MAX);
            done.await.map(|(_, applied)| applied)
        } else {
            let done = consensus.propose(proposal, CHANGE_DEADLINE);
            done.await.map(|_| None)
        };
        match outcome {
            Ok(applied) => {
                self.applied = applied;
                Ok(())
            }
            Err(error @ (ProposeError::Rejected(_) | ProposeError::Removed { .. })) => {
                Err(not_proposed(self.what, &error))
            }
            Err(error) if self.member.lease_remaining().is_some() => {
                Err(not_proposed(self.what, &error))
            }
            Err(error) => Err(not_proposed(self.what, &error).also(NO_MAJORITY)),
        }
    }

    /// The epoch of the module after the change, in a dry run the present one. 0: this server has not applied the change yet,
    /// or the module is gone.
    pub(crate) fn epoch_of(&self, module: &ModuleName) -> u64 {
        let state = match &self.trial {
            Some(_) => Some(&self.before),
            None => self.applied.as_ref(),
        };
        let record = state.and_then(|state| state.outline(module));
        record.map_or(0, |record| record.epoch.0)
    }

    /// The plan of a dry run, otherwise `done`.
    pub(crate) fn lines_or(&self, done: Vec<impl Into<Line>>) -> Plan {
        if self.is_dry_run() {
            self.lines()
        } else {
            Plan::from_iter(done)
        }
    }

    /// The plan of a dry run, otherwise nothing.
    pub(crate) fn lines(&self) -> Plan {
        match &self.trial {
            None => Plan::default(),
            Some(trial) => trial.lines(&self.risks),
        }
    }
}

/// The servers whose copies the primary brings up to date, now or when they are back.
fn filled(record: &MirrorRecord) -> impl Iterator<Item = ServerId> {
    record.hosts().filter(|server| {
        record.has_files()
            && record.primary.is_some()
            && record.wanted_on(*server) == Wanted::Started
            && !record.in_sync.contains(server)
    })
}

/// Says for each new member whether it gets a vote.
fn new_votes(before: &ClusterState, after: &ClusterState) -> Vec<Line> {
    let voters = after.voters();
    let new = after
        .members
        .values()
        .filter(|each| !before.members.contains_key(&each.id));
    new.map(|each| {
        if voters.contains(&each.id) {
            Line::step(format!("{} votes", each.name))
        } else {
            Line::step(format!(
                "{} has no vote: it learns what the voters decide",
                each.name
            ))
        }
    })
    .collect()
}

/// The risk of a command that the difference between two states does not show.
fn risk_of(command: &Command, name: impl Fn(ServerId) -> String) -> Option<String> {
    match command {
        Command::DiscardDiverged(DiscardDiverged { server, since, .. }) => Some(format!(
            "the diverged files on {} in set {since} are permanently removed",
            name(*server)
        )),
        Command::CreateToken(CreateToken { witness, .. }) => {
            let kind = if *witness { "witness" } else { "server" };
            Some(format!(
                "anyone who obtains the token can join once, as a {kind}, until it is used or expires"
            ))
        }
        Command::AddMember(AddMember { member, .. })
        | Command::ReplaceMember(ReplaceMember { member, .. }) => match member.kind {
            MemberKind::Server => Some(format!(
                "{} gets the key of the cluster's CA: anyone who has its disk can add members",
                member.name
            )),
            MemberKind::Witness => None,
        },
        Command::InitCluster(_)
        | Command::SetCertificate(_)
        | Command::RemoveMember(_)
        | Command::ServerStarted(_)
        | Command::Declare(_)
        | Command::Withdraw(_)
        | Command::InstallModule(_)
        | Command::ReconfigureModule(_)
        | Command::ChangeDirectories(_)
        | Command::ChangeServedDirectories(_)
        | Command::UninstallModule(_)
        | Command::SetWanted(_)
        | Command::ClaimFirst(_)
        | Command::DropSecondary(_)
        | Command::AddSecondary(_)
        | Command::Switchover(_)
        | Command::StepDown(_)
        | Command::TakeOver(_)
        | Command::Force(_)
        | Command::ForgetMember(_)
        | Command::PlaceCopy(_)
        | Command::ChangeMember(_)
        | Command::SettleVoters(_)
        | Command::InstallFarm(_)
        | Command::ReconfigureFarm(_)
        | Command::SetPresence(_)
        | Command::ConfirmRevoked(_)
        | Command::SetDrained(_)
        | Command::WriteDocument(_)
        | Command::NoteOnModule(_)
        | Command::SetTiebreaker(_)
        | Command::TakeVote(_)
        | Command::ReturnVote(_)
        | Command::SeizeVote(_)
        | Command::Rejoin(_)
        | Command::ApplicationStarted(_) => None,
    }
}

/// The risks of the change from `before` to `after`, as sentences.
fn risks(before: &ClusterState, after: &ClusterState) -> Vec<String> {
    let mut risks = Vec::new();
    let (mut voters, fewer) = (before.voters(), after.voters());
    // A third member takes the place of the third vote, and with that vote one server decides.
    voters.remove(&THIRD_VOTER);
    if !fewer.is_superset(&voters) && !fewer.contains(&THIRD_VOTER) {
        let majority = fewer.len() / 2 + 1;
        risks.push(match Vec::from_iter(&fewer)[..] {
            [only] => format!("one voter is left; the cluster cannot decide without {}", after.name_of(*only)),
            _ => format!(
                "{} voters are left; the cluster can decide only while {majority} of them are connected",
                fewer.len()
            ),
        });
    }
    let single =
        stopped_by_voter(after).filter(|now| Some(now) != stopped_by_voter(before).as_ref());
    risks.extend(single.map(|(voter, modules)| {
        format!(
            "{voter} is the only voter, so its loss stops {modules} on the other server too, until the pair has a tie-breaker or a witness"
        )
    }));
    risks.extend(farm_risks(before, after));
    for (name, earlier) in &before.modules {
        match after.modules.get(name) {
            Some(later) => module_risks(before, earlier, later, &mut risks),
            None => risks.push(format!(
                "the copies of {name} are no longer kept in sync; their files stay"
            )),
        }
    }
    for (name, _) in after
        .modules
        .iter()
        .filter(|(name, _)| !before.modules.contains_key(*name))
    {
        risks.push(format!(
            "at the first start of {name} the files of one server replace those of the other: choose the server with `skcli module promote`"
        ));
    }
    risks
}

/// The risk of promoting a copy after a verification has found differences.
pub(crate) fn risk_of_differences(state: &ClusterState, record: &MirrorRecord) -> Option<String> {
    let (results, name) = (test_results_of(state, record.installation), &record.name);
    (results.differences > 0).then(|| {
        format!("the copies of {name} differ, so clients may get other data than {} served: skcli module verify {name}", results.verified_by)
    })
}

fn module_risks(
    state: &ClusterState,
    earlier: &MirrorRecord,
    later: &MirrorRecord,
    risks: &mut Vec<String>,
) {
    let name = &earlier.name;
    let named = |servers: &BTreeSet<ServerId>| {
        let names = servers.iter().map(|server| state.name_of(*server));
        names.collect::<Vec<_>>().join(" and ")
    };
    let one = |server: ServerId| named(&BTreeSet::from([server]));
    match (earlier.primary, later.primary) {
        (Some(from), Some(to)) if from != to => risks.push(format!(
            "{name} stops on {} and starts on {}: clients wait until that has finished",
            one(from),
            one(to)
        )),
        (Some(from), None) => risks.push(format!(
            "{name} stops on {} and runs nowhere until it is started again",
            one(from)
        )),
        (Some(_) | None, Some(_)) | (None, None) => {}
    }
    if later.primary.is_some() && later.primary != earlier.primary {
        risks.extend(risk_of_differences(state, earlier));
    }
    if later.has_files() && earlier.in_sync.len() > 1 && later.in_sync.len() == 1 {
        risks.push(format!(
            "only the copy of {name} on {holder} gets new writes: while it is lost, {name} waits for it",
            holder = named(&later.in_sync)
        ));
    }
    if later.primary.is_some() {
        let gone = earlier.addresses.iter();
        let gone = gone.filter(|ip| !later.addresses.contains(ip));
        risks.extend(gone.map(|ip| {
            format!(
                "clients that reach {name} at {ip} are cut off: the address is removed immediately"
            )
        }));
    }
    if earlier.ack == AckMode::Disk && later.ack == AckMode::Receipt {
        risks.push(format!(
            "a write of {name} is acknowledged when the secondary has received it, before it is on its disk"
        ));
    }
    let is_started = |record: &MirrorRecord, server| record.wanted_on(server) == Wanted::Started;
    for server in earlier.diverged.keys().copied() {
        if is_started(later, server)
            && !is_started(earlier, server)
            && later.diverged.contains_key(&server)
        {
            risks.push(format!(
                "the copy of {name} on {} may have acknowledged writes that are not served; it is saved, then replaced by the resync (skcli module diverged {name})",
                one(server)
            ));
        }
    }
    let given_up: BTreeSet<ServerId> = later
        .diverged
        .iter()
        .filter(|(server, since)| earlier.diverged.get(*server) != Some(*since))
        .map(|(server, _)| *server)
        .collect();
    // A start on a modified copy that was in sync states its own risk.
    let is_forced = later.in_sync.is_disjoint(&earlier.in_sync);
    if is_forced && !given_up.is_empty() {
        let last_whole = later
            .in_sync
            .iter()
            .find_map(|leader| last_whole(state, earlier, *leader));
        risks.push(format!(
            "every write that {name} acknowledged on {} {} is discarded; files that differ there are saved before that copy is brought up to date (skcli module diverged {name})",
            named(&given_up),
            last_whole.unwrap_or_else(|| "and that the new primary does not have".to_owned()),
        ));
        let is_alive = earlier.primary.filter(|p| state.is_up(*p));
        if let Some(primary) = is_alive {
            risks.push(format!(
                "{} counts as up and currently serves {name}: once the other copy is up to date, `skcli module switchover {name}` loses nothing",
                one(primary)
            ));
        } else if given_up
            .iter()
            .any(|it| state.members.get(it).is_none_or(|it| it.is_down))
        {
            risks.push(format!(
                "{} may still be serving {name}, because the only copy in sync needs no quorum: make sure that it is off, or both own the virtual address until it learns of this change",
                named(&given_up)
            ));
        }
    }
}

/// The event since which the copy of `server` lacks writes.
fn last_whole(state: &ClusterState, record: &MirrorRecord, server: ServerId) -> Option<String> {
    let left = state.events.iter().rev().find(|event| {
        event.module.as_ref() == Some(&record.name)
            && event.kind.outdates().is_some_and(|who| who.id == server)
    })?;
    let minutes = unix_ms().saturating_sub(left.at_unix_ms) / 60_000;
    Some(format!("since event #{}, {minutes} min ago", left.id))
}

#[cfg(test)]
mod tests;
