//! The proposal of `skcli protect --farm`. The source keeps serving untouched until the application runs on all other servers.

use std::net::IpAddr;

use api::plan::{Line, Plan};
use api::v1::ProtectRequest;
use consensus::state::{MemberKind, ServerId};
use operations::{Preparation, Target};
use protect::application::{Application, Reach};
use protect::standby::CheckStandby;

use super::super::adjustment::renamings;
use super::super::joined;
use super::super::proposal;
use super::super::protecting::Order;
use super::{Proposal, Report, WHAT};
use crate::core::cluster::operation::Step;
use crate::member::Member;
use crate::services::rpc::lookup::member_named;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

pub(in super::super) async fn propose(order: &Order) -> Result<Proposal, Refusal> {
    let (member, request, module) = (&order.cluster.member, &order.request, &order.request.module);
    let (others, here) = (other_servers(member, request)?, member.name());
    let found = proposal::discover(member, proposal::discovery_of(request)?).await?;
    let (bytes, package) = proposal::pack(&found.configuration(order.address))?;
    // An interrupted run may have left the address on the other servers.
    if member.state().farm(&order.cluster.module).is_none() {
        proposal::require_free(member, package.configuration()).await?;
    }
    let mut plan = Plan::from_iter(proposal::findings(&found, order.address, module, false));
    plan.push(format!("source: {here}; change settings and content there, and the other servers follow one at a time"));
    let (rollout, mut targets) = (
        order.cluster.rollout(package.configuration(), member.id()),
        Vec::new(),
    );
    for &server in &others {
        let settings = rollout.plan_settings(server, &found).await;
        let settings = settings.map_err(|refusal| {
            Refusal::not_now(WHAT, refusal.why()).next(refusal.next_command())
        })?;
        let without_content = Application {
            replicated: [].into(),
            ..found.clone()
        };
        let data = task::run(member, server, WHAT, CheckStandby(without_content)).await?;
        let (name, (content, _)) = (
            &settings.target.name,
            rollout.copy_content(server, true).await?,
        );
        let restart = format!("on {name}, the units restart, and run only as part of the farm");
        let steps = renamings(name, &data)
            .chain(content)
            .chain(settings.steps());
        plan.extend(steps.chain([restart]).map(Line::step));
        targets.push(Target {
            server,
            data,
            settings,
        });
    }
    plan.push(Line::step(format!(
        "on {here}, the application restarts last, as module {module}"
    )));
    plan.push(Line::risk(
        "clients of this server's own address are disconnected during the restart",
    ));
    let installation = order.installation(bytes, &others);
    let mut done = Plan::from_iter([
        format!(
            "the application runs on {} as module {module}",
            joined(&installation.servers)
        ),
        format!("change its settings and content on {here}"),
    ]);
    done.extend(
        order
            .address
            .map(|address| format!("point its clients to {address}")),
    );
    Ok(Proposal {
        plan,
        approved: format!("{:?}", (&found.units, found.replicated.keys(), &others)),
        steps: Step::PROTECT_FARM,
        report: Report {
            done,
            risks: risks(&found, order.address),
            undone: "the farm was not created",
            remains: format!(
                "the application runs on {here} as before; the other servers keep the copied files, and have their own in /var/lib/sidekick/replaced"
            ),
            diagnosis: None,
        },
        preparation: Preparation {
            exceptions: Default::default(),
            installation,
            application: found,
            stack: None,
            renumber: None,
            targets,
        },
    })
}

fn other_servers(member: &Member, request: &ProtectRequest) -> Result<Vec<ServerId>, Refusal> {
    let (state, me) = (member.state(), member.id());
    let all = state
        .members
        .values()
        .filter(|other| other.kind == MemberKind::Server)
        .map(|other| other.id);
    let mut others = match &request.servers[..] {
        [] => Vec::from_iter(all),
        names => Result::from_iter(names.iter().map(|name| member_named(&state, WHAT, name)))?,
    };
    if !others.contains(&me) {
        return Err(Refusal::invalid(
            WHAT,
            format!("{} is not a server of the farm", member.name()),
        )
        .next("run the command on the server of the application, and name it in --servers"));
    }
    others.retain(|other| *other != me);
    match others.iter().find(|other| !state.is_up(**other)) {
        _ if others.is_empty() => {
            Err(Refusal::not_now(WHAT, "a farm needs a second server").next("skcli cluster token"))
        }
        Some(down) => Err(
            Refusal::not_now(WHAT, format!("{} is down", state.name_of(*down)))
                .next("repeat the command when it is up, or name the others with --servers"),
        ),
        None => Ok(others),
    }
}

fn risks(found: &Application, address: Option<IpAddr>) -> Vec<Line> {
    let bound = found.ports(address).into_iter().filter_map(|(port, reach)| match reach {
        Reach::Only(ip) => Some(format!("port {port} is open only at {ip}, so the farm does not serve it, and the application may not start elsewhere: make it listen on all addresses")),
        Reach::Everywhere | Reach::Loopback(_) => None,
    });
    found
        .risks
        .iter()
        .cloned()
        .chain(bound)
        .map(Line::risk)
        .collect()
}
