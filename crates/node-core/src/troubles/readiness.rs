//! Readiness: what would keep the other server from taking over, although everything runs.
//!
//! Each server surveys itself (`services/observer/readiness.rs`); here the surveys are compared. An operator may accept each of these findings.

use std::collections::BTreeSet;

use api::alerts::Kind;
use api::console::v1::{Acceptance, Acceptances, Trouble};
use api::peer::v1::{CopySurvey, ModuleSurvey, Owner};
use consensus::state::{ClusterState, MemberKind, ModuleName, Outline, ServerId};
use prost::Message as _;

use super::{Finding, Findings, HealthInput};
use crate::cluster::maintenance::restricted_witness;

/// The document with the [`Acceptances`]. It is not sealed, so a witness shows the same status as the servers.
pub const ACCEPTANCES: &str = "acceptances";
const CLOCKS_APART_MS_MAX: u64 = 5_000;
/// An edit that follows automatically within this time notifies nobody.
const FOLLOW_MS: u64 = 240_000;
/// A witness becomes a member a moment before its restriction is recorded.
const JOIN_MS: u64 = 60_000;
pub(super) const DAY_MS: u64 = 86_400_000;
/// The cluster renews its own certificate for the consoles ten days before this.
const CONSOLE_CERTIFICATE_MS_MIN: u64 = 20 * DAY_MS;
/// A sentence counts further names.
const NAMES_MAX: usize = 8;

/// The name of a server, and its survey for one module.
pub type Surveyed<'a> = (&'a str, &'a ModuleSurvey);

/// With `is_check`, a server that has no survey is a finding; otherwise its survey is about to come, or its release has none.
pub(super) fn judge(input: &HealthInput<'_>, is_check: bool, found: &mut Findings) {
    let mut findings = Vec::from_iter(single_voter(input.state));
    findings.extend(trusted_witnesses(input.state));
    findings.extend(clocks(input));
    findings.extend(
        input
            .state
            .members
            .keys()
            .filter_map(|it| daemon_disabled(input, *it)),
    );
    findings.extend(super::tiebreaker::findings(input));
    findings.extend(console_certificate(input));
    findings.extend(super::channels::judge(input));
    findings.extend(super::names::judge(input));
    for record in input.state.outlines() {
        findings.extend(single_server(input.state, &record));
        findings.extend(of_module(input, &record, is_check));
    }
    let accepted = acceptances(input.state);
    for finding in &mut findings {
        offer_acceptance(input.state, &accepted, &mut finding.trouble);
    }
    found.troubles.extend(findings);
}

/// Lets an operator accept `trouble`, and marks it if one of `accepted` covers it.
pub(super) fn offer_acceptance(
    state: &ClusterState,
    accepted: &[Acceptance],
    trouble: &mut Trouble,
) {
    let same = acceptance_of(state, trouble);
    trouble.accept_command = format!("skcli cluster accept {} --reason TEXT", trouble.id);
    trouble.accepted = accepted
        .iter()
        .find(|each| {
            (&each.id, &each.names, each.installation) == (&same.id, &same.names, same.installation)
        })
        .cloned();
}

/// All that operators have accepted. A document that cannot be read accepts nothing.
pub fn acceptances(state: &ClusterState) -> Vec<Acceptance> {
    let document = state.documents.get(ACCEPTANCES);
    let decoded = document.and_then(|each| Acceptances::decode(each.content.as_slice()).ok());
    decoded.unwrap_or_default().all
}

/// What an acceptance of `trouble` covers: not further names, another cause or ten times the seconds, and not another module of the same name.
pub fn acceptance_of(state: &ClusterState, trouble: &Trouble) -> Acceptance {
    let module = trouble.module.parse::<ModuleName>().ok();
    let names = trouble.what.as_ref().and_then(|what| {
        let fields = &what.fields;
        let named = ["names", "until_unix_ms", "detail"].map(|key| fields.get(key).cloned());
        let magnitude = fields
            .get("seconds")
            .map(|seconds| seconds.len().to_string());
        named.into_iter().flatten().next().or(magnitude)
    });
    Acceptance {
        id: trouble.id.clone(),
        names: names.unwrap_or_default(),
        installation: module
            .and_then(|module| state.outline(&module))
            .map_or(0, |record| record.installation),
        ..Acceptance::default()
    }
}

