//! `skcli protect --vm`, and the other commands for guests.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::plan::{Line, Plan};
use api::v1::{
    ChangeReply, ConfigureRequest, GuestView, InstallRequest, ModuleRequest, ProtectReply,
    ProtectRequest,
};
use consensus::state::{MirrorRecord, ModuleName, Wanted};
use module::template::vm;
use module::{CONFIGURATION, CREATED_BY_PROTECT, Package};
use protect::application::elements;
use protect::guest::Guest;
use protect::guest::adoption::ConvertGuest;
use protect::guest::layout::{Layout, Method, PlanGuest};
use protect::guest::migration::CancelMove;
use protect::guest::observation::ListGuests;
use protect::guest::requirements::CheckHost;

use super::proposal::{WHAT, choose_standby};
use super::runner::Runner;
use super::{joined, module_request};
use crate::core::cluster::maintenance::{JsonDocument as _, Maintenance};
use crate::core::cluster::operation::{Operation, Step};
use crate::core::replication::amounts::size;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::control::start;
use crate::services::module::setup::{config, install, uninstall};
use crate::services::observer::probes::guest::view_of;
use crate::services::rpc::arguments::parse;
use crate::services::rpc::lookup::{newest_mirror, newest_state, require_member};
use crate::services::rpc::refusal::{Refusal, chain};
use crate::services::rpc::task;

struct Run<'a> {
    daemon: &'a Arc<Daemon>,
    member: &'a Arc<Member>,
    module: ModuleName,
    request: ProtectRequest,
}

/// A libvirt that is down must not hide the services. `protect --vm` reports it.
pub(super) async fn list(member: &Member) -> Vec<GuestView> {
    task::run(member, member.id(), WHAT, ListGuests)
        .await
        .unwrap_or_default()
        .into_iter()
        .map(view_of)
        .collect()
}

pub(super) async fn protect(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    mut request: ProtectRequest,
) -> Result<ProtectReply, Refusal> {
    if !module::Guest::is_name(&request.vm) {
        return Err(Refusal::invalid(
            WHAT,
            format!(
                "a module cannot name the guest {:?}; virsh would take a number for an ID",
                request.vm
            ),
        )
        .next("virsh domrename --help"));
    }
    if !request.address.is_empty()
        || [
            &request.units,
            &request.compose,
            &request.directories,
            &request.files,
            &request.local,
        ]
        .iter()
        .any(|it| !it.is_empty())
    {
        return Err(
            Refusal::invalid(WHAT, "a guest has no units, paths or virtual IP")
                .next("skcli protect --help"),
        );
    }
    if request.module.is_empty() {
        request.module = request
            .vm
            .to_ascii_lowercase()
            .replace(|it: char| !it.is_ascii_alphanumeric() && it != '_', "-");
    }
    let module: ModuleName = parse(WHAT, "module name", &request.module)
        .map_err(|it| it.next("repeat the command with --name NAME"))?;
    let state = newest_state(member, WHAT).await?;
    if Maintenance::of(&state).operations.contains_key(&module) {
        return Err(Refusal::not_now(
            WHAT,
            format!("an interrupted command for {module} is being completed or undone"),
        )
        .next("skcli status"));
    }
    let mut run = Run {
        daemon,
        member,
        module,
        request,
    };
    let lines = match state.modules.get(&run.module) {
        Some(record) => run.continue_with(record).await?,
        None => run.create(false).await?,
    };
    Ok(ProtectReply {
        is_farm: false,
        has_containers: false,
        module: run.request.module,
        plan_digest: run.request.plan_digest,
        change: Some(ChangeReply::new(lines, 0)),
    })
}

