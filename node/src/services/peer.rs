//! The `Peer` service: the calls between members, and the call of a server that wants to join.

use consensus::state::command::{AddMember, ReplaceMember, SetCertificate};
use std::net::SocketAddr;
use std::sync::Arc;

use api::peer::v1::peer_server::{Peer, PeerServer};
use api::peer::v1::{
    AskTiebreakerRequest, CheckModuleReply, CheckModuleRequest, ControlRequest, EnrolReply,
    EnrolRequest, FetchPackageReply, FetchPackageRequest, KnownMember, RaceReply, RaceRequest,
    RecallReply, RecallRequest, RejoinPermit, RejoinRequest, RelayReply, RelayRequest, RenewReply,
    RenewRequest, ReportRequest, TiebreakerReport, UsageReply, UsageRequest,
};
use api::release::{self, PREVIOUS};
use api::v1::{
    ChangeReply, DiscardDivergedRequest, DivergedRequest, DivergedServer, ServerModuleReply,
};
use consensus::state::{
    ClusterState, Command, LANS_MAX, MemberKind, MemberName, NewMember, PackageHash, Rejection,
    ServerId,
};
use tonic::{Request, Response, Status};

use super::cluster::tiebreaker::{health, race};
use super::module::control;
use super::module::setup::{config, preflight};
use super::rpc::arguments::parse;
use super::rpc::caller::{CallerStanding, PeerCaller};
use super::rpc::change::VerbChange;
use super::rpc::forward;
use super::rpc::lookup::{
    CATCH_UP_MAX, CHANGE_DEADLINE, member_named, newest_state, require_mirror_in_state,
    require_outline,
};
use super::rpc::refusal::{Refusal, chain, not_proposed};
use crate::core::cluster::tiebreaker::partner;
use crate::daemon::Daemon;
use crate::daemon::program::VERSION;
use crate::member::Member;
use crate::modules::packages;
use crate::security::{JoinToken, Role, Security};

/// Characters that the author of a join may have.
const AUTHOR_MAX: usize = 200;
const NOT_ANSWERED: &str = "the request was not served";

/// The `Peer` service, on the common port.
#[derive(Clone)]
pub struct PeerService {
    pub(super) daemon: Arc<Daemon>,
    pub(super) member: Arc<Member>,
    security: Arc<Security>,
}

impl PeerService {
    /// The service of `member`.
    pub fn new(daemon: Arc<Daemon>, member: Arc<Member>, security: Arc<Security>) -> Self {
        Self {
            daemon,
            member,
            security,
        }
    }

    /// Wraps the service for tonic's router.
    pub fn server(self) -> PeerServer<Self> {
        PeerServer::new(self).max_encoding_message_size(packages::PACKAGE_BYTES_MAX + (1 << 20))
    }

    /// Refuses callers that are not members. If a relay passes the call on, the member that asked it is checked too.
    pub(super) async fn require_peer(&self, caller: PeerCaller) -> Result<ServerId, Refusal> {
        let peer = caller.shown().ok_or_else(nobody)?;
        self.require_member(peer).await?;
        if let Some(origin) = caller.origin() {
            self.require_member(origin).await?;
        }
        Ok(peer)
    }

    /// The settings of a tie-breaker make this daemon read files and run programs, which a witness must not be able to ask for.
    async fn require_partner(&self, caller: PeerCaller) -> Result<(), Refusal> {
        let peer = self.require_peer(caller).await?;
        let is_partner =
            |state: &ClusterState| partner(state, self.member.id()).is_some_and(|it| it.id == peer);
        // A witness may have left a moment ago.
        if is_partner(&self.member.state())
            || is_partner(&*newest_state(&self.member, NOT_ANSWERED).await?)
        {
            return Ok(());
        }
        Err(Refusal::forbidden(
            NOT_ANSWERED,
            "only the two servers of a pair have a tie-breaker",
        ))
    }

    /// Asks the majority before it refuses an unknown server, because that server may have joined a moment ago (R13).
    async fn require_member(&self, server: ServerId) -> Result<(), Refusal> {
        match CallerStanding::of(server, &self.member.state()) {
            CallerStanding::Member => return Ok(()),
            CallerStanding::Removed => return Err(removed(server)),
            CallerStanding::Unknown => {}
        }
        let newest = self.member.consensus.read_index(CATCH_UP_MAX).await;
        let newest = newest.map_err(|error| {
            nobody().also(&format!(
                "this server cannot confirm it with a quorum: {error}"
            ))
        })?;
        match CallerStanding::of(server, &newest) {
            CallerStanding::Member => Ok(()),
            CallerStanding::Removed => Err(removed(server)),
            CallerStanding::Unknown => Err(nobody()),
        }
    }