/// The only voter, and the modules that its loss stops on other servers too.
pub fn stopped_by_voter(state: &ClusterState) -> Option<(String, String)> {
    let [voter] = Vec::from_iter(state.voters())[..] else {
        return None;
    };
    let stops = |record: &Outline| {
        let needs_quorum = state.modules.contains_key(&record.name) || !record.addresses.is_empty();
        needs_quorum && record.hosts().any(|host| host != voter)
    };
    let names = state.outlines().filter(stops);
    let names = listed(names.map(|record| record.name.to_string()))?;
    Some((state.name_of(voter), names))
}

/// The findings about a module that is not installed yet.
pub fn foreseen(module: &str, surveys: &[Surveyed<'_>]) -> Vec<Trouble> {
    let findings = compare(module, surveys).into_iter();
    findings.map(|finding| finding.trouble).collect()
}

/// `None` when there is no name.
pub(super) fn listed(names: impl IntoIterator<Item = String>) -> Option<String> {
    let mut names = Vec::from_iter(BTreeSet::from_iter(names));
    if names.len() > NAMES_MAX {
        let more = names.split_off(NAMES_MAX).len();
        names.push(format!("+{more}"));
    }
    (!names.is_empty()).then(|| names.join(", "))
}

fn single_voter(state: &ClusterState) -> Option<Finding> {
    let (voter, names) = stopped_by_voter(state)?;
    let fields = [("member", voter.as_str()), ("names", &names)];
    let next = "skcli cluster tiebreaker status    # it lists the choices: a witness, a store, a switch or a router";
    Some(Finding::new(Kind::SingleVoter, &voter, &fields, next))
}

fn trusted_witnesses(state: &ClusterState) -> impl Iterator<Item = Finding> {
    let witnesses = state
        .members
        .values()
        .filter(|member| member.kind == MemberKind::Witness);
    witnesses.filter(|witness| restricted_witness(state) != Some(witness.id)).map(|witness| {
        let name = witness.name.as_str();
        let next = format!("skcli cluster leave    # on {name}; then remove /var/lib/sidekick/left there, and join again with a token from: skcli cluster token --witness");
        Finding::new(Kind::WitnessTrusted, name, &[("member", name)], &next).after(JOIN_MS, None)
    })
}

fn single_server(state: &ClusterState, record: &Outline) -> Option<Finding> {
    state.farm(&record.name).filter(|farm| !farm.is_light)?;
    let [host] = Vec::from_iter(record.hosts())[..] else {
        return None;
    };
    let (module, host) = (record.name.as_str(), state.name_of(host));
    let fields = [("module", module), ("member", &host)];
    let next = format!("skcli module place {module} --server NAME");
    Some(Finding::new(Kind::SingleServer, module, &fields, &next))
}

/// The clock in the middle counts as right, so that every server names the same ones.
fn clocks(input: &HealthInput<'_>) -> Vec<Finding> {
    let read = |id: &ServerId| Some((input.live(*id)?.clock_ahead_ms?, *id));
    let mut clocks: Vec<(i64, ServerId)> = input.state.members.keys().filter_map(read).collect();
    clocks.sort_unstable();
    let Some(&(middle_ms, middle)) = clocks.get(clocks.len().saturating_sub(1) / 2) else {
        return Vec::new();
    };
    let other = input.state.name_of(middle);
    let differs = |(ahead_ms, id): (i64, ServerId)| {
        let apart_ms = ahead_ms.abs_diff(middle_ms);
        (apart_ms > CLOCKS_APART_MS_MAX).then(|| {
            let name = input.state.name_of(id);
            let seconds = (apart_ms.saturating_add(500) / 1000).to_string();
            let fields = [("member", &*name), ("other", &other), ("seconds", &seconds)];
            let next = format!("timedatectl set-ntp true    # on {name} and {other}");
            Finding::new(Kind::ClockDiffers, &name, &fields, &next)
        })
    };
    clocks.into_iter().filter_map(differs).collect()
}

fn daemon_disabled(input: &HealthInput<'_>, member: ServerId) -> Option<Finding> {
    input
        .live(member)?
        .survey
        .as_ref()
        .filter(|it| it.is_daemon_disabled)?;
    let name = input.state.name_of(member);
    let next = format!("systemctl enable sidekick    # on {name}");
    Some(Finding::new(
        Kind::DaemonDisabled,
        &name,
        &[("member", &name)],
        &next,
    ))
}

fn console_certificate(input: &HealthInput<'_>) -> Option<Finding> {
    let surveys = input.state.members.keys();
    let surveys = surveys.filter_map(|id| input.live(*id)?.survey.as_ref());
    let until = surveys
        .filter_map(|survey| survey.console_certificate_until_unix_ms)
        .max()?;
    let left_ms = until.saturating_sub(input.now_unix_ms);
    (left_ms <= CONSOLE_CERTIFICATE_MS_MIN).then(|| {
        let (days, until) = ((left_ms / DAY_MS).to_string(), until.to_string());
        let fields = [("days", days.as_str()), ("until_unix_ms", &until)];
        let next = "skcli console certificate CHAIN.pem KEY.pem";
        Finding::new(Kind::ConsoleCertificate, "cluster", &fields, next)
    })
}

fn of_module(input: &HealthInput<'_>, record: &Outline, is_check: bool) -> Vec<Finding> {
    let module = record.name.as_str();
    let hosts = record.hosts().map(|host| (host, input.state.name_of(host)));
    let hosts: Vec<(ServerId, String)> = hosts.collect();
    let (mut surveys, mut findings) = (Vec::new(), Vec::new());
    for (host, name) in &hosts {
        findings.extend(mount_inside(input, record, *host));
        let whole = input
            .reports
            .get(host)
            .and_then(|last| last.survey.as_ref());
        let survey = whole.and_then(|whole| whole.modules.get(module));
        match survey.filter(|survey| survey.installation == record.installation) {
            Some(survey) => surveys.push((name.as_str(), survey)),
            None if is_check && input.live(*host).is_some() => {
                let why = match whole {
                    Some(_) => "its package or its directory is not open there",
                    None => "it did not respond in time",
                };
                findings.push(unchecked(module, name, why));
            }
            None => {}
        }
    }
    findings.extend(compare(module, &surveys));
    let active = Vec::from_iter(
        record
            .active
            .iter()
            .map(|server| input.state.name_of(*server)),
    );
    findings.extend(left_behind(module, &surveys, &active));
    for (host, name) in &hosts {
        let disks = input.live(*host).and_then(|it| it.member.disks.as_ref());
        let unknown = disks
            .iter()
            .flat_map(|it| &it.unknown)
            .filter(|it| it.module == module);
        let finding =
            listed(unknown.map(|it| it.why.clone())).map(|why| unchecked(module, name, &why));
        findings.extend(
            finding.filter(|new| findings.iter().all(|it| it.trouble.id != new.trouble.id)),
        );
    }
    findings
}

fn mount_inside(input: &HealthInput<'_>, record: &Outline, server: ServerId) -> Option<Finding> {
    let module = record.name.as_str();
    // An added directory starts from the files of the last primary.
    let is_standby = record.active.iter().any(|it| *it != server);
    let switchover = is_standby.then(|| format!("skcli module switchover {module} --wait 300 && "));
    let mounts = &input
        .reports
        .get(&server)?
        .member
        .disks
        .as_ref()?
        .inner_mounts;
    let mounts = mounts.iter().filter(|it| it.module == module);
    let names = listed(mounts.clone().map(|it| match it.is_lost {
        true => format!(
            "{} (unmounted by a failure; the path now shows older files)",
            it.point
        ),
        false if it.is_hidden => format!(
            "{} (hidden by the mirror; the path shows the directory below that mount)",
            it.point
        ),
        false => it.point.clone(),
    }))?;
    let (first, server) = (
        mounts.min_by_key(|it| !it.is_lost)?,
        input.state.name_of(server),
    );
    let fields = [("module", module), ("member", &server), ("names", &names)];
    let point = &first.point;
    let next = match first.is_lost {
        true => format!(
            "{}skcli module stop {module} --all --wait 300    # then mount {point} on {server} again, and add it to the module",
            switchover.unwrap_or_default()
        ),
        false if first.is_hidden => format!(
            "skcli module stop {module} --server {server} --wait 300 && skcli module start {module} --server {server}    # after fixing that mount"
        ),
        false => format!(
            "skcli module config {module} --export DIRECTORY    # add <replicated dir=\"{}\"/>, then: skcli module config {module} DIRECTORY",
            module::literal(point)
        ),
    };
    Some(Finding::new(
        Kind::MountInside,
        &format!("{module}:{server}"),
        &fields,
        &next,
    ))
}

fn unchecked(module: &str, server: &str, why: &str) -> Finding {
    let fields = [("module", module), ("member", server), ("detail", why)];
    let subject = format!("{module}:{server}");
    let next = format!("skcli module status {module}");
    Finding::new(Kind::Unchecked, &subject, &fields, &next)
}

fn compare(module: &str, surveys: &[Surveyed<'_>]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for &(server, survey) in surveys {
        let unknown = Vec::from_iter(survey.failure.iter().chain(&survey.unknown).cloned());
        findings
            .extend((!unknown.is_empty()).then(|| unchecked(module, server, &unknown.join("; "))));
        // A package that no server has any more was replaced by an upgrade.
        let mut packages = survey.missing_packages.clone();
        packages.retain(|name| surveys.iter().any(|it| it.1.versions.contains_key(name)));
        let missing = Vec::from_iter(
            packages
                .iter()
                .map(|it| format!("package {it}"))
                .chain(survey.missing.clone()),
        );
        for (kind, names, next) in [
            (
                Kind::ProgramMissing,
                &missing,
                match packages.join(" ").as_str() {
                    "" => format!("skcli cluster check    # after installing them on {server}"),
                    names => format!("{} {names}    # on {server}", survey.install_command),
                },
            ),
            (
                Kind::UnitUnguarded,
                &survey.unguarded,
                format!("skcli module match {module}"),
            ),
            (
                Kind::UnitEnabled,
                &survey.enabled_conflicts,
                format!(
                    "systemctl disable {}    # on {server}, unless it is needed and uses other ports",
                    survey.enabled_conflicts.join(" ")
                ),
            ),
            (
                Kind::UpdatesFail,
                &survey.rpm_updaters,
                format!(
                    "systemctl disable --now {}    # on {server}, and update it during `skcli node maintenance`; or exclude the application's packages, and accept this finding",
                    survey.rpm_updaters.join(" ")
                ),
            ),
            (
                Kind::ScriptsForbidden,
                &Vec::from_iter(survey.noexec_directory.clone()),
                allow_scripts(server, survey),
            ),
            (
                Kind::NfsExport,
                &survey.exported,
                format!(
                    "exportfs -v    # on {server}: remove the export, and use the template nfs"
                ),
            ),
        ] {
            findings.extend(listed(names.iter().cloned()).map(|names| {
                let fields = [("module", module), ("member", server), ("names", &names)];
                Finding::new(kind, &format!("{module}:{server}"), &fields, &next)
            }));
        }
    }
    findings.extend(unfenced(module, surveys));
    findings.extend(links_outside(module, surveys));
    if let [first, second] = *surveys {
        findings.extend(owners_differ(module, first, second));
        findings.extend(settings_differ(module, first, second));
        findings.extend(file_systems_differ(module, first, second));
        findings.extend(labels_differ(module, first, second));
        findings.extend(selinux_differs(module, first, second));
        findings.extend(versions_differ(module, first, second));
        findings.extend(disk_smaller(module, first, second));
        findings.extend(disk_smaller(module, second, first));
    }
    findings
}

fn allow_scripts(server: &str, survey: &ModuleSurvey) -> String {
    let directory = module::shell_words(&[survey.noexec_directory.as_deref().unwrap_or_default()]);
    format!(
        "mount --bind {directory} {directory} && mount -o remount,bind,exec {directory}    # on {server}, while its daemon is stopped; also add it to /etc/fstab"
    )
}

/// It names no server, so that its acceptance outlasts a failover. A watchdog or a power switch does not end it: the one resets the server long
/// after the takeover, and neither acts when the daemon is started again at once.
fn unfenced(module: &str, surveys: &[Surveyed<'_>]) -> Option<Finding> {
    surveys.iter().find(|(_, survey)| survey.is_unfenced)?;
    let fields = [("module", module)];
    let next = format!(
        "skcli module config {module} DIRECTORY    # while it is stopped, with the unit in <systemd> or a start_prim that runs the program itself in the background"
    );
    Some(Finding::new(Kind::Unfenced, module, &fields, &next))
}

/// A service must be added on the server where the application has used it, because that one has its data.
fn left_behind(module: &str, surveys: &[Surveyed<'_>], active: &[String]) -> Option<Finding> {
    let names = listed(surveys.iter().flat_map(|it| it.1.left_behind.clone()))?;
    let fields = [("module", module), ("names", &names)];
    let is_active = |server: &str| active.iter().any(|name| name == server);
    let with_units = surveys
        .iter()
        .filter(|(_, survey)| !survey.addable_units.is_empty());
    let next = match with_units.max_by_key(|(server, _)| is_active(server)) {
        Some((server, survey)) => {
            let options = survey.addable_units.iter().flat_map(|name| {
                [
                    if name.contains('.') {
                        "--unit"
                    } else {
                        "--compose"
                    },
                    name,
                ]
            });
            let options = module::shell_words(&Vec::from_iter(options));
            let first = (!is_active(server))
                .then(|| format!("skcli module switchover {module} --wait 300 && "));
            let first = first.unwrap_or_default();
            format!(
                "{first}skcli module add {module} {options}    # on {server}; or let the client connect to a virtual IP"
            )
        }
        None => format!(
            "skcli module add {module} --file PATH    # for each file of cron, after changing its jobs; between modules, connect to a virtual IP; run a container with Compose"
        ),
    };
    Some(Finding::new(Kind::LeftBehind, module, &fields, &next))
}

fn links_outside(module: &str, surveys: &[Surveyed<'_>]) -> Option<Finding> {
    let names = listed(
        surveys
            .iter()
            .flat_map(|(_, survey)| survey.links_outside.clone()),
    )?;
    let next = format!(
        "skcli module add {module} --dir DIRECTORY    # with that of each target; or move that data into a replicated directory"
    );
    Some(Finding::new(
        Kind::LinkOutside,
        module,
        &[("module", module), ("names", &names)],
        &next,
    ))
}

/// Before the first reintegration the copies have different files, so one name may have two numbers; afterwards one number has two meanings.
fn owners_differ(module: &str, first: Surveyed<'_>, second: Surveyed<'_>) -> Option<Finding> {
    let clash = |one: &Owner, other: &Owner| {
        let is_same_name = one.name == other.name;
        one.is_group == other.is_group
            && !one.name.is_empty()
            && is_same_name != (one.number == other.number)
    };
    let mut names = Vec::new();
    for (here, there) in [(first.1, second.1), (second.1, first.1)] {
        let clashing = here.owners.iter().filter(|one| {
            !there.owners.contains(one) && there.owners.iter().any(|other| clash(one, other))
        });
        names.extend(clashing.map(|one| {
            let kind = if one.is_group { "group" } else { "user" };
            format!("{kind} {}", one.name)
        }));
    }
    let names = listed(names)?;
    let fields = of_pair(module, first, second, &names);
    let next = format!("skcli module match {module}");
    Some(Finding::new(Kind::OwnersDiffer, module, &fields, &next))
}

/// A survey that has failed has no digests, and is a finding by itself.
fn settings_differ(module: &str, first: Surveyed<'_>, second: Surveyed<'_>) -> Option<Finding> {
    let [ours, theirs] = [first.1, second.1].map(|it| it.failure.is_none().then_some(&it.settings));
    let (ours, theirs) = ours.zip(theirs)?;
    let names = listed(
        ours.keys()
            .chain(theirs.keys())
            .filter(|it| ours.get(*it) != theirs.get(*it))
            .cloned(),
    )?;
    let (remark, delay_ms) = match first.1.settings_follow {
        true => (
            "shows the differences; an edit on a healthy primary normally follows after a minute",
            FOLLOW_MS,
        ),
        false => ("shows the differences, and asks before it copies", 0),
    };
    let (fields, next) = (
        of_pair(module, first, second, &names),
        format!("skcli module match {module}    # {remark}"),
    );
    Some(Finding::new(Kind::SettingsDiffer, module, &fields, &next).after(delay_ms, None))
}

fn file_systems_differ(module: &str, first: Surveyed<'_>, second: Surveyed<'_>) -> Option<Finding> {
    let unlike = copies(first, second).filter(|(one, other)| one.file_system != other.file_system);
    let names = listed(unlike.map(|(one, other)| {
        format!(
            "{} ({}, {})",
            one.directory, one.file_system, other.file_system
        )
    }))?;
    let fields = of_pair(module, first, second, &names);
    let next = format!(
        "skcli module place {module} --server NAME    # after giving that server the file system of the other"
    );
    Some(Finding::new(
        Kind::FileSystemsDiffer,
        module,
        &fields,
        &next,
    ))
}

fn labels_differ(module: &str, first: Surveyed<'_>, second: Surveyed<'_>) -> Option<Finding> {
    let names = listed(copies(first, second).filter_map(|(one, other)| {
        let (ours, theirs) = (one.selinux_type.as_ref()?, other.selinux_type.as_ref()?);
        (ours != theirs).then(|| format!("{} ({ours}, {theirs})", one.directory))
    }))?;
    let fields = of_pair(module, first, second, &names);
    let next = "semanage fcontext -a -t TYPE 'DIR(/.*)?'; restorecon -RF DIR    # on the server with the wrong type, while the module is stopped there";
    Some(Finding::new(Kind::LabelsDiffer, module, &fields, next))
}

fn selinux_differs(module: &str, first: Surveyed<'_>, second: Surveyed<'_>) -> Option<Finding> {
    let (enforcing, other) = match (first.1.enforces_selinux?, second.1.enforces_selinux?) {
        (true, false) => (first.0, second.0),
        (false, true) => (second.0, first.0),
        _ => return None,
    };
    let fields = [("module", module), ("first", enforcing), ("second", other)];
    let next = "getenforce    # on both servers; set the same mode with setenforce and in /etc/selinux/config";
    Some(Finding::new(Kind::SelinuxDiffers, module, &fields, next))
}

fn versions_differ(module: &str, first: Surveyed<'_>, second: Surveyed<'_>) -> Option<Finding> {
    let names = listed(first.1.versions.iter().filter_map(|(program, one)| {
        let other = second.1.versions.get(program)?;
        (one != other).then(|| format!("{program} ({one}, {other})"))
    }))?;
    let fields = of_pair(module, first, second, &names);
    let next = "skcli cluster check    # after installing the same versions on both servers";
    Some(Finding::new(Kind::VersionsDiffer, module, &fields, next))
}

/// A disk that is a little smaller or nearly empty is no finding, nor is one that has room for as much data again and half the free room of the other.
fn disk_smaller(module: &str, smaller: Surveyed<'_>, larger: Surveyed<'_>) -> Option<Finding> {
    let is_outgrown = |(small, large): &(&CopySurvey, &CopySurvey)| {
        let data = small.content_bytes.max(large.content_bytes);
        let fills_first = data >= small.size_bytes / 10
            && small.free_bytes < large.free_bytes
            && small.free_bytes < data.max(large.free_bytes / 2);
        small.size_bytes < large.size_bytes / 10 * 9 && (fills_first || data > small.size_bytes)
    };
    let outgrown = copies(smaller, larger).filter(is_outgrown);
    let names = listed(outgrown.map(|(small, _)| small.directory.clone()))?;
    let (server, other) = (smaller.0, larger.0);
    let fields = [
        ("module", module),
        ("member", server),
        ("other", other),
        ("names", &names),
    ];
    let subject = format!("{module}:{server}");
    let next = format!("lsblk -f    # on {server}: enlarge that file system");
    Some(Finding::new(Kind::DiskSmaller, &subject, &fields, &next))
}

/// The two copies of each directory.
fn copies<'a>(
    first: Surveyed<'a>,
    second: Surveyed<'a>,
) -> impl Iterator<Item = (&'a CopySurvey, &'a CopySurvey)> {
    let pairs = first.1.copies.iter().zip(&second.1.copies);
    pairs.filter(|(one, other)| one.directory == other.directory)
}

fn of_pair<'a>(
    module: &'a str,
    first: Surveyed<'a>,
    second: Surveyed<'a>,
    names: &'a str,
) -> [(&'a str, &'a str); 4] {
    [
        ("module", module),
        ("first", first.0),
        ("second", second.0),
        ("names", names),
    ]
}
