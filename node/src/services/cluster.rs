//! The `Cluster` service: the verbs of `skcli cluster`.

pub(super) mod join;
pub(super) mod members;
pub(super) mod plan;
mod renumbering;
pub(super) mod tiebreaker;

use consensus::state::command::CreateToken;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use api::v1::cluster_server::{Cluster, ClusterServer};
use api::v1::{
    ChangeReply, ClusterPlanReply, ClusterPlanRequest, ClusterStateReply, ClusterStateRequest,
    CreateTokenReply, CreateTokenRequest, EventReply, EventsRequest, InitReply, InitRequest,
    JoinReply, JoinRequest, LanReply, LeaveRequest, MemberReply, RemoveRequest,
    RenewCertificateRequest, SeizeRequest, SetMemberRequest, SetTiebreakerRequest,
    TestTiebreakerReply, TestTiebreakerRequest, TiebreakerStateRequest, TiebreakerView,
    UnsetTiebreakerRequest,
};
use consensus::Applied;
use consensus::state::{
    ClusterState, Command, Event, EventId, MemberKind, ModuleName, ServerId, THIRD_VOTER,
};
use futures_util::Stream;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use super::rpc::arguments::{millis, parse};
use super::rpc::change::VerbChange;
use super::rpc::lookup::require_member;
use super::rpc::refusal::{Refusal, chain};
use crate::core::tiebreaker::{TAKE_OVER, on_record, partner};
use crate::core::voter_change::{OpenChange, advice, not_voting_yet};
use crate::daemon::Daemon;
use crate::daemon::renumbering::lost_addresses;
use crate::member::{Member, unix_ms};
use crate::security::JoinToken;
use tiebreaker::{set, takeover};

/// How long a token is valid when the caller does not say.
const TOKEN_VALID_FOR: Duration = Duration::from_secs(15 * 60);
const TOKEN_VALID_FOR_MAX: Duration = Duration::from_secs(24 * 3600);
/// How long `state` waits to hear a majority for the first time since this daemon started.
const FIRST_WORD_MAX: Duration = Duration::from_millis(500);
/// Events sent when the caller gives no number.
const EVENTS_DEFAULT: usize = 50;

/// The `Cluster` service of the administration API.
pub struct ClusterService {
    daemon: Arc<Daemon>,
}

impl ClusterService {
    /// The service of `daemon`.
    pub fn new(daemon: Arc<Daemon>) -> Self {
        Self { daemon }
    }

