//! `skcli module config`: gives an installed module another configuration, or an earlier one again.

use consensus::state::command::ReconfigureModule;
use std::collections::BTreeSet;
use std::sync::Arc;
use store::StateFile;

use api::peer::v1::{CheckModuleRequest, CheckedAddress};
use api::plan::{Kind, Line, Plan};
use api::v1::{
    ChangeReply, ConfigurationReply, ConfigurationRequest, ConfigurationVersion, ConfigureRequest,
};
use bytes::Bytes;
use consensus::state::{
    AckMode, ClusterState, Command, MirrorRecord, ModuleName, Outline, PackageHash, ServerId,
};
use module::{Checker, Configuration, Package, Probe};

use super::difference::difference;
use super::directories::{DirectoryChange, require_room};
use super::{leases, names, preflight};
use crate::core::app::checker_change;
use crate::core::app::checker_change::Launch;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::modules::packages;
use crate::modules::unfinished;
use crate::modules::versions;
use crate::modules::versions::Version;
use crate::services::farm::commands;
use crate::services::module::maintenance::detached;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::disk_threads::STATE;
use crate::services::rpc::lookup::{newest_outline, require_member, require_outline};
use crate::services::rpc::preconditions::check_package;
use crate::services::rpc::refusal::{Refusal, chain};

/// Returns the package in force, or the earlier one that the caller asked for, and lists the versions that are kept.
pub(crate) async fn show(
    daemon: &Daemon,
    request: &ConfigurationRequest,
) -> Result<ConfigurationReply, Refusal> {
    const WHAT: &str = "there is no configuration to show";
    let member = require_member(daemon, WHAT)?;
    let (state, record) = require_outline(&member, WHAT, &request.module).await?;
    let versions = kept(&member, WHAT, &state, &record).await?;
    let hash = match request.version {
        0 => record.package,
        version => package_of(WHAT, &record.name, &versions, version)?,
    };
    let package = bytes_of(&member, WHAT, &hash).await?;
    let versions = versions.into_iter().map(|version| ConfigurationVersion {
        version: version.entry,
        number: version.number,
        at_unix_ms: version.at_unix_ms,
        author: version.author,
        package_hash: version.package,
    });
    Ok(ConfigurationReply {
        package,
        versions: versions.collect(),
    })
}

/// What happens if a server lacks an added directory.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Missing {
    Refuse,
    Create,
}

