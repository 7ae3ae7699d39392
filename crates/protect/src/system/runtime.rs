//! Runs a system with systemd-nspawn, and enters it. Its unit and scripts need no program of Sidekick, so it outlasts its module.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use module::shell_words;
use program::Program;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde::{Deserialize, Serialize};

use super::network::Lan;
use super::requirements::{SETTINGS_BYTES_MAX, wanted_modules};
use super::{FILES, PREFIX, System, unit_of};
use crate::error::{Context as _, Error, Result};
use crate::systemd::{Systemd, Unit};
use crate::tree;

/// Inside the system, where its administrator can edit it.
pub(super) const BOOT_SCRIPT: &str = "/etc/sidekick-boot";
const NAMESPACES: &str = "/run/netns";
/// A boot that takes longer continues while the module counts as started.
const BOOT_WAIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A query of a systemd that hangs fails by itself after 25 s. This deadline tells that apart from other errors.
const QUERY_DEADLINE: Duration = Duration::from_secs(20);
/// Marks what `skcli module exec` has started, also after `su` has changed its environment and its control group. Every child inherits
/// this setting, which exceeds the default by one nanosecond.
pub(super) const TIMER_SLACK_OF_EXEC_NS: u32 = 50_001;
/// The number of this server's own systemd.
const HOST: &str = "1";

/// Writes the unit and the start script for this host.
#[derive(Serialize, Deserialize)]
pub struct InstallSystem(pub System);

/// Waits for a while until the system has booted.
#[derive(Serialize, Deserialize)]
pub struct AwaitBoot(pub System);

/// Fails if one of these directories of the host would hide files of the system, once it appears there at the same path.
#[derive(Serialize, Deserialize)]
pub struct CheckAddedDirectories(pub System, pub Vec<PathBuf>);

/// What the unit of a system is doing.
#[derive(Debug, PartialEq)]
pub(super) enum Life {
    /// With a text that is different for each boot.
    Running(String),
    /// It is starting, stopping or rebooting.
    Changing,
    PoweredOff,
    Dead,
}

impl InstallSystem {
    pub(crate) fn run(self, _: &Path) -> Result<()> {
        self.0.install()
    }
}

