//! The scenarios for guests, and the loop that plays their rounds.

use super::ledger::{self, Ledger};
use super::mirror::Mirror;
use super::system::{System, Workload};
use super::{Guests, boot, evidence, kernel, power, share, upgrade};
use crate::cluster::package::Mode;
use anyhow::Context as _;
use std::io::Write as _;
use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
enum Story {
    Database(power::Story),
    Unit(boot::Story),
    /// The script of the same name in `testbed/guest/systems` configures the servers.
    System(Workload),
}

#[derive(Clone, Copy)]
pub(super) struct Scenario {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) rounds: u32,
    /// A round takes about so long under emulation on two cores.
    pub(super) round_s: u32,
    story: Story,
}

pub(super) const ALL: &[Scenario] = &[
    Scenario {
        name: "orderly_shutdown",
        about: "the primary of a unit hands over before it is off",
        rounds: 1,
        round_s: 40,
        story: Story::Unit(boot::orderly_shutdown),
    },
    Scenario {
        name: "boots_alone",
        about: "a server that has missed writes boots first, and waits",
        rounds: 1,
        round_s: 110,
        story: Story::Unit(boot::boots_alone),
    },
    Scenario {
        name: "disk_not_mounted",
        about: "the last primary boots without its data disk",
        rounds: 1,
        round_s: 60,
        story: Story::Unit(boot::disk_not_mounted),
    },
    Scenario {
        name: "started_at_boot",
        about: "an enabled unit writes to the copy before the daemon starts",
        rounds: 1,
        round_s: 40,
        story: Story::Unit(boot::started_at_boot),
    },
    Scenario {
        name: "disk_cache_lost",
        about: "the control: a disk loses a write that nobody has flushed",
        rounds: 1,
        round_s: 30,
        story: Story::Unit(boot::disk_loses_its_cache),
    },
    Scenario {
        name: "primary_power_cut",
        about: "the primary of PostgreSQL loses power",
        rounds: 20,
        round_s: 50,
        story: Story::Database(power::primary_power_cut),
    },
    Scenario {
        name: "blackout",
        about: "all guests lose power at once",
        rounds: 10,
        round_s: 60,
        story: Story::Database(power::blackout),
    },
    Scenario {
        name: "double_power_cut",
        about: "both servers lose power, and the secondary returns alone",
        rounds: 5,
        round_s: 80,
        story: Story::Database(power::double_power_cut),
    },
    Scenario {
        name: "primary_frozen",
        about: "the primary freezes, and thaws after the takeover",
        rounds: 1,
        round_s: 40,
        story: Story::Database(power::primary_frozen),
    },
    Scenario {
        name: "kernel_panic",
        about: "the kernel of the primary crashes",
        rounds: 1,
        round_s: 40,
        story: Story::Database(power::kernel_panic),
    },
    Scenario {
        name: "clock_jump",
        about: "the clock of the primary jumps by hours, and no role changes",
        rounds: 1,
        round_s: 15,
        story: Story::Database(power::clock_jump),
    },
    Scenario {
        name: "primary_reboot",
        about: "the primary of PostgreSQL hands over and reboots",
        rounds: 1,
        round_s: 40,
        story: Story::Database(power::primary_reboot),
    },
    Scenario {
        name: "upgrade",
        about: "cluster upgrade after a new package, and then with reboots",
        rounds: 1,
        round_s: 200,
        story: Story::Database(upgrade::upgrade),
    },
    Scenario {
        name: "store_on_samba",
        about: "a pair whose store is a share of SMB loses its primary",
        rounds: 1,
        round_s: 200,
        story: Story::Database(share::store_on_samba),
    },
    Scenario {
        name: "store_on_nfs",
        about: "the NFS store of a pair boots last, hangs, and decides a takeover",
        rounds: 1,
        round_s: 300,
        story: Story::Database(share::store_on_nfs),
    },
    Scenario {
        name: "fencing",
        about: "the daemon of the primary freezes, and its server is fenced",
        rounds: 1,
        round_s: 50,
        story: Story::Database(kernel::fencing),
    },
    Scenario {
        name: "setuid_cleared",
        about: "writes clear the setuid bit in both copies",
        rounds: 1,
        round_s: 20,
        story: Story::Database(kernel::setuid_cleared),
    },
    Scenario {
        name: "farm_power_cut",
        about: "a farm beside PostgreSQL loses a server",
        rounds: 1,
        round_s: 100,
        story: Story::Database(kernel::farm_power_cut),
    },
    Scenario::on_system(
        "docker",
        "PostgreSQL in Docker, with a restart policy and AppArmor",
        Workload::Database,
    ),
    Scenario::on_system(
        "libvirt",
        "a virtual machine of libvirt, with AppArmor",
        Workload::Machine,
    ),
    Scenario::on_system(
        "firewalld",
        "PostgreSQL and a farm under firewalld and NetworkManager",
        Workload::DatabaseAndFarm,
    ),
    Scenario::on_system(
        "ufw",
        "PostgreSQL with an AppArmor profile, and a farm, under ufw",
        Workload::DatabaseAndFarm,
    ),
    Scenario::on_system(
        "selinux_protect",
        "the distribution's PostgreSQL, confined by SELinux",
        Workload::Database,
    ),
    Scenario::on_system(
        "selinux_template",
        "the template postgresql under SELinux, with the rule that the manual recommends",
        Workload::Database,
    ),
    Scenario::on_system(
        "selinux_docker",
        "PostgreSQL in a container that SELinux confines",
        Workload::Database,
    ),
];