    async fn add_member(&self, request: &EnrolRequest) -> Result<EnrolReply, Refusal> {
        const WHAT: &str = "the server was not added";
        let token: JoinToken =
            request
                .token
                .parse()
                .map_err(|error: crate::security::TokenError| {
                    Refusal::invalid(WHAT, error.to_string())
                })?;
        // Anybody can make this call. So check the lengths and the token before anything goes into the log.
        if request.author.chars().count() > AUTHOR_MAX {
            let why = format!("the author has more than {AUTHOR_MAX} characters");
            return Err(Refusal::invalid(WHAT, why));
        }
        if request.addresses.len() > LANS_MAX {
            let why = format!("a member has at most {LANS_MAX} addresses, one per LAN");
            return Err(Refusal::invalid(WHAT, why));
        }
        if request.is_invited && !request.replaces.is_empty() {
            let why = "a shared secret cannot replace a member";
            return Err(Refusal::forbidden(WHAT, why).next("skcli cluster token    # on a member"));
        }
        let restricted = token.restricted_hash();
        let hashes = if request.is_invited {
            vec![token.hash_for(&request.server)]
        } else {
            vec![token.hash(), restricted]
        };
        let token = self.require_token(WHAT, &hashes).await?;
        let is_restricted = token == restricted;
        if !request.is_compatible() {
            let why =
                "the release of the new member is more than one apart from that of the cluster";
            return Err(Refusal::not_now(WHAT, why).next(format!(
                "install release {VERSION} or {PREVIOUS} there, then join again"
            )));
        }
        let name: MemberName = parse(WHAT, "server name", &request.server)?;
        let addresses = request
            .addresses
            .iter()
            .map(|address| parse::<SocketAddr>(WHAT, "address", address))
            .collect::<Result<Vec<_>, _>>()?;
        let signing_request = self
            .security
            .check_request(&request.certificate_request_pem)
            .map_err(|error| Refusal::invalid(WHAT, chain(error)))?;
        let kind = if request.witness {
            MemberKind::Witness
        } else {
            MemberKind::Server
        };
        let member = NewMember {
            name: name.clone(),
            kind,
            addresses,
            certificate: signing_request.key_fingerprint(),
            incarnation: consensus::state::Incarnation(0),
        };
        let unfinished =
            if (request.is_invited || request.replaces == request.server) && !request.dry_run {
                super::cluster::invitation::resume(&self.member, WHAT, token, name.as_str()).await?
            } else {
                None
            };
        let (key, used) = (
            member.certificate,
            unfinished.as_ref().map_or(token, |it| it.token),
        );
        let command = match (request.replaces.as_str(), unfinished) {
            (_, Some(unfinished)) => Command::ReplaceMember(ReplaceMember {
                token: unfinished.token,
                member,
                replaces: unfinished.member,
                accept_loss: false,
            }),
            ("", None) => Command::AddMember(AddMember { token, member }),
            (gone, None) => Command::ReplaceMember(ReplaceMember {
                token,
                member,
                replaces: member_named(&*newest_state(&self.member, WHAT).await?, WHAT, gone)?,
                accept_loss: request.accept_loss,
            }),
        };
        let author = match request.author.as_str() {
            "" => name.as_ref(),
            author => author,
        };
        if request.dry_run {
            return self.would_add(WHAT, command, author).await;
        }
        let proposal = self
            .member
            .proposal_by(command, author, "joined with a token");
        let proposed = self
            .member
            .consensus
            .propose_and_apply(proposal, CHANGE_DEADLINE, CATCH_UP_MAX)
            .await;
        let (_, applied) = proposed.map_err(|error| {
            not_proposed(WHAT, &error).next("skcli cluster token    # on a member")
        })?;
        let Some(id) = admitted(
            &applied.unwrap_or_else(|| self.member.state()),
            used,
            kind,
            key,
        ) else {
            return Err(Refusal::failed(
                WHAT,
                "this server cannot confirm that the cluster has accepted it",
            )
            .next("skcli cluster status    # on a member"));
        };
        let mut role = Role::from(kind);
        if is_restricted {
            super::restriction::record(&self.member, WHAT, author, id).await?;
            role = Role::RestrictedWitness;
        }
        let signed = self
            .security
            .sign(&signing_request, id.0, role)
            .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
        let certificate = Command::SetCertificate(SetCertificate {
            server: id,
            certificate: signed.fingerprint,
        });
        commit(&self.member, certificate, author, WHAT).await?;
        Ok(self.welcome(id, kind, signed.pem))
    }

