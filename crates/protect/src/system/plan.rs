//! Finds out whether a server can become a system container, and what would change.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use module::shell_words;
use serde::{Deserialize, Serialize};

use super::conversion::{Conversion, STATE, Stage, units_with_processes};
use super::files::{Entry, Files, Mounts, Uses};
use super::firewall::Duty;
use super::network::{self, Lan};
use super::requirements::{self, CheckSystemHost};
use super::runtime;
use super::sessions::{is_scope_of_service, listens_for_others};
use super::subject::Subject;
use super::units::{Census, Place, is_common, is_tracked};
use super::{containers, dependents, firewall};
use crate::processes::{self, Process};
use crate::systemd::Unit;
use crate::{Error, Result, selinux, tree};

/// The files in `/dev` that a system, or a container in it, has too.
const DEVICES: &str =
    "console full fuse hugepages init kmsg mqueue net null ptmx pts random shm tty urandom zero";
/// Units that serve through the kernel, or need its control of loop devices and security profiles.
const OF_KERNEL: [(&str, &str); 6] = [
    ("nfs-server.", "the kernel's NFS server"),
    ("rtslib-fb-targetctl.", "the kernel's iSCSI target"),
    ("target.", "the kernel's iSCSI target"),
    ("libvirt-guests.", "the manager of virtual machines"),
    ("snap.", "a snap"),
    ("systemd-nspawn@", "a system container"),
];

/// What the operator leaves with the host.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Exceptions {
    /// Units, which do not start inside.
    pub units: Vec<String>,
    /// Files and directories, which the system does not get.
    pub paths: Vec<PathBuf>,
}

/// Examines this server, and changes nothing.
#[derive(Serialize, Deserialize)]
pub struct PlanSystem {
    /// The new module.
    pub module: String,
    /// The address of the system.
    pub address: Ipv4Addr,
    /// What stays with the host.
    pub exceptions: Exceptions,
    /// The name of this member.
    pub server: String,
    /// The addresses at which the cluster reaches this member.
    pub cluster_addresses: Vec<IpAddr>,
}

/// The result of [`PlanSystem`].
#[derive(Serialize, Deserialize)]
pub struct Layout {
    /// The name of its network interface.
    pub interface: String,
    /// The host's remaining address there, if it gives the system its own.
    pub host_address: Option<Ipv4Addr>,
    /// An `unprotect` has left the system running here, so nothing is converted.
    pub is_converted: bool,
    /// The services that move into the system.
    pub services: Vec<String>,
    /// The services that run both inside and on the host, apart from those of systemd.
    pub shared_services: Vec<String>,
    /// The services that run on the host alone.
    pub host_services: Vec<String>,
    /// The directories that are renamed, with their sizes in bytes.
    pub moves: Vec<(PathBuf, u64)>,
    /// What each host must have. It lists the replicated directories.
    pub needs: CheckSystemHost,
    /// What will be different inside.
    pub risks: Vec<String>,
}

/// This server as it is now.
pub(super) struct Server {
    pub(super) census: Census,
    pub(super) lan: Lan,
    pub(super) files: Files,
    /// What the firewall must also do inside.
    pub(super) firewall: BTreeSet<Duty>,
    /// What it may cease to do, because a unit stays with the host.
    optional_duties: BTreeSet<Duty>,
    entries: Vec<Entry>,
    mounts: Mounts,
}

