//! What checkers need from this daemon: programs of the package, other modules, and the owners of addresses.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use checkers::Started;
use consensus::state::{Member, ModuleName, Outline, Presence, ServerId};
use fs_mirror::stream::stats::ReplicationStats;
use module::{Configuration, ProbeProtocol};
use parking_lot::Mutex;
use protect::listeners::Listeners;

use super::remote::AskServer;
use crate::agent::app::scripts::environment_of;
use crate::core::mirror::right::Right;
use crate::member;
use crate::shell::cgroup::{Cgroup, CgroupError};
use crate::shell::open_files::{about, age_of};
use crate::shell::scripts::{ScriptEnvironment, ScriptOutcome, Scripts};

/// The cgroup of all checkers, beside those of the modules. The name of a module never begins with this character.
const CHECKERS: &str = "_checkers";
/// How long the processes of a program that was ended may take to go.
const KILL_DEADLINE: Duration = Duration::from_secs(10);
/// A custom checker runs for ever.
const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The runs of all programs so far. The programs of a former configuration still end while those of the new one start, so two runs must
/// never share a cgroup.
static RUNS: AtomicU64 = AtomicU64::new(0);

/// The programs of one module.
pub(crate) struct ModulePrograms {
    retries: bool,
    member: Arc<member::Member>,
    module: ModuleName,
    environment: ScriptEnvironment,
    log_bytes_max: u64,
    cgroup: Cgroup,
    /// The last run of each checker, by its arguments, which name its resource.
    runs: Mutex<BTreeMap<String, Cgroup>>,
    /// Machines that have an address of this module, although it should be here alone.
    owners: Mutex<BTreeMap<IpAddr, String>>,
    /// False while this server may serve without a majority.
    needs_lease: AtomicBool,
    /// The number of frames that the secondary has acknowledged.
    acknowledged: AtomicU64,
    /// That number has not grown since the agent's previous turn, although frames are in flight.
    waits_for_secondary: AtomicBool,
    listeners: Arc<Mutex<Listeners>>,
}

impl ModulePrograms {
    pub(super) fn new(
        member: &Arc<member::Member>,
        module: &ModuleName,
        configuration: &Configuration,
        unpacked: &Path,
    ) -> Result<ModulePrograms, CgroupError> {
        let (environment, log_bytes_max) = environment_of(member, module, configuration, unpacked);
        let cgroup = Cgroup::of_root(member.paths.root())?.child(CHECKERS)?;
        Ok(ModulePrograms {
            retries: configuration.service.retries,
            member: Arc::clone(member),
            module: module.clone(),
            environment,
            log_bytes_max,
            cgroup: cgroup.child(module.as_ref())?,
            runs: Mutex::default(),
            owners: Mutex::default(),
            needs_lease: AtomicBool::new(true),
            acknowledged: AtomicU64::new(0),
            waits_for_secondary: AtomicBool::new(false),
            listeners: Arc::new(Mutex::new(Listeners::of(
                member.paths.root(),
                configuration,
            ))),
        })
    }

    pub(super) fn module(&self) -> String {
        self.module.to_string()
    }

    /// Tells the modules that depend on this one that its application has started, or stopped.
    pub(super) fn note_serving(&self, is_serving: bool) {
        self.member
            .start_times
            .set(self.module(), is_serving.then(member::unix_ms));
    }

    /// When the application of another module started at `place`, or on this server; `None`: it does not run there, or nobody says.
    pub(super) async fn start_of(
        &self,
        module: &str,
        place: Option<&str>,
        ask: Option<&AskServer>,
    ) -> Option<u64> {
        let Some(place) = place else {
            return self.member.start_times.of(module);
        };
        let (state, me) = (self.member.state(), self.member.id());
        let record = state.modules.get(&module.parse::<ModuleName>().ok()?)?;
        let leader = state.members.get(&record.primary?);
        let leader = leader
            .filter(|leader| is_place(place, &record.outline(), leader, me))?
            .id;
        if leader == me {
            return self.member.start_times.of(module);
        }
        ask?(Arc::clone(&self.member), record.name.clone(), leader)
            .await?
            .started_unix_ms
    }