/// Replaces the package of a module, or shows what that would change. The servers of the module fetch the new package before it
/// is committed.
pub(crate) async fn change(
    daemon: &Arc<Daemon>,
    request: ConfigureRequest,
    missing: Missing,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the configuration was not changed";
    let member = require_member(daemon, WHAT)?;
    let (state, record) = newest_outline(&member, WHAT, &request.module).await?;
    check_package(&state, WHAT, &record, &request.replaces_hash)?;
    let bytes = match request.version {
        0 => request.package,
        version => {
            let versions = kept(&member, WHAT, &state, &record).await?;
            let hash = package_of(WHAT, &record.name, &versions, version)?;
            bytes_of(&member, WHAT, &hash).await?
        }
    };
    let new = Package::read(&bytes).map_err(|error| Refusal::invalid(WHAT, chain(error)))?;
    let old = read_package(&member, WHAT, &record.package).await?;
    refuse_other_mode(WHAT, &record.name, &old, &new)?;
    // An earlier version comes back with the addresses that it had.
    let (bytes, new, of_names) = if request.version == 0 {
        let (servers, kept) = (
            Vec::from_iter(record.hosts()),
            &old.configuration().names.kept,
        );
        let resolved = names::resolve(&member, WHAT, (bytes, new), &servers, kept).await?;
        (resolved.bytes, resolved.package, resolved.notices)
    } else {
        (bytes, new, Vec::new())
    };
    let mut directories = None;
    if let Some(mirror) = state.modules.get(&record.name) {
        refuse_other_directories(WHAT, mirror, new.configuration())?;
        require_room(&member, WHAT, mirror.directories.len(), new.configuration()).await?;
        directories = DirectoryChange::of(&state, mirror, [&old, &new])?;
    }
    refuse_other_local_files(WHAT, &record.name, &old, &new)?;
    refuse_checker_of_removed_address(&member, WHAT, &record.name, &old, &new).await?;
    super::existing::refuse_shared_units(
        &member,
        WHAT,
        &request.module,
        &new,
        &Vec::from_iter(record.hosts()),
    )
    .await?;

    let mut change = VerbChange::new(&member, WHAT, &request.author, request.dry_run).awaited();
    let hash = PackageHash(new.hash());
    if !change.is_dry_run() {
        packages::keep(&member, bytes)
            .await
            .map_err(|error| Refusal::failed(WHAT, chain(error)))?;
    }
    let given = (!change.is_dry_run()).then_some(hash);
    let (absent, notices) = prepare(&member, WHAT, &state, &record, &new, given, missing).await?;
    let command = match state.farm(&record.name) {
        Some(farm) => commands::reconfigure(WHAT, &state, farm, &old, &new)?,
        None => command(record.name.clone(), hash, new.configuration()),
    };
    if !request.replaces_hash.is_empty() {
        // Somebody may have been faster while the servers fetched the package.
        let (state, record) = newest_outline(&member, WHAT, &request.module).await?;
        check_package(&state, WHAT, &record, &request.replaces_hash)?;
    }
    let restarted = match directories {
        Some(it) => Some(
            detached(it.make(
                Arc::clone(daemon),
                command,
                request.author.clone(),
                request.dry_run,
            ))
            .await?,
        ),
        None => change.make(command).await.map(|()| None)?,
    };
    let keeps_running = restarted.is_none() && !record.active.is_empty();

    let difference = difference(&old, &new).into_iter();
    let mut lines = Plan::from_iter(difference.map(|it| Line::new(Kind::Difference, it)));
    let stray = unknown_default_primary(&state, record.hosts(), new.configuration());
    let notices = new.notices().iter().map(ToString::to_string).chain(notices);
    let notices = notices.chain(stray).chain(of_names);
    lines.extend(notices.map(Line::notice));
    let done = if hash == record.package {
        format!(
            "module {}: nothing changes, this configuration is already active",
            record.name
        )
    } else {
        format!("module {}: the new configuration is active", record.name)
    };
    lines.extend(restarted.unwrap_or_else(|| change.lines_or(vec![done])));
    let risks = risks_of_writes(&record.name, old.configuration(), new.configuration());
    lines.extend(risks.into_iter().map(Line::risk));
    let released = old
        .configuration()
        .units
        .names
        .iter()
        .filter(|it| !new.configuration().units.names.contains(it));
    lines.extend(released.map(|unit| Line::risk(format!("{unit} may run on both servers from now on; to keep it off, run on both: systemctl disable {unit}"))));
    if keeps_running {
        lines.extend(pending_cache(&record.name, &old, &new).map(Line::advice));
        lines.extend(risk_of_checkers(&record.name, &old, &new).map(Line::risk));
        let place = state
            .farm(&record.name)
            .map_or("", |_| "    # on each server, one after the other");
        lines.extend(left_to_do(&record.name, &old, &new).map(|it| Line::advice(it + place)));
    }
    lines.extend(
        absent
            .into_iter()
            .map(|name| format!("{name} is down: it gets the new configuration when it is back")),
    );
    Ok(ChangeReply::new(lines, change.epoch_of(&record.name)))
}

/// Says that `defaultprim` names none of the module's servers.
pub(super) fn unknown_default_primary(
    state: &ClusterState,
    servers: impl IntoIterator<Item = ServerId>,
    configuration: &Configuration,
) -> Option<String> {
    let named = configuration.service.default_primary.as_ref()?;
    let names = servers.into_iter().map(|server| state.name_of(server));
    let names: Vec<String> = names.collect();
    (!names.contains(named)).then(|| {
        format!(
            "defaultprim=\"{named}\" has no effect: the module has its copies on {}",
            names.join(" and ")
        )
    })
}

