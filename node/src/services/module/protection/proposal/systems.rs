//! The proposal of `skcli protect --whole-server`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use api::plan::{Line, Plan};
use api::v1::ProtectRequest;
use module::{CREATED_BY_PROTECT, Configuration};
use operations::Preparation;
use protect::application::{Application, elements};
use protect::system::plan::{Exceptions, Layout, PlanSystem};

use super::super::proposal;
use super::super::protecting::Order;
use super::super::{abridged, joined};
use super::{Proposal, Report, WHAT};
use crate::core::cluster::operation::Step;
use crate::core::replication::amounts::size;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

const MOVES_SHOWN_MAX: usize = 10;

pub(in super::super) async fn propose(order: &Order) -> Result<Proposal, Refusal> {
    let (member, request, module) = (&order.cluster.member, &order.request, &order.request.module);
    let (address, exceptions) = options_of(request, order.address)?;
    let standby = proposal::choose_standby(member, &request.standby)?;
    let (here, there) = (member.name().to_string(), member.name_of(standby));
    let state = member.state();
    let own_addresses = state
        .members
        .get(&member.id())
        .map_or(&[][..], |own| &own.addresses);
    let wanted = PlanSystem {
        module: module.clone(),
        address,
        exceptions: exceptions.clone(),
        server: here.clone(),
        cluster_addresses: own_addresses.iter().map(SocketAddr::ip).collect(),
    };
    let mut layout = task::run(member, member.id(), WHAT, wanted).await?;
    task::run(member, standby, WHAT, layout.needs.clone()).await?;
    layout.risks.extend(proposal::risk_of_one_voter(member));
    let (bytes, package) = proposal::pack(&configuration(&layout, address))?;
    let has_address = layout.host_address.is_some()
        || proposal::released_with(address.into()).await?.as_ref() == Some(module);
    if !has_address {
        let plain = Configuration {
            system: None,
            ..package.configuration().clone()
        };
        proposal::require_free(member, &plain).await?;
    }
    let directories = &package.configuration().rfs.directories;
    let done = [
        format!("the system runs on {here} as module {module}, and {there} is its standby"),
        format!("log in at {address}, or run: skcli module exec {module} -- bash"),
    ];
    let mut plan = plan(&layout, module, address, [&here, &there]);
    plan.extend(ignored_options(request).filter(|_| layout.is_converted));
    Ok(Proposal {
        plan,
        approved: format!("{:?}", (directories, layout.host_address)),
        steps: Step::PROTECT_BY_ADOPTION,
        preparation: Preparation {
            installation: order.installation(bytes, &[standby]),
            application: Application::default(),
            stack: None,
            renumber: None,
            exceptions,
            targets: Vec::new(),
        },
        report: Report {
            done: Plan::from_iter(done),
            risks: layout.risks.iter().map(Line::risk).collect(),
            undone: "the server was not protected, and runs as before",
            remains: match layout.is_converted {
                true => format!("{there} keeps the directories that were created for its files"),
                false => format!(
                    "an unused copy remains in {}{}",
                    joined(directories.iter().map(|directory| directory.display())),
                    layout.host_address.map_or(String::new(), |_| format!(
                        "; {here} has {address} only until its next boot, unless you put it back into its network settings"
                    ))
                ),
            },
            diagnosis: None,
        },
    })
}

/// For a request that names a system that exists already.
pub(in super::super) fn ignored_options(request: &ProtectRequest) -> Option<Line> {
    let has_exceptions = !(request.without.is_empty() && request.local.is_empty());
    (request.whole_server && has_exceptions)
        .then(|| Line::notice("--without and --local apply only when a server is converted"))
}

fn options_of(
    request: &ProtectRequest,
    address: Option<IpAddr>,
) -> Result<(Ipv4Addr, Exceptions), Refusal> {
    let lists = [
        &request.units,
        &request.compose,
        &request.directories,
        &request.files,
        &request.servers,
    ];
    if request.farm || !request.vm.is_empty() || lists.iter().any(|list| !list.is_empty()) {
        let why = "a whole server includes all its units, projects and files";
        return Err(Refusal::invalid(WHAT, why).next("skcli protect --help"));
    }
    let Some(IpAddr::V4(address)) = address else {
        let next = "repeat the command with a free address, such as --address 10.0.1.100";
        return Err(Refusal::invalid(WHAT, "a whole server needs an IPv4 address").next(next));
    };
    let [.., paths] = proposal::absolute([&request.directories, &request.files, &request.local])?;
    let units = request.without.clone();
    Ok((address, Exceptions { units, paths }))
}

fn configuration(layout: &Layout, address: Ipv4Addr) -> String {
    let directories = layout
        .needs
        .room
        .iter()
        .map(|(directory, _)| directory.display());
    let directories = elements("replicated dir", directories).join("\n      ");
    let interface = module::literal(&layout.interface);
    module::define_literals(format!(
        r#"{CREATED_BY_PROTECT}
<safe>
  <service mode="mirror">
    <vip>
      <interface_list><interface><real_interface><virtual_addr addr="{address}"/></real_interface></interface></interface_list>
    </vip>
    <rfs cache="writebehind" verifyat="0 3 1 * *">
      {directories}
    </rfs>
    <system interface="{interface}"/>
  </service>
</safe>
"#
    ))
}

fn plan(layout: &Layout, module: &str, address: Ipv4Addr, [here, there]: [&str; 2]) -> Plan {
    let directories = layout.needs.room.iter();
    let lists = [
        ("services", joined(&layout.services)),
        (
            "run inside and on the host",
            joined(&layout.shared_services),
        ),
        ("stay with the host", joined(&layout.host_services)),
        ("address", format!("{address} on {}", layout.interface)),
        (
            "replicated",
            joined(
                directories
                    .clone()
                    .map(|(directory, _)| directory.display()),
            ),
        ),
    ];
    let lists = lists.iter().filter(|(_, list)| !list.is_empty());
    let mut lines = Plan::from_iter(lists.map(|(label, list)| format!("{label}: {list}")));
    let mut steps = Vec::new();
    if layout.is_converted {
        steps.push(format!(
            "on {here}, the system container restarts as module {module}"
        ));
    } else {
        let total: u64 = directories.map(|(_, bytes)| bytes).sum();
        let moved: u64 = layout.moves.iter().map(|(_, bytes)| bytes).sum();
        let moves = layout
            .moves
            .iter()
            .map(|(path, bytes)| format!("{} ({})", path.display(), size(*bytes)));
        steps.push(format!(
            "on {here}, {} are copied while the services run",
            size(total - moved)
        ));
        steps.push("the services stop, and can no longer start on the host".to_owned());
        steps.extend((moved > 0).then(|| {
            format!(
                "renamed into the system: {}",
                abridged(moves, MOVES_SHOWN_MAX)
            )
        }));
        steps.extend(
            layout
                .host_address
                .map(|host| format!("the system takes {address}, and the host remains at {host}")),
        );
        steps.push(format!("the system boots as module {module}; unless its services and ports come back, all this is undone"));
        steps.push(format!("{} are copied to {there} afterwards", size(total)));
    }
    lines.extend(steps.into_iter().map(Line::step));
    lines.push(Line::risk(match layout.host_address {
        Some(_) => {
            format!("clients and SSH sessions at {address} are disconnected during the restart")
        }
        None => "clients are disconnected during the restart".to_owned(),
    }));
    lines
}