impl PlanSystem {
    pub(crate) fn run(self, root: &Path) -> Result<Layout> {
        if root != Path::new("/") || !systemd::Systemd::of(root).is_booted() {
            return Err(Error::new(
                "this server was not booted with systemd, or the daemon runs with --root",
                "",
            ));
        }
        if selinux::is_enforcing() {
            return Err(Error::new(
                "SELinux is enforcing, and a mirror has one label for all its files",
                "skcli protect UNIT --address IP    # or make SELinux permissive on both servers",
            ));
        }
        let mut needs = CheckSystemHost::new(self.address, requirements::kernel_modules(root));
        needs.clone().run(root)?;
        let directory = module::System::directory_on(root, &self.module);
        if let Some(conversion) = Conversion::read(&directory)? {
            return self.plan_again(&conversion, needs);
        }
        requirements::require_program("rsync", "rsync")?;
        require_no_other_module(root)?;
        let server = Server::examine(&self.module, self.address, &self.exceptions)?;
        let (lan, files) = (&server.lan, &server.files);
        if lan.is_configured {
            let is_of_cluster = self.cluster_addresses.contains(&self.address.into());
            lan.require_movable(self.address, "system", &self.server, is_of_cluster)?;
        }
        for interface in network::interfaces_with(&self.cluster_addresses)? {
            require_no_tunnel(&server.census, &interface)?;
        }
        let size_of = |top: &PathBuf| {
            server
                .entries
                .iter()
                .find(|entry| entry.path == *top)
                .map_or(0, |entry| entry.bytes)
        };
        let (mut copied, moves) = (Vec::new(), BTreeSet::from_iter(&files.moves));
        for volume in &files.volumes {
            let own = server
                .entries
                .iter()
                .filter(|entry| files.volume_of(&entry.path) == volume);
            let not_moved = own.clone().filter(|entry| !moves.contains(&entry.path));
            copied.push((
                files.directory(volume),
                not_moved.map(|entry| entry.bytes).sum(),
            ));
            needs
                .room
                .push((files.directory(volume), own.map(|entry| entry.bytes).sum()));
        }
        requirements::require_room(&copied)?;
        let (occupied, _) = units_with_processes()?;
        let running = |place| {
            let services = server
                .census
                .at(place)
                .filter(|unit| unit.is_service() && is_notable(unit, &occupied));
            Vec::from_iter(services.map(|unit| unit.id().trim_end_matches(".service").to_owned()))
        };
        // Every user has sockets and timers that say nothing about this server.
        let mut dependents = dependents::moving(&server.census)?;
        dependents.retain(|name| {
            let subject = Subject::parse(name);
            subject.manager.engine.is_some() || subject.name.ends_with(".service")
        });
        Ok(Layout {
            interface: lan.interface.clone(),
            host_address: lan.host.filter(|_| lan.is_configured),
            is_converted: false,
            services: [running(Place::System), dependents].concat(),
            shared_services: running(Place::Both),
            host_services: running(Place::Host),
            moves: files
                .moves
                .iter()
                .map(|path| (path.clone(), size_of(path)))
                .collect(),
            risks: server.risks(self.address)?,
            needs,
        })
    }

    fn plan_again(&self, conversion: &Conversion, mut needs: CheckSystemHost) -> Result<Layout> {
        let files = &conversion.files;
        if conversion.stage != Stage::Proven || !runtime::is_released(&self.module)? {
            return Err(in_the_way(&files.directory("/".as_ref())));
        }
        let original = files.volumes.iter().map(|volume| files.directory(volume));
        let directories = match conversion.directories.is_empty() {
            true => original.collect(),
            false => conversion.directories.clone(),
        };
        needs.room = Vec::from_iter(directories.into_iter().map(|directory| (directory, 0)));
        let (address, routes) = (self.address, runtime::BOOT_SCRIPT);
        let former = runtime::address_of(&self.module).filter(|former| *former != address);
        let risk = former.map(|former| {
            format!("clients and settings that name {former} must name {address}, even if this command fails later; in another subnet, change the routes in {routes}")
        });
        Ok(Layout {
            interface: conversion.lan.interface.clone(),
            host_address: None,
            is_converted: true,
            services: Vec::new(),
            shared_services: Vec::new(),
            host_services: Vec::new(),
            moves: Vec::new(),
            risks: Vec::from_iter(risk),
            needs,
        })
    }
}

/// Whether the plan names a service. The units in `occupied` have processes. A script of System V may leave its daemon outside its unit.
fn is_notable(unit: &Unit, occupied: &BTreeSet<String>) -> bool {
    let is_script = unit.is_active() && unit.get("SourcePath").contains("/init.d/");
    (unit.get("SubState") == "running" || occupied.contains(unit.id()) || is_script)
        && is_tracked(unit)
        && !unit.stem().starts_with("dbus")
}

fn in_the_way(directory: &Path) -> Error {
    Error::new(
        format!(
            "{} has the system of an earlier module, which does not run here and may be stale",
            directory.display()
        ),
        "run the command on the server where that system runs, or repeat it with another --name",
    )
}

/// The files of another module would be missing in the system, and blocked units would start there.
fn require_no_other_module(root: &Path) -> Result<()> {
    let is_of_system = |unit: &String| super::is_unit(unit);
    let blocked = crate::guard::blocked(root);
    if let Some((module, _)) = blocked
        .iter()
        .find(|(_, units)| !units.iter().all(is_of_system))
    {
        return Err(match module.strip_prefix("former-") {
            Some(former) => Error::new(
                format!(
                    "the services of this server are blocked, because module {former} has taken their place"
                ),
                format!(
                    "if that system runs here, repeat the command with --name {former}; to use the stale services: skcli unprotect {module} --force"
                ),
            ),
            None => Error::new(
                format!("module {module} controls units of this server"),
                format!("skcli unprotect {module}"),
            ),
        });
    }
    let is_other = |mount: &&mountinfo::Mount| {
        mount.source == "sidekick" && module::System::mount_point(&mount.point).is_none()
    };
    match tree::mounts()?.iter().find(is_other) {
        Some(mount) => Err(Error::new(
            format!("another module replicates {}", mount.point.display()),
            "skcli module list    # unprotect or uninstall it first",
        )),
        None => Ok(()),
    }
}

