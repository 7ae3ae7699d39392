//! `skcli cluster init` and `join`: make this server a member of a cluster, or show what that would do.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::console::v1::caller::Who;
use api::peer::v1::peer_client::PeerClient;
use api::peer::v1::{EnrolReply, EnrolRequest};
use api::plan::{Line, Plan};
use api::v1::{Explained, InitReply, InitRequest, JoinReply, JoinRequest, LeaseProfile};
use consensus::state::{MemberName, NAME_LENGTH_MAX};
use prost::Message as _;
use tonic::{Request, Response};

use super::names::{Resolved, endpoint};
use crate::daemon::Daemon;
use crate::listener::{is_here, try_listen};
use crate::membership::leave;
use crate::security::{Enrolment, Identity, JoinToken};
use crate::services::module::protection::replacement::after_replacement;
use crate::services::rpc::arguments::parse;
use crate::services::rpc::lookup::require_member;
use crate::services::rpc::refusal::{Refusal, chain};

/// How long a new member looks for a majority before it answers its operator.
const FIRST_MAJORITY_MAX: Duration = Duration::from_secs(5);
/// `skcli cluster join` does not wait much longer, and renumbering an account reads all disks.
const REPLACEMENT_MAX: Duration = Duration::from_secs(30);
/// The port of a member that joins without an address.
const PORT_DEFAULT: u16 = 9453;

/// Makes this server the first member of a new cluster.
pub(super) async fn init(daemon: &Arc<Daemon>, request: InitRequest) -> Result<InitReply, Refusal> {
    let daemon = Arc::clone(daemon);
    to_the_end(async move { found(&daemon, request).await }).await
}

/// Goes on when the caller goes away. Cut off, a join would leave a member in the cluster whose keys no machine has.
async fn to_the_end<T: Send + 'static>(
    work: impl Future<Output = Result<T, Refusal>> + Send + 'static,
) -> Result<T, Refusal> {
    // A caller that comes back must find the result of its first call, and not run beside it.
    static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let turn = ONE_AT_A_TIME.lock().await;
    let ended = tokio::spawn(async move {
        let _turn = turn;
        work.await
    })
    .await;
    ended.map_err(|error| Refusal::failed("this server is not a member", chain(error)))?
}

async fn found(daemon: &Arc<Daemon>, mut request: InitRequest) -> Result<InitReply, Refusal> {
    const WHAT: &str = "no cluster was created";
    refuse_if_member(daemon, WHAT)?;
    if daemon.started_as_witness {
        let why = "this daemon was started as a witness";
        return Err(Refusal::not_now(WHAT, why).next("skcli cluster join ADDRESS TOKEN"));
    }
    let lease_ms = lease_of(request.lease());
    let cluster: MemberName = parse(WHAT, "cluster name", &request.cluster)?;
    let server: MemberName = parse(WHAT, "server name", &request.server)?;
    let resolved = resolve_addresses(WHAT, &request.addresses).await?;
    request.addresses = resolved.texts();
    let addresses = resolved.addresses.clone();
    let mut doubts = look_at(WHAT, &addresses)?;
    if request.dry_run {
        if !leave::is_clean(&daemon.paths) {
            doubts.push(format!(
                "{} has files of a former cluster; restart sknode, which moves them away and saves them",
                daemon.paths.state().display()
            ));
        }
        let plan = init_plan(daemon, &request, lease_ms, &doubts);
        return Ok(InitReply {
            plan: plan.printed(),
            typed: Some(plan),
            ..InitReply::default()
        });
    }
    let identity = Identity::found(
        &daemon.paths.identity(),
        &cluster,
        &server,
        addresses,
        lease_ms,
    )
    .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    let fingerprint = identity.ca_fingerprint_text();
    let author = author_or(&request.author, &server);
    let became = daemon.become_member(identity, &author).await;
    let member = became.map_err(|error| {
        Refusal::failed(
            "the cluster was created, but this server did not start in it",
            chain(error),
        )
    })?;
    // Wait for a majority, because the next command may need one.
    member.hear_majority(FIRST_MAJORITY_MAX).await;
    resolved.record(&member, &author).await;
    Ok(InitReply {
        server_id: member.id().0,
        ca_fingerprint: fingerprint,
        ..InitReply::default()
    })
}

