//! Two servers without a witness: with a store, a router or a power switch, or with the step by hand.

mod bad_stores;
mod by_hand;
mod losses;
mod saved_trees;
pub(super) mod sequences;
mod setting;
mod switches;
mod unfit_stores;

use super::arena::{Arena, CONVERGE_DEADLINE};
use super::failover::SERVED_DEADLINE;
use super::{Limit, STALL, STALL_GAP, Scenario, Start, TAKEOVER, farm, upgrade};
use crate::cluster::MODULE;
use crate::lab::Tiebreaker::{Bucket, Router, Share, Switch};
use crate::lab::{Direction, LANS};
use crate::wait::{self, Finished};
use anyhow::ensure;

const SERVERS: [&str; 2] = ["s1", "s2"];

/// A router is asked once more than a store.
const ROUTER_TAKEOVER: Limit = Limit {
    figure: "takeover_ms",
    max: |profile| profile.takeover_ms_max() + 300.0,
};
/// Two leases, the wait of the second in rank, and the fence agent.
const SWITCH_TAKEOVER: Limit = Limit {
    figure: "takeover_ms",
    max: |profile| 2.0 * profile.takeover_ms_max() + 7600.0,
};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "store_power_cut",
        about: "a pair with a store loses a server; eight rounds cut each one as primary and not, as leader and not",
        start: Start::Pair(Some(Share)),
        bounds: &[TAKEOVER],
        round: losses::power_cut,
    },
    Scenario {
        name: "store_link_cut",
        about: "the link between the servers is cut and both reach the store: no role moves",
        start: Start::Pair(Some(Bucket)),
        bounds: &[STALL_GAP],
        round: losses::link_cut,
    },
    Scenario {
        name: "store_blackout",
        about: "both servers lose power, and return in each order, also while one of them holds the vote",
        start: Start::Pair(Some(Share)),
        bounds: &[],
        round: losses::blackouts,
    },
    Scenario {
        name: "store_misbehaves",
        about: "the link is cut while the store is gone, slow, loses answers, acts late, has another key or is full: one in each round",
        start: Start::Pair(Some(Bucket)),
        bounds: &[],
        round: bad_stores::misbehaves,
    },
    Scenario {
        name: "store_is_unfit",
        about: "a store on one of the servers is refused; one that lost a record or a race is a fault until it is set again",
        start: Start::FormedPair(Some(Share)),
        bounds: &[],
        round: unfit_stores::is_unfit,
    },
    Scenario {
        name: "store_holder_lost",
        about: "the holder of the vote is lost, the other server boots and waits; after seize the holder returns, and its files are set aside",
        start: Start::FormedPair(Some(Share)),
        bounds: &[],
        round: by_hand::holder_lost,
    },
    Scenario {
        name: "store_farm",
        about: "a farm of two servers loses each of them in turn",
        start: Start::FormedPair(Some(Share)),
        bounds: &[farm::ANSWERED],
        round: farm::either_of_two,
    },
    Scenario {
        name: "router_power_cut",
        about: "as store_power_cut, with a router",
        start: Start::Pair(Some(Router)),
        bounds: &[ROUTER_TAKEOVER],
        round: losses::power_cut,
    },
    Scenario {
        name: "router_split",
        about: "both servers reach the router but not each other, and both serve: afterwards each write is served or set aside",
        start: Start::FormedPair(Some(Router)),
        bounds: &[],
        round: by_hand::router_split,
    },
    Scenario {
        name: "saved_tree_postgresql",
        about: "PostgreSQL starts from the saved losing tree of a split; the alert outlasts a blackout until it is accepted (needs PostgreSQL)",
        start: Start::FormedPair(Some(Router)),
        bounds: &[],
        round: saved_trees::postgresql,
    },
    Scenario {
        name: "saved_tree_no_space",
        about: "a losing copy without writes raises no alert; one that does not fit stays untouched until the printed command is typed",
        start: Start::FormedPair(None),
        bounds: &[],
        round: saved_trees::no_space,
    },
    Scenario {
        name: "switch_takeover",
        about: "a primary that is cut off is switched off",
        start: Start::Pair(Some(Switch)),
        bounds: &[SWITCH_TAKEOVER],
        round: switches::takeover,
    },
    Scenario {
        name: "switch_unused",
        about: "a daemon that stops in order is not switched off; an unreachable switch promotes nobody",
        start: Start::Pair(Some(Switch)),
        bounds: &[],
        round: switches::unused,
    },
    Scenario {
        name: "takeover_by_hand",
        about: "a pair without a tie-breaker loses its first server: one command takes over, and that server returns by itself",
        start: Start::Pair(None),
        bounds: &[],
        round: by_hand::first_server_lost,
    },
    Scenario {
        name: "takeover_by_mistake",
        about: "as takeover_by_hand, but the first server goes on serving behind a cut: its files are set aside",
        start: Start::FormedPair(None),
        bounds: &[],
        round: by_hand::first_server_cut_off,
    },
    Scenario {
        name: "tiebreaker_changes",
        about: "witness, none, share, router, bucket and witness again, under load and without a pause",
        start: Start::Mirrored,
        bounds: &[super::WITNESS_STALL],
        round: setting::changes,
    },
    Scenario {
        name: "tiebreaker_bad_input",
        about: "three servers, a local directory, no such bucket or agent, a store of another cluster: refused, and nothing half set up",
        start: Start::ThreeServers,
        bounds: &[],
        round: setting::bad_input,
    },
    Scenario {
        name: "store_server_replaced",
        about: "a pair with a store loses a server with its disk; a new one takes its place, and later takes over",
        start: Start::Pair(Some(Share)),
        bounds: &[STALL, TAKEOVER],
        round: setting::server_replaced,
    },
    Scenario {
        name: "earlier_pair",
        about: "a pair that the daemon of SIDEKICK_EARLIER_SKNODE has made is updated and given a store while its application runs",
        start: Start::FormedPair(None),
        bounds: &[TAKEOVER],
        round: upgrade::earlier_pair,
    },
];

