//! The plan of `skcli protect`. Everything that can be refused is refused here, before the first change.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::plan::{Line, Plan};
use api::v1::{InstallRequest, ProtectRequest};
use consensus::state::{MemberKind, ServerId};
use module::{Configuration, Package};
use protect::application::{Application, Reach};
use protect::compose::Stack;
use protect::compose::standby::{PrepareStandby, Prepared};
use protect::discovery::{Discover, ListUnits};
use protect::inventory::Inspect;
use protect::logins::Occasion;
use protect::standby::{CheckStandby, OwnData};
use watcher::{Activity, Query};

use super::abridged;
use super::adjustment::{Adjustment, Numbers, renamings, renumbering, restarts, step};
use super::{coverage, joined, logins};
use crate::core::replication::amounts::size;
use crate::member::Member;
use crate::services::module::setup::preflight;
use crate::services::observer::readiness::matching;
use crate::services::rpc::refusal::{Refusal, chain};
use crate::services::rpc::task;

const PACKAGES_SHOWN_MAX: usize = 6;
pub(super) const WHAT: &str = "nothing was changed";

pub(super) struct Proposal {
    pub(super) application: Application,
    pub(super) adjustment: Adjustment,
    pub(super) standby_data: Vec<OwnData>,
    pub(super) installation: InstallRequest,
    /// Its containers, and what the standby has of them.
    pub(super) containers: Option<(Stack, Prepared)>,
    /// Only for a dry run: what a failover would lose, and the logins that follow.
    comparison: Vec<Line>,
    address: Option<IpAddr>,
}

impl Proposal {
    pub(super) async fn create(
        member: &Arc<Member>,
        request: &ProtectRequest,
        address: Option<IpAddr>,
    ) -> Result<Proposal, Refusal> {
        let servers @ [_, standby] = [member.id(), choose_standby(member, &request.standby)?];
        let mut application = discover(member, discovery_of(request)?).await?;
        if let [voter] = Vec::from_iter(member.state().voters())[..] {
            application.risks.push(format!("the cluster has no tie-breaker, so it cannot fail over if {} is lost; see: skcli cluster tiebreaker status", member.name_of(voter)));
        }
        application.matching.follows = true;
        let (bytes, package) = pack(&application, address)?;
        require_free(member, &package).await?;
        let containers = match Stack::of(&request.module, package.configuration()) {
            Some(stack) => Some(check_engine(member, standby, stack, &application, request).await?),
            None => None,
        };
        let wanted = Inspect {
            matching: matching::of(package.configuration()).unwrap_or_default(),
            owners: application.owners.clone(),
            links: application.links.clone(),
            module: request.module.clone(),
            units: application.guarded.clone(),
            directories: application
                .replicated
                .keys()
                .map(|it| to_create(it, package.configuration()))
                .chain(application.local_directories.clone())
                .collect(),
            ..Inspect::default()
        };
        let adjustment = Adjustment::plan(
            member,
            WHAT,
            servers,
            wanted,
            Numbers::Aligned(&application.other_accounts),
        )
        .await?;
        adjustment.require_software(WHAT)?;
        let standby_data =
            task::run(member, standby, WHAT, CheckStandby(application.clone())).await?;
        if let Some(used) = standby_data
            .iter()
            .find(|it| it.is_in_use && !request.replace_standby)
        {
            let name = &adjustment.target.name;
            let why = format!(
                "the application seems to be in use on {name} too; it would be stopped there, and its data in {} replaced",
                used.path.display()
            );
            return Err(Refusal::not_now(WHAT, why).next(format!("run the command on {name} to protect that data, or repeat it with --replace-standby")));
        }
        let mut comparison = Vec::new();
        if request.dry_run {
            comparison = coverage::plan_lines(
                coverage::unprotected(member, servers, package.configuration()).await,
            );
        }
        if request.dry_run && application.matching.has_logins {
            let people = logins::plan(member, servers, Occasion::Start).await?;
            comparison.extend(
                logins::steps(&people, &adjustment.target.name)
                    .into_iter()
                    .map(Line::step),
            );
            application
                .risks
                .extend(logins::risk(&people, &adjustment.target.name));
        }
        let installation = InstallRequest {
            module: request.module.clone(),
            package: bytes.into(),
            servers: servers.map(|it| member.name_of(it)).into(),
            makes_directories: true,
            dry_run: false,
            author: request.author.clone(),
        };
        Ok(Proposal {
            comparison,
            containers,
            application,
            adjustment,
            standby_data,
            installation,
            address,
        })
    }

