//! `skcli protect --vm`, and the other commands for guests.

use api::plan::{Line, Plan};
use api::v1::{ChangeReply, ConfigureRequest, GuestView, ModuleRequest, ProtectRequest};
use module::template::vm;
use module::{CONFIGURATION, CREATED_BY_PROTECT, Package};
use operations::Preparation;
use protect::application::{Application, elements};
use protect::guest::Guest;
use protect::guest::adoption::ConvertGuest;
use protect::guest::layout::{Layout, Method, PlanGuest};
use protect::guest::migration::CancelMove;
use protect::guest::observation::ListGuests;
use protect::guest::requirements::CheckHost;

use super::super::joined;
use super::super::proposal;
use super::super::protecting::Order;
use super::{Proposal, Report, WHAT};
use crate::core::cluster::operation::Step;
use crate::core::replication::amounts::size;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::setup::config;
use crate::services::observer::probes::guest::view_of;
use crate::services::rpc::lookup::{newest_mirror, require_member};
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

/// A libvirt that is down must not hide the services. `protect --vm` reports it.
pub(in super::super) async fn list(member: &Member) -> Vec<GuestView> {
    task::run(member, member.id(), WHAT, ListGuests)
        .await
        .unwrap_or_default()
        .into_iter()
        .map(view_of)
        .collect()
}

/// The name for the module of the guest that `request` names, if it names one.
pub(in super::super) fn name_in(request: &ProtectRequest) -> Result<Option<String>, Refusal> {
    let lists = [
        &request.units,
        &request.compose,
        &request.directories,
        &request.files,
        &request.local,
    ];
    match request.vm.as_str() {
        "" => Ok(None),
        name if !module::Guest::is_name(name) => {
            let why = format!(
                "a module cannot name the guest {name:?}; virsh would take a number for an ID"
            );
            Err(Refusal::invalid(WHAT, why).next("virsh domrename --help"))
        }
        _ if !request.address.is_empty() || lists.iter().any(|list| !list.is_empty()) => Err(
            Refusal::invalid(WHAT, "a guest has no units, paths or virtual IP")
                .next("skcli protect --help"),
        ),
        name => Ok(Some(name.to_ascii_lowercase())),
    }
}

pub(in super::super) async fn propose(order: &Order) -> Result<Proposal, Refusal> {
    let (member, request, module) = (&order.cluster.member, &order.request, &order.request.module);
    let standby = proposal::choose_standby(member, &request.standby)?;
    let (here, there) = (member.name().to_string(), member.name_of(standby));
    let wanted = PlanGuest {
        module: module.clone(),
        name: request.vm.clone(),
    };
    let mut layout = task::run(member, member.id(), WHAT, wanted).await?;
    // A guest can boot on another processor. The status reports that it cannot move there.
    layout.requirements.processor = None;
    let check = CheckHost {
        requirements: layout.requirements.clone(),
        module: None,
    };
    let lacks = task::run(member, standby, WHAT, check).await?;
    if !lacks.is_empty() {
        let why = format!("{there} cannot run the guest: {}", lacks.join("; "));
        return Err(Refusal::not_now(WHAT, why)
            .next(format!("repeat the command after fixing that on {there}")));
    }
    layout.risks.extend(proposal::risk_of_one_voter(member));
    let (bytes, _) = proposal::pack(&configuration(&layout))?;
    Ok(Proposal {
        plan: plan(&layout, module, [&here, &there]),
        approved: format!("{:?}", (&layout.directories, &layout.transfers)),
        steps: Step::PROTECT_BY_ADOPTION,
        preparation: Preparation {
            exceptions: Default::default(),
            installation: order.installation(bytes, &[standby]),
            application: Application::default(),
            stack: None,
            renumber: None,
            targets: Vec::new(),
        },
        report: Report {
            done: Plan::from_iter([format!(
                "the guest is on {here} as module {module}, and {there} is its standby"
            )]),
            risks: layout.risks.iter().map(Line::risk).collect(),
            undone: "the guest was not protected, and continues without Sidekick",
            remains: format!("{there} keeps the directories that were created for its files"),
            diagnosis: Some(module::shell_words(&["virsh", "domblklist", &request.vm])),
        },
    })
}

