//! One sequence of faults on servers with a container engine, a hypervisor, a firewall or a security module.

use super::ledger::Ledger;
use super::machine::{Fault, Guest};
use super::mirror::Mirror;
use super::{Guests, boot, image, kernel, power, provision, until};
use crate::cluster::package::Mode;
use crate::scenario::machine::COUNTER;
use anyhow::{Context as _, ensure};
use std::fs;

/// So many new reports show that the virtual machine runs.
const REPORTS: usize = 20;
/// As `again` in `common.sh`.
const CALL_AGAIN: u8 = 75;
const CALLS_MAX: usize = 25;
const WHOLE_SERVER_POWER_CUTS: u32 = 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Workload {
    Database,
    DatabaseAndFarm,
    /// A database in a system container. Its conversion takes long, so one round has many power cuts.
    WholeServer,
    /// A virtual machine that counts on its disk, and reports each acknowledged number to the witness.
    Machine,
}

/// A script in `testbed/guest/systems`. `common.sh` describes its functions.
#[derive(Clone, Copy)]
pub(super) struct System {
    pub(super) name: &'static str,
    pub(super) workload: Workload,
}

impl System {
    /// Does nothing in a lab that has the module already.
    pub(super) fn install(self, guests: &Guests) -> anyhow::Result<Mirror<'_>> {
        let first = guests.named("s1")?;
        if first.run("skcli module config ledger").is_err() {
            if self.workload == Workload::Machine {
                let code = COUNTER
                    .concat()
                    .into_iter()
                    .map(|byte| format!(r"\x{byte:02x}"));
                first.run(&format!(
                    "printf '{}' >/run/boot-sector",
                    code.collect::<String>()
                ))?;
            }
            guests.on_all(|guest| {
                self.call(
                    guest,
                    if guest.member.witness {
                        "prepare_witness"
                    } else {
                        "prepare; sync"
                    },
                )
            })?;
            self.call(first, "create_application")?;
            self.call(first, "install_module")?;
            self.call(first, "upgrade")?;
            if self.workload == Workload::DatabaseAndFarm {
                provision::start(guests, &kernel::farm()?)?;
            }
        }
        Ok(Mirror {
            guests,
            mode: Mode::default(),
            name: "ledger",
        })
    }

    pub(super) fn round(self, mirror: &Mirror<'_>, ledger: &Ledger) -> anyhow::Result<String> {
        if self.workload != Workload::Machine {
            return power::round(
                |_, _, _| {
                    self.faults(mirror, || {
                        ledger.wait_commits()?;
                        ledger.audit(mirror.guests).map(drop)
                    })
                },
                mirror,
                ledger,
            );
        }
        let reports = || {
            let bytes = mirror
                .guests
                .named("w")?
                .run("od -An -v -tu1 /run/reports")?;
            anyhow::Ok(
                bytes
                    .split_whitespace()
                    .map(str::parse)
                    .collect::<Result<Vec<u8>, _>>()?,
            )
        };
        self.faults(mirror, || {
            let before = reports()?.len();
            until("writes of the machine", || {
                ensure!(reports()?.len() >= before + REPORTS, "too few reports");
                Ok(())
            })
        })?;
        // A power cut loses the reports in transit. A lost write would repeat a number.
        let numbers = reports()?;
        let step_back = numbers
            .windows(2)
            .find(|it| !(1..=32).contains(&it[1].wrapping_sub(it[0])));
        ensure!(
            step_back.is_none(),
            "the machine lost writes: it counted {step_back:?}"
        );
        Ok(format!(
            "all {} acknowledged writes were kept",
            numbers.len()
        ))
    }

    fn faults(
        self,
        mirror: &Mirror<'_>,
        wait_writes: impl Fn() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let wait_served_by = |servers: &[Guest<'_>]| {
            if self.workload == Workload::DatabaseAndFarm {
                kernel::wait_served_by(&kernel::farm()?, servers)?;
            }
            wait_writes()
        };
        let recover = |after: &str| {
            let roles = mirror.wait_mirrored()?;
            wait_served_by(&[roles.primary, roles.secondary])?;
            self.call(roles.primary, "verify_primary")?;
            self.call(roles.secondary, "verify_secondary")?;
            eprintln!("  {} is primary after {after}", roles.primary.name());
            anyhow::Ok(roles)
        };

        let cut = |primary: Guest<'_>, secondary: Guest<'_>, waits: bool| {
            primary.suffer(Fault::PowerCut)?;
            if waits {
                wait_served_by(&[secondary])?;
            }
            primary.power_on()?;
            // The daemon starts after the container engine, which can be two minutes into an emulated boot.
            primary.wait_booted()?;
            primary.exec("systemctl is-system-running --wait").map(drop)
        };
        let is_whole = self.workload == Workload::WholeServer;

        let roles = recover("the installation")?;
        self.call(roles.primary, "maintain")?;
        self.call(roles.primary, "finish_maintenance")?;

        let roles = recover("the maintenance")?;
        roles
            .primary
            .run("systemctl kill --kill-who=main -s STOP sidekick")?;
        mirror.wait_leading(roles.secondary)?;
        wait_writes()?;
        roles
            .primary
            .run("systemctl kill --kill-who=main -s CONT sidekick")?;

        let roles = recover("the fencing")?;
        // The engine must remember its container, or no restart policy applies at the boot.
        roles.primary.run("sync -f /")?;
        cut(roles.primary, roles.secondary, true)?;

        let mut roles = recover("the power cut")?;
        for _ in 0..if is_whole { 2 } else { 1 } {
            boot::verify_handover(mirror, roles, Fault::Reboot)?;
            roles = recover("the reboot")?;
        }
        for number in (1..=WHOLE_SERVER_POWER_CUTS).filter(|_| is_whole) {
            cut(roles.primary, roles.secondary, false)?;
            mirror.wait_leading(roles.secondary)?;
            roles = recover(&format!("power cut {number}"))?;
        }
        Ok(())
    }

    fn call(self, guest: Guest<'_>, function: &str) -> anyhow::Result<()> {
        let read = |name: &str| {
            anyhow::Ok(fs::read_to_string(image::source(&format!(
                "testbed/guest/systems/{name}.sh"
            ))?)?)
        };
        let script = format!(
            "{}{}set -exo pipefail; {function}",
            read("common")?,
            read(self.name)?
        );
        let mut calls = std::iter::repeat_with(|| guest.exec(&script)).take(CALLS_MAX);
        let last = calls.find(|result| !matches!(result, Ok((CALL_AGAIN, _))));
        let (status, output) =
            last.with_context(|| format!("{function} does not end on {}", guest.name()))??;
        ensure!(
            status == 0,
            "{function} failed on {}:\n{}",
            guest.name(),
            String::from_utf8_lossy(&output)
        );
        Ok(())
    }
}