fn command(name: ModuleName, package: PackageHash, configuration: &Configuration) -> Command {
    Command::ReconfigureModule(ReconfigureModule {
        directories: directories_of(&name, configuration),
        name,
        package,
        ack: ack_of(configuration),
        addresses: configuration.addresses(),
        heart_timeout_ms: leases::asked_ms(&configuration.heart),
    })
}

/// When the primary acknowledges a write, in the type of the cluster state.
pub(super) fn ack_of(configuration: &Configuration) -> AckMode {
    match configuration.rfs.ack {
        module::AckMode::Disk => AckMode::Disk,
        module::AckMode::Receipt | module::AckMode::Semisync => AckMode::Receipt,
    }
}

/// The replicated directories, in the type of the cluster state.
pub(super) fn directories_of(name: &ModuleName, configuration: &Configuration) -> Vec<String> {
    if configuration.rfs.directories.is_empty() && !configuration.rfs.is_left_out {
        return vec![unfinished::placeholder(name)];
    }
    let directories = configuration.rfs.directories.iter();
    directories.map(|each| each.display().to_string()).collect()
}

/// Refuses to start a module that names no directory yet.
pub(crate) fn refuse_unfinished(what: &str, record: &MirrorRecord) -> Result<(), Refusal> {
    if unfinished::is_unfinished(record) {
        return Err(Refusal::not_now(what, unfinished::WHY).next(unfinished::next(&record.name)));
    }
    Ok(())
}

/// Refuses a verb about the copies of a mirror that has none.
pub(crate) fn refuse_without_files(what: &str, record: &MirrorRecord) -> Result<(), Refusal> {
    if record.has_files() {
        return Ok(());
    }
    let why = format!("{} has no <rfs>, so nothing is replicated", record.name);
    Err(Refusal::not_now(what, why).next(format!("skcli module status {}", record.name)))
}

fn refuse_other_mode(
    what: &str,
    name: &ModuleName,
    old: &Package,
    new: &Package,
) -> Result<(), Refusal> {
    let mode = old.configuration().mode;
    if mode == new.configuration().mode {
        return Ok(());
    }
    let why = format!(
        "{name} stays a {} module while it is installed",
        mode.word()
    );
    Err(Refusal::not_now(what, why).next(installing_anew(name)))
}

/// Refuses to replace all directories, because they hold other files: a person would have to say whose copy is the good one, as at the
/// first start.
fn refuse_other_directories(
    what: &str,
    record: &MirrorRecord,
    configuration: &Configuration,
) -> Result<(), Refusal> {
    if configuration.rfs.is_left_out == record.has_files() {
        let why = if record.has_files() {
            "the new configuration has no <rfs>, so nothing would be replicated any more; if you mean that, install it as a new module; uninstalling leaves the files in place"
        } else {
            "the module replicates nothing while it is installed; with <rfs> it is a new module, whose first start needs `skcli module promote`"
        };
        return Err(Refusal::not_now(what, why).next(installing_anew(&record.name)));
    }
    if unfinished::is_unfinished(record)
        || !record.has_files()
        || directories_of(&record.name, configuration)
            .iter()
            .any(|it| record.directories.contains(it))
    {
        return Ok(());
    }
    let why = format!(
        "the replicated directory stays {} while the module is installed, unless a change keeps at least one directory; with only other directories it is a new module, whose first start needs `skcli module promote`; uninstalling it leaves the files in place",
        record.directories.join(", then ")
    );
    Err(Refusal::not_now(what, why).next(installing_anew(&record.name)))
}

