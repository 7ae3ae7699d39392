//! Alerts about maintenance and backups, and the alerts that planned work explains.

use api::alerts::Kind;
use consensus::state::{ClusterState, MirrorRecord, ModuleName, Wanted};

use super::readiness::{acceptances, listed, offer_acceptance};
use super::{Finding, Findings, HealthInput, Sign};
use crate::cluster::backups::{Backup, Backups};
use crate::cluster::maintenance::{JsonDocument, Maintenance, Window};
use crate::cluster::operation::{Operation, View};

/// After this time a maintenance without an end is probably forgotten, and notifies.
const FORGOTTEN_AFTER_MS: u64 = 4 * 3_600_000;
/// A step may fail once after a boot, so it notifies only after this time.
const STALLED_AFTER_MS: u64 = 30_000;

pub(super) fn judge(input: &HealthInput<'_>, found: &mut Findings) {
    let (state, maintenance) = (input.state, Maintenance::of(input.state));
    for record in state.outlines() {
        if let Some(window) = maintenance
            .modules
            .get(&record.installation)
            .filter(|it| !it.has_expired(input.now_unix_ms))
        {
            found.troubles.push(finding(
                Kind::ModuleMaintenance,
                "module",
                "module",
                record.name.as_str(),
                window,
            ));
        }
    }
    for member in state.members.values() {
        if let Some(server) = maintenance.servers.get(&member.id.0) {
            found.troubles.push(finding(
                Kind::ServerMaintenance,
                "member",
                "node",
                member.name.as_str(),
                &server.window,
            ));
        }
    }
    for (module, plan) in &maintenance.operations {
        found
            .troubles
            .extend(operation_stalled(state, module, plan));
    }
    let backups = Backups::of(state);
    for module in backups.modules.values().filter_map(Backup::module) {
        if !state.modules.keys().any(|it| it.as_str() == module) {
            let next = format!(
                "skcli module backup {module} --schedule none    # unless you install {module} again"
            );
            found.troubles.push(Finding::new(
                Kind::BackupOrphaned,
                module,
                &[("name", module)],
                &next,
            ));
        }
    }
    for mirror in state.modules.values() {
        found
            .troubles
            .extend(update_incomplete(input, mirror, &maintenance));
        if let Some(backup) = backups.modules.get(&mirror.installation) {
            judge_backup(input, mirror, backup, found);
        }
    }
}

fn finding(kind: Kind, field: &str, noun: &str, name: &str, window: &Window) -> Finding {
    let delay_ms = window
        .until_unix_ms
        .map_or(FORGOTTEN_AFTER_MS, |_| u64::MAX);
    let next = format!("skcli {noun} maintenance off {name}");
    Finding::new(
        kind,
        name,
        &[(field, name), ("detail", &window.summary())],
        &next,
    )
    .after(delay_ms, Some(window.since_unix_ms))
}

fn operation_stalled(
    state: &ClusterState,
    module: &ModuleName,
    plan: &Operation,
) -> Option<Finding> {
    let server = state.members.get(&plan.server)?;
    let (why, next) = match &plan.failure {
        _ if server.is_down => (
            format!("{} has the newest data, and is down", server.name),
            format!(
                "systemctl start sidekick    # on {}, or switch it on",
                server.name
            ),
        ),
        Some(it) if it.next.is_empty() => (it.why.clone(), "journalctl -u sidekick".to_owned()),
        Some(it) => (it.why.clone(), it.next.clone()),
        None => return None,
    };
    let fields = [("module", module.as_str()), ("detail", &why)];
    let finding = Finding::new(Kind::OperationStalled, module.as_str(), &fields, &next);
    plan.holds_application(&View::of(state, module, plan.server))
        .then(|| finding.after(STALLED_AFTER_MS, None))
}

