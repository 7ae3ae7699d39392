//! The cells in which the firewall of one server of a pair drops traffic in one direction. Each server is the primary of one module,
//! and both modules must be served while the rule lasts (R20).

use super::expectation::State;
use super::links::VoterPlace;
use super::play::{self, Voters};
use super::second_module::SecondModule;
use super::{Cell, Options};
use crate::lab::{LANS, topology};
use crate::scenario::excuse::{self, Excuses};
use crate::scenario::figures::Figures;
use crate::scenario::{Arena, hold, ms_since};
use crate::wait;
use anyhow::Context as _;
use parking_lot::Mutex;
use std::fmt;
use std::time::Duration;

/// With one primary role each, the first server asks the store first. So the primary of the module under test loses that race.
const PRIMARY: &str = "s2";
const STANDBY: &str = "s1";
/// Rows count only if they are requested this long after the fault began. By then every earlier lease has expired, and a server that
/// cannot connect has taken the third vote.
const COUNTED_AFTER: Duration = Duration::from_secs(12);
/// The promise of the guarantees.
const SERVED_WITHIN: Duration = Duration::from_secs(90);
const TABLE: &str = "inet one_way";

/// What a firewall drops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Dropped {
    /// Every packet from the other server.
    Packets,
    /// Every packet for the port of the cluster.
    Port,
    /// New connections to that port.
    NewConnections,
}

/// A rule in the firewall of one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Firewall {
    server: VoterPlace,
    dropped: Dropped,
}

impl Firewall {
    /// Each rule on each server.
    pub fn all() -> impl Iterator<Item = Firewall> {
        let servers = [VoterPlace::Primary, VoterPlace::Secondary];
        let rules = [Dropped::Packets, Dropped::Port, Dropped::NewConnections].into_iter();
        rules.flat_map(move |dropped| servers.map(|server| Firewall { server, dropped }))
    }

    fn install(self, arena: &Arena, server: &str) -> anyhow::Result<()> {
        let peer = arena
            .lab()
            .server(&arena.cluster().other(server)?)?
            .node()
            .host;
        let sources = LANS.map(|lan| topology::address_v4(lan, peer).to_string());
        let port = topology::PORT;
        let matches = match self.dropped {
            Dropped::Packets => format!("ip saddr {{ {} }}", sources.join(", ")),
            Dropped::Port => format!("tcp dport {port}"),
            Dropped::NewConnections => format!("tcp dport {port} tcp flags & (syn | ack) == syn"),
        };
        let chain = format!("add chain {TABLE} in {{ type filter hook input priority 0; }}");
        arena.run(
            server,
            &format!("nft 'add table {TABLE}; {chain}; add rule {TABLE} in {matches} drop'"),
        )
    }
}

impl fmt::Display for Firewall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dropped = match self.dropped {
            Dropped::Packets => "packets",
            Dropped::Port => "port",
            Dropped::NewConnections => "new",
        };
        f.pad(&format!("{dropped}:{}", self.server.letter()))
    }
}

/// A lab for many such cells.
pub(super) fn arena(options: &Options) -> anyhow::Result<(Arena, SecondModule)> {
    let mut arena = play::formed(options)?;
    // The module under test starts last, because the oracle of leaks then notes what each of its roles holds.
    let started = SecondModule::start(&arena, PRIMARY).and_then(|second| {
        arena.start_module()?;
        Ok(second)
    });
    match started {
        Ok(second) => Ok((arena, second)),
        Err(error) => Err(error.context(arena.evidence())),
    }
}

/// Plays one cell. Both modules are mirrored and under load before and after.
pub(super) fn play(
    arena: &mut Arena,
    second: &SecondModule,
    excuses: &Mutex<Excuses>,
    (cell, firewall): (Cell, Firewall),
) -> anyhow::Result<Figures> {
    let began = wait::boot_ns();
    let round = |arena: &mut Arena| {
        let leader = if cell.leader == VoterPlace::Primary {
            PRIMARY
        } else {
            STANDBY
        };
        arena
            .arrange_pair(leader, PRIMARY)
            .context("move the leader")?;
        second.move_to(arena, STANDBY)?;
        play_in(arena, second, cell.state, firewall)
    };
    let audit = |arena: &mut Arena| {
        second.move_to(arena, &arena.cluster().other(&arena.ready()?)?)?;
        second.audit_since(arena, began).context("audit")?;
        arena.audit_since(began).map(drop).context("audit")
    };
    excuse::play(arena, excuses, &[], round, audit)
}

fn play_in(
    arena: &mut Arena,
    second: &SecondModule,
    state: State,
    firewall: Firewall,
) -> anyhow::Result<Figures> {
    let voters = Voters::now(arena)?;
    let server = voters.name(firewall.server);
    let swap = play::prepare(arena, state, &voters).context("prepare the state")?;
    let began = wait::boot_ns();
    firewall.install(arena, server)?;
    let served = measure_service(arena, second, began);
    // The rule goes after a failure too, because the evidence is collected over the link.
    arena.run(server, &format!("nft delete table {TABLE}"))?;
    let (mut figures, healed) = (served?, wait::boot_ns());
    play::converge(arena, (state, healed), &voters, swap).context("after healing")?;
    figures.set("converge_ms", ms_since(healed));
    Ok(figures)
}

/// Waits until both modules acknowledge rows under the fault, and returns their longest gaps.
fn measure_service(arena: &Arena, second: &SecondModule, began: u64) -> anyhow::Result<Figures> {
    hold(began, COUNTED_AFTER);
    let (counted, mut figures) = (wait::boot_ns(), Figures::default());
    for (module, figure, recorder) in [
        ("first", "gap_ms", arena.recorder()?),
        ("second", "second_gap_ms", &second.recorder),
    ] {
        let left = SERVED_WITHIN.saturating_sub(Duration::from_nanos(wait::boot_ns() - began));
        let served = recorder.wait_served(counted, left);
        served.with_context(|| format!("the {module} module is down while the fault lasts"))?;
        figures.set(figure, recorder.longest_gap_ms(began, wait::boot_ns()));
    }
    Ok(figures)
}
