//! One guest: its power, and commands inside it.

use super::{Guests, Platform, succeed, until};
use crate::lab::topology::address_v4;
use crate::topology::Member;
use anyhow::{Context as _, ensure};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;

/// What a guest runs on.
pub(super) trait Hardware {
    /// Creates its disks.
    fn assemble(&self, guest: Guest<'_>) -> anyhow::Result<()>;
    /// Does not wait for the boot.
    fn power_on(&self, guest: Guest<'_>) -> anyhow::Result<()>;
    fn has_power(&self, guest: Guest<'_>) -> bool;
    /// Cuts the power of these guests in the same instant, and does not wait.
    fn power_cut(&self, lab: &Guests, guests: &[Guest<'_>]) -> anyhow::Result<()>;
    fn set_frozen(&self, guest: Guest<'_>, is_frozen: bool) -> anyhow::Result<()>;
    /// Runs a script of bash as root. Returns its exit status, and both its outputs as one.
    fn exec(&self, guest: Guest<'_>, script: &str) -> anyhow::Result<(u8, Vec<u8>)>;
    /// Starts a script that the guest may not survive.
    fn spawn(&self, guest: Guest<'_>, script: &str) -> anyhow::Result<()>;
}

/// One booted system of a lab.
#[derive(Debug, Clone, Copy)]
pub struct Guest<'a> {
    pub(super) lab: &'a Guests,
    pub(super) member: &'a Member,
}

impl<'a> Guest<'a> {
    /// Its host name.
    pub fn name(self) -> &'a str {
        &self.member.name
    }

    pub(super) fn address(self, lan: usize) -> Ipv4Addr {
        address_v4(lan, self.member.host)
    }

    pub(super) fn file(self, kind: &str) -> PathBuf {
        self.lab.directory.join(format!("{}.{kind}", self.name()))
    }

    fn platform(self) -> &'a Platform {
        match &self.lab.witness_platform {
            Some(platform) if self.member.witness => platform,
            _ => &self.lab.platform,
        }
    }

    pub(super) fn hardware(self) -> &'a dyn Hardware {
        match self.platform() {
            Platform::Qemu(qemu) => qemu,
            Platform::Nspawn(nspawn) => nspawn,
        }
    }

    pub(super) fn has_own_kernel(self) -> bool {
        matches!(self.platform(), Platform::Qemu(_))
    }

    pub(super) fn power_on(self) -> anyhow::Result<()> {
        ensure!(!self.has_power(), "{} has power already", self.name());
        self.hardware().power_on(self)
    }

    fn has_power(self) -> bool {
        self.hardware().has_power(self)
    }

    pub(super) fn require_power(self) -> anyhow::Result<()> {
        let name = self.name();
        ensure!(
            self.has_power(),
            "{name} has no power: testbed guests fault {name} power-on"
        );
        Ok(())
    }

    pub(super) fn wait_off(self) -> anyhow::Result<()> {
        until("the power-off", || {
            ensure!(!self.has_power(), "{} has power", self.name());
            Ok(())
        })
    }

    /// Waits until it runs commands.
    ///
    /// # Errors
    /// It does not boot in time.
    pub fn wait_booted(self) -> anyhow::Result<()> {
        until("the boot", || self.run("true").map(drop)).with_context(|| self.console())
    }

    /// Shuts it down in order, and waits until it has booted again.
    ///
    /// # Errors
    /// It has no power, or does not return in time.
    pub fn reboot(self) -> anyhow::Result<()> {
        let boot_id = || self.run("cat /proc/sys/kernel/random/boot_id");
        let before = boot_id()?;
        self.suffer(Fault::Reboot)?;
        until("the reboot", || {
            ensure!(boot_id()? != before, "{} is shutting down", self.name());
            Ok(())
        })
        .with_context(|| self.console())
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

    pub(super) fn exec(self, script: &str) -> anyhow::Result<(u8, Vec<u8>)> {
        self.require_power()?;
        self.hardware().exec(self, script)
    }

    /// Returns the output of a script in which every command must succeed.
    ///
    /// # Errors
    /// A command fails, or the guest does not respond.
    pub fn run(self, script: &str) -> anyhow::Result<String> {
        let (status, output) = self.exec(&format!("set -eo pipefail\n{script}"))?;
        let output = String::from_utf8_lossy(&output).trim().to_owned();
        ensure!(
            status == 0,
            "on {}, `{script}` ended with {status}: {output}",
            self.name()
        );
        Ok(output)
    }

    /// Begins a fault, and does not wait for what follows from it.
    ///
    /// # Errors
    /// The guest cannot have this fault, or not in its present state.
    pub fn suffer(self, fault: Fault) -> anyhow::Result<()> {
        let hardware = self.hardware();
        // In a container these would reach the kernel of this machine.
        ensure!(
            self.has_own_kernel() || !matches!(fault, Fault::ClockJump { .. } | Fault::Panic),
            "this fault needs a guest with a kernel of its own: testbed lab up mirror --on qemu"
        );
        if !matches!(fault, Fault::PowerOn) {
            self.require_power()?;
        }
        match fault {
            Fault::PowerCut => self.lab.power_cut(&[self]),
            Fault::PowerOn => self.power_on(),
            Fault::Freeze => hardware.set_frozen(self, true),
            Fault::Thaw => hardware.set_frozen(self, false),
            Fault::ClockJump { seconds } => {
                self.run(&format!("date -s '{seconds} seconds'")).map(drop)
            }
            Fault::Reboot => hardware.spawn(self, "systemctl reboot"),
            Fault::Shutdown => hardware.spawn(self, "systemctl poweroff"),
            Fault::Panic => hardware.spawn(self, "(echo c >/proc/sysrq-trigger)"),
        }
    }
}

/// What can happen to a guest.
#[derive(Debug, Clone, Copy, clap::Subcommand)]
pub enum Fault {
    /// Kill it at once. Under QEMU it loses its page cache, and its disks lose theirs
    PowerCut,
    /// Boot it from its disks
    PowerOn,
    /// Stop its processor; its clocks go on
    Freeze,
    /// End a freeze
    Thaw,
    /// Move its wall clock (QEMU only)
    ClockJump {
        /// Forwards, or backwards if negative
        #[arg(allow_negative_numbers = true)]
        seconds: i32,
    },
    /// Shut it down in order and boot it again
    Reboot,
    /// Shut it down in order
    Shutdown,
    /// Crash its kernel, which then reboots (QEMU only)
    Panic,
}
