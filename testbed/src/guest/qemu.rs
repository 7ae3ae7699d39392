//! Guests that are machines of QEMU, each with a kernel and disks of its own.

use super::disk::Disk;
use super::image::{self, Kernel};
use super::machine::{Guest, Hardware};
use super::room::{GUEST_MEMORY_MIB, TRANSLATIONS_MIB};
use super::{DEADLINE, Guests, succeed};
use crate::lab::{self, LANS};
use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Where `lab-command` of `testbed/guest/configure` listens.
const COMMAND_PORT: u16 = 7000;
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
/// A command with more output fails.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// A panic reboots. The rest saves time under emulation, and lets a guest stay frozen for long.
const KERNEL_OPTIONS: &str = "console=ttyS0 quiet panic=1 net.ifnames=0 mitigations=off cryptomgr.notests no_timer_check \
    tsc=reliable init_on_alloc=0 norandmaps nowatchdog systemd.service_watchdogs=0";

/// How the guests boot. Each path is the directory of a part.
#[derive(Debug, Serialize, Deserialize)]
enum Boot {
    /// All have the same disks, and QEMU loads their kernel.
    Direct { disks: PathBuf, kernel: PathBuf },
    /// GRUB loads it from their disks. Only s1 has applications, and the others have another release of Debian.
    Grub { first: PathBuf, others: PathBuf },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Qemu {
    boot: Boot,
    pub(super) has_kvm: bool,
    /// Otherwise the kernel uses AppArmor.
    #[serde(default)]
    has_selinux: bool,
    /// The switch accepts only the MAC address of each card, as some hypervisors do.
    #[serde(default)]
    drops_foreign_frames: bool,
}

impl Qemu {
    pub(super) fn new(is_whole: bool, kernel: Kernel, has_selinux: bool) -> anyhow::Result<Qemu> {
        let part = |name, kernel: Kernel| image::cached(&format!("{name}-{}", kernel.release()));
        Ok(Qemu {
            boot: match is_whole {
                true => Boot::Grub {
                    first: part("server", kernel)?,
                    others: part("standby", kernel.other())?,
                },
                false => Boot::Direct {
                    disks: image::cached("root")?,
                    kernel: part("kernel", kernel)?,
                },
            },
            has_kvm: has_kvm(),
            has_selinux,
            drops_foreign_frames: is_whole,
        })
    }

    /// Comes after the other disks, because the guest finds them in this order.
    fn add_boot(&self, guest: Guest<'_>, qemu: &mut Command) {
        let (name, lan1, lan2) = (guest.name(), guest.address(1), guest.address(2));
        let security = if self.has_selinux {
            "security=selinux enforcing=1"
        } else {
            "selinux=0"
        };
        let options = format!("{KERNEL_OPTIONS} {security} systemd.hostname={name}");
        match &self.boot {
            Boot::Direct { kernel, .. } => {
                qemu.arg("-kernel").arg(kernel.join("kernel"));
                qemu.arg("-initrd").arg(kernel.join("initrd"));
                qemu.args(["-append", &format!("{options} lan1={lan1} lan2={lan2}")]);
                add_read_only_disk(&kernel.join("modules"), qemu);
            }
            Boot::Grub { .. } => {
                let card = |name, address| format!("ip={address}:::255.255.255.0::{name}:none");
                let cards = [card("eth0", lan1), card("eth1", lan2)].join(" ");
                // systemd reads each `ip=`. The initial RAM disk, which has no driver for the cards, reads only the last.
                let serial = format!("type=1,serial={options} {cards} ip=off");
                qemu.args(["-smbios", &serial]);
            }
        }
    }
}

impl Hardware for Qemu {
    fn assemble(&self, guest: Guest<'_>) -> anyhow::Result<()> {
        let disks = match &self.boot {
            Boot::Grub { first, .. } if guest.name() == "s1" => first,
            Boot::Grub { others: disks, .. } | Boot::Direct { disks, .. } => disks,
        };
        for disk in Disk::both_of(guest) {
            disk.make(disks)?;
        }
        for lan in LANS {
            let (port, bridge) = (lab::port(guest.name(), lan), format!("br{lan}"));
            succeed(
                guest
                    .lab
                    .in_switch("ip")?
                    .args(["tuntap", "add", &port, "mode", "tap"]),
            )?;
            succeed(
                guest
                    .lab
                    .in_switch("ip")?
                    .args(["link", "set", &port, "master", &bridge, "up"]),
            )?;
            if self.drops_foreign_frames {
                let bridge = || guest.lab.in_switch("bridge");
                succeed(bridge()?.args([
                    "link", "set", "dev", &port, "learning", "off", "locked", "on",
                ]))?;
                succeed(bridge()?.args([
                    "fdb",
                    "add",
                    &mac_address(guest, lan),
                    "dev",
                    &port,
                    "master",
                    "static",
                ]))?;
            }
        }
        Ok(())
    }

