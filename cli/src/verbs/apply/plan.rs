//! The steps from what is to what the file says. Pure: no call, no file, no clock.
//!
//! No step removes a member, a module or a file, but for the empty cluster that this very run has made. What the cluster has beyond the file becomes a note.
//! What the file asks for and no step brings about is pending. No step chooses a copy: the daemon does that.

use super::file::{Description, Lease, Tiebreaker};
use super::machine::with_port;
use super::wish::{Files, Wish};
use api::v1::{ClusterStateReply, ModuleState, ModuleStateReply, Quality, ServerModuleReply};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Each server leaves so much time to the one before it in the file, so that machines that start together make one cluster.
const HEAD_START: Duration = Duration::from_secs(3);

const RESTRICTED_TOKEN: &str = "skcli cluster token --witness";

pub(super) struct Goal {
    pub(super) description: Description,
    /// The modules that come from templates and packages.
    pub(super) wishes: Vec<Wish>,
    pub(super) secrets: super::access::Secrets,
    /// The name of this machine.
    pub(super) me: String,
    /// False: one new module, and no word about the rest of the cluster.
    pub(super) is_whole: bool,
}

impl Goal {
    pub(super) fn is_witness(&self) -> bool {
        self.is_whole && self.rank(&self.me).is_none()
    }

    /// The place of a server in the file.
    fn rank(&self, name: &str) -> Option<usize> {
        let mut servers = self.description.servers.iter();
        servers.position(|server| server.name == name)
    }
}

#[derive(Default)]
pub(super) struct Seen {
    /// `None`: this machine is in no cluster.
    pub(super) cluster: Option<ClusterStateReply>,
    /// The other machines of the file that are not in a cluster with this one.
    pub(super) absent: BTreeMap<String, Port>,
    /// Those of them that the secret lets in.
    pub(super) invited: BTreeSet<String>,
    /// How long `are_others_fresh` has been true.
    pub(super) fresh_for: Duration,
    /// The last step of this run has made the cluster.
    pub(super) has_just_founded: bool,
    pub(super) modules: BTreeMap<String, Installed>,
    /// Empty unless the file has users or channels.
    pub(super) access: super::access::Access,
    pub(super) enabled_units: BTreeSet<String>,
    pub(super) missing_directories: BTreeSet<PathBuf>,
    /// The modules that the daemon has refused to start in this run, each with its `Refuse`.
    pub(super) refused: BTreeMap<String, Step>,
}

impl Seen {
    /// True when every absent machine is up and in no cluster.
    pub(super) fn are_others_fresh(&self) -> bool {
        self.absent.values().all(|port| *port == Port::Closed)
    }

    /// False when the daemon can check `step` only after an earlier step was taken.
    pub(super) fn can_check(&self, goal: &Goal, step: &Step) -> bool {
        match step {
            Step::Install(module) | Step::Configure { module, .. }
                if self.inherits_address(goal, module) =>
            {
                false
            }
            Step::Invite(_) => self.cluster.is_some(),
            Step::SetTiebreaker | Step::Install(_) | Step::Protect(_) => self.has_all_servers(goal),
            Step::PutUser(name) => goal.description.users.iter().any(|it| {
                it.name == *name
                    && self.has_modules(&it.modules)
                    && (it.is_administrator()
                        || goal
                            .description
                            .users
                            .iter()
                            .all(|it| !it.is_administrator() || self.access.has_role(it)))
            }),
            Step::PutChannel(name) => goal
                .description
                .channels
                .iter()
                .any(|it| it.name == *name && self.has_modules(&it.modules)),
            Step::Start { module, .. } | Step::ScheduleBackup(module) => {
                self.modules.contains_key(module)
            }
            _ => true,
        }
    }

    /// True when `module` is to get an address that a module earlier in the file still has.
    fn inherits_address(&self, goal: &Goal, module: &str) -> bool {
        let Some(at) = goal.wishes.iter().position(|it| it.name == module) else {
            return false;
        };
        let earlier = goal.wishes[..at]
            .iter()
            .filter_map(|it| self.modules.get(&it.name));
        earlier
            .flat_map(|it| &it.ips)
            .any(|ip| goal.wishes[at].ips.contains(ip))
    }

