//! Checks the tie-breaker from this server: regularly, so that a fault shows before the night on which it is needed, and on request.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::{AskTiebreakerRequest, TiebreakerReport};
use consensus::state::{ClusterState, Incarnation, TiebreakerKind};
use tiebreaker::{Settings, Store, Switch};
use tokio::time::{Instant, sleep, timeout};

use super::{fitness, read_settings};
use crate::core::cluster::tiebreaker::partner;
use crate::daemon::Daemon;
use crate::member::{Member, TiebreakerCheck, unix_ms};
use crate::services::rpc::lookup::CATCH_UP_MAX;
use crate::services::rpc::refusal::{Refusal, chain};
use crate::shell::addresses::{AddressError, VirtualAddress, find_interface, on_link};
use crate::shell::blocking::blocking;

const CHECK_EVERY: Duration = Duration::from_secs(10);
/// A fence agent is a program that logs in, and management boards have few sessions.
const CHECK_SWITCH_EVERY: Duration = Duration::from_secs(180);
/// A store that is full, or a key that may only read, shows only in a write.
const WRITE_EVERY: Duration = Duration::from_secs(30);
/// A check that is this much overdue hangs.
const LATE_MAX: Duration = Duration::from_secs(50);
/// One lost ping is no fault.
const CONFIRM_AFTER: Duration = Duration::from_secs(1);

pub(crate) async fn keep_checked(daemon: Arc<Daemon>) {
    let member = daemon.until_member().await;
    let mut applied = member.consensus.watch();
    loop {
        let set = applied.borrow_and_update().state.tiebreaker().cloned();
        let watching = async {
            match &set {
                Some(set) => watch_over(&member, set.kind, &set.settings).await,
                None => std::future::pending().await,
            }
        };
        let replaced = async {
            let waited = applied.wait_for(|now| now.state.tiebreaker() != set.as_ref());
            waited.await.is_ok()
        };
        tokio::select! {
            () = watching => {}
            goes_on = replaced => if !goes_on { return },
        }
    }
}

fn interval(kind: TiebreakerKind) -> Duration {
    match kind {
        TiebreakerKind::Store | TiebreakerKind::Router => CHECK_EVERY,
        TiebreakerKind::Switch => CHECK_SWITCH_EVERY,
    }
}

async fn watch_over(member: &Member, kind: TiebreakerKind, settings: &str) {
    let (mut check_at, mut write_at) = (Instant::now(), Instant::now());
    let mut checked_run = None;
    loop {
        let is_ready = member.consensus.third_vote().is_ready;
        let was_failing = {
            let mut last = member.tiebreaker_check.lock();
            let since = last.unready_since_unix_ms.unwrap_or_else(unix_ms);
            last.unready_since_unix_ms = (!is_ready).then_some(since);
            last.failure.is_some()
        };
        // What a switch said of the peer is out of date once that peer has returned.
        let run = reachable_run(member);
        if Instant::now() >= check_at || run > checked_run {
            checked_run = run;
            // Only a write can tell that a fault is over which a write has found.
            let writes = was_failing || Instant::now() >= write_at;
            let mut failure = check(member, settings, writes).await;
            if failure.is_some() && !was_failing {
                sleep(CONFIRM_AFTER).await;
                failure = check(member, settings, writes).await;
            }
            note(member, settings, failure);
            check_at = Instant::now() + interval(kind);
            if writes {
                write_at = Instant::now() + WRITE_EVERY;
            }
        }
        sleep(CHECK_EVERY).await;
    }
}

/// The run of the peer, if it is reachable. The log cannot tell: a server that boots alone has no quorum to declare its peer down.
fn reachable_run(member: &Member) -> Option<Incarnation> {
    let state = member.state();
    let peer = partner(&state, member.id())?;
    let age = member.consensus.last_contact(peer.id)?;
    (age <= member.lease_length_max()).then_some(peer.incarnation)
}