    /// Notes the right of this server to serve.
    pub(super) fn note_right(&self, right: Right) {
        self.needs_lease
            .store(right != Right::Forever, Ordering::Relaxed);
    }

    pub(super) fn note_replication(&self, directories: &[ReplicationStats]) {
        let in_flight: u64 = directories
            .iter()
            .map(|it| it.frames_in_flight as u64)
            .sum();
        let shipped: u64 = directories.iter().map(|it| it.frames_shipped).sum();
        let acknowledged = shipped.saturating_sub(in_flight);
        let is_unchanged = self.acknowledged.swap(acknowledged, Ordering::Relaxed) == acknowledged;
        self.waits_for_secondary
            .store(in_flight > 0 && is_unchanged, Ordering::Relaxed);
    }

    /// Notes which addresses another machine has, too.
    pub(super) fn note_owners(&self, owners: BTreeMap<IpAddr, String>) {
        *self.owners.lock() = owners;
    }
}

/// A cgroup below `module` that no other run of this daemon has had.
fn cgroup_of_run(module: &Cgroup) -> Result<Cgroup, CgroupError> {
    let number = RUNS.fetch_add(1, Ordering::Relaxed);
    module.child(&format!("{}-{number}", std::process::id()))
}

/// True when `place` means the server `leader` of the module `record`: `addr` of a checker may be a name, an address of the server, or a
/// virtual address of the module, which is wherever it leads.
fn is_place(place: &str, record: &Outline, leader: &Member, me: ServerId) -> bool {
    if let Ok(address) = place.parse::<IpAddr>() {
        return record.addresses.contains(&address)
            || leader.addresses.iter().any(|each| each.ip() == address)
            || address.is_loopback() && leader.id == me;
    }
    // As `cluster import` turns names of SafeKit into names of members.
    let name = place.to_ascii_lowercase().replace(['_', '.'], "-");
    leader.name.as_str() == name || name == "localhost" && leader.id == me
}

/// Ends a program with everything that it has started.
struct Run(Cgroup);

impl Drop for Run {
    fn drop(&mut self) {
        let cgroup = self.0.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = cgroup.kill_blocking(KILL_DEADLINE) {
                let error = format!("{:#}", anyhow::Error::new(error));
                tracing::warn!(error, cgroup = %cgroup.path().display(), "processes of a custom checker do not exit, perhaps because a disk hangs; reboot this server to clear them");
            }
        });
    }
}

#[async_trait]
impl checkers::Programs for ModulePrograms {
    async fn run(&self, program: &str, arguments: &[&str]) -> Result<String, String> {
        let said = |error: anyhow::Error| format!("{error:#}");
        let cgroup = cgroup_of_run(&self.cgroup).map_err(|e| said(e.into()))?;
        let _run = Run(cgroup.clone());
        self.runs.lock().insert(arguments.join(" "), cgroup.clone());
        let scripts = Scripts::new(cgroup, self.environment.clone(), self.log_bytes_max);
        let run = scripts.run(program, arguments, FOR_EVER).await;
        match run.map_err(|error| said(error.into()))?.outcome {
            ScriptOutcome::Exited { status } if status.success() => Ok(status.to_string()),
            ScriptOutcome::Exited { status } => Err(format!("{program} exited with {status}")),
            ScriptOutcome::TimedOut => Err(format!("{program} did not finish")),
            ScriptOutcome::Missing => Err(format!("the package has no bin/{program}")),
        }
    }

    fn started_by(&self, _program: &str, arguments: &[&str]) -> Vec<Started> {
        let run = self.runs.lock().get(&arguments.join(" ")).cloned();
        let members = run.and_then(|run| run.members().ok()).unwrap_or_default();
        let describe = |process: i32| {
            let process = process.cast_unsigned();
            let name = about(process, "comm")?.trim().to_owned();
            Some(Started {
                name,
                age: age_of(process)?,
            })
        };
        let mut all: Vec<Started> = members.into_iter().filter_map(describe).collect();
        // The oldest one is the program.
        all.sort_by_key(|each| each.age);
        all.pop();
        all
    }

