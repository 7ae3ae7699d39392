//! Decides which units of a server move into its system, and which stay with the host.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use program::Program;

use crate::systemd::Unit;
use crate::{Result, tree};

const UNIT_FILE_BYTES_MAX: u64 = 64 << 10;
const PROPERTIES: &str = "--property=Id,LoadState,ActiveState,SubState,Result,Job,Type,Transient,TriggeredBy,ConsistsOf,FragmentPath,SourcePath,\
    UnitFileState,DefaultDependencies,InvocationID,ConditionResult,ConditionTimestampMonotonic,InactiveExitTimestampMonotonic,\
    ActiveEnterTimestampMonotonic,ActiveExitTimestampMonotonic,ExecMainExitTimestampMonotonic,StateChangeTimestampMonotonic,\
    KillMode,MainPID,NRestarts,Restart,RemainAfterExit,WantedBy";

/// These would configure the host's addresses or kernel, so they are masked even if they are installed later.
const ALWAYS_MASKED: &str = "NetworkManager.service console-getty.service dhcpcd.service ifup@.service network.service networking.service \
    proc-sys-fs-binfmt_misc.automount sidekick-console.service sidekick-cover.service sidekick.service systemd-binfmt.service \
    systemd-journald-audit.socket systemd-modules-load.service systemd-networkd-wait-online.service systemd-networkd.service \
    systemd-networkd.socket systemd-remount-fs.service systemd-timesyncd.service";
/// What manages the hardware, the kernel, the clock or the network interfaces. A final `*` stands for any text.
const OF_HOST: &str = "ModemManager NetworkManager* acpid alsa-* amazon-ssm-agent apparmor apport* auditd blk-availability chrony chrony-* chronyd \
    cloud-config cloud-final cloud-init* console-setup dhcpcd dkms dm-event e2scrub* fstrim fwupd* getty getty-static google-guest-agent \
    google-osconfig-agent grub-* haveged hv-* hyperv* ifup ifupdown-* irqbalance iscsi iscsid kdump* keyboard-setup lm-sensors lvm2-* mcelog \
    mdadm* mdcheck_* mdmonitor* microcode multipathd netplan-* network networkd-dispatcher networking nm-* ntp ntpd ntpsec* open-iscsi \
    open-vm-tools openntpd plymouth* qemu-guest-agent raid-check rasdaemon rng-tools* rngd serial-getty setvtrgb sidekick* smartd smartmontools \
    snapd* systemd-networkd* thermald tuned udisks2 vgauth* vmtoolsd waagent walinuxagent watchdog wd_keepalive wicked* wpa_supplicant \
    xfs_scrub* zfs-* zed";
/// What every server needs for logins, its firewall, its logs and its updates.
const OF_BOTH: &str = "apt-daily* apt-listchanges auth-rpcgss-module dbus dbus-broker dnf-* dpkg-db-backup fail2ban firewalld gssproxy ip6tables \
    iptables logrotate man-db netfilter-persistent nfs-blkmap nfs-idmapd nfs-utils nftables nscd nslcd packagekit polkit rpc-* rpcbind rsyslog \
    ssh sshd sshd-* sssd* syslog syslog-ng systemd-* ufw unattended-upgrades user user-runtime-dir";

const FIREWALLS: &str = "firewalld ip6tables iptables netfilter-persistent nftables ufw";

/// Units that only work together, so that `--without` for one leaves all with the host, and the directories that they keep there.
const FAMILIES: [(&str, &str); 5] = [
    ("containerd docker", "/var/lib/containerd /var/lib/docker"),
    ("libvirt* virt*", "/var/lib/libvirt"),
    ("nfs-mountd nfs-server nfsdcld", "/var/lib/nfs"),
    ("snap.*", "/var/snap"),
    ("systemd-nspawn", "/var/lib/machines"),
];
/// Each line begins with a directory that the kernel's NFS server exports.
const EXPORTS: &str = "/var/lib/nfs/etab";

/// Where a unit runs after the conversion.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Place {
    Host,
    Both,
    System,
}

/// The units of a server that is not converted yet.
pub(super) struct Census(pub(super) Vec<(Unit, Place)>);