fn init_plan(daemon: &Daemon, request: &InitRequest, lease_ms: u64, doubts: &[String]) -> Plan {
    let lines = [
        Line::step(format!(
            "cluster {} with this server, {}, as its first member and only voter; lease {lease_ms} ms",
            request.cluster, request.server
        )),
        Line::step(format!(
            "keys, certificates and the log of the cluster in {}",
            daemon.paths.state().display()
        )),
        Line::step(format!(
            "this server listens at {}",
            request.addresses.join(", ")
        )),
        Line::risk(
            "until a second server has joined and the pair has a tie-breaker or a witness, this server is a single point of failure",
        ),
    ];
    lines
        .into_iter()
        .chain(doubts.iter().map(Line::risk))
        .collect()
}

/// Makes this server a member of the cluster to which the given address belongs.
pub(crate) async fn join(
    daemon: &Arc<Daemon>,
    request: Request<JoinRequest>,
) -> Result<JoinReply, Refusal> {
    let daemon = Arc::clone(daemon);
    to_the_end(async move { enter(&daemon, request).await }).await
}

async fn enter(daemon: &Arc<Daemon>, request: Request<JoinRequest>) -> Result<JoinReply, Refusal> {
    const WHAT: &str = "this server did not join";
    let is_from_console = request.extensions().get::<Who>().is_some();
    let mut request = request.into_inner();
    refuse_if_member(daemon, WHAT)?;
    let address = endpoint(WHAT, &request.address).await?.0;
    let is_invited = !request.shared_secret.is_empty();
    if is_invited {
        request.token = super::invitation::find(WHAT, &request, address)
            .await?
            .to_string();
    }
    let token: JoinToken =
        request
            .token
            .parse()
            .map_err(|error: crate::security::TokenError| {
                Refusal::invalid(WHAT, error.to_string())
                    .next("skcli cluster token    # on a member")
            })?;
    let contact = Contact {
        address,
        token: &token,
    };
    fill_in(WHAT, &mut request, contact.address)?;
    let server: MemberName = parse(WHAT, "server name", &request.server)?;
    let resolved = resolve_addresses(WHAT, &request.addresses).await?;
    request.addresses = resolved.texts();
    let addresses = resolved.addresses.clone();
    let doubts = look_at(WHAT, &addresses)?;
    let author = author_or(&request.author, &server);
    let is_addition = request.replaces.is_empty();
    let enrol = EnrolRequest {
        token: token.to_string(),
        server: server.to_string(),
        addresses: addresses.iter().map(ToString::to_string).collect(),
        witness: daemon.started_as_witness,
        replaces: request.replaces,
        accept_loss: request.accept_loss,
        author: author.clone(),
        dry_run: request.dry_run,
        is_invited,
        ..EnrolRequest::of_this_release()
    };
    let enrolment = Enrolment::prepare().map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    let reply = ask_in(&contact, enrol, &enrolment, is_from_console).await?;
    if request.dry_run {
        let mut plan = Plan::from_iter([format!(
            "{} responds, belongs to the cluster of the token, and confirms that the token is unused",
            request.address
        )]);
        plan.extend(reply.typed.unwrap_or_default());
        plan.extend((!is_addition).then(|| Line::step("this server gets the accounts and configuration files of its protected applications; its own files are saved")));
        plan.extend(doubts.iter().map(Line::risk));
        return Ok(JoinReply {
            plan: plan.printed(),
            typed: Some(plan),
            cluster: reply.cluster,
            ..JoinReply::default()
        });
    }
    let folder = daemon.paths.identity();
    let identity = Identity::join(&folder, &enrolment, &server, addresses, &reply)
        .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    let cluster = identity.cluster.to_string();
    let became = daemon.become_member(identity, &author).await;
    let member = became.map_err(|error| {
        Refusal::failed(
            "this server was added, but did not start in the cluster",
            chain(error),
        )
    })?;
    let began = Instant::now();
    // A change of the voters settles only when the leases of the former ones have expired.
    let has_quorum = member
        .hear_majority(FIRST_MAJORITY_MAX + member.lease_length_max())
        .await;
    let notice = if has_quorum {
        resolved.record(&member, &author).await
    } else {
        Some(not_found(member.name().as_ref(), &request.addresses))
    };
    let mut notices = Vec::from_iter(notice);
    if !is_addition {
        let wait = if has_quorum {
            REPLACEMENT_MAX.saturating_sub(began.elapsed())
        } else {
            Duration::ZERO
        };
        notices
            .extend(after_replacement(Arc::clone(daemon), Arc::clone(&member), author, wait).await);
    }
    Ok(JoinReply {
        server_id: member.id().0,
        cluster,
        plan: Vec::new(),
        typed: None,
        notices,
        lacks_tiebreaker: is_addition
            && is_second_server(&reply)
            && member.state().tiebreaker().is_none(),
    })
}

