//! `skcli module verify` and `resync`. The primary runs them, wherever somebody types them.

use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::relay_reply::Outcome;
use api::peer::v1::relay_request::Call;
use api::peer::v1::{ControlRequest, Verb};
use api::plan::{self, Line, Plan};
use api::v1::{ChangeReply, ModuleRequest, VerificationReply, VerifyReply, VerifyRequest};
use consensus::state::{MirrorRecord, ModuleName, ServerId, Wanted};

use crate::agent::{PeerCommandError, PeerCommands};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::control::at_primary;
use crate::services::module::setup::config::refuse_without_files;
use crate::services::rpc::forward;
use crate::services::rpc::lookup::{newest_mirror, newest_mirror_heard_of, require_member};
use crate::services::rpc::refusal::Refusal;

const NOT_VERIFIED: &str = "the copies were not verified";
const NOT_REPAIRED: &str = "the copies differ, and are not repaired";
const NOT_RESYNCED: &str = "the secondary is not resynced";

pub(crate) async fn verify(
    daemon: &Arc<Daemon>,
    request: VerifyRequest,
) -> Result<VerifyReply, Refusal> {
    let member = require_member(daemon, NOT_VERIFIED)?;
    let (state, record) = newest_mirror_heard_of(&member, NOT_VERIFIED, &request.module).await?;
    refuse_without_files(NOT_VERIFIED, &record)?;
    let primary = record
        .primary
        .ok_or_else(|| not_now(NOT_VERIFIED, "the module has no primary", &record.name))?;
    if primary == member.id() {
        return here(daemon, &request).await;
    }
    let what = if request.repair {
        "the copies were not repaired"
    } else {
        NOT_VERIFIED
    };
    let Outcome::Verified(reply) =
        forward::ask(&member, primary, Call::Verify(request), what).await?
    else {
        return Err(forward::nonsense(what, &state.name_of(primary)));
    };
    Ok(reply)
}

pub(crate) async fn here(
    daemon: &Arc<Daemon>,
    request: &VerifyRequest,
) -> Result<VerifyReply, Refusal> {
    let pair = LedPair::find(daemon, NOT_VERIFIED, &request.module).await?;
    let found = pair.verify(NOT_VERIFIED).await?;
    let (mut after_repair, mut plan) = (None, Vec::new());
    if request.repair && found.differences_total > 0 {
        if found.unreadable_on_primary > 0 {
            let why =
                "the primary cannot read some files, so the secondary may have the better copy";
            return Err(Refusal::not_now(NOT_REPAIRED, why)
                .next(format!("skcli module verify {}", pair.record.name)));
        }
        if request.dry_run {
            plan = pair.plan(true).printed();
        } else {
            pair.resync(NOT_REPAIRED, &request.author, true).await?;
            pair.until_in_sync(NOT_REPAIRED).await?;
            after_repair = Some(pair.verify("the repair was done, but not verified").await?);
        }
    }
    Ok(VerifyReply {
        primary: pair.member.name_of(pair.member.id()),
        secondary: pair.peer_name,
        found: Some(found),
        after_repair,
        plan,
    })
}

pub(crate) async fn resync(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    let verb = match request.saves_differences {
        true => Verb::ResyncSaving,
        false => Verb::Resync,
    };
    at_primary(daemon, request, verb, NOT_RESYNCED).await
}