/// Refuses another `<notreplicated>`, because a copy that counts would lack the files that are replicated from then on.
fn refuse_other_local_files(
    what: &str,
    name: &ModuleName,
    old: &Package,
    new: &Package,
) -> Result<(), Refusal> {
    let old = &old.configuration().rfs;
    let new = &new.configuration().rfs;
    let mut kept = old
        .directories
        .iter()
        .filter(|it| new.directories.contains(it));
    if kept.all(|it| old.not_replicated.get(it) == new.not_replicated.get(it)) {
        return Ok(());
    }
    let why = "<notreplicated> cannot change while the module is installed, because each server has its own version of those files; uninstalling the module leaves the files in place, and `skcli module promote` then selects whose files are used";
    Err(Refusal::not_now(what, why).next(installing_anew(name)))
}

/// Refuses to remove a virtual IP that a checker still tests, because its rule would restart or stop a healthy application.
async fn refuse_checker_of_removed_address(
    member: &Arc<Member>,
    what: &str,
    name: &ModuleName,
    old: &Package,
    new: &Package,
) -> Result<(), Refusal> {
    let removed = checker_change::removed_addresses(old.configuration(), new.configuration());
    let refuse = |owner: &ModuleName, package: &Package, remedy: &str| {
        let Some((checker, address)) =
            checker_change::of_address(package.configuration(), &removed)
        else {
            return Ok(());
        };
        let why = format!(
            "the checker {} of {owner} tests {address}, which {name} would no longer have; {remedy}",
            checker.resource
        );
        Err(Refusal::not_now(what, why).next(format!(
            "skcli module config {owner} --export DIRECTORY    # edit conf/userconfig.xml, then: skcli module config {owner} DIRECTORY"
        )))
    };
    refuse(
        name,
        new,
        "in the same change, give it the new address or remove it",
    )?;
    let mut others = Vec::from_iter(member.state().outlines());
    others.retain(|other| other.name != *name && !removed.is_empty());
    for other in others {
        let package = read_package(member, what, &other.package).await?;
        refuse(
            &other.name,
            &package,
            "first remove that checker, or add the new address beside the old one and let it test that",
        )?;
    }
    Ok(())
}

fn installing_anew(name: &ModuleName) -> String {
    format!(
        "skcli module stop {name} --all --wait 300 && skcli module uninstall {name} && skcli module install PACKAGE -m {name}"
    )
}

/// The versions that this server knows, newest first. The first one is in force.
async fn kept(
    member: &Member,
    what: &str,
    state: &ClusterState,
    record: &Outline,
) -> Result<Vec<Version>, Refusal> {
    let directory = member.paths.module(&record.name);
    let loaded = STATE
        .run(what, move || Ok(versions::load(&directory)))
        .await?;
    let mut versions = loaded.unwrap_or_else(|error| {
        tracing::warn!(module = %record.name, %error, "cannot read the list of earlier configurations");
        Vec::new()
    });
    // The list may lack the version in force: a server without a copy keeps no list, and one with a copy adds it a moment
    // later.
    if versions.last().map(|last| &last.package) != Some(&record.package.to_string()) {
        versions.push(Version::in_force(state, record));
    }
    versions::count(&mut versions);
    versions.reverse();
    Ok(versions)
}

fn package_of(
    what: &str,
    module: &ModuleName,
    versions: &[Version],
    version: u64,
) -> Result<PackageHash, Refusal> {
    let found = versions.iter().find(|each| each.entry == version);
    found.and_then(Version::hash).ok_or_else(|| {
        let why = if versions.iter().any(|each| each.number == version) {
            format!("version {version} of the configuration must be written as v{version}")
        } else {
            format!("this server does not know version {version} of the configuration")
        };
        Refusal::unknown(what, why).next(format!("skcli module config {module} --history"))
    })
}

/// The package with this hash, from this server or another member.
pub(crate) async fn read_package(
    member: &Arc<Member>,
    what: &str,
    hash: &PackageHash,
) -> Result<Package, Refusal> {
    let bytes = bytes_of(member, what, hash).await?;
    Package::read(&bytes).map_err(|error| Refusal::failed(what, chain(error)))
}