    fn has_all_servers(&self, goal: &Goal) -> bool {
        self.cluster.is_some() && self.absent.keys().all(|name| goal.rank(name).is_none())
    }

    /// True when another machine may have made a cluster at the same time, and nobody can join the one made here yet.
    ///
    /// A founder listens before it looks again, and invites after that. So of two founders at least one sees the other.
    fn may_be_second_founder(&self) -> bool {
        let is_alone = |cluster: &ClusterStateReply| cluster.members.len() == 1;
        self.has_just_founded
            && !self.are_others_fresh()
            && self.cluster.as_ref().is_some_and(is_alone)
            && self.invited.is_empty()
            && self.modules.is_empty()
    }
}

/// What the cluster's port of another machine does.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Port {
    /// A member listens at this address.
    Open(String),
    Closed,
    Silent,
}

#[derive(Default)]
pub(super) struct Installed {
    pub(super) state: ModuleStateReply,
    /// Empty for a module that the file does not have.
    pub(super) files: Files,
    pub(super) configuration: Option<module::Configuration>,
    pub(super) drill: Option<String>,
    pub(super) backup: Option<super::file::site::Backup>,
    pub(super) package_hash: String,
    pub(super) ips: Vec<std::net::IpAddr>,
    /// The file would add or remove a replicated directory, which restarts the application.
    pub(super) has_other_directories: bool,
    /// The replicated directories that this machine lacks.
    pub(super) missing_directories: Vec<PathBuf>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Step {
    MakeDirectory(PathBuf),
    Disable {
        unit: String,
        stops: bool,
    },
    Found,
    /// Takes `Found` back.
    Dissolve,
    Join {
        server: String,
        address: String,
    },
    Invite(String),
    SetTiebreaker,
    Install(String),
    Configure {
        module: String,
        files: String,
    },
    Start {
        module: String,
        /// The units that all its servers stop and disable first.
        units: Vec<String>,
    },
    Protect(String),
    AddPaths(String),
    ScheduleDrill(String),
    ScheduleBackup(String),
    PutUser(String),
    PutChannel(String),
    /// For what.
    Wait(String),
    /// This machine is done until these have joined.
    LeaveTo(String),
    /// A person must decide.
    Refuse {
        why: String,
        next: String,
    },
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::MakeDirectory(path) => write!(f, "create the directory {}", path.display()),
            Step::Disable { unit, stops } => {
                let stop = if *stops { "stop and " } else { "" };
                write!(
                    f,
                    "{stop}disable the unit {unit}, because Sidekick starts the application"
                )
            }
            Step::Found => write!(
                f,
                "create the cluster, with this server as its first member"
            ),
            Step::Dissolve => write!(
                f,
                "discard the new cluster, because another machine may have created one at the same time"
            ),
            Step::Join { server, address } => write!(f, "join {server} at {address}"),
            Step::Invite(name) => write!(f, "let {name} join with the shared secret"),
            Step::SetTiebreaker => write!(f, "set the tie-breaker"),
            Step::Install(module) => write!(f, "install {module}"),
            Step::Configure { module, files } => write!(f, "change {files} of {module}"),
            Step::Start { module, units } if units.is_empty() => write!(f, "start {module}"),
            Step::Start { module, units } => write!(
                f,
                "start {module} in place of the units: {}",
                names(units.iter())
            ),
            Step::Protect(module) => write!(f, "protect {module}"),
            Step::AddPaths(module) => write!(f, "add paths to {module}"),
            Step::ScheduleDrill(module) => write!(f, "schedule the drill of {module}"),
            Step::ScheduleBackup(module) => write!(f, "schedule the backup of {module}"),
            Step::PutUser(name) => write!(f, "set the user {name}"),
            Step::PutChannel(name) => write!(f, "set the channel {name}"),
            Step::Wait(what) => write!(f, "wait for {what}"),
            Step::LeaveTo(names) => write!(f, "leave the rest to the last of: {names}"),
            Step::Refuse { why, .. } => write!(f, "stop: {why}"),
        }
    }
}

