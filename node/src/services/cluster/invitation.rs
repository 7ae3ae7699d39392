//! Joining by a secret that the machines share, for `skcli apply`.
//!
//! An invitation is a one-time token that both sides compute from the secret, the cluster's authority and the name of the joiner. The
//! cluster keeps its hash, as of every token, and shows the open hashes to whoever asks. Only somebody who knows the secret can have
//! made the hash that fits this authority, so the joiner recognises the cluster by it, and only then shows the token.
//!
//! A machine that was added but lost the answer has no keys. Its invitation replaces that member, as long as it has never run.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::peer_client::PeerClient;
use api::peer::v1::{EnrolReply, EnrolRequest};
use api::v1::{CreateTokenReply, CreateTokenRequest, JoinRequest};
use consensus::state::command::CreateToken;
use consensus::state::{
    ClusterState, Command, Incarnation, MemberName, ServerId, TOKENS_MAX, Token,
};

use crate::daemon::Daemon;
use crate::listener::{authority_at, join_channel};
use crate::member::{Member, unix_ms};
use crate::security::{JoinToken, sha256};
use crate::services::rpc::arguments::parse;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{newest_state, require_member};
use crate::services::rpc::refusal::{Refusal, chain};

const SECRET_CHARACTERS_MIN: usize = 32;
/// The second machine may be delivered some days after the first.
const VALID_FOR: Duration = Duration::from_secs(7 * 24 * 3600);
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// All invitations that `name` can have. They are numbered, because a token that was used or has expired stays known. There is
/// one more than the cluster can keep.
fn candidates(secret: &str, authority: [u8; 32], name: &str) -> impl Iterator<Item = JoinToken> {
    (0..=TOKENS_MAX as u64).map(move |number| JoinToken::derive(secret, authority, name, number))
}

fn is_open(token: &Token) -> bool {
    token.used_by.is_none() && token.expires_at_unix_s > unix_ms() / 1000
}

fn check_secret(what: &str, secret: &str) -> Result<(), Refusal> {
    if secret.chars().count() >= SECRET_CHARACTERS_MIN {
        return Ok(());
    }
    let why = format!("a shared secret must have at least {SECRET_CHARACTERS_MIN} characters");
    Err(Refusal::invalid(what, why).next("openssl rand -hex 32"))
}

/// Lets the machine `invited` join. The reply is empty when it may do so already.
pub(super) async fn create(
    daemon: &Daemon,
    request: &CreateTokenRequest,
) -> Result<CreateTokenReply, Refusal> {
    const WHAT: &str = "no server was invited";
    let member = require_member(daemon, WHAT)?;
    check_secret(WHAT, &request.shared_secret)?;
    let name: MemberName = parse(WHAT, "server name", &request.invited)?;
    let state = newest_state(&member, WHAT).await?;
    let authority = member.identity.ca_fingerprint;
    let hashes: Vec<[u8; 32]> = candidates(&request.shared_secret, authority, name.as_str())
        .map(|token| token.hash_for(name.as_str()))
        .collect();
    let is_invited = hashes
        .iter()
        .filter_map(|hash| state.tokens.get(hash))
        .any(|token| is_open(token) && token.witness == request.witness);
    if is_invited || state.members.values().any(|each| each.name == name) {
        return Ok(CreateTokenReply::default());
    }
    let unknown = hashes.iter().find(|hash| !state.tokens.contains_key(*hash));
    let token = *unknown.ok_or_else(|| Refusal::failed(WHAT, "the cluster has too many tokens"))?;
    let expires_at_unix_s = unix_ms() / 1000 + VALID_FOR.as_secs();
    let command = Command::CreateToken(CreateToken {
        token,
        witness: request.witness,
        expires_at_unix_s,
    });
    let mut change =
        VerbChange::new(&member, WHAT, &request.author, request.dry_run).because("skcli apply");
    change.make(command).await?;
    Ok(CreateTokenReply {
        token: String::new(),
        is_restricted: false,
        expires_at_unix_s,
        plan: change.lines().printed(),
        typed: Some(change.lines()),
    })
}

/// A join that has left a member which never ran, and so never had a role or a file.
pub(crate) struct Unfinished {
    pub(crate) member: ServerId,
    /// The token of the next attempt, because each lets in one member only.
    pub(crate) token: [u8; 32],
}

/// Follows the attempts that were made with the `invitation`, to the member that the last one has added.
fn unfinished(state: &ClusterState, invitation: [u8; 32], now_unix_s: u64) -> Option<Unfinished> {
    if state.tokens.get(&invitation)?.expires_at_unix_s <= now_unix_s {
        return None;
    }
    let (mut token, mut last) = (invitation, None);
    while let Some(added) = state.tokens.get(&token).and_then(|known| known.used_by) {
        last = Some(added);
        // No name has this byte, so no token that a joiner shows has this hash.
        token = sha256(&[token.as_slice(), [0xff].as_slice()].concat());
    }
    let member = state.members.get(&last?)?;
    (member.incarnation == Incarnation(0)).then_some(Unfinished {
        member: member.id,
        token,
    })
}

