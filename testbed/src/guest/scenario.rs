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

macro_rules! table {
    ($($name:ident: $about:literal, $story:expr, $rounds:literal x $round_s:literal s;)*) => {
        &[$(Scenario { name: stringify!($name), about: $about, rounds: $rounds, round_s: $round_s, story: $story }),*]
    };
}

pub(super) const ALL: &[Scenario] = {
    use Story::{Database, System, Unit};
    crate::scenarios!(guests => table)
};

/// The names of all scenarios on virtual machines.
pub fn scenario_names() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|it| it.name)
}

impl Scenario {
    pub(super) fn changes_system(&self) -> bool {
        matches!(self.story, Story::System(_))
    }

    pub(super) fn needs_selinux(&self) -> bool {
        self.name.starts_with("selinux_")
    }

    pub(super) fn image(&self) -> Option<super::Image> {
        (self.name == "whole_server").then_some(super::Image::Whole)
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