    async fn is_module_up(&self, module: &str, server: Option<&str>) -> Result<bool, String> {
        let state = self.member.state();
        let record = module.parse().ok().and_then(|name| state.outline(&name));
        let record = record.ok_or_else(|| format!("the cluster has no module {module}"))?;
        let (farm, me) = (state.farm(&record.name), self.member.id());
        if farm.is_some() && server.is_none() {
            // A light module runs without a majority too, so the record may not know of it.
            return Ok(self.member.start_times.of(module).is_some());
        }
        let active = record.active.iter().filter_map(|id| state.members.get(id));
        let mut serving = active.filter(|each| {
            !each.is_down && farm.is_none_or(|farm| farm.presence_of(each.id) == Presence::Taking)
        });
        Ok(serving
            .any(|each| server.map_or(each.id == me, |place| is_place(place, &record, each, me))))
    }

    fn knows_module_at(&self, module: &str, server: &str) -> bool {
        let (state, me) = (self.member.state(), self.member.id());
        let record = module.parse().ok().and_then(|name| state.outline(&name));
        record.is_some_and(|record| {
            state
                .members
                .values()
                .any(|each| is_place(server, &record, each, me))
        })
    }

    async fn listeners(
        &self,
        protocol: Option<ProbeProtocol>,
        port: u16,
    ) -> Result<Vec<SocketAddr>, String> {
        let listeners = Arc::clone(&self.listeners);
        let search = tokio::task::spawn_blocking(move || listeners.lock().find(protocol, port));
        let found = search.await.map_err(|error| error.to_string())?;
        found.map_err(|error| {
            format!(
                "port {port} is closed, and the ports of the application are unknown: {}",
                error.why
            )
        })
    }

    fn may_serve(&self) -> bool {
        !self.needs_lease.load(Ordering::Relaxed) || self.member.lease_remaining().is_some()
    }

    fn is_cut_off(&self, interface: &str) -> bool {
        self.member.probes.is_cut_off(interface)
    }

    fn retries(&self) -> bool {
        self.retries
    }

    fn waits_for_secondary(&self) -> bool {
        self.waits_for_secondary.load(Ordering::Relaxed)
    }

    fn other_owner(&self, address: IpAddr) -> Option<String> {
        self.owners.lock().get(&address).cloned()
    }
}

#[cfg(test)]
mod tests {
    use consensus::state::{Incarnation, MemberKind};

    use super::*;

    /// Goal: `addr` of a module checker means the server that a person means by it.
    #[test]
    fn regression_a_module_is_found_at_an_address() {
        let mut record = crate::services::story::record(7, Some(ServerId(1)), &[ServerId(1)]);
        record.addresses = vec!["10.0.0.100".parse().unwrap()];
        let leader = Member {
            id: ServerId(1),
            name: "db-one".parse().unwrap(),
            kind: MemberKind::Server,
            addresses: vec![
                "10.0.0.2:9453".parse().unwrap(),
                "10.1.0.2:9453".parse().unwrap(),
            ],
            certificate: [0; 32],
            incarnation: Incarnation(1),
            is_down: false,
        };
        let table = [
            ("db-one", true),
            ("DB_One", true),
            ("db-two", false),
            ("10.0.0.2", true),
            ("10.1.0.2", true),
            ("10.0.0.3", false),
            ("10.0.0.100", true),
            ("127.0.0.1", true),
        ];
        for (place, expected) in table {
            let found = is_place(place, &record.outline(), &leader, ServerId(1));
            assert_eq!(found, expected, "{place}");
        }
        assert!(!is_place(
            "127.0.0.1",
            &record.outline(),
            &leader,
            ServerId(2)
        ));
    }

    /// Goal: the end of a former custom checker does not kill the new one. Method: the cgroups of two runs of one module, as two
    /// configurations make them.
    #[test]
    #[ignore = "needs cgroups"]
    fn regression_runs_of_two_configurations_share_no_cgroup() {
        let folder = tempfile::tempdir().unwrap();
        let root = needs::made(Cgroup::of_root(folder.path()), "cgroups");
        let runs = [(); 2].map(|()| {
            let module = root.child("shop").unwrap();
            cgroup_of_run(&module).unwrap()
        });
        assert_ne!(runs[0].path(), runs[1].path());
        root.kill_blocking(KILL_DEADLINE).unwrap();
    }
}
