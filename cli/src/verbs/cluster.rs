//! The verbs of `skcli cluster`.

use crate::args::cluster::{
    Accept, ClusterVerb, Events, Init, Join, Lease, Leave, Remove, Renew, Set, Token,
};
use crate::args::values::member_name;
use crate::author::author;
use crate::confirm::confirm;
use crate::connection::{DaemonClient, answer};
use crate::failure::Failure;
use crate::output::Output;
use crate::render::{cluster as text, json, placement};
use api::console::v1::AcceptRequest;
use api::v1::{
    ClusterPlanRequest, ClusterStateReply, ClusterStateRequest, CreateTokenRequest, EventsRequest,
    InitRequest, JoinRequest, LeaseProfile, LeaveRequest, RemoveRequest, RenewCertificateRequest,
    SetMemberRequest,
};
use std::fs;
use std::time::{Duration, Instant};
use tokio_stream::StreamExt;

/// `join` returns when the new member has caught up with the log.
const JOIN_WAIT_S: u64 = 60;
/// A change may have to wait for a leader, and `leave` until the vote of this server has ended.
const CHANGE_WAIT_S: u64 = 60;
/// The daemon gives its applications 350 s to stop.
const LEAVE_MAX: Duration = Duration::from_secs(400);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The kind of refusal of `state` before a server has joined.
const NO_CLUSTER: &str = "no_cluster";

pub(crate) async fn run(
    verb: &ClusterVerb,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    match verb {
        ClusterVerb::Init(args) => init(args, daemon, output).await,
        ClusterVerb::Token(args) => token(args, daemon, output).await,
        ClusterVerb::Join(args) => join(args, daemon, output).await,
        ClusterVerb::Import(args) => super::import::import(args, daemon, output).await,
        ClusterVerb::Leave(args) => leave(args, daemon, output).await,
        ClusterVerb::Remove(args) => remove(args, daemon, output).await,
        ClusterVerb::Renew(args) => renew(args, daemon, output).await,
        ClusterVerb::Set(args) => set(args, daemon, output).await,
        ClusterVerb::Tiebreaker(verb) => super::tiebreaker::run(verb, daemon, output).await,
        ClusterVerb::Takeover(args) => super::tiebreaker::takeover(args, daemon, output).await,
        ClusterVerb::Upgrade(args) => super::upgrade::upgrade(args, daemon, output).await,
        ClusterVerb::Lease(args) => super::upgrade::lease(args, daemon, output).await,
        ClusterVerb::State => state(daemon, output).await,
        ClusterVerb::Plan => plan(daemon, output).await,
        ClusterVerb::Check => super::status::check(daemon, output).await,
        ClusterVerb::Accept(args) => accept(args, daemon, output).await,
        ClusterVerb::Events(args) => events(args, daemon, output).await,
    }
}

async fn init(args: &Init, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = InitRequest {
        cluster: args.name.clone(),
        server: server_name(args.me.server.as_deref())?,
        addresses: checked_addresses(&args.me.addresses)?,
        lease: profile(args.lease).into(),
        author: author(),
        dry_run: args.dry_run,
    };
    let reply = answer(JOIN_WAIT_S, daemon.cluster().await?.init(request.clone())).await?;
    if args.dry_run {
        return output.planned(&reply.plan);
    }
    output.answer(
        || json::init(&request, &reply),
        || text::init(&request, &reply),
    )
}

async fn token(args: &Token, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let restricted = args.restricted || args.witness && !args.trusted;
    let request = CreateTokenRequest {
        witness: args.witness,
        restricted,
        valid_for_s: args.valid,
        author: author(),
        dry_run: args.dry_run,
        ..CreateTokenRequest::default()
    };
    let mut reply = answer(0, daemon.cluster().await?.create_token(request)).await?;
    if args.dry_run {
        reply.plan.insert(0, text::good_until(&reply));
        return output.planned(&reply.plan);
    }
    output.answer(|| json::token(&reply), || text::token(&reply, args.witness))
}

async fn join(args: &Join, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = JoinRequest {
        address: checked_address(&args.address)?,
        token: args.token.clone(),
        shared_secret: String::new(),
        server: server_name(args.server.as_deref())?,
        addresses: checked_addresses(&args.addresses)?,
        replaces: args.replaces.clone().unwrap_or_default(),
        accept_loss: args.accept_loss,
        author: author(),
        dry_run: args.dry_run,
    };
    let reply = answer(JOIN_WAIT_S, daemon.cluster().await?.join(request.clone())).await?;
    if args.dry_run {
        return output.planned(&reply.plan);
    }
    output.answer(
        || json::join(&request, &reply),
        || text::join(&request, &reply),
    )
}

/// Asks the daemon for the plan, the operator for a confirmation, and only then for the change.
async fn leave(args: &Leave, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let mut request = LeaveRequest {
        alone: args.alone,
        dry_run: true,
        author: author(),
    };
    let plan = answer(
        CHANGE_WAIT_S,
        daemon.cluster().await?.leave(request.clone()),
    )
    .await?;
    if args.sure.dry_run {
        return output.planned(&plan.lines);
    }
    confirm(&plan.lines, &args.sure)?;
    request.dry_run = false;
    let reply = answer(CHANGE_WAIT_S, daemon.cluster().await?.leave(request)).await?;
    until_left(daemon).await?;
    output.changed(&reply.lines)
}

