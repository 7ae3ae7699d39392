//! `skcli cluster token`: a token with which one server or witness may join.

use std::sync::Arc;
use std::time::Duration;

use api::v1::{CreateTokenReply, CreateTokenRequest};
use consensus::state::Command;
use consensus::state::command::CreateToken;

use crate::daemon::Daemon;
use crate::member::unix_ms;
use crate::security::JoinToken;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::require_member;
use crate::services::rpc::refusal::{Refusal, chain};

/// How long a token is valid when the caller does not say.
const TOKEN_VALID_FOR: Duration = Duration::from_secs(15 * 60);
const TOKEN_VALID_FOR_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) async fn create(
    daemon: &Arc<Daemon>,
    request: CreateTokenRequest,
) -> Result<CreateTokenReply, Refusal> {
    const WHAT: &str = "no token was created";
    if request.restricted && !(request.witness && request.shared_secret.is_empty()) {
        let why = "only a witness that joins with a token can be restricted";
        return Err(Refusal::invalid(WHAT, why).next("skcli cluster token --witness"));
    }
    if !request.shared_secret.is_empty() {
        return super::invitation::create(daemon, &request).await;
    }
    let member = require_member(daemon, WHAT)?;
    let valid_for = match request.valid_for_s {
        0 => TOKEN_VALID_FOR,
        seconds => Duration::from_secs(seconds),
    };
    if valid_for > TOKEN_VALID_FOR_MAX {
        return Err(Refusal::invalid(
            WHAT,
            "a token is valid for at most 24 hours",
        ));
    }
    let token = JoinToken::generate(member.identity.ca_fingerprint)
        .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    let expires_at_unix_s = unix_ms() / 1000 + valid_for.as_secs();
    let command = Command::CreateToken(CreateToken {
        token: if request.restricted {
            token.restricted_hash()
        } else {
            token.hash()
        },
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
    Ok(CreateTokenReply {
        token: text,
        is_restricted: request.restricted,
        expires_at_unix_s,
        plan: change.lines().printed(),
        typed: Some(change.lines()),
    })
}