impl AwaitBoot {
    pub(crate) fn run(self, _: &Path) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < BOOT_WAIT
            && matches!(self.0.life()?, Life::Running(_) | Life::Changing)
        {
            if self
                .0
                .state()
                .is_ok_and(|state| ["running", "degraded", "maintenance"].contains(&state.as_str()))
            {
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

impl CheckAddedDirectories {
    pub(crate) fn run(self, _: &Path) -> Result<()> {
        let CheckAddedDirectories(system, added) = self;
        let volumes = system.directories.iter().filter_map(|directory| {
            Some((
                module::System::mount_point(directory)?,
                directory.join(FILES),
            ))
        });
        let volumes = BTreeMap::from_iter(volumes);
        for directory in &added {
            let path = module::System::mount_point(directory).unwrap_or(directory);
            let mut around = volumes.iter().rev();
            let inside =
                around.find_map(|(point, files)| Some(files.join(path.strip_prefix(point).ok()?)));
            if inside.is_some_and(|inside| !tree::children(&inside).is_empty()) {
                let path = path.display().to_string();
                return Err(Error::new(
                    format!(
                        "the system has its own files in {path}, which are replicated already, and which the host's directory would hide"
                    ),
                    system.command(&["mv".to_owned(), path.clone(), format!("{path}.former")])
                        + "    # only to replace them",
                ));
            }
        }
        Ok(())
    }
}

/// Whether the system of `module` starts at each boot of this server, without Sidekick.
pub(super) fn is_released(module: &str) -> Result<bool> {
    Ok(Systemd::of("/".as_ref())
        .show(&[unit_of(module)])?
        .iter()
        .any(Unit::is_enabled))
}

/// The former module whose system has `address` on this server without Sidekick. No probe from this server would find it.
///
/// # Errors
/// systemd does not respond.
pub fn released_with(address: IpAddr) -> Result<Option<String>> {
    for script in tree::children(&start_script_of("")) {
        let module = tree::name(&script);
        if address_of(module) == Some(address) && is_released(module)? {
            return Ok(Some(module.to_owned()));
        }
    }
    Ok(None)
}

/// The address with which this server starts the system of `module`.
pub(super) fn address_of(module: &str) -> Option<IpAddr> {
    let script = tree::read_settings(&start_script_of(module), SETTINGS_BYTES_MAX);
    let mut lines = script.lines();
    lines.find_map(|line| line.strip_prefix("address=")?.parse().ok())
}

fn start_script_of(module: &str) -> PathBuf {
    Path::new("/etc").join(module::System::PARENT).join(module)
}

/// The program that removes the network of a stopped system from this host, if that has ever run it.
pub fn disconnection(module: &str) -> Option<Program> {
    let is_connected = Path::new(NAMESPACES)
        .join(format!("{PREFIX}{module}"))
        .exists();
    is_connected.then(|| {
        Program::new("sh", &[])
            .arg(start_script_of(module))
            .arg("stop")
    })
}

/// The modules whose systems have a network on this host.
pub fn connected_modules() -> Vec<String> {
    let namespaces = tree::children(NAMESPACES.as_ref());
    let modules = namespaces
        .iter()
        .filter_map(|path| tree::name(path).strip_prefix(PREFIX));
    modules.map(str::to_owned).collect()
}

/// Moves the calling thread into the network of the system of `module`.
pub fn join_network(module: &str) -> Result<()> {
    let path = Path::new(NAMESPACES).join(format!("{PREFIX}{module}"));
    let namespace = File::open(&path).at("open", &path)?;
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
        .at("enter", &path)
}

/// A running system, by the number that its systemd has on this host.
pub(super) struct Inside(String);

/// The control group that the system of `module` sees as its root.
fn root_group(module: &str) -> PathBuf {
    format!("/sys/fs/cgroup/system.slice/{}/payload", unit_of(module)).into()
}

/// A file of the control group in which the systemd of `module` runs. Empty if it does not.
fn of_systemd(module: &str, file: &str) -> String {
    fs::read_to_string(root_group(module).join("init.scope").join(file)).unwrap_or_default()
}

/// The processor time that the systemd of `module` has used, in microseconds.
pub(super) fn work_of_systemd(module: &str) -> Option<u64> {
    let figures = of_systemd(module, "cpu.stat");
    let mut lines = figures.lines();
    lines.find_map(|line| line.strip_prefix("usage_usec ")?.parse().ok())
}

impl Inside {
    pub(super) fn of(module: &str) -> Result<Inside> {
        let processes = of_systemd(module, "cgroup.procs");
        // A child of systemd is there too until it has entered its unit. It has the same namespaces.
        let first = processes.lines().next().map(|id| Inside(id.to_owned()));
        first.ok_or_else(|| {
            Error::new(
                "the system does not run on this server",
                format!("skcli module status {module}"),
            )
        })
    }

    /// This server, before it is converted.
    pub(super) fn host() -> Inside {
        Inside(HOST.to_owned())
    }

    /// Its root directory, with all its mounts.
    pub(super) fn root(&self) -> PathBuf {
        format!("/proc/{}/root", self.0).into()
    }

    /// As [`Inside::enter`], for a query.
    pub(super) fn query(&self) -> Program {
        self.limit(self.enter())
    }

    /// In a system, the deadline of a query reveals a hang. The host is asked only once, and may be slow.
    pub(super) fn limit(&self, query: Program) -> Program {
        match self.0 == HOST {
            true => query,
            false => query.within(QUERY_DEADLINE),
        }
    }

    /// A program that runs its further arguments there.
    pub(super) fn enter(&self) -> Program {
        self.nsenter("--cgroup")
    }

    /// As [`Inside::enter`], and in the control `group` there if that exists.
    pub(super) fn enter_group(&self, group: &str) -> Program {
        // The kernel refuses a move from a group that the namespace of the caller does not show, so that namespace comes last.
        let join = r#"echo $$ 2>/dev/null >"/sys/fs/cgroup/$0/cgroup.procs"; exec nsenter --target 1 --cgroup -- "$@""#;
        self.nsenter("--cgroup=/proc/self/ns/cgroup")
            .args(["/bin/sh", "-c", join, group])
    }

    fn nsenter(&self, group_option: &str) -> Program {
        // A shutdown stops all processes for a moment. An nsenter that forks would stop itself too, and its child would block the reboot.
        let options = ["--all", group_option, "--no-fork", "--target", &self.0];
        let nsenter =
            Program::new("nsenter", &options).args(["/bin/sh", "-c", r#""$@"; exit"#, "sh"]);
        let path = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
        nsenter.with(|command| command.env("HOME", "/root").env("PATH", path))
    }
}

/// A program that runs its further arguments as a part of the system of `module`, so that they are watched and frozen with it.
pub fn enter(module: &str) -> Result<Program> {
    let (inside, group) = (Inside::of(module)?, "sidekick-exec");
    let path = root_group(module).join(group);
    fs::create_dir_all(&path).at("create", &path)?;
    let mark = r#"echo $0 2>/dev/null >/proc/self/timerslack_ns; exec "$@""#;
    let slack = TIMER_SLACK_OF_EXEC_NS.to_string();
    Ok(inside
        .enter_group(group)
        .args(["/bin/sh", "-c", mark, &slack]))
}

/// The first process of a system. `routes` are arguments of `ip`.
pub(super) fn boot_script(
    routes: &[Vec<String>],
    binds: &[(PathBuf, PathBuf, bool)],
    masked: &BTreeSet<&str>,
) -> String {
    let binds = String::from_iter(binds.iter().map(|(source, point, is_writable)| {
        let options = if *is_writable {
            "bind,X-mount.mkdir"
        } else {
            "bind,ro,X-mount.mkdir"
        };
        format!(
            "mount -o {options} {}\n",
            shell_words(&[source, point].map(|path| path.to_string_lossy()))
        )
    }));
    let routes = String::from_iter(
        routes
            .iter()
            .map(|route| format!("ip {}\n", shell_words(route))),
    );
    let masked = Vec::from_iter(masked.iter().map(|unit| shell_words(&[unit]))).join(" \\\n    ");
    format!(
        r#"# The first process of this system, which runs as a container. Edit it as you like; changes apply from the next reboot.
PATH=/usr/sbin:/usr/bin:/sbin:/bin

# The host has configured the address. No network manager runs here.
{routes}
# The server had these mounts outside /etc/fstab.
{binds}
# Settings such as vm.* apply to the host.
[ "$1" != writable ] || mount -o remount,bind,rw /proc/sys

# These units belong to the host.
mkdir -p /run/systemd/system.control
for unit in \
    {masked}
do
    ln -s /dev/null "/run/systemd/system.control/$unit"
done

exec /lib/systemd/systemd
"#
    )
}

impl System {
    pub(super) fn life(&self) -> Result<Life> {
        let unit = Systemd::of("/".as_ref())
            .show(&[self.unit()])?
            .pop()
            .unwrap_or_default();
        Ok(match unit.state() {
            "active" => Life::Running(unit.get("InvocationID").to_owned()),
            "inactive" if unit.number("Job") == 0 => Life::PoweredOff,
            "failed" => Life::Dead,
            _ => Life::Changing,
        })
    }

    /// The `SystemState` of its systemd.
    pub(super) fn state(&self) -> Result<String> {
        let query =
            enter(&self.module)?.args(["systemctl", "show", "--property=SystemState", "--value"]);
        Ok(query.within(BOOT_WAIT).run()?.trim().to_owned())
    }

    fn unit_file(&self) -> PathBuf {
        Path::new("/etc/systemd/system").join(self.unit())
    }

    pub(super) fn install(&self) -> Result<()> {
        let script = self.start_script(
            &Lan::of(self.settings.address)?,
            &wanted_modules(&self.root()),
        );
        for (path, text) in [
            (start_script_of(&self.module), script),
            (self.unit_file(), self.unit_text()),
        ] {
            // A full or read-only /etc must not prevent a failover while nothing has changed.
            if fs::read_to_string(&path).ok().as_ref() != Some(&text) {
                tree::replace(&path, text.as_bytes())?;
                Systemd::of("/".as_ref()).reload()?;
            }
        }
        Ok(())
    }

    pub(super) fn uninstall(&self) -> Result<()> {
        disconnection(&self.module).map(Program::run).transpose()?;
        tree::remove(&self.unit_file())?;
        tree::remove(&start_script_of(&self.module))?;
        Systemd::of("/".as_ref()).reload()
    }

    /// Makes it start at boot, or stops it and ends that.
    pub(super) fn set_released(&self, is_released: bool) -> Result<()> {
        let verb: &[&str] = if is_released {
            &["enable"]
        } else {
            &["disable", "--now"]
        };
        Program::new("systemctl", verb)
            .arg(self.unit())
            .within(Duration::MAX)
            .run()?;
        rustix::fs::syncfs(File::open("/etc").at("open", "/etc")?).at("sync", "/etc")
    }

    /// systemd-nspawn exits with 133 when its system reboots. `KillSignal` reaches only a system that has not begun to boot, or does not stop.
    fn unit_text(&self) -> String {
        let (module, script) = (&self.module, start_script_of(&self.module));
        let script = script.display();
        format!(
            "[Unit]
Description=System container {module}
Wants=network-online.target
After=network-online.target remote-fs.target
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart=/bin/sh {script} start
ExecStop=/bin/sh {script} shut_down
ExecStopPost=/bin/sh {script} stop
SyslogIdentifier={module}
SuccessExitStatus=133
RestartForceExitStatus=133
KillSignal=SIGKILL
TimeoutStopSec=280
Delegate=yes
TasksMax=infinity

[Install]
WantedBy=multi-user.target
"
        )
    }

    fn start_script(&self, lan: &Lan, kernel_modules: &BTreeSet<String>) -> String {
        let (module, address) = (&self.module, self.settings.address);
        let word = address.to_bits();
        let variables = [
            ("lan", lan.interface.clone()),
            ("interface", self.settings.interface.clone()),
            ("address", address.to_string()),
            ("address_word", format!("{word:#x}")),
            ("prefix_length", lan.prefix_length.to_string()),
            (
                "broadcast",
                Ipv4Addr::from_bits(word | u32::MAX >> lan.prefix_length).to_string(),
            ),
            ("link", format!("sk{word:08x}")),
            // Two for each address of a subnet, between those of farms and those that tc chooses by itself.
            ("priority", (0x2000 + 2 * (word & 0x3fff)).to_string()),
            ("space", format!("{PREFIX}{module}")),
            (
                "permit",
                crate::guard::Guard::new("/".as_ref(), module)
                    .permit()
                    .display()
                    .to_string(),
            ),
            (
                "modules",
                Vec::from_iter(kernel_modules.iter().cloned()).join(" "),
            ),
        ];
        let variables = String::from_iter(
            variables.map(|(name, value)| format!("{name}={}\n", shell_words(&[value]))),
        );
        let escaped = |path: &Path| {
            path.to_string_lossy()
                .replace('\\', r"\\")
                .replace(':', r"\:")
        };
        let mut options = vec![
            format!("--machine={PREFIX}{word:08x}"),
            format!("--directory={}", self.root().display()),
        ];
        for directory in self
            .directories
            .iter()
            .filter(|directory| **directory != self.settings.directory)
        {
            // A directory that was added later has the same path inside.
            let (source, target) = match module::System::mount_point(directory) {
                Some(point) => (directory.join(FILES), point),
                None => (directory.clone(), directory.as_path()),
            };
            options.push(format!("--bind={}:{}", escaped(&source), escaped(target)));
        }
        let options = shell_words(&options);
        let launch =
            format!("launch() {{ exec \"$@\" {options} /bin/sh {BOOT_SCRIPT} \"$kernel\"; }}\n");
        format!(
            "# Sidekick writes this file before each start. After `skcli unprotect`, you can edit it.\n{variables}{launch}\n{}",
            include_str!("start.sh")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regression_an_added_directory_hides_no_files() {
        let disk = tempfile::tempdir().unwrap();
        let directory = module::System::directory_on(disk.path(), "a");
        for name in ["reports/2026", "empty"] {
            fs::create_dir_all(directory.join(FILES).join(name)).unwrap();
        }
        let system = System {
            module: "a".to_owned(),
            settings: module::System {
                interface: "eth0".to_owned(),
                address: Ipv4Addr::new(10, 0, 1, 100),
                directory: "/sidekick-systems/a".into(),
            },
            directories: vec!["/sidekick-systems/a".into(), directory],
        };
        for (name, is_accepted) in [("reports", false), ("empty", true), ("new", true)] {
            let check = CheckAddedDirectories(system.clone(), vec![disk.path().join(name)]);
            assert_eq!(check.run("/".as_ref()).is_ok(), is_accepted, "{name}");
        }
    }

    #[test]
    fn a_mount_point_stays_text_in_the_start_script() {
        let directories = [
            "/sidekick-systems/a",
            "/srv/it's $(a):b/sidekick-systems/a",
            "/mnt/later",
        ]
        .map(PathBuf::from);
        let system = System {
            module: "a".to_owned(),
            settings: module::System {
                interface: "eth0".to_owned(),
                address: Ipv4Addr::new(10, 0, 1, 100),
                directory: directories[0].clone(),
            },
            directories: directories.into(),
        };
        let lan = r#"{"interface":"ens3","prefix_length":22,"host":null,"is_configured":false,"is_leased":false,"others":[]}"#;
        let script = system.start_script(&serde_json::from_str(lan).unwrap(), &BTreeSet::new());
        let head = script.split_once("\n\n").unwrap().0;
        let printed = Program::new(
            "sh",
            &[
                "-c",
                &format!("{head}\nkernel=k; launch printf '%s\\n' $broadcast"),
            ],
        )
        .run();
        assert_eq!(
            printed.unwrap(),
            r"10.0.3.255
--machine=sidekick-system-0a000164
--directory=/sidekick-systems/a/files
--bind=/srv/it's $(a)\:b/sidekick-systems/a/files:/srv/it's $(a)\:b
--bind=/mnt/later:/mnt/later
/bin/sh
/etc/sidekick-boot
k
"
        );
    }
}