/// Returns the failure.
async fn check(member: &Member, settings: &str, writes: bool) -> Option<String> {
    let state = member.state();
    // The tie-breaker rests while the cluster has one server.
    let other = partner(&state, member.id())?;
    let is_in_force = state
        .tiebreaker()
        .is_some_and(|set| set.settings == settings);
    let settings = match Settings::from_json(settings) {
        Ok(settings) => settings,
        Err(error) => return Some(error.to_string()),
    };
    // The thorough check of a switch expects the other server to be on. One that calls it off belongs to another machine.
    let is_thorough = match settings {
        Settings::Switch(_) => reachable_run(member).is_some(),
        Settings::Store(_) | Settings::Router(_) => writes,
    };
    let other = other.name.as_str();
    let checked = member
        .tiebreakers
        .check(&settings, other, is_thorough)
        .await;
    match (checked, &settings) {
        (Err(error), _) => Some(error.to_string()),
        // A lost record does harm only while the vote is held.
        (Ok(()), Settings::Store(store))
            if is_in_force && (writes || state.vote_holder().is_some()) =>
        {
            let expiry = member.tiebreakers.expiry_unix_ms(store).await;
            let proxy = fitness::proxy_server(member, store).await;
            {
                let mut last = member.tiebreaker_check.lock();
                (last.expires_unix_ms, last.proxy_server) = (expiry, proxy);
            }
            fitness::check(member, &state, store).await.err()
        }
        (Ok(()), _) => None,
    }
}

/// Remembers the outcome of a check, if `settings` are in force.
fn note(member: &Member, settings: &str, failure: Option<String>) {
    let state = member.state();
    if state
        .tiebreaker()
        .is_none_or(|set| set.settings != settings)
    {
        return;
    }
    let mut last = member.tiebreaker_check.lock();
    match (&last.failure, &failure) {
        (None, Some(failure)) => tracing::warn!("the tie-breaker cannot be used: {failure}"),
        (Some(_), None) => tracing::info!("the tie-breaker can be used again"),
        (None, None) | (Some(_), Some(_)) => {}
    }
    settings.clone_into(&mut last.settings);
    last.failure = failure;
    last.checked_at = Some(Instant::now());
}

/// What this server knows without asking anybody; `None` without a tie-breaker.
pub(crate) fn report(member: &Member) -> Option<TiebreakerReport> {
    let state = member.state();
    let set = state.tiebreaker()?;
    let vote = member.consensus.third_vote();
    let TiebreakerCheck {
        settings,
        failure,
        unready_since_unix_ms,
        checked_at,
        expires_unix_ms,
        proxy_server,
    } = member.tiebreaker_check.lock().clone();
    let is_checked = settings == set.settings;
    let is_store = is_checked && set.kind == TiebreakerKind::Store;
    Some(TiebreakerReport {
        is_checked,
        failure: failure.filter(|_| is_checked),
        is_ready: vote.is_ready,
        obstacle: vote.obstacle,
        unready_since_unix_ms: unready_since_unix_ms.filter(|_| !vote.is_ready),
        is_overdue: is_checked
            && checked_at.is_some_and(|at| at.elapsed() > interval(set.kind) + LATE_MAX),
        expires_unix_ms: expires_unix_ms.filter(|_| is_store),
        proxy_server: proxy_server.filter(|_| is_store),
        warnings: Vec::new(),
    })
}

pub(crate) async fn answer(
    member: &Member,
    request: &AskTiebreakerRequest,
) -> Result<TiebreakerReport, Refusal> {
    if request.catches_up {
        let newest = timeout(CATCH_UP_MAX, member.consensus.read_index(CATCH_UP_MAX)).await;
        if !matches!(newest, Ok(Ok(_))) {
            return Ok(TiebreakerReport::default());
        }
    }
    if request.settings.is_empty() {
        return Ok(report(member).unwrap_or_default());
    }
    let mut warnings = Vec::new();
    let failure = match read_settings("nothing was checked", &request.settings)? {
        Settings::Store(store) if request.is_new => {
            let checked = check_new(member, request, &store).await;
            checked.map(|found| warnings = found).err()
        }
        Settings::Router(router) if request.is_new => match lan_of(member, router.address).await {
            Ok(found) => {
                warnings = found;
                check(member, &request.settings, true).await
            }
            Err(why) => Some(why),
        },
        Settings::Switch(switch) if request.is_new => {
            let failure = check(member, &request.settings, true).await;
            warnings.extend(delay_warning(member, &switch).await);
            failure
        }
        Settings::Store(_) | Settings::Switch(_) | Settings::Router(_) => {
            check(member, &request.settings, true).await
        }
    };
    note(member, &request.settings, failure.clone());
    Ok(TiebreakerReport {
        is_checked: true,
        failure,
        warnings,
        ..report(member).unwrap_or_default()
    })
}