/// Only the first step is sure: those behind it are what `--dry-run` can foresee.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    pub(super) notes: Vec<String>,
    /// How the cluster differs from the file after the steps, each with what to do.
    pub(super) pending: Vec<String>,
}

pub(super) fn plan(goal: &Goal, seen: &Seen) -> Plan {
    let mut plan = Plan::default();
    if let Some(step) = seen.cluster.as_ref().and_then(|it| obstacle(goal, it)) {
        plan.steps.push(step);
        return plan;
    }
    if let Some(step) = super::access::missing_secret(goal, seen) {
        plan.steps.push(step);
        return plan;
    }
    if seen.may_be_second_founder() {
        plan.steps.push(Step::Dissolve);
        return plan;
    }
    // First, so that a machine that has joined is fit for whatever another one starts.
    plan.prepare(goal, seen);
    plan.gather(goal, seen);
    if goal.is_witness() {
        return plan;
    }
    if goal.is_whole {
        plan.break_ties(goal, seen);
        plan.note_the_rest(goal, seen);
    }
    for wish in &goal.wishes {
        match seen.modules.get(&wish.name) {
            Some(installed) => plan.run(goal, wish, installed, seen.refused.get(&wish.name)),
            None => {
                plan.steps.push(Step::Install(wish.name.clone()));
                plan.steps
                    .extend(wish.starts.then(|| start(wish, goal.is_whole)));
            }
        }
    }
    plan.protect_all(goal, seen);
    plan.grant_access(goal, seen);
    // A module that is slow to start, or that needs a person, holds up no other one.
    if seen.has_all_servers(goal) {
        plan.steps.sort_by_key(|step| match step {
            // These may stop an application, so they follow every other change that can fail.
            Step::Disable { .. } | Step::Start { .. } | Step::Protect(_) => 1,
            // These may name a module that is about to be protected.
            Step::ScheduleBackup(_) | Step::PutUser(_) | Step::PutChannel(_) => 2,
            Step::Refuse { .. } => 3,
            Step::Wait(_) => 4,
            _ => 0,
        });
    }
    plan
}

/// Why nothing may be done in the cluster that this machine is in.
fn obstacle(goal: &Goal, cluster: &ClusterStateReply) -> Option<Step> {
    let (wanted, me) = (&goal.description.cluster, &goal.me);
    let mut members = cluster.members.iter();
    let name = members
        .find(|member| member.id == cluster.answered_by)
        .map(|member| &member.name);
    if cluster.cluster != *wanted || name.is_some_and(|name| name != me) {
        let name = name.map_or("a member", String::as_str);
        return Some(Step::Refuse {
            why: format!(
                "this machine is {name} of cluster {}, but the file describes it as {me} of {wanted}",
                cluster.cluster
            ),
            next: "skcli export".to_owned(),
        });
    }
    let is_current = name.is_some() && cluster.has_quorum;
    (!is_current).then(|| Step::Wait("quorum".to_owned()))
}

fn runs_on(state: &ModuleStateReply, server: &str) -> bool {
    let serving = [ModuleState::Prim, ModuleState::Alone, ModuleState::Up];
    let mut servers = state.servers.iter();
    state.primary == server
        || servers.any(|it| it.server == server && serving.contains(&it.state()))
}

pub(super) fn is_ready(server: &ServerModuleReply) -> bool {
    let idle = [ModuleState::Stop, ModuleState::Wait, ModuleState::Unknown];
    server.quality() == Quality::Ready && !idle.contains(&server.state())
}

/// True for a mirror of which no copy has ever been the reference.
pub(super) fn has_never_run(state: &ModuleStateReply) -> bool {
    state.mode == "mirror" && state.primary.is_empty() && state.in_sync.is_empty()
}

pub(super) fn is_stopped(server: &ServerModuleReply) -> bool {
    server.wanted == "stopped"
}