fn update_incomplete(
    input: &HealthInput<'_>,
    mirror: &MirrorRecord,
    maintenance: &Maintenance,
) -> Option<Finding> {
    let module = mirror.name.as_str();
    let pending = Vec::from_iter(
        maintenance
            .updates
            .iter()
            .filter(|it| it.module == module && !it.is_superseded),
    );
    let names = listed(
        pending
            .iter()
            .map(|it| format!("{} {}", it.package, it.version)),
    )?;
    let next = match mirror.primary.map(|it| (it.0, input.state.name_of(it))) {
        None => {
            format!("skcli module start {module} --all    # the status then shows the next step")
        }
        Some((id, name)) if pending.iter().any(|it| it.server == id) => {
            format!("skcli module finish-update {module}    # on {name}")
        }
        Some((_, name)) => {
            let packages = Vec::from_iter(pending.iter().map(|it| it.package.as_str())).join(" ");
            format!(
                "apt-get install {packages}    # on {name}; or, after a switchover, on the new primary: skcli module finish-update {module}"
            )
        }
    };
    let mut finding = Finding::new(
        Kind::UpdateIncomplete,
        module,
        &[("module", module), ("names", &names)],
        &next,
    );
    offer_acceptance(input.state, &acceptances(input.state), &mut finding.trouble);
    Some(finding)
}

fn judge_backup(
    input: &HealthInput<'_>,
    mirror: &MirrorRecord,
    backup: &Backup,
    found: &mut Findings,
) {
    let module = mirror.name.as_str();
    if let Some(why) = backup.failure() {
        let next = format!(
            "skcli module backup {module} --show    # a successful backup or --cancel clears the alert"
        );
        found.troubles.push(Finding::new(
            Kind::BackupFailed,
            module,
            &[("module", module), ("detail", why)],
            &next,
        ));
    }
    if backup.is_overdue(input.now_unix_ms) {
        let next = match mirror
            .hosts()
            .all(|it| mirror.wanted_on(it) == Wanted::Started)
        {
            true => format!("skcli module backup {module}"),
            false => format!(
                "skcli module start {module} --all    # or: skcli module backup {module} --schedule none"
            ),
        };
        found.troubles.push(Finding::new(
            Kind::BackupOverdue,
            module,
            &[("module", module)],
            &next,
        ));
    }
    if let Some(scheduled) = &backup.scheduled
        && let Some(names) = listed(scheduled.changed_directories(mirror))
    {
        let next = format!(
            "{} -- COMMAND    # without a command, this confirms the present one",
            module::shell_words(&[
                "skcli",
                "module",
                "backup",
                module,
                "--schedule",
                &scheduled.cron
            ])
        );
        found.troubles.push(Finding::new(
            Kind::BackupOutdated,
            module,
            &[("module", module), ("names", &names)],
            &next,
        ));
    }
    let is_paused = |server| {
        input
            .report(&mirror.name, server)
            .is_some_and(|it| it.is_paused_for_backup)
    };
    if let Some(run) = backup.running().filter(|it| is_paused(it.server())) {
        found
            .troubles
            .retain(|it| (it.kind, it.trouble.module.as_str()) != (Kind::OneCopy, module));
        found.remarks.insert(
            0,
            (
                Sign::AtRisk,
                Kind::BackingUp.sentence(&[
                    ("module", module),
                    ("member", &input.state.name_of(run.server())),
                ]),
            ),
        );
        found
            .modules
            .entry(mirror.name.clone())
            .and_modify(|sign| *sign = Sign::AtRisk.max(*sign));
    }
}

/// Call it last. An application in maintenance may be stopped, and a server in maintenance may be off.
pub(super) fn mute_expected(found: &mut Findings) {
    let of = |kind| {
        Vec::from_iter(
            found
                .troubles
                .iter()
                .filter(|it| it.kind == kind)
                .map(|it| it.trouble.clone()),
        )
    };
    let (modules, servers) = (of(Kind::ModuleMaintenance), of(Kind::ServerMaintenance));
    found.troubles.retain(|it| {
        let is_of_application = matches!(
            it.kind,
            Kind::Unresponsive | Kind::ClientsBlocked | Kind::PortClosed | Kind::EvidenceMissing
        );
        !(is_of_application
            && modules
                .iter()
                .any(|module| module.module == it.trouble.module))
    });
    for finding in &mut found.troubles {
        let is_of_server = |it: &api::console::v1::Trouble| {
            finding.kind == Kind::VoteHeld || it.member == finding.trouble.member
        };
        if matches!(
            finding.kind,
            Kind::ServerDown | Kind::VoteHeld | Kind::Unchecked
        ) && servers.iter().any(is_of_server)
        {
            finding.delay_ms = FORGOTTEN_AFTER_MS;
        }
    }
}