impl Arena {
    /// Makes `server` the primary, unless it is already.
    pub(crate) fn make_primary(&self, server: &str) -> anyhow::Result<()> {
        if self.ready()? == server {
            return Ok(());
        }
        let began = wait::boot_ns();
        let swap = ["module", "swap", "-m", MODULE];
        self.cluster().skcli(server)?.json(&swap)?;
        self.wait_served_by(server, began, SERVED_DEADLINE)?;
        let leads = self.ready()?;
        ensure!(leads == server, "{leads} leads after a swap to {server}");
        Ok(())
    }

    /// Puts the leader of the log and the primary of a pair with a tie-breaker on these servers. The leader moves when its daemon
    /// stops.
    pub(crate) fn arrange_pair(&mut self, leader: &str, primary: &str) -> anyhow::Result<()> {
        self.ready()?;
        let former = wait::answer("one leader", || self.cluster().leader())?;
        if former != leader {
            let stopped = self
                .lab_mut()
                .terminate_daemon(&former, CONVERGE_DEADLINE)?;
            wait::answer("another leader", || {
                let now = self.cluster().leader_as_seen_by(leader)?;
                ensure!(now == leader, "{now} leads");
                Ok(())
            })?;
            self.wait_served(stopped, SERVED_DEADLINE)?;
            self.lab_mut().start_daemon(&former)?;
        }
        self.make_primary(primary)?;
        let now = wait::answer("one leader", || self.cluster().leader())?;
        ensure!(now == leader, "the leader does not stay on {leader}");
        Ok(())
    }

    /// The case of this round, so that as many rounds as there are cases play each of them.
    fn case_of_round<T: Copy>(&self, cases: &[T]) -> T {
        cases[self.rounds_played % cases.len()]
    }
}

/// The servers lose every frame of each other, and still reach the client and the appliance. Returns boot time of the cut.
fn cut_link(arena: &Arena) -> anyhow::Result<u64> {
    let both_ways = [("s1", "s2"), ("s2", "s1")].map(|(from, to)| Direction { from, to });
    arena.lab().cut_all(&both_ways, &LANS)
}

fn boot(arena: &mut Arena, server: &str) -> anyhow::Result<()> {
    arena.lab_mut().power_on(server)?;
    arena.lab_mut().start_daemon(server)?;
    arena.cluster().wait_answers(server)
}

/// Types a command whose words have no blanks.
fn typed(arena: &Arena, server: &str, command: &str) -> anyhow::Result<Finished> {
    let words: Vec<&str> = command.split(' ').collect();
    arena.cluster().skcli(server)?.try_run(&words)
}

/// Checks that a command is refused with these words.
pub(super) fn refused(
    arena: &Arena,
    server: &str,
    command: &str,
    says: &str,
) -> anyhow::Result<()> {
    let done = typed(arena, server, command)?;
    ensure!(
        !done.is_success() && done.stderr.contains(says),
        "{command} on {server} should be refused with {says:?}: {}",
        done.summary()
    );
    Ok(())
}

/// Waits until `server` has the third vote on record.
fn wait_holds(arena: &Arena, server: &str) -> anyhow::Result<()> {
    Ok(wait::answer(&format!("{server} to hold the vote"), || {
        let state = arena.cluster().tiebreaker_state(server)?;
        ensure!(state["holder"] == server, "{state}");
        Ok(())
    })?)
}

/// Checks for a while that `server` does not serve.
fn stays_waiting(arena: &Arena, server: &str, time: std::time::Duration) -> anyhow::Result<()> {
    use api::v1::ModuleState::{Alone, Prim};
    let state = || arena.state_of(server);
    wait::stays("a server that waits", time, state, |state| {
        ensure!(![Alone, Prim].contains(&state), "{server} is {state:?}");
        Ok(())
    })
}