fn start(wish: &Wish, replaces_units: bool) -> Step {
    Step::Start {
        module: wish.name.clone(),
        units: if replaces_units {
            wish.units.clone()
        } else {
            Vec::new()
        },
    }
}

fn names<'a>(names: impl Iterator<Item = &'a String>) -> String {
    names.map(String::as_str).collect::<Vec<_>>().join(", ")
}

impl Plan {
    /// The last lines of a run.
    pub(super) fn remarks(&self) -> impl Iterator<Item = String> {
        let pending = self.pending.iter().map(|it| format!("pending: {it}"));
        self.notes.iter().cloned().chain(pending)
    }

    fn prepare(&mut self, goal: &Goal, seen: &Seen) {
        for wish in goal
            .wishes
            .iter()
            .filter(|it| it.servers.contains(&goal.me))
        {
            let missing = wish.directories.iter();
            let missing = missing.filter(|path| seen.missing_directories.contains(*path));
            self.steps.extend(missing.cloned().map(Step::MakeDirectory));
            let Some(installed) = seen.modules.get(&wish.name) else {
                continue;
            };
            let state = &installed.state;
            // A replaced server is filled from the other one. An empty directory does not help a server whose copy counts.
            if !state.in_sync.is_empty() && !state.in_sync.contains(&goal.me) {
                let missing = installed.missing_directories.iter().cloned();
                self.steps.extend(missing.map(Step::MakeDirectory));
            }
            // The units of a stopped module are left to its start.
            if wish.starts && state.servers.iter().all(is_stopped) {
                continue;
            }
            for unit in wish
                .units
                .iter()
                .filter(|it| seen.enabled_units.contains(*it))
            {
                self.steps.push(Step::Disable {
                    unit: unit.clone(),
                    // The module may have started this unit.
                    stops: !runs_on(state, &goal.me),
                });
            }
        }
    }

    /// Brings this machine into the cluster, and opens it to the others.
    fn gather(&mut self, goal: &Goal, seen: &Seen) {
        let listening = seen.absent.iter().find_map(|(name, port)| match port {
            Port::Open(address) if goal.rank(name).is_some() => Some((name, address)),
            Port::Open(_) | Port::Closed | Port::Silent => None,
        });
        match (&seen.cluster, listening, goal.rank(&goal.me)) {
            (None, ..) if goal.description.is_restricted(&goal.me) => {
                return self.steps.push(Step::Refuse {
                    why: "a restricted witness joins with a token, and must not get the shared secret; to trust this one as a server, write `restricted: false`".to_owned(),
                    next: format!("{RESTRICTED_TOKEN}    # on a server"),
                });
            }
            (None, Some((server, address)), _) => {
                return self.steps.push(Step::Join {
                    server: server.clone(),
                    address: address.clone(),
                });
            }
            (None, None, None) => {
                return self.steps.push(Step::Wait("a server to create the cluster".to_owned()));
            }
            (None, None, Some(rank)) => self.found(rank, seen),
            (Some(_), Some((name, _)), _) => self.steps.push(Step::Wait(format!(
                "{name}, which is in another cluster; if that one has no module, run `skcli cluster leave --alone` there"
            ))),
            (Some(_), None, _) => {}
        }
        if goal.is_witness() {
            return;
        }
        let uninvited = seen
            .absent
            .keys()
            .filter(|it| !seen.invited.contains(*it) && !goal.description.is_restricted(it));
        self.steps.extend(uninvited.cloned().map(Step::Invite));
        // No module needs the witness, and it cannot do the rest.
        let (servers, witness): (Vec<&String>, Vec<&String>) = seen
            .absent
            .keys()
            .partition(|name| goal.rank(name).is_some());
        if !servers.is_empty() {
            self.steps.push(Step::LeaveTo(names(
                seen.absent
                    .keys()
                    .filter(|it| !goal.description.is_restricted(it)),
            )));
        } else if let Some(name) = witness.first() {
            self.pending
                .push(match goal.description.is_restricted(name) {
                    true => format!("{name} has not joined; next: {RESTRICTED_TOKEN}"),
                    false => format!("{name} has not joined; next: the same command on {name}"),
                });
        }
    }