pub(crate) async fn resync_here(
    daemon: &Arc<Daemon>,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    let pair = LedPair::find(daemon, NOT_RESYNCED, &request.module).await?;
    let (module, peer) = (&pair.record.name, &pair.peer_name);
    let saves = request.verb() == Verb::ResyncSaving;
    if request.dry_run {
        return Ok(ChangeReply::new(pair.plan(saves), pair.record.epoch.0));
    }
    pair.resync(NOT_RESYNCED, &request.author, saves).await?;
    let watch = format!("skcli module status {module} --watch");
    let lines = if request.wait_s == 0 {
        vec![
            Line::info(format!(
                "module {module}: the copy of {peer} will get a full comparison"
            )),
            Line::advice(format!("next: {watch}")),
        ]
    } else {
        let late = format!("the comparison is still running after {} s", request.wait_s);
        tokio::time::timeout(
            Duration::from_secs(request.wait_s),
            pair.until_in_sync(NOT_RESYNCED),
        )
        .await
        .map_err(|_| Refusal::unavailable(NOT_RESYNCED, late).next(watch))??;
        vec![Line::info(format!(
            "module {module}: {peer} is up to date after a full comparison"
        ))]
    };
    let epoch = pair
        .member
        .state()
        .outline(module)
        .map_or(0, |now| now.epoch.0);
    Ok(ChangeReply::new(lines, epoch))
}

/// A mirror that this server leads.
struct LedPair {
    member: Arc<Member>,
    record: MirrorRecord,
    peer: ServerId,
    peer_name: String,
    commands: PeerCommands,
}

impl LedPair {
    async fn find(daemon: &Arc<Daemon>, what: &str, module: &str) -> Result<LedPair, Refusal> {
        let member = require_member(daemon, what)?;
        let (state, record) = newest_mirror(&member, what, module).await?;
        refuse_without_files(what, &record)?;
        let refuse = |why| not_now(what, why, &record.name);
        let peer = record
            .peer_of(member.id())
            .ok_or_else(|| refuse("the module has only one copy"))?;
        let commands = daemon
            .agent(&record.name)
            .and_then(|agent| agent.report().borrow().peer_commands.clone());
        let commands = commands.ok_or_else(|| refuse("the primary has not mounted its copy"))?;
        Ok(LedPair {
            member,
            record,
            peer,
            peer_name: state.name_of(peer),
            commands,
        })
    }

    async fn verify(&self, what: &str) -> Result<VerificationReply, Refusal> {
        let state = self.member.state();
        let record = state.modules.get(&self.record.name);
        let found = match record.is_some_and(|record| record.in_sync.contains(&self.peer)) {
            true => self.commands.verify().await,
            false => Err(PeerCommandError::NotInSync),
        };
        found.map_err(|error| not_now(what, error, &self.record.name))
    }

    async fn resync(&self, what: &str, author: &str, keeps_differing: bool) -> Result<(), Refusal> {
        let begun = self.commands.resync(author, keeps_differing).await;
        begun.map_err(|error| not_now(what, error, &self.record.name))
    }

    async fn until_in_sync(&self, what: &str) -> Result<(), Refusal> {
        let mut applied = self.member.consensus.watch();
        loop {
            let state = applied.borrow_and_update().state.clone();
            let led = state
                .modules
                .get(&self.record.name)
                .filter(|record| record.primary == Some(self.member.id()));
            if led.is_some_and(|record| record.in_sync.contains(&self.peer)) {
                return Ok(());
            }
            let is_wanted =
                led.is_some_and(|record| record.wanted_on(self.peer) == Wanted::Started);
            let is_up = state.is_up(self.peer);
            if !is_wanted || !is_up || applied.changed().await.is_err() {
                let why =
                    "a server is stopped or down; the copies are compared when both run again";
                return Err(not_now(what, why, &self.record.name));
            }
        }
    }

    fn plan(&self, saves_differences: bool) -> Plan {
        let fate = if saves_differences {
            "saved and replaced"
        } else {
            "replaced"
        };
        let peer = &self.peer_name;
        plan::simple(
            format!("the copy of {peer} gets a full comparison, and what differs is {fate}"),
            format!("{peer} cannot take over until that has finished"),
        )
    }
}

fn not_now(what: &str, why: impl ToString, module: &ModuleName) -> Refusal {
    Refusal::not_now(what, why.to_string()).next(format!("skcli module status {module}"))
}