    /// The plan of `join --dry-run`: the newest state decides, as it would about the real command.
    async fn would_add(
        &self,
        what: &str,
        command: Command,
        author: &str,
    ) -> Result<EnrolReply, Refusal> {
        newest_state(&self.member, what).await?;
        let mut change = VerbChange::new(&self.member, what, author, true);
        let made = change.make(command).await;
        made.map_err(|refusal| refusal.next("skcli cluster token    # on a member"))?;
        Ok(EnrolReply {
            cluster: self.member.identity.cluster.to_string(),
            plan: change.lines().printed(),
            typed: Some(change.lines()),
            ..EnrolReply::default()
        })
    }

    /// Returns the one of `hashes` that is a known token. Asks the majority before it refuses, because the token may be new.
    async fn require_token(&self, what: &str, hashes: &[[u8; 32]]) -> Result<[u8; 32], Refusal> {
        let known = |state: &ClusterState| {
            hashes
                .iter()
                .copied()
                .find(|it| state.tokens.contains_key(it))
        };
        if let Some(hash) = known(&self.member.state()) {
            return Ok(hash);
        }
        if let Some(hash) = known(&*newest_state(&self.member, what).await?) {
            return Ok(hash);
        }
        Err(
            crate::services::rpc::refusal::rejected(what, &Rejection::TokenUnknown)
                .next("skcli cluster token    # on a member"),
        )
    }

    fn welcome(&self, id: ServerId, kind: MemberKind, certificate_pem: String) -> EnrolReply {
        let identity = &self.member.identity;
        let state = self.member.state();
        EnrolReply {
            server_id: id.0,
            cluster: identity.cluster.to_string(),
            cluster_id: identity.cluster_id.to_vec().into(),
            witness: kind == MemberKind::Witness,
            lease_ms: identity.lease_ms,
            certificate_pem,
            open_tokens: Vec::new(),
            ca_certificate_pem: self.security.ca_certificate_pem().to_owned(),
            ca_key_pem: match kind {
                MemberKind::Server => self.security.ca_key_pem().unwrap_or_default().to_owned(),
                MemberKind::Witness => String::new(),
            },
            members: state
                .members
                .values()
                .map(|each| KnownMember {
                    id: each.id.0,
                    addresses: each.addresses.iter().map(ToString::to_string).collect(),
                })
                .collect(),
            plan: Vec::new(),
            typed: None,
        }
    }
}

/// The member of this `kind` and `key` that has joined with `token`. The leader's response proves nothing, because it may be a restricted
/// witness that asks for a certificate itself (R26).
fn admitted(
    state: &ClusterState,
    token: [u8; 32],
    kind: MemberKind,
    key: [u8; 32],
) -> Option<ServerId> {
    let member = state.members.get(&state.tokens.get(&token)?.used_by?)?;
    (member.kind == kind && member.certificate == key).then_some(member.id)
}

/// Commits a command in the name of `author`.
async fn commit(
    member: &Arc<Member>,
    command: Command,
    author: &str,
    what: &str,
) -> Result<(), Refusal> {
    let author = if author.is_empty() { "unknown" } else { author };
    let proposal = member.proposal_by(command, author, evidence::Cause::COMMAND);
    member
        .consensus
        .propose(proposal, CHANGE_DEADLINE)
        .await
        .map(|_| ())
        .map_err(|error| not_proposed(what, &error))
}

fn nobody() -> Refusal {
    Refusal::forbidden(NOT_ANSWERED, "the caller presented no member certificate")
}