    /// A machine that does not answer may be a member of the living cluster, from which this one was wiped.
    fn found(&mut self, rank: usize, seen: &Seen) {
        let turn = HEAD_START * u32::try_from(rank).unwrap_or(u32::MAX);
        if !seen.are_others_fresh() {
            let unsure = seen
                .absent
                .iter()
                .filter(|(_, port)| **port != Port::Closed);
            self.steps.push(Step::Wait(format!(
                "{} to show that no cluster exists yet: each machine must be up, its name must resolve here, and the cluster's port must be open in its firewall",
                names(unsure.map(|(name, _)| name))
            )));
        } else if seen.fresh_for < turn {
            let what = "the servers before this one in the file, which may be creating the cluster";
            self.steps.push(Step::Wait(what.to_owned()));
        }
        self.steps.push(Step::Found);
    }

    fn break_ties(&mut self, goal: &Goal, seen: &Seen) {
        let cluster = seen.cluster.as_ref();
        let set = cluster.and_then(|it| it.tiebreaker_settings.as_ref());
        let note = match (&goal.description.tiebreaker, set.map(Tiebreaker::of)) {
            (Some(wanted), Some(set)) if wanted.is_met_by(&set) => return,
            (Some(_), _) => return self.steps.push(Step::SetTiebreaker),
            (None, Some(_)) => "note: the file has no tie-breaker, so the current one is kept",
            (None, None) if goal.description.machines().count() == 2 => {
                "note: without a tie-breaker or a witness, nothing survives the loss of the server that created the cluster"
            }
            (None, None) => return,
        };
        self.notes.push(note.to_owned());
    }

    fn note_the_rest(&mut self, goal: &Goal, seen: &Seen) {
        let lease_ms = seen.cluster.as_ref().map_or(0, |it| it.lease_ms);
        let lease = Lease::of(lease_ms).unwrap_or(Lease::Default);
        if lease_ms > 0 && goal.description.lease.is_some_and(|it| it != lease) {
            self.pending.push(format!("the lease stays {lease_ms} ms, because a change restarts the daemons; correct the file, or see: skcli cluster lease --help"));
        }
        for member in seen.cluster.iter().flat_map(|cluster| &cluster.members) {
            let name = &member.name;
            let Some(machine) = goal.description.machines().find(|it| it.name == *name) else {
                self.notes.push(format!(
                    "note: the member {name} is not in the file, but is kept"
                ));
                continue;
            };
            if machine.restricted == Some(true) && !member.is_restricted {
                self.pending.push(format!("{name} is not restricted; next: `skcli cluster leave` and `rm -r /var/lib/sidekick/left` there, then: {RESTRICTED_TOKEN}"));
            }
            let is_new = |address: &&String| {
                let address = with_port(address).parse::<SocketAddr>();
                address.is_ok_and(|it| member.lans.iter().all(|lan| lan.address != it.to_string()))
            };
            if let Some(address) = machine.addresses().iter().find(is_new) {
                self.pending.push(format!(
                    "the cluster does not know {name} at {address}; to move it: skcli cluster set {name} --address ..."
                ));
            }
        }
        for name in seen.modules.keys() {
            if goal.description.modules.iter().all(|it| it.name != *name) {
                self.notes.push(format!(
                    "note: the module {name} is not in the file, but is kept"
                ));
            }
        }
    }