    pub(super) fn plan(&self) -> Plan {
        let (module, here, there) = (
            &self.installation.module,
            &self.adjustment.source.name,
            &self.adjustment.target.name,
        );
        let mut lines = Plan::from_iter(findings(&self.application, self.address, module));
        lines.extend(self.comparison.clone());
        lines.extend(self.standby_steps().into_iter().map(Line::step));
        lines.extend(
            self.adjustment
                .accounts
                .on_primary
                .iter()
                .map(|(step, why)| {
                    Line::step(format!("{}, because {why}", renumbering(step, here)))
                }),
        );
        lines.extend(
            restarts(
                self.adjustment.accounts.on_primary.iter().map(|it| &it.0),
                here,
            )
            .map(Line::step),
        );
        lines.push(Line::step(format!(
            "on {here}, the application restarts as module {module}, with its data in place"
        )));
        if !self.application.sizes.is_empty() {
            lines.push(Line::step(format!(
                "{} are copied to {there} while it runs",
                size(self.application.sizes.values().sum())
            )));
        }
        lines.push(Line::risk("clients are disconnected during the restart"));
        if !self.adjustment.accounts.on_primary.is_empty() {
            lines.push(Line::risk(format!("the application is also stopped while all disks of {here} are searched for the files of those accounts")));
        }
        lines.extend(self.risks());
        lines
    }

    /// Identifies what an operator approves: the units, the replicated directories, and the services that are stopped.
    ///
    /// The compared files may grow, because any client or the plan's own probe can make the application read another. The standby saves its own.
    pub(super) fn digest(&self) -> String {
        let (found, accounts) = (&self.application, &self.adjustment.accounts);
        let stopped = (
            accounts.on_primary.len(),
            restarts(accounts.on_standby.iter().flatten(), ""),
        );
        let approved = (&found.units, found.replicated.keys(), stopped);
        blake3::hash(format!("{approved:?}").as_bytes()).to_string()
    }

    pub(super) fn standby_steps(&self) -> Vec<String> {
        let name = &self.adjustment.target.name;
        let renamed = renamings(name, &self.standby_data);
        let mounted = self.standby_data.iter().filter(|it| it.saved_as.is_none());
        let saved = step(
            name,
            mounted.map(|it| it.path.display().to_string()),
            &format!("saved (skcli module diverged {})", self.installation.module),
        );
        let mut steps = Vec::new();
        if !self.application.units.is_empty() {
            steps.push(format!(
                "on {name}, the units are stopped, and run only while it is the primary"
            ));
        }
        if let Some((
            _,
            Prepared {
                missing,
                containers,
            },
        )) = &self.containers
        {
            steps.extend(step(
                name,
                containers.iter().map(|it| format!("container {it}")),
                "replaced at the first failover",
            ));
            let images = missing
                .iter()
                .map(|it| format!("image {} ({})", it.name, size(it.bytes)));
            steps.extend(step(
                name,
                images,
                &format!("copied from {}", self.adjustment.source.name),
            ));
        }
        steps
            .into_iter()
            .chain(renamed)
            .chain(saved)
            .chain(self.adjustment.steps())
            .collect()
    }

    /// What stays true once the application is protected.
    pub(super) fn risks(&self) -> Vec<Line> {
        let Adjustment { source, target, .. } = &self.adjustment;
        let mut lines = Vec::from_iter(self.application.risks.iter().map(Line::risk));
        for (port, reach) in self.application.ports(self.address) {
            match reach {
                Reach::Everywhere => {}
                Reach::Loopback(_) => lines.push(Line::notice(format!("port {port} is open only on localhost, so other machines cannot connect to it"))),
                Reach::Only(ip) => lines.push(Line::risk(format!(
                    "port {port} is open only at {ip}; if the configuration names that address, the virtual IP does not serve it, and the application may not start on {}: make it listen on all addresses", target.name
                ))),
            }
        }
        for (package, ours) in &source.has.software.versions {
            if let Some(theirs) = target
                .has
                .software
                .versions
                .get(package)
                .filter(|it| *it != ours)
            {
                lines.push(Line::risk(format!("{} has {package} {theirs}, which may not read the data of {ours}; install the same version", target.name)));
            }
        }
        lines
    }
}