/// The names of all scenarios on virtual machines.
pub fn scenario_names() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|it| it.name)
}

impl Scenario {
    const fn on_system(name: &'static str, about: &'static str, workload: Workload) -> Scenario {
        Scenario {
            name,
            about,
            rounds: 1,
            round_s: 400,
            story: Story::System(workload),
        }
    }

    pub(super) fn changes_system(&self) -> bool {
        matches!(self.story, Story::System(_))
    }

    pub(super) fn needs_selinux(&self) -> bool {
        self.name.starts_with("selinux_")
    }

    pub(super) fn named(name: &str) -> anyhow::Result<Scenario> {
        let found = ALL.iter().find(|scenario| scenario.name == name);
        found
            .copied()
            .with_context(|| format!("no scenario {name}: see testbed guests list"))
    }

    pub(super) fn play(
        &self,
        guests: &Guests,
        mode: Mode,
        slow: Option<Duration>,
    ) -> anyhow::Result<()> {
        let Scenario { name, rounds, .. } = *self;
        guests.on_all(|guest| guest.wait_booted())?;
        eprintln!(
            "{name} on Linux {}: {}",
            guests.named("s1")?.run("uname -r")?,
            self.about
        );
        let mirror = match self.story {
            Story::Database(_) => Mirror::start(guests, &ledger::recipe(), mode)?,
            Story::Unit(_) => Mirror::start(guests, &boot::recipe(), mode)?,
            Story::System(workload) => System { name, workload }.install(guests)?,
        };
        let ledger = Ledger::default();
        for round in 1..=rounds {
            let begun = Instant::now();
            let late = slow.unwrap_or(2 * Duration::from_secs(self.round_s.into()));
            let outcome = evidence::when_late(guests, late, || match self.story {
                Story::Database(story) => power::round(story, &mirror, &ledger),
                Story::Unit(story) => boot::round(story, &mirror),
                Story::System(workload) => System { name, workload }.round(&mirror, &ledger),
            });
            let line = outcome.with_context(|| {
                format!("{name} failed in round {round}; replay: testbed guests run {name} {mode}")
            })?;
            writeln!(
                std::io::stdout(),
                "{name} {round}/{rounds} passed in {} s: {line}",
                begun.elapsed().as_secs()
            )?;
        }
        Ok(())
    }
}