async fn bytes_of(member: &Arc<Member>, what: &str, hash: &PackageHash) -> Result<Bytes, Refusal> {
    let path = member.paths.package(hash);
    if let Some(bytes) = STATE.run(what, move || packages::read(&path)).await? {
        return Ok(bytes);
    }
    let bytes = packages::fetch(member, hash)
        .await
        .map_err(|error| Refusal::unavailable(what, chain(error)).next("skcli cluster status"))?;
    let path = member.paths.package(hash);
    STATE
        .run(what, move || {
            StateFile::new(&path).write(&bytes)?;
            Ok(bytes)
        })
        .await
}

/// Makes every server of the module that is up check the new addresses, and fetch the package when it is `given`. Returns the
/// names of the servers that are down, which fetch it later, and notices about addresses that are in use.
async fn prepare(
    member: &Arc<Member>,
    what: &str,
    state: &ClusterState,
    record: &Outline,
    new: &Package,
    given: Option<PackageHash>,
    missing: Missing,
) -> Result<(Vec<String>, BTreeSet<String>), Refusal> {
    let added = new.configuration().virtual_addresses.iter();
    let added = added.filter(|each| !record.addresses.contains(&each.addr));
    let mut needs = preflight::request_of(new.configuration());
    needs.directories.retain(|it| {
        state
            .modules
            .get(&record.name)
            .is_some_and(|mirror| !mirror.directories.contains(it))
    });
    needs.makes_directories = missing == Missing::Create;
    if needs.makes_directories && given.is_none() {
        needs.directories.clear();
    }
    let request = CheckModuleRequest {
        addresses: added
            .map(|each| CheckedAddress {
                ip: each.addr.to_string(),
                interface: each.interface.clone().unwrap_or_default(),
            })
            .collect(),
        package_hash: given.map_or_else(Bytes::new, |hash| hash.0.to_vec().into()),
        ..needs
    };
    let is_down = |server: &ServerId| state.members.get(server).is_some_and(|each| each.is_down);
    let (absent, present): (Vec<_>, Vec<_>) = record.hosts().partition(is_down);
    let mut notices = BTreeSet::new();
    for server in present {
        if server == member.id() {
            notices.extend(preflight::check_here(member, what, &request).await?);
            continue;
        }
        let reply = preflight::check_there(member, what, &request, server).await?;
        notices.extend(reply.notices);
    }
    let absent = absent.into_iter().map(|server| state.name_of(server));
    Ok((absent.collect(), notices))
}

/// Fetches the package that another server is about to put in force.
pub(crate) async fn fetch(member: &Arc<Member>, what: &str, hash: &[u8]) -> Result<(), Refusal> {
    if hash.is_empty() {
        return Ok(());
    }
    let hash = <[u8; 32]>::try_from(hash)
        .map_err(|_| Refusal::invalid(what, "the hash of a package has 32 bytes"))?;
    bytes_of(member, what, &PackageHash(hash)).await.map(drop)
}

/// Advises a restart when the application that runs was started with other variables or scripts. All other changes take effect
/// at once, or when a script runs next.
fn left_to_do(module: &ModuleName, old: &Package, new: &Package) -> Option<String> {
    let former = Launch::of(old).lacks(&Launch::of(new))?;
    Some(format!(
        "the running application was started with {former}; to restart it: skcli module restart {module}"
    ))
}

/// Says that a primary that runs keeps its `cache`.
pub(in crate::services::module) fn pending_cache(
    module: &ModuleName,
    old: &Package,
    new: &Package,
) -> Option<String> {
    let [old, new] = [old, new].map(|each| {
        let tuning = &each.configuration().rfs.tuning;
        let spares_machine_state =
            tuning.queues_changes && each.configuration().has_machine_state();
        (
            tuning.gathers_writes,
            tuning.queues_changes,
            spares_machine_state,
        )
    });
    (old != new).then(|| {
        format!("the primary keeps its former cache mode until the next promotion; to change it now: skcli module switchover {module}")
    })
}