impl Census {
    /// `without` are units that the operator leaves with the host.
    pub(super) fn take(without: &[String]) -> Result<Census> {
        let patterns = [
            "--all",
            "*.service",
            "*.socket",
            "*.timer",
            "*.path",
            "*.mount",
        ];
        // systemd has not loaded these, but an administrator could start them on the stale data.
        let disabled = Program::new(
            "systemctl",
            &["list-unit-files", "--no-legend", "--state=disabled"],
        );
        let disabled = disabled.args(&patterns[1..]).expecting(&[0, 1]).run()?;
        let disabled = disabled.lines().filter_map(|line| line.split(' ').next());
        let names = disabled.filter(|name| !name.contains("@."));
        let arguments = Vec::from_iter(patterns.into_iter().chain(["--"]).chain(names));
        let mut units = show(Program::new("systemctl", &[]), &arguments)?;
        units.sort_by(|left, right| (left.stem(), left.id()).cmp(&(right.stem(), right.id())));
        units.dedup_by(|left, right| left.id() == right.id());
        let placed = units.into_iter().filter(Unit::is_loaded).map(|unit| {
            let definition =
                tree::read_settings(unit.get("FragmentPath").as_ref(), UNIT_FILE_BYTES_MAX);
            let place = match is_lingering("/".as_ref(), &unit) {
                true => Place::System,
                false => place_of(&unit, &definition, without),
            };
            (unit, place)
        });
        Ok(Census(placed.collect()))
    }

    pub(super) fn at(&self, place: Place) -> impl Iterator<Item = &Unit> {
        let placed = self.0.iter().filter(move |(_, its)| *its == place);
        placed.map(|(unit, _)| unit)
    }

    pub(super) fn find(&self, name: &str) -> Option<&(Unit, Place)> {
        self.0.iter().find(|(unit, _)| unit.id() == name)
    }

    /// The files of the active services that stay with the host, as far as they are known. Some of these services keep no file open.
    pub(super) fn files_of_host(&self) -> Vec<PathBuf> {
        let stays = |list: &str| {
            self.at(Place::Host)
                .any(|unit| unit.is_active() && is_listed(unit, list))
        };
        let staying = FAMILIES.iter().filter(|(units, _)| stays(units));
        let mut paths = Vec::from_iter(
            staying
                .flat_map(|(_, paths)| paths.split(' '))
                .map(PathBuf::from),
        );
        if stays("nfs-server") {
            let exports = fs::read_to_string(EXPORTS).unwrap_or_default();
            let names = exports.lines().filter_map(|line| line.split('\t').next());
            paths.extend(names.map(|name| mountinfo::unescape(name.as_bytes())));
        }
        paths.retain(|path| path.exists());
        paths
    }

    /// Whether the operator has left the service of a firewall with the host.
    pub(super) fn lacks_firewall(&self) -> bool {
        self.at(Place::Host).any(|unit| is_listed(unit, FIREWALLS))
    }

    /// The units that must not start inside.
    pub(super) fn masked(&self) -> BTreeSet<&str> {
        let of_host = self.at(Place::Host).map(Unit::id);
        of_host.chain(ALWAYS_MASKED.split(' ')).collect()
    }

    /// The units that must be active inside, as they are now.
    pub(super) fn expected(&self) -> Vec<String> {
        let is_expected = |(unit, place): &&(Unit, Place)| {
            let is_share = unit.id().ends_with(".mount") && is_share(unit.get("Type"));
            let is_needed = match place {
                Place::System => !is_on_demand(unit),
                Place::Both => is_share || is_common(unit) && unit.is_enabled(),
                Place::Host => false,
            };
            is_needed && unit.is_active() && is_tracked(unit)
        };
        let expected = self.0.iter().filter(is_expected);
        expected.map(|(unit, _)| unit.id().to_owned()).collect()
    }
}

/// Runs `systemctl show` with `arguments`. The program `systemctl` may enter a system first.
pub(super) fn show(
    systemctl: Program,
    arguments: &[impl AsRef<str>],
) -> std::result::Result<Vec<Unit>, program::Error> {
    let query = systemctl
        .args(["show", PROPERTIES])
        .args(arguments.iter().map(AsRef::as_ref));
    let text = query.run()?;
    let units = text.split("\n\n").map(Unit::parse);
    Ok(units.filter(|unit| !unit.id().is_empty()).collect())
}

/// Whether the unit is meant to stay active. Those of sessions, connections, containers and timers come and go.
pub(super) fn is_tracked(unit: &Unit) -> bool {
    let is_job = unit.get("Restart") == "no"
        && unit
            .get("TriggeredBy")
            .split(' ')
            .any(|name| name.ends_with(".timer") || name.ends_with(".path"));
    let is_of_connection = unit.id().contains('@') && !unit.get("TriggeredBy").is_empty();
    let source = match unit.id().ends_with(".mount") {
        true => "SourcePath",
        false => "FragmentPath",
    };
    unit.is_loaded()
        && !unit.get(source).is_empty()
        && unit.get("Transient") != "yes"
        && !is_of_connection
        && !is_job
        && !is_listed(unit, "systemd-* user user-runtime-dir")
}

