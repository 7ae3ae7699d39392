//! The members of the cluster.

use super::overview::live;
use crate::app::Routes;
use crate::change::Change;
use crate::daemon::answer;
use crate::extract::{JsonBody, flag};
use crate::gate::JOIN_TOKEN_VALID_MAX_S;
use crate::outcome::{Done, Outcome, option, skcli};
use crate::problem::Problem;
use api::v1::{CreateTokenRequest, DrainRequest, RemoveRequest, SetMemberRequest};
use axum::extract::Path;
use http::Uri;
use serde::Deserialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

const VALID_DEFAULT_S: u64 = 15 * 60;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(invite))
        .routes(routes!(set_member, remove_member))
        .routes(routes!(drain))
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct Invitation {
    witness: bool,
    /// Unless this is false, a witness can only vote. The replacement of a restricted witness is always restricted.
    restricted: Option<bool>,
    /// At most 30 days. The default is 15 minutes.
    valid_s: Option<u64>,
    /// A member that is permanently lost. The command in the response gives its copies to the new one.
    replaces: String,
}

/// Lets one server or witness join
#[utoipa::path(post, path = "/api/v1/cluster/tokens", security(("bearer" = ["Cluster/CreateToken"])), request_body = Invitation)]
async fn invite(change: Change, JsonBody(body): JsonBody<Invitation>) -> Result<Outcome, Problem> {
    const WHAT: &str = "no token was created";
    let valid_for_s = body.valid_s.unwrap_or(VALID_DEFAULT_S);
    if !(1..=JOIN_TOKEN_VALID_MAX_S).contains(&valid_for_s) {
        return Err(Problem::invalid(
            WHAT,
            format!("valid_s must be from 1 to {JOIN_TOKEN_VALID_MAX_S}"),
        ));
    }
    change.require_fresh()?;
    let overview = live(&change.app).await?;
    let member = |name: &str| overview.members.iter().find(|member| member.name == name);
    let replaced = member(&body.replaces);
    if replaced.is_none() && !body.replaces.is_empty() {
        return Err(Problem::unknown(
            WHAT,
            format!("the cluster has no member {:?}", body.replaces),
        )
        .next("skcli cluster status"));
    }
    let witness = body.witness || replaced.is_some_and(|member| member.is_witness);
    let restricted =
        body.restricted.unwrap_or(witness) || replaced.is_some_and(|member| member.is_restricted);
    let request = change.person.request(CreateTokenRequest {
        witness,
        restricted,
        valid_for_s,
        author: change.person.author(),
        dry_run: change.is_dry_run,
        ..CreateTokenRequest::default()
    });
    let reply = answer(change.app.daemon.cluster().create_token(request)).await?;
    if change.is_dry_run {
        let valid = body
            .valid_s
            .map(|seconds| seconds.to_string())
            .unwrap_or_default();
        let mut command = [vec!["cluster", "token"], option("--valid", &valid)].concat();
        command.extend(witness.then_some("--witness"));
        command.extend((witness && !restricted).then_some("--trusted"));
        let plan = reply.typed.unwrap_or_default();
        return Ok(Outcome::of_lines(plan, true, &command));
    }
    let address = member(&overview.answered_by).and_then(|me| me.addresses.first());
    let join = vec![
        "cluster",
        "join",
        address.map_or("ADDRESS", String::as_str),
        &reply.token,
    ];
    Ok(Outcome::Done(Done {
        lines: vec![format!(
            "the token can be used once, and is valid for {valid_for_s} s"
        )],
        command: Some(skcli(
            &[join, option("--replaces", &body.replaces)].concat(),
        )),
        token: Some(reply.token),
        ..Done::default()
    }))
}

/// Omitted fields are unchanged.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct MemberChange {
    name: String,
    /// HOST:PORT, one for each LAN.
    addresses: Vec<String>,
}

/// Changes the name or the addresses of a member
#[utoipa::path(patch, path = "/api/v1/cluster/members/{member}", security(("bearer" = ["Cluster/Set"])), request_body = MemberChange)]
async fn set_member(
    change: Change,
    Path(member): Path<String>,
    JsonBody(body): JsonBody<MemberChange>,
) -> Result<Outcome, Problem> {
    let addresses = body.addresses.join(",");
    let request = change.person.request(SetMemberRequest {
        member: member.clone(),
        name: body.name.clone(),
        addresses: body.addresses,
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let command = [
        vec!["cluster", "set", &member],
        option("--name", &body.name),
        option("--address", &addresses),
    ];
    let mut client = change.app.daemon.cluster();
    change.outcome(&command.concat(), client.set(request)).await
}

/// Removes a member that is permanently lost
#[utoipa::path(delete, path = "/api/v1/cluster/members/{member}", security(("bearer" = ["Cluster/Remove"])),
    params(("accept_loss" = Option<bool>, Query, description = "Even if it has the only copy in sync of a module.")))]
async fn remove_member(
    change: Change,
    Path(member): Path<String>,
    uri: Uri,
) -> Result<Outcome, Problem> {
    let accept_loss = flag(&uri, "accept_loss")?;
    let request = change.person.request(RemoveRequest {
        member: member.clone(),
        accept_loss,
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let mut command = vec!["cluster", "remove", &member];
    command.extend(accept_loss.then_some("--accept-loss"));
    let mut client = change.app.daemon.cluster();
    change.outcome(&command, client.remove(request)).await
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct Drain {
    /// Accept new clients again.
    undo: bool,
}

/// Drains a server: no farm sends it new clients
#[utoipa::path(post, path = "/api/v1/cluster/members/{member}/drain", security(("bearer" = ["Farm/Drain"])), request_body = Drain)]
async fn drain(
    change: Change,
    Path(member): Path<String>,
    JsonBody(Drain { undo }): JsonBody<Drain>,
) -> Result<Outcome, Problem> {
    let request = change.person.request(DrainRequest {
        server: member.clone(),
        undo,
        wait_s: if undo { 0 } else { change.daemon_wait_s() },
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let mut command = vec!["node", "drain", &member];
    command.extend(undo.then_some("--undo"));
    let mut client = change.app.daemon.farm();
    change.outcome(&command, client.drain(request)).await
}
