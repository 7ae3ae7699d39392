//! A member that was reverted to a snapshot replaces itself, as an operator would with `leave --alone` and `join --replaces`.
//!
//! Its old number never votes again (R12). It leaves only once a server has confirmed that the cluster needs nothing of it.

use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::peer_client::PeerClient;
use api::peer::v1::{RejoinPermit, RejoinRequest};
use api::v1::{CreateTokenRequest, JoinRequest};
use consensus::state::command::ForgetMember;
use consensus::state::{Command, MemberKind, Rejection, ServerId};
use serde::{Deserialize, Serialize};
use store::StateFile;
use tokio::time::{sleep, timeout};

use crate::core::cluster::tiebreaker::{TAKE_OVER, partner};
use crate::daemon::Daemon;
use crate::daemon::reverted::Obstacle;
use crate::listener::{MemberDialer, is_here};
use crate::member::{Member, unix_ms};
use crate::security::{Identity, JoinToken, Security};
use crate::services::rpc::lookup::CATCH_UP_MAX;
use crate::services::rpc::refusal::{Refusal, chain};

const WHAT: &str = "this member did not rejoin";
const AUTHOR: &str = "rejoin after a revert";
const WAIT: &str = "skcli status    # it keeps trying";
const RETRY_AFTER: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
const RESPONSE_MAX: Duration = Duration::from_secs(15);
const TOKEN_VALID_FOR: Duration = Duration::from_secs(24 * 3600);
/// If the member stays up for this long without this machine, then this machine is a clone, and must not replace it during a reboot.
const ALIVE_MAX: Duration = Duration::from_secs(60);
/// The kinds of two refusals.
const STILL_ALIVE: &str = "still_alive";
const IS_WITNESS: &str = "is_witness";

/// Carries the join across the restart that follows the leave. This is a stored format.
#[derive(Serialize, Deserialize)]
struct Ticket {
    contact: String,
    token: String,
    name: String,
    addresses: Vec<String>,
    until_unix_s: u64,
}

/// The server's side. The token has the role of the caller, which therefore gains no right.
pub(in crate::services) async fn permit(
    daemon: &Arc<Daemon>,
    member: &Member,
    caller: ServerId,
    is_restricted: bool,
) -> Result<RejoinPermit, Refusal> {
    let (me, name) = (member.name(), member.name_of(caller));
    if daemon.is_witness() {
        return Err(Refusal::not_now(WHAT, "a witness cannot add members").kind(IS_WITNESS));
    }
    let Ok(state) = member.consensus.read_index(CATCH_UP_MAX).await else {
        let next = partner(&member.state(), member.id()).map_or("skcli status", |_| TAKE_OVER);
        return Err(Refusal::not_now(WHAT, "there is no quorum")
            .next(format!("{next}    # on {me}, if this lasts")));
    };
    let removal = member.proposal(
        Command::ForgetMember(ForgetMember {
            server: caller,
            accept_loss: false,
        }),
        AUTHOR,
    );
    match Arc::unwrap_or_clone(Arc::clone(&state)).apply(0, &removal) {
        Ok(_) => {}
        Err(Rejection::StillAlive { .. }) => {
            return Err(
                Refusal::not_now(WHAT, format!("{name} is not declared down yet"))
                    .kind(STILL_ALIVE)
                    .next(WAIT),
            );
        }
        Err(Rejection::LastHolder { module, .. }) => {
            let other = state.modules.get(&module).and_then(|it| {
                it.peer_of(caller)
                    .filter(|peer| !it.unfilled.contains(peer))
            });
            let next = other.map(|it| format!("skcli module promote {module} --server {} --force    # on {me}; the files of {name} are saved", state.name_of(it)));
            let why =
                format!("{name} had the only current copy of {module}, so writes may be lost");
            return Err(Refusal::not_now(WHAT, why).next(next.unwrap_or_default()));
        }
        Err(rejection) => return Err(crate::services::rpc::refusal::rejected(WHAT, &rejection)),
    }
    let request = CreateTokenRequest {
        restricted: is_restricted,
        witness: is_restricted
            || state
                .members
                .get(&caller)
                .is_some_and(|it| it.kind == MemberKind::Witness),
        valid_for_s: TOKEN_VALID_FOR.as_secs(),
        author: AUTHOR.to_owned(),
        ..CreateTokenRequest::default()
    };
    Ok(RejoinPermit {
        token: super::token::create(daemon, request).await?.token,
        name,
    })
}

/// The reverted member's side. Every daemon runs it.
pub(in crate::services) async fn run(daemon: Arc<Daemon>) {
    let file = StateFile::new(daemon.paths.state().join("rejoin.json")).with_mode(0o600);
    if let Err(error) = join_with_ticket(&daemon, &file).await {
        tracing::warn!(%error, "{WHAT}");
    }
    daemon.until_reverted().await;
    if let Err(error) = leave_with_ticket(&daemon, &file).await {
        tracing::warn!(error = chain(error), "{WHAT}");
        daemon.reverted.obstacle.store(None);
    }
}

