//! The proposal that protects units and Compose projects as a mirror.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::plan::{Line, Plan};
use api::v1::{InstallRequest, ProtectRequest};
use consensus::state::ServerId;
use module::Configuration;
use operations::{Preparation, Target, journal_of};
use protect::accounts::Renumber;
use protect::address::PlanAddress;
use protect::application::{Application, Reach};
use protect::compose::Stack;
use protect::compose::standby::{PrepareStandby, Prepared};
use protect::host_settings::FindHostSettings;
use protect::inventory::Inspect;
use protect::logins::Occasion;
use protect::standby::{CheckStandby, OwnData};

use super::super::adjustment::{
    Adjustment, Numbers, renamings, renumbering, replicated_on, restarts, step,
};
use super::super::host_settings::{HostDifferences, require_tests};
use super::super::proposal;
use super::super::protecting::Order;
use super::super::{coverage, joined, logins};
use super::{Proposal, Report, WHAT};
use crate::core::cluster::operation::Step;
use crate::core::replication::amounts::size;
use crate::member::Member;
use crate::services::observer::readiness::matching;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

/// With its question, a plan then fits a terminal of 24 lines.
const PLAN_LINES_MAX: usize = 23;

pub(in super::super) async fn propose(order: &Order) -> Result<Proposal, Refusal> {
    let (member, request) = (&order.cluster.member, &order.request);
    let servers @ [_, standby] = [
        member.id(),
        proposal::choose_standby(member, &request.standby)?,
    ];
    let mut application = proposal::discover(member, proposal::discovery_of(request)?).await?;
    application
        .risks
        .extend(proposal::risk_of_one_voter(member));
    application.matching.follows = true;
    application.test = proposal::test_of(&request.test, &request.expect)?;
    let on_hosts = FindHostSettings {
        module: request.module.clone(),
        units: application.guarded.clone(),
        coverage: protect::coverage::Coverage {
            replicated: application.replicated.keys().cloned().collect(),
            matching: application.matching.clone(),
        },
    };
    application.risks.extend(
        match HostDifferences::find(member, WHAT, servers, on_hosts).await {
            Ok(differences) => differences.risk(),
            Err(refusal) => Some(format!(
                "the settings of the hosts were not compared: {}",
                refusal.why()
            )),
        },
    );
    if application.test.is_some() {
        require_tests(member, WHAT, standby).await?;
    }
    let (bytes, package) = proposal::pack(&application.configuration(order.address))?;
    let configuration = package.configuration();
    let remaining = plan_address(member, order.address).await?;
    if remaining.is_none() {
        proposal::require_free(member, configuration).await?;
    }
    let stack = Stack::of(&request.module, configuration);
    let engine = match &stack {
        Some(stack) => Some(check_engine(member, standby, stack, &application, request).await?),
        None => None,
    };
    let directories = application
        .replicated
        .keys()
        .map(|path| to_create(path, configuration));
    let wanted = Inspect {
        matching: matching::of(configuration).unwrap_or_default(),
        owners: application.owners.clone(),
        links: application.links.clone(),
        module: request.module.clone(),
        units: application.guarded.clone(),
        directories: directories
            .chain(application.local_directories.clone())
            .collect(),
        ..Inspect::default()
    };
    let numbers = Numbers::Aligned(&application.other_accounts);
    let adjustment = Adjustment::plan(member, WHAT, servers, wanted, numbers).await?;
    adjustment.require_software(WHAT)?;
    let (name, accounts) = (&adjustment.target.name, &adjustment.accounts);
    let data = task::run(member, standby, WHAT, CheckStandby(application.clone())).await?;
    if let Some(used) = data
        .iter()
        .find(|own| own.is_in_use && !request.replace_standby)
    {
        let why = format!(
            "the application seems to be in use on {name} too; it would be stopped there, and its data in {} replaced",
            used.path.display()
        );
        return Err(Refusal::not_now(WHAT, why).next(format!(
            "run the command on {name} to protect that data, or repeat it with --replace-standby"
        )));
    }
    let unprotected = match request.dry_run {
        true => coverage::unprotected(member, servers, configuration).await,
        false => Ok(Vec::new()),
    };
    let mut of_logins = Vec::new();
    if request.dry_run && application.matching.has_logins {
        let people = logins::plan(member, servers, Occasion::Start).await?;
        of_logins = logins::steps(&people, name);
        application.risks.extend(logins::risk(&people, name));
    }
    let (risks, module) = (
        risks(&application, &adjustment, order.address),
        &request.module,
    );
    let taking = order.address.zip(remaining).map(|(address, remaining)| {
        format!(
            "{address} becomes the virtual IP, and {} remains at {remaining}",
            member.name()
        )
    });
    let plan = |is_brief| {
        let mut plan = Plan::from_iter(proposal::findings(
            &application,
            order.address,
            module,
            is_brief,
        ));
        plan.extend(coverage::plan_lines(&unprotected, is_brief));
        let steps = standby_steps(
            &application,
            &adjustment,
            engine.as_ref(),
            &data,
            module,
            is_brief,
        );
        let steps = of_logins.iter().cloned().chain(steps).chain(taking.clone());
        plan.extend(steps.map(Line::step));
        plan.extend(own_steps(&application, &adjustment, module));
        plan
    };
    let plan = plan(plan(false).lines.len() + risks.len() > PLAN_LINES_MAX);
    // The compared files may grow, because any client or the plan's own probe can make the application read another. The standby saves its own.
    let stopped = (
        accounts.on_primary.len(),
        restarts(accounts.on_standby.iter().flatten(), ""),
    );
    let renumber = Renumber {
        rounds: vec![
            accounts
                .on_primary
                .iter()
                .map(|(change, _)| change.clone())
                .collect(),
        ],
        units: application.units.clone(),
        skipped: replicated_on(member, member.id()),
    };
    Ok(Proposal {
        plan,
        approved: format!(
            "{:?}",
            (&application.units, application.replicated.keys(), stopped)
        ),
        steps: match remaining {
            Some(_) => Step::PROTECT_BY_ADOPTION,
            None => Step::PROTECT,
        },
        report: Report {
            risks,
            ..report(order, name, remaining)
        },
        preparation: Preparation {
            exceptions: Default::default(),
            installation: InstallRequest {
                takes_address: remaining.is_some(),
                ..order.installation(bytes, &[standby])
            },
            application,
            stack,
            renumber: Some(renumber),
            targets: vec![Target {
                server: standby,
                data,
                settings: adjustment,
            }],
        },
    })
}