/// Whether a failed service was asked to stop, and then exited with an error or had to be killed. In a crash, the process exits first.
pub(super) fn has_failed_to_stop(unit: &Unit) -> bool {
    let time = |event| unit.number(&format!("{event}TimestampMonotonic"));
    (time("InactiveExit")..time("ExecMainExit")).contains(&time("ActiveExit"))
        && ["exit-code", "signal", "core-dump", "timeout"].contains(&unit.get("Result"))
}

/// Whether an inactive service was not asked to stop. One that a socket or D-Bus starts may exit whenever it is idle.
/// `has_started_last` decides if systemd remembers no run of it, or has not known its main process.
pub(super) fn has_ended_by_itself(unit: &Unit, has_started_last: impl Fn() -> bool) -> bool {
    let time = |event| unit.number(&format!("{event}TimestampMonotonic"));
    unit.get("RemainAfterExit") == "no"
        && unit.get("TriggeredBy").is_empty()
        && !["dbus", "oneshot"].contains(&unit.get("Type"))
        && match time("ExecMainExit") {
            exited if exited > time("InactiveExit") => exited <= time("ActiveExit"),
            _ => has_started_last(),
        }
}

/// Whether every server has such a unit, so that its files are not those of an application.
pub(super) fn is_common(unit: &Unit) -> bool {
    is_listed(unit, OF_BOTH)
}

/// Whether D-Bus starts it whenever it is needed.
pub(super) fn is_on_demand(unit: &Unit) -> bool {
    unit.get("Type") == "dbus" && !unit.is_enabled()
}

/// `definition` is the text of its unit file.
fn place_of(unit: &Unit, definition: &str, without: &[String]) -> Place {
    let avoids_containers = definition.lines().any(|line| {
        let condition = line.trim().strip_prefix("ConditionVirtualization=");
        matches!(condition, Some("!container" | "no" | "false" | "vm"))
    });
    let is_left_out = without.iter().any(|name| {
        let stem = name
            .split('@')
            .next()
            .unwrap_or(name)
            .trim_end_matches(".service");
        let is_relative = |(list, _): &(&str, &str)| is_listed(unit, list) && has_stem(list, stem);
        name == unit.id()
            || FAMILIES.iter().any(is_relative)
            || unit
                .id()
                .rsplit_once('.')
                .is_some_and(|(stem, _)| stem == name)
    });
    // The host may not boot without a unit that runs before the ordinary ones.
    let is_early = unit.get("DefaultDependencies") == "no";
    let is_masked = ALWAYS_MASKED.split(' ').any(|name| name == unit.id());
    if is_left_out || is_masked || is_listed(unit, OF_HOST) || avoids_containers && !is_early {
        Place::Host
    } else if is_early
        || is_common(unit)
        || unit.get("Transient") == "yes"
        || unit.id().ends_with(".mount")
    {
        Place::Both
    } else {
        Place::System
    }
}

fn is_listed(unit: &Unit, list: &str) -> bool {
    has_stem(list, unit.stem())
}

fn has_stem(list: &str, stem: &str) -> bool {
    list.split(' ').any(|name| match name.strip_suffix('*') {
        Some(start) => stem.starts_with(start),
        None => stem == name,
    })
}

/// Whether a file system of this type is on another machine.
pub(super) fn is_share(kind: &str) -> bool {
    ["nfs", "nfs4", "cifs", "smb3", "ceph"].contains(&kind) || kind.starts_with("fuse.")
}

/// The number of the user whose services this unit manages.
pub(super) fn user_of(unit: &str) -> Option<&str> {
    unit.strip_prefix("user@")?.strip_suffix(".service")
}