async fn leave_with_ticket(daemon: &Daemon, file: &StateFile) -> anyhow::Result<()> {
    let Some(identity) = Identity::load(&daemon.paths.identity())? else {
        return Ok(());
    };
    let security = Arc::new(Security::load(&daemon.paths.identity(), &identity)?);
    let dialer =
        MemberDialer::new(security, identity.addresses.clone()).with_lease(identity.lease_ms);
    let mut alive_for = Duration::ZERO;
    loop {
        let refusal = match request_ticket(&identity, &dialer).await {
            Ok(ticket) => {
                file.write_json(&ticket)?;
                tracing::warn!(
                    "this member was reverted to an earlier state: it leaves the cluster and joins again"
                );
                daemon.leave_cluster();
                return Ok(());
            }
            Err(refusal) => refusal,
        };
        if refusal.has_kind(STILL_ALIVE) {
            alive_for += RETRY_AFTER;
        }
        if alive_for > ALIVE_MAX {
            daemon.revert_mark().remove()?;
            anyhow::bail!("another machine runs as {}", identity.server);
        }
        show(daemon, &refusal);
        sleep(RETRY_AFTER).await;
    }
}

fn show(daemon: &Daemon, refusal: &Refusal) {
    let obstacle = Obstacle {
        why: refusal.why().to_owned(),
        next: refusal.next_command().to_owned(),
    };
    daemon.reverted.obstacle.store(Some(Arc::new(obstacle)));
}

async fn request_ticket(identity: &Identity, dialer: &MemberDialer) -> Result<Ticket, Refusal> {
    if !identity.addresses.iter().any(|it| is_here(*it)) {
        return Err(Refusal::not_now(
            WHAT,
            format!("this machine has no address of {}", identity.server),
        ));
    }
    let mut refusal = Refusal::unavailable(WHAT, "no other server responds").next(WAIT);
    for other in identity
        .known
        .iter()
        .filter(|it| it.id != identity.server_id)
    {
        for address in &other.addresses {
            let call = async {
                let (_, channel) = dialer
                    .channel_or_successor(ServerId(other.id), &[*address])
                    .await
                    .ok()?;
                Some(
                    PeerClient::new(channel)
                        .permit_rejoin(RejoinRequest {})
                        .await,
                )
            };
            match timeout(RESPONSE_MAX, call).await {
                Ok(Some(Ok(reply))) => {
                    let RejoinPermit { token, name } = reply.into_inner();
                    // Another cluster could run its scripts here (R26).
                    if !token
                        .parse::<JoinToken>()
                        .is_ok_and(|it| it.is_of(identity.ca_fingerprint))
                    {
                        break;
                    }
                    return Ok(Ticket {
                        contact: address.to_string(),
                        token,
                        name,
                        addresses: identity.addresses.iter().map(ToString::to_string).collect(),
                        until_unix_s: unix_ms() / 1000 + TOKEN_VALID_FOR.as_secs(),
                    });
                }
                Ok(Some(Err(status))) => {
                    let theirs = Refusal::passed_on(WHAT, &address.ip().to_string(), &status);
                    if !theirs.has_kind(IS_WITNESS) {
                        refusal = theirs;
                    }
                    break;
                }
                Ok(None) | Err(_) => {}
            }
        }
    }
    Err(refusal)
}

async fn join_with_ticket(daemon: &Arc<Daemon>, file: &StateFile) -> std::io::Result<()> {
    let Some(ticket) = file.read_json::<Ticket>()? else {
        return Ok(());
    };
    let request = JoinRequest {
        address: ticket.contact,
        token: ticket.token,
        server: ticket.name.clone(),
        replaces: ticket.name,
        addresses: ticket.addresses,
        author: AUTHOR.to_owned(),
        ..JoinRequest::default()
    };
    let mut pause = RETRY_AFTER;
    while daemon.member().is_none() && daemon.unfit().is_none() {
        match Box::pin(super::join::join(
            daemon,
            tonic::Request::new(request.clone()),
        ))
        .await
        {
            Ok(reply) => tracing::info!(
                notices = reply.notices.join("; "),
                "this member has rejoined"
            ),
            Err(refusal) => {
                tracing::warn!(why = refusal.why(), "{WHAT}");
                show(daemon, &refusal);
                if unix_ms() / 1000 > ticket.until_unix_s {
                    break;
                }
                sleep(pause).await;
                pause = (2 * pause).min(PAUSE_MAX);
            }
        }
    }
    daemon.reverted.obstacle.store(None);
    file.remove()
}

#[test]
fn the_sample_of_a_ticket_opens() {
    let sample = r#"{"contact":"10.0.0.2:9453","token":"t","name":"s1","addresses":["10.0.0.1:9453"],"until_unix_s":7}"#;
    assert_eq!(
        serde_json::to_string(&serde_json::from_str::<Ticket>(sample).unwrap()).unwrap(),
        sample
    );
}