fn is_second_server(reply: &EnrolReply) -> bool {
    let members = reply.members.iter();
    !reply.witness && members.filter(|each| each.id != reply.server_id).count() == 1
}

/// Chooses the name and the address that the caller has left open.
fn fill_in(what: &str, request: &mut JoinRequest, contact: SocketAddr) -> Result<(), Refusal> {
    if request.server.is_empty() {
        request.server = host_name();
    }
    if request.addresses.is_empty() {
        let own = address_towards(contact).map_err(|error| {
            Refusal::not_now(
                what,
                format!("this machine has no route to {contact}: {error}"),
            )
            .next("--address HOST:9453")
        })?;
        request.addresses.push(own.to_string());
    }
    Ok(())
}

/// Asks the routing table; no packet is sent.
fn address_towards(contact: SocketAddr) -> std::io::Result<SocketAddr> {
    let socket = UdpSocket::bind(if contact.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    })?;
    socket.connect(contact)?;
    let mut own = socket.local_addr()?;
    own.set_port(PORT_DEFAULT);
    Ok(own)
}

/// A valid name for this server, made from its host name.
pub(crate) fn host_name() -> String {
    name_from(&std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default())
}

fn name_from(host: &str) -> String {
    let label = host
        .trim()
        .split('.')
        .next()
        .unwrap_or_default()
        .to_ascii_lowercase();
    let mut name = label.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    if !name.starts_with(|letter: char| letter.is_ascii_lowercase()) {
        name.insert(0, 's');
    }
    name.truncate(NAME_LENGTH_MAX);
    name
}

/// The member that is asked to add this server, and the token that it wants to see.
struct Contact<'a> {
    address: SocketAddr,
    token: &'a JoinToken,
}

/// Asks the member at `contact` to add this server. With `dry_run` it only answers with the plan.
///
/// Only the cluster knows whom a token lets in. A refusal leaves the token unused, so this machine can ask again as a witness.
async fn ask_in(
    contact: &Contact<'_>,
    mut request: EnrolRequest,
    enrolment: &Enrolment,
    is_from_console: bool,
) -> Result<EnrolReply, Refusal> {
    const WHAT: &str = "this server did not join";
    let address = contact.address;
    let channel = crate::listener::join_channel(address, contact.token)
        .await
        .map_err(|error| Refusal::unavailable(WHAT, format!("{address}: {}", chain(error))))?;
    request.certificate_request_pem = enrolment.request_pem().to_owned();
    let mut client = PeerClient::new(channel);
    let mut answer = client.enrol(request.clone()).await;
    let refusal = answer
        .as_ref()
        .err()
        .map(|it| Explained::decode(it.details()));
    if matches!(refusal, Some(Ok(it)) if it.kind == api::KIND_TOKEN_FOR_WITNESS) {
        if is_from_console {
            // The console would end before it could tell the result.
            let why = "this token lets in a witness, and a witness has no console";
            return Err(Refusal::not_now(WHAT, why).next("paste the line on this machine as root"));
        }
        request.witness = true;
        answer = client.enrol(request).await;
    }
    answer
        .map(Response::into_inner)
        .map_err(|status| Refusal::passed_on(WHAT, &address.to_string(), &status))
}