/// Makes the token for another attempt, if the join with this `invitation` was not finished.
pub(crate) async fn resume(
    member: &Arc<Member>,
    what: &str,
    invitation: [u8; 32],
    author: &str,
) -> Result<Option<Unfinished>, Refusal> {
    let state = newest_state(member, what).await?;
    let found = unfinished(&state, invitation, unix_ms() / 1000);
    if let (Some(next), Some(first)) = (&found, state.tokens.get(&invitation))
        && !state.tokens.contains_key(&next.token)
    {
        let command = Command::CreateToken(CreateToken {
            token: next.token,
            witness: first.witness,
            expires_at_unix_s: first.expires_at_unix_s,
        });
        let mut change =
            VerbChange::new(member, what, author, false).because("a join was interrupted");
        change.make(command).await?;
    }
    Ok(found)
}

/// The answer to anybody who asks for the open tokens. A hash lets nobody in.
pub(crate) fn shown(state: &ClusterState) -> EnrolReply {
    let is_unfinished = |hash: [u8; 32]| unfinished(state, hash, unix_ms() / 1000).is_some();
    let tokens = state.tokens.iter();
    let open = tokens.filter(|(hash, token)| is_open(token) || is_unfinished(**hash));
    EnrolReply {
        open_tokens: open.map(|(hash, _)| hash.to_vec().into()).collect(),
        ..EnrolReply::default()
    }
}

/// The token of this machine, once the member that it is to join has shown that its cluster knows the secret.
pub(super) async fn find(
    what: &str,
    request: &JoinRequest,
    address: SocketAddr,
) -> Result<JoinToken, Refusal> {
    let (secret, name) = (&request.shared_secret, &request.server);
    check_secret(what, secret)?;
    let unreachable = |why: String| Refusal::unavailable(what, format!("{address}: {why}"));
    let authority = authority_at(address).await;
    let authority = authority.map_err(|error| unreachable(chain(error)))?;
    // Each candidate pins the same authority, and none is sent.
    let pin = JoinToken::derive(secret, authority, name, 0);
    let channel = join_channel(address, &pin).await;
    let mut client = PeerClient::new(channel.map_err(|error| unreachable(chain(error)))?);
    let question = EnrolRequest {
        asks_for_open_tokens: true,
        ..EnrolRequest::default()
    };
    let reply = tokio::time::timeout(ANSWER_MAX, client.enrol(question))
        .await
        .map_err(|error| unreachable(chain(error)))?
        .map_err(|status| Refusal::passed_on(what, &address.to_string(), &status))?;
    let open = reply.into_inner().open_tokens;
    let is_shown = |token: &JoinToken| {
        let hash = token.hash_for(name);
        open.iter().any(|shown| shown[..] == hash[..])
    };
    let found = candidates(secret, authority, name).find(is_shown);
    found.ok_or_else(|| {
        let why = format!(
            "the cluster at {address} does not expect {name} with this secret: the secrets differ, the file was not applied there in the last 7 days, or {name} is already a member and this machine was reinstalled"
        );
        Refusal::not_now(what, why).next(format!(
            "apply the same file and secret on a member; to replace a lost member: skcli cluster join {address} TOKEN --replaces {name}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus::state::MemberKind;

    /// Uses the token up for the only member, which has not run yet.
    fn add(state: &mut ClusterState, token: [u8; 32], id: ServerId) {
        let used = Token {
            witness: false,
            expires_at_unix_s: 100,
            used_by: Some(id),
        };
        state.tokens.insert(token, used);
        let member = consensus::state::Member {
            id,
            name: "s2".parse().unwrap(),
            kind: MemberKind::Server,
            addresses: Vec::new(),
            certificate: [0; 32],
            incarnation: Incarnation(0),
            is_down: true,
        };
        state.members = [(id, member)].into();
    }

    #[test]
    fn an_invitation_replaces_its_member_until_that_has_run() {
        let (mut state, invitation) = (ClusterState::default(), [7; 32]);
        assert!(unfinished(&state, invitation, 0).is_none());
        let mut token = invitation;
        for id in [ServerId(2), ServerId(3)] {
            add(&mut state, token, id);
            let next = unfinished(&state, invitation, 99).unwrap();
            assert_eq!(next.member, id);
            assert!(!state.tokens.contains_key(&next.token));
            token = next.token;
        }
        assert!(unfinished(&state, invitation, 100).is_none());
        state.members.get_mut(&ServerId(3)).unwrap().incarnation = Incarnation(1);
        assert!(unfinished(&state, invitation, 99).is_none());
    }
}