    /// Configures and starts a module that is installed.
    fn run(&mut self, goal: &Goal, wish: &Wish, installed: &Installed, refused: Option<&Step>) {
        let (module, state) = (&wish.name, &installed.state);
        let paths: BTreeSet<&String> = wish.files.keys().chain(installed.files.keys()).collect();
        let differs = |path: &&String| wish.files.get(*path) != installed.files.get(*path);
        let files = names(paths.into_iter().filter(differs));
        let is_configured = files.is_empty();
        if !is_configured && !goal.is_whole {
            return self.steps.push(Step::Refuse {
                why: format!("another module with the name {module} is installed"),
                next: format!("skcli module config {module}"),
            });
        }
        let [had_libvirt, has_libvirt] = [&installed.files, &wish.files].map(|files| {
            files
                .get("bin/common")
                .is_some_and(|text| String::from_utf8_lossy(text).contains("uses_libvirt"))
        });
        let drops_libvirt = had_libvirt && !has_libvirt;
        if installed.has_other_directories {
            self.pending.push(format!("{module} keeps its configuration, because the file has different replicated directories; correct the file, or: skcli module config {module} PACKAGE"));
        } else if !is_configured
            && drops_libvirt
            && state.servers.iter().all(|host| host.server != goal.me)
        {
            self.pending.push(format!("{module} keeps its scripts, because only its servers can see whether its guest needs them; next: the same command on one of those"));
        } else if !is_configured {
            let module = module.clone();
            self.steps.push(Step::Configure { module, files });
        }
        let hosts: BTreeSet<&String> = state.servers.iter().map(|it| &it.server).collect();
        if hosts != wish.servers.iter().collect::<BTreeSet<_>>() {
            self.pending.push(format!(
                "{module} stays on {}, but the file says {}: skcli module place --help",
                names(hosts.into_iter()),
                wish.servers.join(", ")
            ));
        }
        let is_current = self.compare_running(module, installed);
        if !wish.starts {
            return;
        }
        if state.has_maintenance {
            return self.pending.push(format!(
                "{module} is not started or awaited during maintenance; see: skcli status"
            ));
        }
        if state.servers.iter().any(is_stopped) {
            let replaces_units = goal.is_whole && state.servers.iter().all(is_stopped);
            return self.steps.push(
                refused
                    .cloned()
                    .unwrap_or_else(|| start(wish, replaces_units)),
            );
        }
        if wish.is_mirror && has_never_run(state) {
            return self.steps.push(Step::Refuse {
                why: format!("no copy of {module} is known to be the newest"),
                next: choose_copy(module),
            });
        }
        match state.servers.iter().find(|server| !is_ready(server)) {
            Some(server) => self.steps.push(Step::Wait(format!(
                "{module} on {} ({}); see: skcli module log {module}",
                server.server, server.detail
            ))),
            None if is_current && is_configured => self.notes.push(how_to_connect(wish, state)),
            None => {}
        }
    }

    /// True when the application runs with the installed configuration.
    fn compare_running(&mut self, module: &str, installed: &Installed) -> bool {
        let servers = &installed.state.servers;
        for server in servers.iter().filter(|it| is_ready(it)) {
            let name = &server.server;
            if !server.package_hash.is_empty() && server.package_hash != installed.package_hash {
                self.steps.push(Step::Wait(format!(
                    "{name} to load the new configuration of {module}"
                )));
            }
            if server.needs_restart {
                self.pending.push(format!("{module} still runs with its previous settings on {name}; next, there: skcli module restart {module}"));
            }
            if server.needs_switchover {
                self.pending.push(format!("{module} still has its previous cache mode on {name}; next: skcli module switchover {module}"));
            }
        }
        !servers.iter().any(|it| it.needs_restart)
    }
}

pub(super) fn choose_copy(module: &str) -> String {
    format!(
        "skcli module promote {module}    # on the server with the good files; then repeat the command"
    )
}

fn how_to_connect(wish: &Wish, state: &ModuleStateReply) -> String {
    let hosts = BTreeSet::from_iter(state.servers.iter().map(|it| it.server.as_str()));
    let mut line = format!(
        "{} runs on {}",
        wish.name,
        Vec::from_iter(hosts).join(" and ")
    );
    if !wish.addresses.is_empty() {
        line += &format!("; connect to {}", wish.addresses.join(" or "));
    }
    if let Some(password) = &wish.password {
        line += &format!("; the password is in {} on the primary", password.display());
    }
    line
}

#[cfg(test)]
mod tests;