/// The notice for a server that has joined but hears no majority.
fn not_found(name: &str, addresses: &[String]) -> String {
    format!(
        "the other members cannot reach this server yet; they expect it at {}: if that is wrong, type `skcli cluster set {name} --address HOST:PORT` on another member",
        addresses.join(", ")
    )
}

fn refuse_if_member(daemon: &Daemon, what: &str) -> Result<(), Refusal> {
    match daemon.member() {
        _ if daemon.unfit().is_some() => require_member(daemon, what).map(|_member| ()),
        None => Ok(()),
        Some(member) => {
            let why = format!(
                "this server already belongs to cluster {} as {}",
                member.identity.cluster,
                member.name()
            );
            Err(Refusal::not_now(what, why).next("skcli cluster status"))
        }
    }
}

/// Checks the addresses at which the others will look for this server. Returns a sentence for each that looks wrong.
///
/// # Errors
/// None of the addresses can work.
fn look_at(what: &str, addresses: &[SocketAddr]) -> Result<Vec<String>, Refusal> {
    let mut doubts = Vec::new();
    let mut possible = 0;
    for address in addresses {
        match try_listen(*address) {
            Err(error) => doubts.push(format!("this server cannot listen at {address}: {error}")),
            Ok(()) if is_here(*address) => possible += 1,
            Ok(()) => doubts.push(format!(
                "this machine does not have the address of {address}: the other members cannot reach it there"
            )),
        }
    }
    if possible == 0 {
        return Err(Refusal::not_now(what, doubts.join("; ")).next("--address HOST:PORT"));
    }
    Ok(doubts)
}

/// The author of a command on `server`, or the name of the server when the tool sends none.
fn author_or(author: &str, server: &MemberName) -> String {
    match author {
        "" => format!("server {server}"),
        author => author.to_owned(),
    }
}

/// The lease in milliseconds.
pub(super) fn lease_of(profile: LeaseProfile) -> u64 {
    match profile {
        LeaseProfile::Fast => 500,
        LeaseProfile::Default => 1_500,
        LeaseProfile::Wide => 10_000,
    }
}

async fn resolve_addresses(what: &str, addresses: &[String]) -> Result<Resolved, Refusal> {
    if addresses.is_empty() {
        return Err(
            Refusal::invalid(what, "give this server's address, once per LAN")
                .next("--address HOST:9453"),
        );
    }
    Resolved::of(what, addresses).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn addresses_are_looked_at_before_anything_is_made() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = taken.local_addr().map(|address| (taken, address)).unwrap();
        let refused = look_at("nothing was made", &[taken.1]).unwrap_err();
        let status = tonic::Status::from(refused);
        assert!(status.message().contains("cannot listen"), "{status}");
        // An address in use is only a doubt when another one is free.
        let free: SocketAddr = "127.0.0.1:0".parse().unwrap();
        assert_eq!(look_at("", &[free]).unwrap(), Vec::<String>::new());
        assert_eq!(look_at("", &[free, taken.1]).unwrap().len(), 1);
        // An address that this machine lacks may be of a LAN that comes later. A server that has none of its addresses was
        // mistyped.
        let elsewhere: SocketAddr = "192.0.2.7:9453".parse().unwrap();
        let doubts = look_at("", &[free, elsewhere]).unwrap();
        assert!(doubts[0].contains("does not have"), "{doubts:?}");
        assert!(look_at("", &[elsewhere]).is_err());
    }

    #[test]
    fn a_server_that_joins_finds_its_own_name_and_address() {
        let mut request = JoinRequest::default();
        fill_in("", &mut request, "127.0.0.1:7".parse().unwrap()).unwrap();
        assert_eq!(request.addresses, ["127.0.0.1:9453"]);
        assert!(request.server.parse::<MemberName>().is_ok());
        assert_eq!(
            ["DB_1.example.com\n", "4f2a", ""].map(name_from),
            ["db-1", "s4f2a", "s"]
        );
    }
}