fn removed(server: ServerId) -> Refusal {
    let why = format!("server {server} was permanently removed from the cluster");
    Refusal::unknown(NOT_ANSWERED, why)
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn enrol(&self, request: Request<EnrolRequest>) -> Result<Response<EnrolReply>, Status> {
        let request = request.into_inner();
        if !self.security.can_sign() {
            let why = format!(
                "{} is a witness and cannot sign certificates",
                self.member.name()
            );
            return Err(Refusal::not_now("the server was not added", why)
                .next("skcli cluster join ADDRESS-OF-A-SERVER TOKEN ...")
                .into());
        }
        let state = self.member.state();
        if request.asks_for_open_tokens {
            return Ok(Response::new(super::cluster::invitation::shown(&state)));
        }
        Ok(Response::new(self.add_member(&request).await?))
    }

    async fn permit_rejoin(
        &self,
        request: Request<RejoinRequest>,
    ) -> Result<Response<RejoinPermit>, Status> {
        let shown = PeerCaller::of(&request);
        let caller = self.require_peer(shown).await?;
        Ok(Response::new(
            super::cluster::rejoin::permit(&self.daemon, &self.member, caller, shown.is_restricted)
                .await?,
        ))
    }

    async fn recall(
        &self,
        request: Request<RecallRequest>,
    ) -> Result<Response<RecallReply>, Status> {
        let state = self.member.state();
        let peer = match PeerCaller::of(&request).shown() {
            // A member that has applied nothing knows no members and remembers nothing. It must say so to any caller: after a
            // power loss of the whole cluster all members are in this state, and would otherwise wait for each other.
            Some(peer) if state.members.is_empty() => peer,
            Some(_) | None => self.require_peer(PeerCaller::of(&request)).await?,
        };
        let record = state.members.get(&peer);
        let log = self.member.consensus.remembered(peer);
        let sighting = self.member.consensus.sighting(peer);
        let moved_to = request.get_ref().moved_to.iter().take(LANS_MAX);
        let moved_to: Vec<SocketAddr> = moved_to.filter_map(|at| at.parse().ok()).collect();
        if !moved_to.is_empty() {
            self.member.dialer.also_try(peer, moved_to);
        }
        Ok(Response::new(RecallReply {
            stance: self.member.consensus.stance().into(),
            may_live: sighting.may_live,
            heard_incarnation: sighting.newest.run.0,
            heard_sent_at: sighting.newest.at.0,
            incarnation: record.map_or(0, |record| record.incarnation.0),
            log_index: log.index,
            log_term: log.term,
            addresses: record.map_or_else(Vec::new, |record| {
                record.addresses.iter().map(ToString::to_string).collect()
            }),
        }))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
        const WHAT: &str = "the certificate was not renewed";
        let peer = self.require_peer(PeerCaller::of(&request)).await?;
        let state = self.member.state();
        let Some(record) = state.members.get(&peer) else {
            return Err(Refusal::forbidden(WHAT, "the caller is not a member").into());
        };
        let signing_request = self
            .security
            .check_request(&request.get_ref().certificate_request_pem)
            .map_err(|error| Refusal::invalid(WHAT, chain(error)))?;
        let role = match PeerCaller::of(&request).is_restricted {
            true => Role::RestrictedWitness,
            false => record.kind.into(),
        };
        let signed = self
            .security
            .sign(&signing_request, peer.0, role)
            .map_err(|error| Refusal::not_now(WHAT, chain(error)))?;
        Ok(Response::new(RenewReply {
            certificate_pem: signed.pem,
        }))
    }

    async fn fetch_package(
        &self,
        request: Request<FetchPackageRequest>,
    ) -> Result<Response<FetchPackageReply>, Status> {
        const WHAT: &str = "no package was sent";
        self.require_peer(PeerCaller::of(&request)).await?;
        let hash: [u8; 32] = request
            .into_inner()
            .hash
            .as_ref()
            .try_into()
            .map_err(|_| Refusal::invalid(WHAT, "the hash of a package has 32 bytes"))?;
        let path = self.member.paths.package(&PackageHash(hash));
        let package = super::rpc::disk_threads::PEERS
            .run(WHAT, move || Ok(std::fs::read(path)))
            .await?
            .map_err(|error| Refusal::unknown(WHAT, error.to_string()))?;
        Ok(Response::new(FetchPackageReply {
            package: package.into(),
        }))
    }

    async fn report(
        &self,
        request: Request<ReportRequest>,
    ) -> Result<Response<ServerModuleReply>, Status> {
        const WHAT: &str = "there is no report";
        self.require_peer(PeerCaller::of(&request)).await?;
        let depth = request.get_ref().copy_check();
        let ReportRequest {
            module,
            with_filter,
            ..
        } = request.into_inner();
        let (daemon, member) = (&self.daemon, &self.member);
        let (state, record) = require_outline(member, WHAT, &module).await?;
        let mut reply = super::module::status::state::own(daemon, member, &state, &record);
        reply.is_updating_packages =
            crate::modules::interventions::is_updating_packages(member.paths.root());
        if depth != api::peer::v1::CopyCheckDepth::None
            && let Some(mirror) = state.modules.get(&record.name)
        {
            let check = control::copy_check::here(daemon, member, mirror, depth, WHAT);
            reply.copy_check = Some(check.await?);
        }
        if with_filter {
            reply.filter =
                super::module::status::state::filter_of(daemon, member, &record, member.id()).await;
        }
        Ok(Response::new(reply))
    }

    async fn diverged(
        &self,
        request: Request<DivergedRequest>,
    ) -> Result<Response<DivergedServer>, Status> {
        const WHAT: &str = "there is nothing to list";
        self.require_peer(PeerCaller::of(&request)).await?;
        let request = request.into_inner();
        let (state, record) = require_mirror_in_state(&self.member, WHAT, &request.module).await?;
        let me = self.member.id();
        let mut reply =
            super::module::copies::diverged::here(&self.daemon, me, &state, &record).await?;
        if request.counts_foreign {
            let foreign =
                super::module::copies::diverged::foreign_here(&self.daemon, &record).await?;
            reply.foreign_files = Some(foreign.files);
            reply.foreign_bytes = Some(foreign.bytes);
        }
        Ok(Response::new(reply))
    }

    async fn discard_diverged(
        &self,
        request: Request<DiscardDivergedRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        const WHAT: &str = "nothing was discarded";
        self.require_peer(PeerCaller::of(&request)).await?;
        let request = request.into_inner();
        let (state, record) = require_mirror_in_state(&self.member, WHAT, &request.module).await?;
        let name = state.name_of(self.member.id());
        let reply =
            super::module::copies::discard::discard_here(&self.daemon, &name, &record, request.id)
                .await?;
        Ok(Response::new(reply))
    }

    async fn verify(
        &self,
        request: Request<api::v1::VerifyRequest>,
    ) -> Result<Response<api::v1::VerifyReply>, Status> {
        self.require_peer(PeerCaller::of(&request)).await?;
        let reply = super::module::copies::verify::here(&self.daemon, request.get_ref()).await?;
        Ok(Response::new(reply))
    }

    async fn usage(&self, request: Request<UsageRequest>) -> Result<Response<UsageReply>, Status> {
        self.require_peer(PeerCaller::of(&request)).await?;
        let usage = super::cluster::plan::here(&self.daemon, &self.member).await;
        let unread = || {
            Refusal::failed(
                "there are no metrics",
                "/proc or the cgroups cannot be read",
            )
        };
        Ok(Response::new(usage.ok_or_else(unread)?))
    }

    async fn control(
        &self,
        request: Request<ControlRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        self.require_peer(PeerCaller::of(&request)).await?;
        Ok(Response::new(
            control::once_here(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn check_module(
        &self,
        request: Request<CheckModuleRequest>,
    ) -> Result<Response<CheckModuleReply>, Status> {
        const WHAT: &str = "the module was not installed";
        self.require_peer(PeerCaller::of(&request)).await?;
        let request = request.into_inner();
        config::fetch(&self.member, WHAT, &request.package_hash).await?;
        let notices = preflight::check_here(&self.member, WHAT, &request).await?;
        let hosts = crate::shell::resolver::resolve_all(&request.host_names).await;
        Ok(Response::new(CheckModuleReply {
            notices,
            has_files: super::module::setup::planned::here(&self.member, WHAT, &request).await?,
            hosts: module::hosts::text(&hosts),
            features: release::features(),
        }))
    }

    async fn ask_tiebreaker(
        &self,
        request: Request<AskTiebreakerRequest>,
    ) -> Result<Response<TiebreakerReport>, Status> {
        self.require_partner(PeerCaller::of(&request)).await?;
        Ok(Response::new(
            health::answer(&self.member, request.get_ref()).await?,
        ))
    }

    async fn race(&self, request: Request<RaceRequest>) -> Result<Response<RaceReply>, Status> {
        self.require_partner(PeerCaller::of(&request)).await?;
        Ok(Response::new(
            race::answer(&self.member, request.get_ref()).await?,
        ))
    }

    async fn relay(&self, request: Request<RelayRequest>) -> Result<Response<RelayReply>, Status> {
        const WHAT: &str = "nothing was forwarded";
        let origin = self.require_peer(PeerCaller::of(&request)).await?;
        let RelayRequest { to, call } = request.into_inner();
        let call =
            call.ok_or_else(|| Refusal::invalid(WHAT, "this version does not support the call"))?;
        let outcome = forward::directly(&self.member, ServerId(to), call, Some(origin)).await;
        Ok(Response::new(RelayReply {
            outcome: Some(outcome),
        }))
    }
}