/// The address at which this server remains, if it has `address` itself and can give it up.
async fn plan_address(
    member: &Member,
    address: Option<IpAddr>,
) -> Result<Option<Ipv4Addr>, Refusal> {
    let Some(IpAddr::V4(address)) = address else {
        return Ok(None);
    };
    let state = member.state();
    let own = state.members.get(&member.id()).into_iter();
    let wanted = PlanAddress {
        address,
        server: member.name().to_string(),
        cluster_addresses: own
            .flat_map(|own| &own.addresses)
            .map(SocketAddr::ip)
            .collect(),
    };
    task::run(member, member.id(), WHAT, wanted).await
}

/// Without risks. `remaining` is the result of [`plan_address`].
pub(in super::super) fn report(
    order: &Order,
    standby: &str,
    remaining: Option<Ipv4Addr>,
) -> Report {
    let (server, module) = (order.cluster.member.name(), &order.cluster.module);
    let mut done = Plan::from_iter([format!(
        "the application runs on {server} as module {module}, and {standby} is its standby"
    )]);
    done.extend(order.address.map(|address| match remaining {
        Some(remaining) => format!("its clients keep {address}; log in to {server} at {remaining}"),
        None => format!("point its clients to {address}"),
    }));
    let restored = order.address.zip(remaining).map(|(address, _)| {
        format!("; {server} has {address} only until its next boot, unless you put it back into its network settings")
    });
    Report {
        done,
        risks: Vec::new(),
        undone: "the application did not start as a module, and was restarted as before",
        remains: format!(
            "its units stay blocked on {standby}{}",
            restored.unwrap_or_default()
        ),
        diagnosis: Some(journal_of(&order.request.units)),
    }
}