    /// Wraps the service for tonic's router.
    pub fn server(self) -> ClusterServer<Self> {
        ClusterServer::new(self)
    }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitReply>, Status> {
        Ok(Response::new(
            join::init(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn create_token(
        &self,
        request: Request<CreateTokenRequest>,
    ) -> Result<Response<CreateTokenReply>, Status> {
        const WHAT: &str = "no token was made";
        let request = request.into_inner();
        let member = require_member(&self.daemon, WHAT)?;
        let valid_for = match request.valid_for_s {
            0 => TOKEN_VALID_FOR,
            seconds => Duration::from_secs(seconds),
        };
        if valid_for > TOKEN_VALID_FOR_MAX {
            return Err(Refusal::invalid(WHAT, "a token is valid for at most 24 hours").into());
        }
        let token = JoinToken::generate(member.identity.ca_fingerprint)
            .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
        let expires_at_unix_s = unix_ms() / 1000 + valid_for.as_secs();
        let command = Command::CreateToken(CreateToken {
            token: token.hash(),
            witness: request.witness,
            expires_at_unix_s,
        });
        let mut change = VerbChange::new(&member, WHAT, &request.author, request.dry_run)
            .because("skcli cluster token");
        change.make(command).await?;
        // No member knows the token of a dry run, so nobody may get it.
        let text = if change.is_dry_run() {
            String::new()
        } else {
            token.to_string()
        };
        Ok(Response::new(CreateTokenReply {
            token: text,
            expires_at_unix_s,
            plan: change.lines(),
        }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        Ok(Response::new(join::join(&self.daemon, request).await?))
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            members::leave(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn remove(
        &self,
        request: Request<RemoveRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            members::remove(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn set(
        &self,
        request: Request<SetMemberRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            members::set(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn renew(
        &self,
        request: Request<RenewCertificateRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            members::renew(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn state(
        &self,
        _: Request<ClusterStateRequest>,
    ) -> Result<Response<ClusterStateReply>, Status> {
        let member = require_member(&self.daemon, "there is no cluster state to show")?;
        if member.majority_age().is_none() {
            member.hear_majority(FIRST_WORD_MAX).await;
        }
        Ok(Response::new(cluster_state(&member)))
    }

    async fn plan(
        &self,
        _: Request<ClusterPlanRequest>,
    ) -> Result<Response<ClusterPlanReply>, Status> {
        let member = require_member(&self.daemon, "there is no plan to show")?;
        let members = cluster_state(&member).members;
        Ok(Response::new(
            plan::plan(&self.daemon, &member, &members).await,
        ))
    }

    async fn set_tiebreaker(
        &self,
        request: Request<SetTiebreakerRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            set::set(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn unset_tiebreaker(
        &self,
        request: Request<UnsetTiebreakerRequest>,
    ) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            set::unset(&self.daemon, request.into_inner()).await?,
        ))
    }

    async fn tiebreaker_state(
        &self,
        _: Request<TiebreakerStateRequest>,
    ) -> Result<Response<TiebreakerView>, Status> {
        Ok(Response::new(tiebreaker::state(&self.daemon).await?))
    }

    async fn test_tiebreaker(
        &self,
        request: Request<TestTiebreakerRequest>,
    ) -> Result<Response<TestTiebreakerReply>, Status> {
        let dry_run = request.get_ref().dry_run;
        Ok(Response::new(
            tiebreaker::test(&self.daemon, dry_run).await?,
        ))
    }

    async fn seize(&self, request: Request<SeizeRequest>) -> Result<Response<ChangeReply>, Status> {
        Ok(Response::new(
            takeover::seize(&self.daemon, request.into_inner()).await?,
        ))
    }

    type EventsStream = Pin<Box<dyn Stream<Item = Result<EventReply, Status>> + Send>>;

    async fn events(
        &self,
        request: Request<EventsRequest>,
    ) -> Result<Response<Self::EventsStream>, Status> {
        const WHAT: &str = "there are no events to show";
        let request = request.into_inner();
        let member = require_member(&self.daemon, WHAT)?;
        let module = match request.module.as_str() {
            "" => None,
            name => Some(parse::<ModuleName>(WHAT, "module name", name)?),
        };
        let newest = match request.newest {
            0 => EVENTS_DEFAULT,
            newest => usize::try_from(newest).unwrap_or(usize::MAX),
        };
        let applied = member.consensus.watch();
        let stream = events(applied, module, newest, request.follow);
        Ok(Response::new(Box::pin(stream)))
    }
}

fn cluster_state(member: &Member) -> ClusterStateReply {
    // Read the age first: then the state is at least as new as the age says.
    let applied_age = member.majority_age();
    let lease_left = member.lease_remaining();
    let status = member.consensus.status();
    let members = status.state.members.values().map(|each| MemberReply {
        id: each.id.0,
        name: each.name.to_string(),
        is_witness: each.kind == MemberKind::Witness,
        is_voter: status.voters.contains(&each.id),
        is_down: each.is_down,
        lans: each
            .addresses
            .iter()
            .enumerate()
            .map(|(lan, address)| LanReply {
                address: address.to_string(),
                heard_age_ms: match status.heard.get(&(each.id, lan)) {
                    Some(Some(age)) => millis(*age),
                    Some(None) | None => u64::MAX,
                },
            })
            .collect(),
    });
    ClusterStateReply {
        cluster: member.identity.cluster.to_string(),
        answered_by: member.id().0,
        leader: status.leader.map_or(0, |leader| leader.0),
        term: status.term,
        applied_index: status.applied_index,
        applied_age_ms: applied_age.map_or(u64::MAX, millis),
        has_quorum: lease_left.is_some(),
        lease_remaining_ms: lease_left.map_or(0, millis),
        members: members.collect(),
        notices: notices(member, &status, lease_left.is_some()),
        tiebreaker: Some(on_record(&status.state)),
    }
}

/// Warnings for a person who asks this server for the state.
fn notices(member: &Member, status: &consensus::Status, has_quorum: bool) -> Vec<String> {
    let state = &status.state;
    let mut notices = Vec::new();
    if member
        .security
        .validity()
        .over_for(SystemTime::now())
        .is_some()
    {
        let why = "the certificate of this member has expired, so the others refuse it; compare the clocks; if they agree, type `skcli cluster leave --alone` here and let it join again";
        notices.push(why.to_owned());
    }
    notices.extend(lost_addresses(member));
    notices.extend(open_change(member, status));
    let voters = state.voters();
    let voting = &status.voters;
    notices.extend(not_voting_yet(&voters, voting, &|id| state.name_of(id)));
    // With a switch a server keeps its lease although it misses the other one.
    if !has_quorum || member.consensus.check_seize().is_ok() {
        let obstacle = member.consensus.third_vote().obstacle;
        notices.extend(lost_partner(state, member.id(), obstacle));
    }
    notices
}

/// The advice of `me` when it has no majority in its pair. `obstacle` says why it has not taken the third vote.
fn lost_partner(state: &ClusterState, me: ServerId, obstacle: Option<String>) -> Option<String> {
    let other = &partner(state, me)?.name;
    let way_out = format!(
        "bring {other} back; if it is switched off or lost for good, type `{TAKE_OVER}` here"
    );
    let voters = state.voters();
    if voters.contains(&THIRD_VOTER) {
        let why = obstacle.map(|why| format!(": {why}")).unwrap_or_default();
        return (state.vote_holder() != Some(me)).then(|| {
            format!(
                "{other} is not heard, and this server has not taken the third vote{why}; {way_out}"
            )
        });
    }
    (!voters.contains(&me)).then(|| format!(
        "{other} is the only voter of this pair and is not heard: nothing can be decided without it; {way_out}; a tie-breaker or a witness spares you this (`skcli cluster tiebreaker state`)"
    ))
}

/// Advice on a change of the voters that is not finished, based on the members that this one hears.
fn open_change(member: &Member, status: &consensus::Status) -> Option<String> {
    let state = &status.state;
    let mut electorates: BTreeSet<_> = state.electorates().collect();
    if let [_, _, ..] = status.configurations.as_slice() {
        electorates.extend(status.configurations.iter().cloned());
    }
    let heard = status
        .heard
        .iter()
        .filter(|(_, age)| age.is_some_and(|age| age <= member.lease_length_max()))
        .map(|((server, _), _)| *server);
    let third = member
        .consensus
        .third_vote()
        .is_held_here
        .then_some(THIRD_VOTER);
    advice(&OpenChange {
        electorates: electorates.into_iter().collect(),
        heard: heard.chain([member.id()]).chain(third).collect(),
        name: &|server| {
            (server == THIRD_VOTER || state.members.contains_key(&server))
                .then(|| state.name_of(server))
        },
    })
}

/// The newest events, oldest first; with `follow` the stream goes on as entries are applied.
fn events(
    applied: watch::Receiver<Applied>,
    module: Option<ModuleName>,
    newest: usize,
    follow: bool,
) -> impl Stream<Item = Result<EventReply, Status>> + Send {
    // Take the first events and the last number from one state. An event applied between two looks would be lost.
    let state = Arc::clone(&applied.borrow().state);
    let first = select(&state, module.as_ref(), None);
    let skipped = first.len().saturating_sub(newest);
    let first: Vec<Event> = first.into_iter().skip(skipped).collect();
    let last = state.events.back().map(|event| event.id);
    let start = (applied, first.into_iter(), last);
    futures_util::stream::unfold(start, move |(mut applied, mut batch, mut last)| {
        let module = module.clone();
        async move {
            loop {
                if let Some(event) = batch.next() {
                    return Some((Ok(reply(&event)), (applied, batch, last)));
                }
                if !follow || applied.changed().await.is_err() {
                    return None;
                }
                let state = Arc::clone(&applied.borrow_and_update().state);
                batch = select(&state, module.as_ref(), last).into_iter();
                last = state.events.back().map(|event| event.id).or(last);
            }
        }
    })
}

fn select(state: &ClusterState, module: Option<&ModuleName>, after: Option<EventId>) -> Vec<Event> {
    state
        .events
        .iter()
        .filter(|event| after.is_none_or(|after| event.id > after))
        .filter(|event| module.is_none() || event.module.as_ref() == module)
        .cloned()
        .collect()
}

fn reply(event: &Event) -> EventReply {
    EventReply {
        id: event.id.0,
        at_unix_ms: event.at_unix_ms,
        module: event
            .module
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        epoch: event.epoch.map_or(0, |epoch| epoch.0),
        text: super::module::status::explain::headline(event),
        author: event.author.clone(),
        evidence: event.evidence.clone(),
        cause: event.cause.map_or(0, |cause| cause.0),
        entry: event.entry,
    }
}

#[cfg(test)]
mod tests {
    use consensus::LogPosition;
    use consensus::state::{TiebreakerKind, Wanted};
    use futures_util::StreamExt as _;

    use super::super::story::{S1, S2, Story};
    use super::*;

    /// Events made while followers begin. The state keeps many more.
    const CHANGES: u64 = 300;
    const FOLLOWERS: usize = 2000;

    fn applied(story: &Story) -> Applied {
        Applied {
            position: LogPosition {
                term: 1,
                index: story.index,
            },
            state: Arc::new(story.state.clone()),
        }
    }

    /// Straight after `cluster init` the only voter reported that it does not hear itself, and advised to give the cluster up.
    #[test]
    fn regression_the_only_voter_does_not_miss_itself() {
        let story = Story::pair();
        let told = lost_partner(&story.state, S2, None).expect("the other one needs it");
        assert!(told.starts_with("s1 is the only voter"), "{told}");
        assert!(told.contains(TAKE_OVER), "{told}");
        assert_eq!(lost_partner(&story.state, S1, None), None);
    }

    #[test]
    fn either_server_with_a_tiebreaker_says_why_it_waits() {
        let story = Story::with_tiebreaker(TiebreakerKind::Store);
        for me in [S1, S2] {
            let told =
                lost_partner(&story.state, me, Some("no answer".to_owned())).expect("advice");
            assert!(told.contains("third vote: no answer; bring s"), "{told}");
        }
    }

    /// A follower missed an event that was applied while it began to follow.
    #[tokio::test]
    async fn regression_a_follower_misses_no_event() {
        let mut story = Story::mirrored();
        let (sender, receiver) = watch::channel(applied(&story));
        let changing = std::thread::spawn(move || {
            for turn in 0..CHANGES {
                story.want(
                    S2,
                    match turn % 2 {
                        0 => Wanted::Stopped,
                        _ => Wanted::Started,
                    },
                );
                sender.send_replace(applied(&story));
                std::thread::sleep(Duration::from_micros(50));
            }
            story.state.last_event.0
        });
        let following: Vec<_> = (0..FOLLOWERS)
            .map(|_| events(receiver.clone(), None, usize::MAX, true))
            .collect();
        let newest = changing.join().expect("the changes are accepted");
        // The stream ends with its sender.
        for stream in following {
            let told: Vec<u64> = stream
                .map(|event| event.expect("an event").id)
                .collect()
                .await;
            assert_eq!(told, (1..=newest).collect::<Vec<_>>());
        }
    }
}