/// Whether `unit` of the server in `root` manages the services of a user who has them started at boot.
pub(super) fn is_lingering(root: &Path, unit: &Unit) -> bool {
    user_of(unit.id()).is_some_and(|id| {
        let state = fs::read_to_string(root.join("run/systemd/users").join(id));
        let state = Unit::parse(&state.unwrap_or_default());
        root.join("var/lib/systemd/linger")
            .join(state.get("NAME"))
            .is_file()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(id: &str, properties: &str) -> Unit {
        let properties = properties.replace(' ', "\n");
        Unit::parse(&format!(
            "Id={id}\nLoadState=loaded\nActiveState=active\nFragmentPath=/{id}\n{properties}"
        ))
    }

    #[test]
    fn an_unknown_unit_moves_unless_the_host_may_need_it_to_boot() {
        let without =
            ["wg-quick@admin", "agent.timer", "libvirt-guests.service"].map(str::to_owned);
        for (id, properties, definition, place) in [
            ("erp.service", "", "", Place::System),
            ("cron.service", "", "", Place::System),
            ("docker.socket", "", "", Place::System),
            ("apt-cacher-ng.service", "", "", Place::System),
            ("network-monitor.service", "", "", Place::System),
            ("wg-quick@office.service", "", "", Place::System),
            ("wg-quick@admin.service", "", "", Place::Host),
            ("agent.timer", "", "", Place::Host),
            ("virtlogd.socket", "", "", Place::Host),
            ("console-getty.service", "", "", Place::Host),
            (
                "ifup@eth0.service",
                "DefaultDependencies=no",
                "",
                Place::Host,
            ),
            (
                "fans.service",
                "",
                "[Unit]\nConditionVirtualization=!container",
                Place::Host,
            ),
            (
                "vendor-raid.service",
                "DefaultDependencies=no",
                "",
                Place::Both,
            ),
            ("ssh.service", "", "", Place::Both),
            ("run-u7.service", "Transient=yes", "", Place::Both),
        ] {
            assert_eq!(
                place_of(&unit(id, properties), definition, &without),
                place,
                "{id}"
            );
        }
    }

    #[test]
    fn an_error_at_a_requested_stop_is_no_crash() {
        for (result, [started, left, exited], is_requested) in [
            ("exit-code", [1, 5, 6], true),
            ("timeout", [1, 5, 95], true),
            ("signal", [1, 6, 5], false),
            ("watchdog", [1, 5, 6], false),
            // A restart has stopped it, and then its start has failed.
            ("exit-code", [7, 5, 8], false),
        ] {
            let properties = format!(
                "Result={result} InactiveExitTimestampMonotonic={started} ActiveExitTimestampMonotonic={left} ExecMainExitTimestampMonotonic={exited}"
            );
            assert_eq!(
                has_failed_to_stop(&unit("erp.service", &properties)),
                is_requested,
                "{properties}"
            );
        }
    }

    #[test]
    fn regression_the_journal_decides_about_an_end_without_a_main_process() {
        for (kind, [started, left, exited], expected) in [
            ("simple", [1, 6, 5], [true, true]),
            ("simple", [1, 5, 6], [false, false]),
            ("oneshot", [1, 6, 5], [false, false]),
            ("simple", [0, 0, 0], [false, true]),
            ("forking", [1, 6, 0], [false, true]),
            ("forking", [7, 9, 5], [false, true]),
        ] {
            let properties = format!(
                "Type={kind} RemainAfterExit=no InactiveExitTimestampMonotonic={started} ActiveExitTimestampMonotonic={left} ExecMainExitTimestampMonotonic={exited}"
            );
            let unit = unit("erp.service", &properties);
            let found = [false, true].map(|logged| has_ended_by_itself(&unit, || logged));
            assert_eq!(found, expected, "{properties}");
        }
    }

    #[test]
    fn the_proof_expects_what_is_meant_to_stay_active() {
        let units = [
            ("erp.service", ""),
            (
                "nftables.service",
                "UnitFileState=enabled DefaultDependencies=no",
            ),
            ("srv-nas.mount", "Type=nfs4 SourcePath=/etc/fstab"),
            ("srv-data.mount", "Type=ext4 SourcePath=/etc/fstab"),
            ("chrony.service", "UnitFileState=enabled"),
            ("invoices.service", "Restart=no TriggeredBy=invoices.timer"),
            ("colord.service", "Type=dbus UnitFileState=static"),
            ("quote@3-10.0.0.1:7000.service", "TriggeredBy=quote.socket"),
            (
                "vendor-raid.service",
                "UnitFileState=enabled DefaultDependencies=no",
            ),
        ];
        let placed = units.map(|(id, properties)| {
            let unit = unit(id, properties);
            let place = place_of(&unit, "", &[]);
            (unit, place)
        });
        let census = Census(placed.into());
        assert_eq!(
            census.expected(),
            ["erp.service", "nftables.service", "srv-nas.mount"]
        );
        assert!(
            census
                .masked()
                .is_superset(&["chrony.service", "networking.service"].into())
        );
    }
}