impl Run<'_> {
    async fn continue_with(&mut self, record: &MirrorRecord) -> Result<Plan, Refusal> {
        let (package, request) = (
            config::read_package(self.member, WHAT, &record.package).await?,
            &self.request,
        );
        let text = package
            .files()
            .find(|it| it.0 == CONFIGURATION)
            .and_then(|it| std::str::from_utf8(it.1).ok());
        if package
            .configuration()
            .guest
            .as_ref()
            .is_none_or(|it| it.name != request.vm)
        {
            return match text
                .and_then(|it| vm::with_guest(it, &request.module))
                .filter(|_| request.module == request.vm)
            {
                Some(text) => self.convert(record, &package, &text).await,
                None => Err(Refusal::not_now(
                    WHAT,
                    format!("a module {} exists, without this guest", self.module),
                )
                .next("repeat the command with --name NAME")),
            };
        }
        if record.in_sync.is_empty() {
            return self.create(true).await;
        }
        if record
            .hosts()
            .all(|it| record.wanted_on(it) == Wanted::Started)
        {
            return Ok(Plan::from_iter([format!(
                "the guest is already protected as module {}",
                self.module
            )]));
        }
        Ok(start::start(
            self.daemon,
            ModuleRequest {
                dry_run: request.dry_run,
                ..module_request(&request.module, &request.author, "*")
            },
        )
        .await?
        .into_plan())
    }

    /// `replaces`: an interrupted run has installed the module, and changed nothing else.
    async fn create(&mut self, replaces: bool) -> Result<Plan, Refusal> {
        let (daemon, member, request) = (self.daemon, self.member, &mut self.request);
        let standby = choose_standby(member, &request.standby)?;
        let (here, there) = (member.name().to_string(), member.name_of(standby));
        let mut layout = task::run(
            member,
            member.id(),
            WHAT,
            PlanGuest {
                module: request.module.clone(),
                name: request.vm.clone(),
            },
        )
        .await?;
        // A guest can boot on another processor. The status reports that it cannot move there.
        layout.requirements.processor = None;
        let lacks = task::run(
            member,
            standby,
            WHAT,
            CheckHost {
                requirements: layout.requirements.clone(),
                module: None,
            },
        )
        .await?;
        if !lacks.is_empty() {
            return Err(Refusal::not_now(
                WHAT,
                format!("{there} cannot run the guest: {}", lacks.join("; ")),
            )
            .next(format!("repeat the command after fixing that on {there}")));
        }
        let digest =
            blake3::hash(format!("{:?}", (&layout.directories, &layout.transfers)).as_bytes())
                .to_string();
        if !request.plan_digest.is_empty() && request.plan_digest != digest {
            return Err(
                Refusal::not_now(WHAT, "the guest has changed since the plan was shown")
                    .next("repeat the command"),
            );
        }
        request.plan_digest = digest;
        if member.state().voters().len() == 1 {
            layout.risks.push("the cluster has no tie-breaker, so it may not fail over; see: skcli cluster tiebreaker status".to_owned());
        }
        let installation = InstallRequest {
            module: request.module.clone(),
            package: pack([(CONFIGURATION, configuration(&layout).as_bytes())].into())?.into(),
            servers: vec![here.clone(), there.clone()],
            makes_directories: true,
            dry_run: false,
            author: request.author.clone(),
        };
        if !replaces {
            install::install(
                daemon,
                InstallRequest {
                    dry_run: true,
                    ..installation.clone()
                },
            )
            .await?;
        } else if !request.dry_run {
            uninstall::uninstall(daemon, module_request(&request.module, &request.author, ""))
                .await?;
        }
        if request.dry_run {
            return Ok(plan(&layout, &request.module, [&here, &there]));
        }
        let mut runner = Runner::new(
            daemon,
            member,
            &self.module,
            Operation::new(
                "protect",
                &request.author,
                member.id(),
                None,
                Step::PROTECT_GUEST,
            ),
        );
        runner.memory.installation = Some(installation);
        let result = runner.run(false).await;
        if let Some(cause) = runner.plan.undoes {
            result.map_err(|it| {
                it.also(&format!(
                    "this was to undo the protection, which failed: {cause}"
                ))
            })?;
            return Err(Refusal::failed(
                "the guest was not protected, and continues without Sidekick",
                cause,
            )
            .next(module::shell_words(&["virsh", "domblklist", &request.vm])));
        }
        result?;
        let mut lines = Plan::from_iter([format!(
            "the guest is on {here} as module {}, and {there} is its standby",
            self.module
        )]);
        lines.extend(layout.risks.iter().map(Line::risk));
        Ok(lines)
    }

    /// Upgrades a module of the template `vm`, while its guest runs.
    async fn convert(
        &self,
        record: &MirrorRecord,
        old: &Package,
        text: &str,
    ) -> Result<Plan, Refusal> {
        let (module, request) = (self.module.to_string(), &self.request);
        let primary = record.primary.ok_or_else(|| {
            Refusal::not_now(WHAT, format!("{module} is stopped"))
                .next(format!("skcli module start {module} --all"))
        })?;
        let package = pack(
            old.files()
                .filter(|it| !vm::SCRIPTS.contains(&it.0))
                .chain([(CONFIGURATION, text.as_bytes())])
                .collect(),
        )?;
        let change = ConfigureRequest {
            module: module.clone(),
            package: package.into(),
            version: 0,
            dry_run: true,
            author: request.author.clone(),
            replaces_hash: record.package.to_string(),
        };
        Box::pin(config::change(
            self.daemon,
            change.clone(),
            config::Missing::Refuse,
        ))
        .await?;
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
            return Ok(Plan::from_iter(steps.map(Line::step).into_iter().chain([
                Line::risk("your changes to those files no longer apply; the guest keeps running"),
            ])));
        }
        let guest = Guest {
            module: module.clone(),
            name: module,
            directories: old.configuration().rfs.directories.clone(),
        };
        task::run(self.member, primary, WHAT, ConvertGuest(guest)).await?;
        Box::pin(config::change(
            self.daemon,
            ConfigureRequest {
                dry_run: false,
                ..change
            },
            config::Missing::Refuse,
        ))
        .await?;
        Ok(Plan::from_iter(steps))
    }
}

fn pack(files: BTreeMap<&str, &[u8]>) -> Result<Vec<u8>, Refusal> {
    Package::pack_files(&files).map_err(|it| {
        Refusal::invalid(
            WHAT,
            format!("this guest does not fit a module: {}", chain(it)),
        )
        .next("skcli protect --help")
    })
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
    lines.extend(layout.risks.iter().map(Line::risk));
    lines
}

pub(super) async fn cancel_move(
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