/// Says what the delay of a switch costs, and what it does not cover. Both servers use the same words, so equal delays are shown once.
async fn delay_warning(member: &Member, switch: &Switch) -> Option<String> {
    let other = partner(&member.state(), member.id())?.name.to_string();
    let delay = member.tiebreakers.switch_delay(switch, &other).await.ok()?;
    Some(format!(
        "a takeover from a server that is still on may wait {} s, and if a switch needs longer than that, a cut link switches both servers off; delay=SECONDS in the option files changes this time",
        delay.as_secs()
    ))
}

/// Looks at a store that is not in force yet. Returns warnings.
async fn check_new(
    member: &Member,
    request: &AskTiebreakerRequest,
    store: &Store,
) -> Result<Vec<String>, String> {
    let warning = fitness::check_host(member, store).await?;
    if request.is_unclaimed {
        let cluster = hex::encode(member.identity.cluster_id);
        let inspected = member.tiebreakers.inspect(store, &cluster).await;
        inspected.map_err(|error| error.to_string())?;
    } else if let Some(failure) = check(member, &request.settings, true).await {
        return Err(failure);
    }
    Ok(Vec::from_iter(warning))
}

/// Refuses a router on whose network the servers exchange no heartbeats: there a cut cable between them would always split the pair.
/// Returns a warning for each virtual address on another network.
async fn lan_of(member: &Member, router: IpAddr) -> Result<Vec<String>, String> {
    let (state, me) = (member.state(), member.id());
    let Some(other) = partner(&state, me) else {
        return Err("this cluster is not a pair".to_owned());
    };
    let own = state.members.get(&me).map(|own| &own.addresses);
    let lans = own.into_iter().flatten().zip(&other.addresses).enumerate();
    let heard: Vec<[IpAddr; 2]> = lans
        .filter(|(lan, _)| member.consensus.hears(other.id, *lan))
        .map(|(_, (own, its))| [own.ip(), its.ip()])
        .collect();
    let addresses = virtual_addresses(&state);
    let asked = heard
        .iter()
        .flatten()
        .chain(addresses.iter().map(|it| &it.1));
    let asked: Vec<((), IpAddr)> = asked.map(|ip| ((), *ip)).collect();
    let near = blocking(move || {
        let router = VirtualAddress {
            ip: router,
            interface: None,
        };
        let interface = find_interface(&router).map_err(|error| match error {
            AddressError::NoInterface { address, networks } => format!(
                "{address} is not in any network of this server ({networks}); the router must be on a LAN of both servers"
            ),
            AddressError::AlreadyPermanent { address, .. } => {
                format!("{address} is an address of this server; the router must be a third machine")
            }
            error => chain(error),
        })?;
        on_link(interface.index, asked).map_err(chain)
    });
    let near: Vec<IpAddr> = near.await?.into_iter().map(|((), ip)| ip).collect();
    if !heard
        .iter()
        .any(|lan| lan.iter().all(|ip| near.contains(ip)))
    {
        return Err(format!(
            "the servers exchange no heartbeats on the network of {router}; choose a router on one of their LANs, or give both an address there with `skcli cluster set`"
        ));
    }
    let far = addresses.iter().filter(|(_, ip)| !near.contains(ip));
    Ok(far
        .map(|(module, ip)| {
            format!(
                "{ip} of {module} is not on the network of the router, so its clients may be unable to reach the server that continues"
            )
        })
        .collect())
}

fn virtual_addresses(state: &ClusterState) -> Vec<(String, IpAddr)> {
    let mut all = Vec::new();
    for record in state.outlines() {
        let addresses = record.addresses.iter();
        all.extend(addresses.map(|ip| (record.name.to_string(), *ip)));
    }
    all
}