    fn power_on(&self, guest: Guest<'_>) -> anyhow::Result<()> {
        let mut qemu = guest.lab.in_switch("qemu-system-x86_64")?;
        qemu.args([
            "-nodefaults",
            "-display",
            "none",
            "-daemonize",
            "-m",
            &GUEST_MEMORY_MIB.to_string(),
        ]);
        if self.has_kvm {
            qemu.args(["-accel", "kvm", "-cpu", "host"]);
        } else {
            qemu.args([
                "-accel",
                &format!("tcg,tb-size={TRANSLATIONS_MIB}"),
                "-cpu",
                "Westmere,+rdrand",
            ]);
        }
        qemu.arg("-pidfile").arg(guest.file("pid"));
        for disk in Disk::both_of(guest) {
            qemu.arg("-drive").arg(disk.power_on()?);
        }
        add_devices(guest, &mut qemu);
        self.add_boot(guest, &mut qemu);
        succeed(&mut qemu).map(drop)
    }

    fn has_power(&self, guest: Guest<'_>) -> bool {
        pid(guest).is_some()
    }

    fn power_cut(&self, lab: &Guests, guests: &[Guest<'_>]) -> anyhow::Result<()> {
        signal(lab, "KILL", guests)
    }

    fn set_frozen(&self, guest: Guest<'_>, is_frozen: bool) -> anyhow::Result<()> {
        signal(guest.lab, if is_frozen { "STOP" } else { "CONT" }, &[guest])
    }

    fn exec(&self, guest: Guest<'_>, script: &str) -> anyhow::Result<(u8, Vec<u8>)> {
        let mut output = Vec::new();
        let read = send(guest, script)?
            .take(OUTPUT_BYTES_MAX)
            .read_to_end(&mut output);
        read.with_context(|| format!("wait for the command on {}", guest.name()))?;
        let end = output
            .iter()
            .rposition(|byte| *byte == 0)
            .context("the command ended without a status")?;
        let status = std::str::from_utf8(&output[end + 1..])?.parse()?;
        output.truncate(end);
        Ok((status, output))
    }

    fn spawn(&self, guest: Guest<'_>, script: &str) -> anyhow::Result<()> {
        send(guest, &format!("{script} &>/dev/null")).map(drop)
    }
}

fn add_read_only_disk(image: &Path, qemu: &mut Command) {
    qemu.arg("-drive").arg(format!(
        "file={},format=raw,if=virtio,readonly=on",
        image.display()
    ));
}

fn add_devices(guest: Guest<'_>, qemu: &mut Command) {
    let console = format!(
        "file,id=console,append=on,path={}",
        guest.file("console").display()
    );
    qemu.args(["-chardev", &console, "-serial", "chardev:console"]);
    add_read_only_disk(&guest.lab.directory.join(image::PACKAGE_DISK), qemu);
    for lan in LANS {
        let (port, mac) = (lab::port(guest.name(), lan), mac_address(guest, lan));
        qemu.arg("-netdev").arg(format!(
            "tap,id=lan{lan},ifname={port},script=no,downscript=no"
        ));
        qemu.arg("-device")
            .arg(format!("virtio-net-pci,netdev=lan{lan},romfile=,mac={mac}"));
    }
}

fn mac_address(guest: Guest<'_>, lan: usize) -> String {
    format!("02:5d:00:00:{lan:02x}:{:02x}", guest.member.host)
}

/// The pid of its QEMU inside the switch, while it has power.
fn pid(guest: Guest<'_>) -> Option<u32> {
    guest.lab.living(&guest.file("pid"))
}

fn signal(lab: &Guests, signal: &str, guests: &[Guest<'_>]) -> anyhow::Result<()> {
    let mut kill = lab.in_switch("kill")?;
    kill.args(["-s", signal]);
    for guest in guests {
        let pid = pid(*guest).with_context(|| format!("{} has no power", guest.name()))?;
        kill.arg(pid.to_string());
    }
    succeed(&mut kill).map(drop)
}

fn send(guest: Guest<'_>, script: &str) -> anyhow::Result<TcpStream> {
    let address = (guest.address(1), COMMAND_PORT).into();
    let connect = || {
        TcpStream::connect_timeout(&address, CONNECT_DEADLINE)
            .with_context(|| format!("reach {}", guest.name()))
    };
    let mut stream = guest.lab.client_network()?.within(connect)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    stream.write_all(format!("{script}\0").as_bytes())?;
    Ok(stream)
}

/// Some hosts offer the device without the help of the processor, and Debian's kernels do not boot on that.
fn has_kvm() -> bool {
    let processor = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    processor
        .split_whitespace()
        .any(|flag| ["vmx", "svm"].contains(&flag))
        && File::options()
            .read(true)
            .write(true)
            .open("/dev/kvm")
            .is_ok()
}