/// Upgrades a module of the template `vm`, while its guest runs. `None` if `old` is another package.
pub(in super::super) async fn convert(
    order: &Order,
    old: &Package,
) -> Result<Option<Plan>, Refusal> {
    let (cluster, request, module) = (&order.cluster, &order.request, &order.request.module);
    let text = old.files().find(|(name, _)| *name == CONFIGURATION);
    let text = text.filter(|_| *module == request.vm && old.configuration().guest.is_none());
    let Some(text) =
        text.and_then(|(_, bytes)| vm::with_guest(str::from_utf8(bytes).ok()?, module))
    else {
        return Ok(None);
    };
    let (_, record) = newest_mirror(&cluster.member, WHAT, module).await?;
    let primary = record.primary.ok_or_else(|| {
        Refusal::not_now(WHAT, format!("{module} is stopped"))
            .next(format!("skcli module start {module} --all"))
    })?;
    let kept = old.files().filter(|(name, _)| !vm::SCRIPTS.contains(name));
    let (package, new) =
        proposal::pack_files(kept.chain([(CONFIGURATION, text.as_bytes())]).collect())?;
    let configure = |dry_run| {
        let change = ConfigureRequest {
            module: module.clone(),
            package: package.clone().into(),
            version: 0,
            dry_run,
            author: request.author.clone(),
            replaces_hash: record.package.to_string(),
        };
        Box::pin(config::change(
            &cluster.daemon,
            change,
            config::Missing::Refuse,
        ))
    };
    configure(true).await?;
    let steps = [
        format!(
            "the guest is defined in libvirt as it runs now, and {} is no longer read",
            vm::DEFINITION
        ),
        format!(
            "<guest> replaces these files of module {module}: {}",
            joined(vm::SCRIPTS)
        ),
    ];
    if request.dry_run {
        let risk =
            Line::risk("your changes to those files no longer apply; the guest keeps running");
        return Ok(Some(
            steps.map(Line::step).into_iter().chain([risk]).collect(),
        ));
    }
    let guest = Guest {
        module: module.clone(),
        name: module.clone(),
        directories: old.configuration().rfs.directories.clone(),
    };
    task::run(&cluster.member, primary, WHAT, ConvertGuest(guest)).await?;
    configure(false).await?;
    let mut lines = Plan::from_iter(steps);
    lines.extend(
        config::pending_cache(&record.name, old, &new).map(|advice| {
            Line::risk(format!(
                "a failover may lose the last changes of its NVRAM and TPM, because {advice}"
            ))
        }),
    );
    Ok(Some(lines))
}

fn configuration(layout: &Layout) -> String {
    let directories = elements(
        "replicated dir",
        layout.directories.iter().map(|it| it.display()),
    )
    .join("\n      ");
    let name = module::literal(&layout.summary.name);
    module::define_literals(format!(
        r#"{CREATED_BY_PROTECT}
<safe>
  <service mode="mirror">
    <rfs cache="writebehind" verifyat="0 3 1 * *">
      {directories}
    </rfs>
    <guest name="{name}" move="live"/>
  </service>
</safe>
"#
    ))
}

fn plan(layout: &Layout, module: &str, [here, there]: [&str; 2]) -> Plan {
    let guest = &layout.summary;
    let mut lines = Plan::from_iter([format!(
        "guest: {}, {}, {} vCPU, {} MiB",
        guest.name,
        guest.state,
        guest.processors,
        guest.memory_bytes >> 20
    )]);
    lines.extend(
        layout
            .directories
            .iter()
            .map(|it| format!("replicated: {}", it.display())),
    );
    lines.extend(layout.transfers.iter().map(|it| {
        let (from, to) = (it.from.display(), it.to.display());
        Line::step(match it.method {
            Method::Rename => format!("{from} is renamed to {to}"),
            Method::Move => format!("{from} is moved to {to}"),
            Method::Copy => format!("{from} is copied to {to}, because other guests may need it"),
        })
    }));
    lines.push(Line::step(format!(
        "on {here}, the guest becomes module {module}, and starts only on its primary"
    )));
    lines.push(Line::step(format!(
        "{} are copied to {there} afterwards",
        size(layout.bytes)
    )));
    lines.push(Line::risk("a running guest pauses while its memory is saved and restored; if it cannot be saved, it reboots"));
    lines
}

pub(in super::super) async fn cancel_move(
    daemon: &Daemon,
    request: ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "nothing was cancelled";
    let member = require_member(daemon, WHAT)?;
    let (_, record) = newest_mirror(&member, WHAT, &request.module).await?;
    let (module, primary) = (&record.name, record.primary.unwrap_or(member.id()));
    if !task::run(
        &member,
        primary,
        WHAT,
        CancelMove {
            module: module.to_string(),
            is_dry_run: request.dry_run,
        },
    )
    .await?
    {
        return Err(
            Refusal::not_now(WHAT, format!("no switchover is moving a guest of {module}"))
                .next(format!("skcli module status {module}")),
        );
    }
    let step = format!(
        "the guest stays on {}, unless the transfer is just ending",
        member.name_of(primary)
    );
    let lines = if request.dry_run {
        vec![Line::step(step), Line::no_risk()]
    } else {
        vec![Line::info(step)]
    };
    Ok(ChangeReply::new(lines, record.epoch.0))
}