/// The directory that the standby creates, with its owner's account, for a `replicated` one. Those of containers have no such account.
pub(super) fn to_create(replicated: &Path, configuration: &Configuration) -> PathBuf {
    replicated
        .parent()
        .filter(|_| configuration.compose.is_some())
        .unwrap_or(replicated)
        .to_owned()
}

async fn check_engine(
    member: &Arc<Member>,
    standby: ServerId,
    stack: Stack,
    application: &Application,
    request: &ProtectRequest,
) -> Result<(Stack, Prepared), Refusal> {
    let name = member.name_of(standby);
    let check = PrepareStandby {
        stack: stack.clone(),
        needs: application.needs.clone(),
        is_dry_run: true,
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
    Ok((stack, found))
}

pub(super) fn findings(found: &Application, address: Option<IpAddr>, module: &str) -> Vec<String> {
    let kind = if found.is_farm {
        "content"
    } else {
        "replicated"
    };
    let mut lines = Vec::from_iter(
        (!found.units.is_empty())
            .then(|| format!("units, in start order: {}", joined(&found.units))),
    );
    lines.extend(found.compose.iter().map(|it| {
        format!(
            "containers, in {}: {}",
            it.engine.name(),
            joined(&found.needs.names)
        )
    }));
    lines.extend(
        found
            .replicated
            .iter()
            .map(|(path, why)| format!("{kind}: {} ({why})", path.display())),
    );
    for (label, places) in [("compared", &found.compared), ("local", &found.local)] {
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        for (path, why) in places {
            by_reason.entry(why).or_default().push(path.display());
        }
        lines.extend(
            by_reason
                .iter()
                .map(|(why, paths)| format!("{label}: {} ({why})", joined(paths))),
        );
    }
    lines.extend(found.matching.required.iter().map(|it| {
        format!(
            "local: {} (a program that is too large to compare; update it on both servers)",
            it.display()
        )
    }));
    let open = found
        .ports(address)
        .into_iter()
        .filter(|it| it.1 == Reach::Everywhere)
        .map(|it| it.0);
    let probes = found
        .probes(address)
        .into_iter()
        .map(|(protocol, at)| format!("{protocol} at {at}"));
    let lists = [
        ("accounts", joined(&found.matching.accounts)),
        (
            "packages",
            abridged(&found.matching.packages, PACKAGES_SHOWN_MAX),
        ),
        ("virtual IP", joined(address)),
        ("ports", joined(open)),
        ("probes", joined(probes)),
    ];
    lines.extend(
        lists
            .iter()
            .filter(|it| !it.1.is_empty())
            .map(|(label, list)| format!("{label}: {list}")),
    );
    lines.extend(found.host_name.iter().map(|(name, why)| format!("host name: {name} on both servers ({why}); run its tools with: skcli module exec {module} -- COMMAND")));
    lines.extend(found.matching.has_logins.then(|| "logins: those of Unix users follow, and work for all services of the standby; to prevent that, add --logins off".to_owned()));
    lines.extend(
        found
            .is_write_behind
            .then(|| "cache: writebehind (the database syncs each commit)".to_owned()),
    );
    lines
}

pub(super) fn pack(
    application: &Application,
    address: Option<IpAddr>,
) -> Result<(Vec<u8>, Package), Refusal> {
    let text = application.configuration(address);
    let invalid = |error| {
        Refusal::invalid(
            WHAT,
            format!("this application does not fit a module: {}", chain(error)),
        )
        .next("skcli protect --help")
    };
    let bytes =
        Package::pack_files(&[(module::CONFIGURATION, text.as_bytes())].into()).map_err(invalid)?;
    let package = Package::read(&bytes).map_err(invalid)?;
    Ok((bytes, package))
}

/// Puts `digest` into the request, unless that has approved another plan.
pub(super) fn require_approved(
    request: &mut ProtectRequest,
    digest: String,
) -> Result<(), Refusal> {
    let approved = std::mem::replace(&mut request.plan_digest, digest);
    if approved.is_empty() || approved == request.plan_digest {
        return Ok(());
    }
    Err(
        Refusal::not_now(WHAT, "the servers have changed since the plan was shown")
            .next("repeat the command; name a directory that is missing from the plan with --dir"),
    )
}

pub(super) async fn discover(
    member: &Member,
    mut request: Discover,
) -> Result<Application, Refusal> {
    let owners = task::run(member, member.id(), WHAT, ListUnits(request.clone())).await?;
    let activity = crate::shell::open_files::watcher::activity(Query {
        owners,
        ..Query::default()
    })
    .await;
    let activity = activity.unwrap_or_else(|error| Activity {
        unwatched: Some(format!("the watcher does not respond: {error}")),
        ..Activity::default()
    });
    (request.written, request.opened) = (&activity.written | &activity.fresh, activity.opened);
    let mut application = task::run(member, member.id(), WHAT, request).await?;
    application.risks.extend(activity.unwatched.map(|why| {
        format!("files that the application writes elsewhere may go unnoticed, because {why}")
    }));
    Ok(application)
}

/// The paths of `--dir`, `--file` and `--local`.
pub(super) fn absolute(lists: [&Vec<String>; 3]) -> Result<[Vec<PathBuf>; 3], Refusal> {
    if let Some(path) = lists.into_iter().flatten().find(|it| !it.starts_with('/')) {
        return Err(
            Refusal::invalid(WHAT, format!("{path:?} is not an absolute path"))
                .next("repeat the command with the full path"),
        );
    }
    Ok(lists.map(|it| it.iter().map(PathBuf::from).collect()))
}

pub(super) fn discovery_of(request: &ProtectRequest) -> Result<Discover, Refusal> {
    let lists = [&request.directories, &request.files, &request.local];
    if request.no_data && !request.directories.is_empty() {
        return Err(Refusal::invalid(WHAT, "--no-data contradicts --dir")
            .next("repeat the command with one of them"));
    }
    if request.no_data && !request.compose.is_empty() {
        return Err(Refusal::invalid(WHAT, "--no-data contradicts --compose")
            .next("repeat the command with --local for each volume that a failover may lose"));
    }
    let is_for_mirror = request.no_data
        || !request.compose.is_empty()
        || request.replace_standby
        || !request.standby.is_empty()
        || request.logins.or(request.host_name).is_some();
    if request.farm && is_for_mirror || !request.farm && !request.servers.is_empty() {
        return Err(
            Refusal::invalid(WHAT, "the options of a farm and of a mirror are mixed")
                .next("skcli protect --help"),
        );
    }
    let [directories, files, local] = absolute(lists)?;
    Ok(Discover {
        units: request.units.clone(),
        projects: request.compose.iter().cloned().collect(),
        module: request.module.clone(),
        without: request.without.clone(),
        directories,
        files,
        local,
        has_no_data: request.no_data,
        is_farm: request.farm,
        has_logins: if request.farm {
            Some(false)
        } else {
            request.logins
        },
        keeps_host_name: request.host_name,
        ..Discover::default()
    })
}

pub(super) fn choose_standby(member: &Member, name: &str) -> Result<ServerId, Refusal> {
    let state = member.state();
    let others = Vec::from_iter(
        state
            .members
            .values()
            .filter(|it| it.kind == MemberKind::Server && it.id != member.id()),
    );
    match Vec::from_iter(
        others
            .iter()
            .filter(|it| name.is_empty() || it.name.as_str() == name),
    )[..]
    {
        _ if member.identity.kind != MemberKind::Server => {
            Err(Refusal::not_now(WHAT, "a witness runs no application")
                .next("run the command on the server of the application"))
        }
        _ if others.is_empty() => {
            Err(Refusal::not_now(WHAT, "the cluster has no second server")
                .next("skcli cluster token"))
        }
        [standby] if standby.is_down => {
            Err(Refusal::not_now(WHAT, format!("{} is down", standby.name))
                .next("skcli cluster status"))
        }
        [standby] => Ok(standby.id),
        _ => Err(Refusal::invalid(
            WHAT,
            format!(
                "the standby must be one of: {}",
                joined(others.iter().map(|it| &it.name))
            ),
        )
        .next("repeat the command with --standby SERVER")),
    }
}

/// An installation only warns of an address that is in use.
pub(super) async fn require_free(member: &Arc<Member>, package: &Package) -> Result<(), Refusal> {
    let mut needs = preflight::request_of(package.configuration());
    needs.directories.clear();
    for address in package.configuration().addresses() {
        if host_net::own_addresses()
            .unwrap_or_default()
            .contains(&address)
            || !preflight::check_here(member, WHAT, &needs)
                .await?
                .is_empty()
        {
            return Err(
                Refusal::not_now(WHAT, format!("the address {address} is in use"))
                    .next("repeat the command with a free address of this network; in a cloud, with --address none"),
            );
        }
    }
    Ok(())
}