/// Whether `process` stops with the conversion, and starts again inside.
pub(super) fn is_moving(process: &Process, census: &Census) -> bool {
    match census.find(&process.unit) {
        Some((_, place)) => *place == Place::System,
        None => {
            let groups = process.control_groups();
            let stays =
                |(_, place): &(Unit, Place)| *place == Place::Host && groups.contains("/docker-");
            process.unit.is_empty()
                && is_scope_of_service("/".as_ref(), process)
                && !census.find(containers::DOCKER).is_some_and(stays)
        }
    }
}

impl Server {
    /// Fails for whatever cannot run in a container.
    pub(super) fn examine(
        module: &str,
        address: Ipv4Addr,
        exceptions: &Exceptions,
    ) -> Result<Server> {
        let (census, lan) = (Census::take(&exceptions.units)?, Lan::of(address)?);
        let is_known = |name: &&String| {
            census
                .0
                .iter()
                .any(|(unit, _)| unit.id() == *name || unit.id().starts_with(&format!("{name}.")))
        };
        if let Some(name) = exceptions.units.iter().find(|name| !is_known(name)) {
            return Err(Error::new(
                format!("there is no unit {name:?}"),
                "systemctl list-units",
            ));
        }
        let is_missing = |path: &&PathBuf| path.symlink_metadata().is_err();
        if let Some(path) = exceptions.paths.iter().find(is_missing) {
            return Err(Error::new(
                format!("{} does not exist", path.display()),
                "correct the path of --local, and repeat the command",
            ));
        }
        for unit in census
            .at(Place::System)
            .chain(census.at(Place::Both))
            .filter(|unit| unit.is_active())
        {
            require_no_kernel_service(unit)?;
        }
        let mut uses = Uses::default();
        for process in processes::all() {
            let service = census
                .find(&process.unit)
                .filter(|(unit, _)| unit.get("Transient") != "yes");
            if is_moving(&process, &census) {
                require_no_device(&process)?;
                let written = process.written().into_iter();
                uses.data.extend(written.map(|(path, _)| path));
            } else if service.is_none() && process.id != 1 {
                require_no_port(&process)?;
                uses.in_place.extend(process.used());
            } else if !process.unit.starts_with("sidekick") {
                match service.is_none_or(|(unit, _)| is_common(unit)) {
                    true => uses.in_place.extend(process.used()),
                    false => uses.with_surroundings.extend(process.used()),
                }
                uses.logs.extend(process.logs());
            }
        }
        let mounts = Mounts::of(&tree::mounts()?);
        let local = [&exceptions.paths[..], &census.files_of_host()].concat();
        let (files, entries) = Files::measure(module, &local, &mounts, &uses)?;
        if files
            .volumes
            .first()
            .is_none_or(|first| first.parent().is_some())
        {
            return Err(Error::new(
                "the root directory cannot stay with the host",
                "repeat the command without --local /",
            ));
        }
        if let Some(directory) = files
            .volumes
            .iter()
            .map(|volume| files.directory(volume))
            .find(|directory| directory.join(STATE).exists())
        {
            return Err(in_the_way(&directory));
        }
        // A tunnel that stays with the host takes its NAT along.
        let is_required = |duty: &Duty| match duty {
            Duty::Filter => !census.lacks_firewall(),
            Duty::Nat => exceptions.units.is_empty(),
        };
        let (firewall, optional_duties) = firewall::duties()?.into_iter().partition(is_required);
        Ok(Server {
            census,
            lan,
            files,
            firewall,
            optional_duties,
            entries,
            mounts,
        })
    }

