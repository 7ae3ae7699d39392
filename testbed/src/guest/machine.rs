//! One guest: its hardware, its power, and commands inside it.

use super::disk::Disk;
use super::room::{GUEST_MEMORY_MIB, TRANSLATIONS_MIB};
use super::{DEADLINE, Guests, image, succeed, until};
use crate::lab::topology::address_v4;
use crate::lab::{self, LANS};
use crate::topology::Member;
use anyhow::{Context as _, ensure};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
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
    tsc=reliable init_on_alloc=0 norandmaps nowatchdog audit=0 systemd.service_watchdogs=0";

#[derive(Debug, Clone, Copy)]
pub(super) struct Guest<'a> {
    pub(super) lab: &'a Guests,
    pub(super) member: &'a Member,
}

impl<'a> Guest<'a> {
    pub(super) fn name(self) -> &'a str {
        &self.member.name
    }

    pub(super) fn address(self, lan: usize) -> Ipv4Addr {
        address_v4(lan, self.member.host)
    }

    pub(super) fn file(self, kind: &str) -> PathBuf {
        self.lab.directory.join(format!("{}.{kind}", self.name()))
    }

    /// Makes its disks as copies of those in `base`, and its ports at the switch.
    pub(super) fn assemble(self, base: &Path) -> anyhow::Result<()> {
        for disk in Disk::both_of(self) {
            disk.make(base)?;
        }
        for lan in LANS {
            let (port, bridge) = (lab::port(self.name(), lan), format!("br{lan}"));
            succeed(
                self.lab
                    .in_switch("ip")?
                    .args(["tuntap", "add", &port, "mode", "tap"]),
            )?;
            succeed(
                self.lab
                    .in_switch("ip")?
                    .args(["link", "set", &port, "master", &bridge, "up"]),
            )?;
        }
        Ok(())
    }

    /// Starts QEMU, and does not wait for the boot.
    pub(super) fn power_on(self) -> anyhow::Result<()> {
        ensure!(self.pid().is_none(), "{} has power already", self.name());
        let mut qemu = self.lab.in_switch("qemu-system-x86_64")?;
        qemu.args([
            "-nodefaults",
            "-display",
            "none",
            "-daemonize",
            "-m",
            &GUEST_MEMORY_MIB.to_string(),
        ]);
        if self.lab.has_kvm {
            qemu.args(["-accel", "kvm", "-cpu", "host"]);
        } else {
            qemu.args([
                "-accel",
                &format!("tcg,tb-size={TRANSLATIONS_MIB}"),
                "-cpu",
                "Westmere,+rdrand",
            ]);
        }
        qemu.arg("-pidfile").arg(self.file("pid"));
        qemu.arg("-kernel").arg(self.lab.kernel.join("kernel"));
        qemu.arg("-initrd").arg(self.lab.kernel.join("initrd"));
        let (name, lan1, lan2) = (self.name(), self.address(1), self.address(2));
        qemu.arg("-append").arg(format!(
            "{KERNEL_OPTIONS} systemd.hostname={name} lan1={lan1} lan2={lan2}"
        ));
        for disk in Disk::both_of(self) {
            qemu.arg("-drive").arg(disk.power_on()?);
        }
        self.add_devices(&mut qemu);
        succeed(&mut qemu).map(drop)
    }

    fn add_devices(self, qemu: &mut Command) {
        let console = format!(
            "file,id=console,append=on,path={}",
            self.file("console").display()
        );
        qemu.args(["-chardev", &console, "-serial", "chardev:console"]);
        let package = self.lab.directory.join(image::PACKAGE_DISK);
        qemu.arg("-drive").arg(format!(
            "file={},format=raw,if=virtio,readonly=on",
            package.display()
        ));
        for lan in LANS {
            let (port, host) = (lab::port(self.name(), lan), self.member.host);
            qemu.arg("-netdev").arg(format!(
                "tap,id=lan{lan},ifname={port},script=no,downscript=no"
            ));
            qemu.arg("-device").arg(format!(
                "virtio-net-pci,netdev=lan{lan},romfile=,mac=02:5d:00:00:{lan:02x}:{host:02x}"
            ));
        }
    }

    /// The pid of its QEMU inside the switch, while it has power.
    pub(super) fn pid(self) -> Option<u32> {
        self.lab.living(&self.file("pid"))
    }

    pub(super) fn wait_off(self) -> anyhow::Result<()> {
        until("the end of QEMU", || {
            ensure!(self.pid().is_none(), "{} has power", self.name());
            Ok(())
        })
    }

    pub(super) fn wait_booted(self) -> anyhow::Result<()> {
        until("the boot", || self.run("true").map(drop)).with_context(|| self.console())
    }

    /// The last lines of its console.
    pub(super) fn console(self) -> String {
        let last = succeed(Command::new("tail").arg("-n20").arg(self.file("console")));
        format!(
            "console of {}:\n{}\n",
            self.name(),
            last.unwrap_or_default()
        )
    }

    /// Runs a script of bash as root. Returns its exit status, and both its outputs as one.
    pub(super) fn exec(self, script: &str) -> anyhow::Result<(u8, Vec<u8>)> {
        let mut output = Vec::new();
        let read = self
            .send(script)?
            .take(OUTPUT_BYTES_MAX)
            .read_to_end(&mut output);
        read.with_context(|| format!("wait for the command on {}", self.name()))?;
        let end = output
            .iter()
            .rposition(|byte| *byte == 0)
            .context("the command ended without a status")?;
        let status = std::str::from_utf8(&output[end + 1..])?.parse()?;
        output.truncate(end);
        Ok((status, output))
    }

    /// Returns the output of a script in which every command must succeed.
    pub(super) fn run(self, script: &str) -> anyhow::Result<String> {
        let (status, output) = self.exec(&format!("set -eo pipefail\n{script}"))?;
        let output = String::from_utf8_lossy(&output).trim().to_owned();
        ensure!(
            status == 0,
            "on {}, `{script}` ended with {status}: {output}",
            self.name()
        );
        Ok(output)
    }

    fn send(self, script: &str) -> anyhow::Result<TcpStream> {
        ensure!(
            self.pid().is_some(),
            "{0} has no power: testbed guests fault {0} power-on",
            self.name()
        );
        let address = (self.address(1), COMMAND_PORT).into();
        let connect = || {
            TcpStream::connect_timeout(&address, CONNECT_DEADLINE)
                .with_context(|| format!("reach {}", self.name()))
        };
        let mut stream = self.lab.client_network()?.within(connect)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        stream.write_all(format!("{script}\0").as_bytes())?;
        Ok(stream)
    }

    /// Begins a fault, and does not wait for what follows from it.
    pub(super) fn suffer(self, fault: Fault) -> anyhow::Result<()> {
        let unanswered = |script: &str| self.send(&format!("{script} &>/dev/null")).map(drop);
        match fault {
            Fault::PowerCut => self.lab.power_cut(&[self]),
            Fault::PowerOn => self.power_on(),
            Fault::Freeze => self.lab.signal("STOP", &[self]),
            Fault::Thaw => self.lab.signal("CONT", &[self]),
            Fault::ClockJump { seconds } => {
                self.run(&format!("date -s '{seconds} seconds'")).map(drop)
            }
            Fault::Reboot => unanswered("systemctl reboot"),
            Fault::Shutdown => unanswered("systemctl poweroff"),
            Fault::Panic => unanswered("(echo c >/proc/sysrq-trigger)"),
        }
    }
}

/// What can happen to a guest.
#[derive(Debug, Clone, Copy, clap::Subcommand)]
pub(super) enum Fault {
    /// Kill its QEMU: the guest loses its page cache, and its disks lose theirs
    PowerCut,
    /// Boot it from its disks
    PowerOn,
    /// Stop its processor; its clocks go on
    Freeze,
    /// End a freeze
    Thaw,
    /// Move its wall clock
    ClockJump {
        /// Forwards, or backwards if negative
        #[arg(allow_negative_numbers = true)]
        seconds: i32,
    },
    /// Shut it down in order and boot it again
    Reboot,
    /// Shut it down in order
    Shutdown,
    /// Crash its kernel, which then reboots
    Panic,
}