pub(in super::super) fn standby_steps(
    application: &Application,
    adjustment: &Adjustment,
    engine: Option<&Prepared>,
    data: &[OwnData],
    module: &str,
    is_brief: bool,
) -> Vec<String> {
    let (source, name) = (&adjustment.source.name, &adjustment.target.name);
    let mut steps = Vec::from_iter((!application.units.is_empty()).then(|| {
        format!("on {name}, the units are stopped, and run only while it is the primary")
    }));
    if let Some(Prepared {
        missing,
        containers,
    }) = engine
    {
        let containers = containers
            .iter()
            .map(|container| format!("container {container}"));
        steps.extend(step(name, containers, "replaced at the first failover"));
        let images = missing
            .iter()
            .map(|image| format!("image {} ({})", image.name, size(image.bytes)));
        steps.extend(step(name, images, &format!("copied from {source}")));
    }
    let renamed = data.iter().filter(|own| own.saved_as.is_some());
    match is_brief && renamed.clone().count() > 1 {
        true => {
            let renamed = renamed.map(|own| own.path.display().to_string());
            steps.extend(step(name, renamed, "renamed to DIRECTORY.sidekick-saved-N"));
        }
        false => steps.extend(renamings(name, data)),
    }
    let mounted = data.iter().filter(|own| own.saved_as.is_none());
    let mounted = mounted.map(|own| own.path.display().to_string());
    steps.extend(step(
        name,
        mounted,
        &format!("saved (skcli module diverged {module})"),
    ));
    steps.extend(adjustment.steps());
    steps
}

fn own_steps(application: &Application, adjustment: &Adjustment, module: &str) -> Plan {
    let (here, there) = (&adjustment.source.name, &adjustment.target.name);
    let moves = &adjustment.accounts.on_primary;
    let mut steps = Vec::from_iter(
        moves
            .iter()
            .map(|(change, why)| format!("{}, because {why}", renumbering(change, here))),
    );
    steps.extend(restarts(moves.iter().map(|(change, _)| change), here));
    steps.push(format!(
        "on {here}, the application restarts as module {module}, with its data in place"
    ));
    if !application.sizes.is_empty() {
        let bytes = size(application.sizes.values().sum());
        steps.push(format!("{bytes} are copied to {there} while it runs"));
    }
    let mut lines = Plan::from_iter(steps.into_iter().map(Line::step));
    lines.push(Line::risk("clients are disconnected during the restart"));
    if !moves.is_empty() {
        lines.push(Line::risk(format!("the application is also stopped while all disks of {here} are searched for the files of those accounts")));
    }
    lines
}

pub(in super::super) fn risks(
    application: &Application,
    adjustment: &Adjustment,
    address: Option<IpAddr>,
) -> Vec<Line> {
    let Adjustment { source, target, .. } = adjustment;
    let mut lines = Vec::from_iter(application.risks.iter().map(Line::risk));
    for (port, reach) in application.ports(address) {
        match reach {
            Reach::Everywhere => {}
            Reach::Loopback(_) => lines.push(Line::notice(format!("port {port} is open only on localhost, so other machines cannot connect to it"))),
            Reach::Only(ip) => lines.push(Line::risk(format!(
                "port {port} is open only at {ip}; if the configuration names that address, the virtual IP does not serve it, and the application may not start on {}: make it listen on all addresses", target.name
            ))),
        }
    }
    for (package, ours) in &source.has.software.versions {
        let theirs = target.has.software.versions.get(package);
        if let Some(theirs) = theirs.filter(|version| *version != ours) {
            lines.push(Line::risk(format!("{} has {package} {theirs}, which may not read the data of {ours}; install the same version", target.name)));
        }
    }
    lines
}

/// The directory that the standby creates, with its owner's account, for a `replicated` one. An application with its own mounts has no such account.
pub(in super::super) fn to_create(replicated: &Path, configuration: &Configuration) -> PathBuf {
    replicated
        .parent()
        .filter(|_| configuration.has_own_mounts())
        .unwrap_or(replicated)
        .to_owned()
}

async fn check_engine(
    member: &Arc<Member>,
    standby: ServerId,
    stack: &Stack,
    application: &Application,
    request: &ProtectRequest,
) -> Result<Prepared, Refusal> {
    let name = member.name_of(standby);
    let check = PrepareStandby {
        stack: stack.clone(),
        needs: application.needs.clone(),
        is_dry_run: true,
        pulls: false,
    };
    let found = task::run(member, standby, WHAT, check).await?;
    if !found.containers.is_empty() && !request.replace_standby {
        let why = format!(
            "{name} has containers of that project too, which would be replaced: {}",
            joined(&found.containers)
        );
        return Err(Refusal::not_now(WHAT, why)
            .next("repeat the command with --replace-standby; their volumes are saved"));
    }
    Ok(found)
}