/// The state of the cluster; `None` if this server belongs to none.
pub(super) async fn membership(
    daemon: &DaemonClient,
) -> Result<Option<ClusterStateReply>, Failure> {
    match answer(0, daemon.cluster().await?.state(ClusterStateRequest {})).await {
        Err(Failure::Refused { explained, .. }) if explained.kind == NO_CLUSTER => Ok(None),
        state => state.map(Some),
    }
}

/// A daemon that leaves first stops its applications. It then restarts, and does not respond meanwhile.
pub(super) async fn until_left(daemon: &DaemonClient) -> Result<(), Failure> {
    let began = Instant::now();
    while !matches!(membership(daemon).await, Ok(None)) {
        if began.elapsed() >= LEAVE_MAX {
            return Err(Failure::NotLeft { after: LEAVE_MAX });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Proceeds as `leave` does.
async fn remove(args: &Remove, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let mut request = RemoveRequest {
        member: args.member.clone(),
        accept_loss: args.accept_loss,
        dry_run: true,
        author: author(),
    };
    let plan = answer(
        CHANGE_WAIT_S,
        daemon.cluster().await?.remove(request.clone()),
    )
    .await?;
    if args.sure.dry_run {
        return output.planned(&plan.lines);
    }
    confirm(&plan.lines, &args.sure)?;
    request.dry_run = false;
    let reply = answer(CHANGE_WAIT_S, daemon.cluster().await?.remove(request)).await?;
    output.changed(&reply.lines)
}

async fn renew(args: &Renew, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = RenewCertificateRequest {
        dry_run: args.dry_run,
        author: author(),
    };
    let reply = answer(CHANGE_WAIT_S, daemon.cluster().await?.renew(request)).await?;
    output.change(args.dry_run, &reply)
}

async fn set(args: &Set, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = SetMemberRequest {
        member: args.member.clone(),
        name: args.name.clone().unwrap_or_default(),
        addresses: checked_addresses(&args.addresses)?,
        dry_run: args.dry_run,
        author: author(),
    };
    let reply = answer(CHANGE_WAIT_S, daemon.cluster().await?.set(request)).await?;
    output.change(args.dry_run, &reply)
}

async fn accept(args: &Accept, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = AcceptRequest {
        id: args.id.clone(),
        reason: args.reason.clone().unwrap_or_default(),
        revoke: args.revoke,
        dry_run: args.dry_run,
        author: author(),
    };
    let reply = answer(CHANGE_WAIT_S, daemon.observer().await?.accept(request)).await?;
    output.change(args.dry_run, &reply)
}

async fn state(daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let mut client = daemon.cluster().await?;
    let reply = answer(0, client.state_with_versions(ClusterStateRequest {})).await?;
    output.answer(|| json::cluster(&reply), || text::state(&reply))
}

async fn plan(daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let reply = answer(0, daemon.cluster().await?.plan(ClusterPlanRequest {})).await?;
    output.answer(|| placement::json(&reply), || placement::text(&reply))
}

async fn events(args: &Events, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = EventsRequest {
        module: args.module.clone().unwrap_or_default(),
        newest: args.newest,
        follow: args.follow,
    };
    let mut events = answer(0, daemon.cluster().await?.events(request)).await?;
    while let Some(event) = events.next().await {
        let event = event.map_err(Failure::from_status)?;
        output.line(|| json::event(&event), || text::event(&event))?;
    }
    Ok(0)
}

pub(super) fn profile(lease: Lease) -> LeaseProfile {
    match lease {
        Lease::Default => LeaseProfile::Default,
        Lease::Fast => LeaseProfile::Fast,
        Lease::Wide => LeaseProfile::Wide,
    }
}

/// Returns the given name, or else the first part of the host name if that can be the name of a member.
fn server_name(given: Option<&str>) -> Result<String, Failure> {
    if let Some(name) = given {
        return Ok(name.to_owned());
    }
    let host = fs::read_to_string("/proc/sys/kernel/hostname")
        .unwrap_or_default()
        .to_lowercase();
    let host = host.trim();
    member_name(host.split('.').next().unwrap_or_default()).map_err(|_| {
        Failure::usage(
            format!("the host name \"{host}\" is not a valid server name"),
            "repeat the command with --server NAME",
        )
    })
}

fn checked_addresses(given: &[String]) -> Result<Vec<String>, Failure> {
    given
        .iter()
        .map(|address| checked_address(address))
        .collect()
}

/// Checks the form only, because the daemon resolves the host.
fn checked_address(address: &str) -> Result<String, Failure> {
    match module::hosts::Endpoint::parse(address) {
        Ok(_) => Ok(address.to_owned()),
        Err(what) => Err(Failure::usage(what, "")),
    }
}