    fn risks(&self, address: Ipv4Addr) -> Result<Vec<String>> {
        let mut risks = Vec::new();
        if let Some(host) = self.lan.host.filter(|_| !self.lan.is_configured) {
            risks.push(format!(
                "clients and settings that name {host} still mean the host, and must name {address}"
            ));
        }
        if self
            .census
            .at(Place::Both)
            .any(|unit| unit.stem().starts_with("ssh") && unit.is_active())
        {
            risks.push("the host still accepts its present SSH logins, and files that they upload there do not reach the system".to_owned());
        }
        risks.extend(self.files.describe_long_stop(&self.entries));
        risks.extend(self.optional_duties.iter().map(Duty::describe_risk));
        let further = self.lan.further_addresses(address)?;
        if !further.is_empty() {
            risks.push(format!(
                "these addresses stay with the host, and no longer reach the services: {}",
                further.join(", ")
            ));
        }
        let servers = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let first = servers.lines().find_map(|line| {
            line.strip_prefix("nameserver")?
                .trim()
                .parse::<Ipv4Addr>()
                .ok()
        });
        if first.is_some_and(|first| {
            [Some(Ipv4Addr::LOCALHOST), Some(address), self.lan.host].contains(&Some(first))
        }) {
            risks.push("the host cannot reach its system, so it needs another name server in /etc/resolv.conf afterwards".to_owned());
        }
        let kept = Vec::from_iter(
            self.census
                .files_of_host()
                .iter()
                .map(|path| path.display().to_string()),
        );
        if !kept.is_empty() {
            risks.push(format!(
                "these stay with the units of the host, and the system does not get them: {}",
                kept.join(", ")
            ));
        }
        let is_physical = |name: &&String| {
            !["docker", "br-", "podman", "tun", "tap", "wg"]
                .iter()
                .any(|start| name.starts_with(start))
        };
        let others = Vec::from_iter(self.lan.others.iter().filter(is_physical).cloned());
        if !others.is_empty() {
            risks.push(format!(
                "the system has only the interface {}, and not {}",
                self.lan.interface,
                others.join(", ")
            ));
        }
        let foreign = Vec::from_iter(
            self.mounts
                .foreign
                .iter()
                .map(|point| point.display().to_string()),
        );
        if !foreign.is_empty() {
            risks.push(format!("these are not replicated, and the system mounts only the shares in its /etc/fstab: {}", foreign.join(", ")));
        }
        if self
            .census
            .at(Place::Host)
            .any(|unit| unit.stem() == "apparmor" && unit.is_active())
        {
            risks.push(
                "the system loads no AppArmor profiles, so its services may be less confined"
                    .to_owned(),
            );
        }
        risks.push("root in the system is as powerful as root on its host, and its kernel settings apply to each host that runs it".to_owned());
        Ok(risks)
    }
}

fn leave_out(unit: &str) -> String {
    format!(
        "repeat the command with {}, which leaves it unprotected on this host",
        shell_words(&["--without", unit])
    )
}

fn require_no_kernel_service(unit: &Unit) -> Result<()> {
    match OF_KERNEL
        .iter()
        .find(|(start, _)| unit.id().starts_with(start))
    {
        Some((_, what)) => Err(Error::new(
            format!("{} is {what}, which cannot run in a container", unit.id()),
            leave_out(unit.id()),
        )),
        None => Ok(()),
    }
}

/// The cluster could neither finish nor undo a conversion that has stopped the service of one of its interfaces.
fn require_no_tunnel(census: &Census, interface: &str) -> Result<()> {
    let holders = processes::all();
    let provides = |unit: &&Unit| {
        unit.id().ends_with(&format!("@{interface}.service"))
            || holders
                .iter()
                .any(|process| process.unit == unit.id() && process.has_tunnel(interface))
    };
    match census
        .at(Place::System)
        .filter(|unit| unit.is_active())
        .find(provides)
    {
        Some(unit) => Err(Error::new(
            format!(
                "{} provides {interface}, through which the cluster reaches this server",
                unit.id()
            ),
            leave_out(unit.id()),
        )),
        None => Ok(()),
    }
}

fn require_no_device(process: &Process) -> Result<()> {
    let is_missing = |path: &PathBuf| {
        let name = path
            .strip_prefix("/dev")
            .ok()
            .and_then(|rest| rest.iter().next()?.to_str()?.split(' ').next());
        name.is_some_and(|name| !DEVICES.split(' ').any(|known| known == name))
    };
    if let Some(device) = process.used().find(is_missing) {
        let why = format!(
            "{} uses the device {}, which the standby does not share",
            process.describe(),
            device.display()
        );
        let next = match process.unit.as_str() {
            "" if process.control_groups().contains("/docker-") => leave_out(containers::DOCKER),
            "" => "stop it, and repeat the command".to_owned(),
            unit => leave_out(unit),
        };
        return Err(Error::new(why, next));
    }
    Ok(())
}

/// A boot would not start it, so it would be missing inside.
fn require_no_port(process: &Process) -> Result<()> {
    let listeners = processes::listeners([process]);
    let port = listeners.first().map(|(bound, _)| bound.port());
    match port.filter(|_| !listens_for_others(process)) {
        Some(port) => Err(Error::new(
            format!(
                "{} listens on port {port}, but no service starts it",
                process.describe()
            ),
            "stop it, or run it as a service of systemd; then repeat the command",
        )),
        None => Ok(()),
    }
}