/// The promises about writes that `new` gives up, beyond what the cluster state knows of.
fn risks_of_writes(module: &ModuleName, old: &Configuration, new: &Configuration) -> Vec<String> {
    let weaker = |of: &Configuration| {
        let (ack, tuning) = (of.rfs.ack, &of.rfs.tuning);
        [
            ack == module::AckMode::Semisync,
            tuning.queues_changes,
            tuning.gathers_writes,
        ]
    };
    let risks = [
        "may lose synced writes, and be inconsistent, if both servers lose power and the primary never returns",
        "loses the last changes that were not synced in a failover",
        "loses writes that were neither synced nor closed in a failover",
    ];
    let changes = weaker(old).into_iter().zip(weaker(new)).zip(risks);
    let taken = changes.filter(|((before, after), _)| *after && !before);
    taken.map(|(_, risk)| format!("{module} {risk}")).collect()
}

/// What the checkers of `new` mean for an application that runs.
fn risk_of_checkers(module: &ModuleName, old: &Package, new: &Package) -> Option<String> {
    let [before, after] = [old, new].map(|each| &each.configuration().watching.checkers);
    if Launch::of(old).keeps_checkers(&Launch::of(new), before, after) {
        return Some(format!(
            "{module} and its checkers and rules change only when it next starts; a failover can cause that at any time, whether its clients are ready or not"
        ));
    }
    // A checker of `protect` that has only followed the virtual IP finds the application wherever it listens.
    let has_followed = |checker: &&Checker| {
        matches!(checker.probe, Probe::Tcp { follows: true, .. })
            && before
                .iter()
                .any(|known| known.resource == checker.resource)
            && old.configuration().addresses() != new.configuration().addresses()
    };
    let changed = checker_change::changed(before, after).filter(|checker| !has_followed(checker));
    let names = changed.map(|checker| checker.resource.to_string());
    let names = names.collect::<Vec<_>>().join(", ");
    (!names.is_empty()).then(|| {
        format!("the running application must pass the new {names}, or a rule may restart or move {module}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::story::package;

    /// Goal: an operator is told to restart the application when that is needed, and only then.
    #[test]
    fn a_restart_is_asked_for_when_the_application_would_not_notice() {
        let before = package(&[], &[]);
        let left = |after: &Package| left_to_do(&"app".parse().unwrap(), &before, after);
        assert_eq!(left(&package(&[("60s", "90s")], &[])), None);
        assert_eq!(left(&package(&[], &[("bin/stop_prim", "softly")])), None);
        let told = left(&package(&[("5432", "5433")], &[])).unwrap();
        assert!(told.contains("variables") && told.ends_with("skcli module restart app"));
        let told = left(&package(&[], &[("bin/start_prim", "fast")])).unwrap();
        assert!(told.contains("scripts"), "{told}");
    }

    #[test]
    fn a_weaker_promise_is_a_risk_and_a_stronger_one_is_not() {
        let with = |words: &str| {
            let text = format!(
                r#"<safe><service mode="mirror"><rfs {words}><replicated dir="/srv/a"/></rfs></service></safe>"#
            );
            Configuration::parse(&text).unwrap().0
        };
        let (strong, weak) = (with(""), with(r#"async="semisync" cache="writebehind""#));
        let risks = |old, new| risks_of_writes(&"app".parse().unwrap(), old, new);
        let told = risks(&strong, &weak);
        assert!(
            told.len() == 2 && told[0].contains("both servers") && told[1].contains("not synced")
        );
        assert!(risks(&weak, &strong).is_empty() && risks(&weak, &weak).is_empty());
    }

    #[test]
    fn regression_another_port_is_a_risk() {
        let before = package(&[], &[]);
        let risk =
            |edit| risk_of_checkers(&"app".parse().unwrap(), &before, &package(&[edit], &[]));
        assert_eq!(risk(("60s", "90s")), None);
        let told = risk(("5432", "5433")).unwrap();
        assert!(told.contains("only when it next starts"), "{told}");
        let told = risk(("port=\"%PORT%", "port=\"5433")).unwrap();
        assert!(told.contains("must pass the new tcp.db"), "{told}");
    }
}
