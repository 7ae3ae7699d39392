//! `skcli node drain`: gives the new clients of a server to the other servers of its farms.

use std::time::Duration;

use api::plan::{Line, Plan};
use api::v1::{ChangeReply, DrainRequest};
use consensus::state::command::SetDrained;
use consensus::state::{ClusterState, Command, FarmRecord, ServerId};

use super::risks::farm_risks;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{member_named, newest_state, require_member};
use crate::services::rpc::refusal::Refusal;

const WHAT: &str = "the clients of the server were not moved";

pub(super) async fn drain(daemon: &Daemon, request: &DrainRequest) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let state = newest_state(&member, WHAT).await?;
    let server = match request.server.as_str() {
        "" => member.id(),
        name => member_named(&state, WHAT, name)?,
    };
    let mut change = VerbChange::new(&member, WHAT, &request.author, request.dry_run).awaited();
    change
        .make(Command::SetDrained(SetDrained {
            server,
            is_drained: !request.undo,
        }))
        .await?;
    let name = state.name_of(server);
    if request.undo {
        let done = vec![format!("{name} takes new clients again")];
        return Ok(ChangeReply::new(change.lines_or(done), 0));
    }
    let mut done = Plan::default();
    done.push(Line::advice(format!(
        "{name} takes no new clients until: skcli node drain {name} --undo"
    )));
    done.extend(farm_risks(&state, &member.state()));
    if request.wait_s > 0 && !request.dry_run {
        wait_for_last_connection(&member, server, request.wait_s).await?;
        done.push(format!("{name} has no connection to a farm address left"));
    }
    let is_outside = |farm: &&FarmRecord| {
        !farm.is_light && farm.settings.addresses.is_empty() && farm.is_served_by(server)
    };
    let outside = state.farms.records.values().filter(is_outside);
    done.extend(outside.map(|farm| format!("the health URL of {} returns 404 now; only your balancer knows when its connections to {name} are closed", farm.name)));
    let led = state
        .modules
        .values()
        .filter(|mirror| mirror.primary == Some(server));
    done.extend(led.map(|mirror| {
        Line::advice(format!(
            "{name} stays primary of {0}; to move it: skcli module switchover {0}",
            mirror.name
        ))
    }));
    Ok(ChangeReply::new(change.lines_or(done.lines), 0))
}

pub(crate) async fn wait_for_last_connection(
    member: &Member,
    server: ServerId,
    wait_s: u64,
) -> Result<(), Refusal> {
    let mut applied = member.consensus.watch();
    let idle = applied.wait_for(|applied| !may_have_connections(&applied.state, server));
    if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_secs(wait_s), idle).await {
        return Ok(());
    }
    let what = format!(
        "{} is drained, but still has connections",
        member.name_of(server)
    );
    Err(Refusal::unavailable(
        what,
        format!("its clients did not close them within {wait_s} s"),
    )
    .next("skcli farm status"))
}

pub(crate) fn may_have_connections(state: &ClusterState, server: ServerId) -> bool {
    let farms = state.farms.records.values();
    farms
        .filter(|farm| !farm.settings.addresses.is_empty())
        .any(|farm| {
            farm.granted.contains_key(&server)
                || farm
                    .servers
                    .get(&server)
                    .is_some_and(|each| !each.stragglers.is_empty())
        })
}
