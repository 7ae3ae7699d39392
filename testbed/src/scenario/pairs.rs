//! Two servers without a witness: with a store, a router or a power switch, or with the step by hand.

pub(super) mod bad_stores;
pub(super) mod by_hand;
pub(super) mod losses;
pub(super) mod saved_trees;
pub(super) mod sequences;
pub(super) mod setting;
pub(super) mod switches;
pub(super) mod unfit_stores;

use super::Limit;
use super::arena::{Arena, CONVERGE_DEADLINE};
use super::failover::SERVED_DEADLINE;
use crate::cluster::MODULE;
use crate::lab::{Direction, LANS};
use crate::wait::{self, Finished};
use anyhow::ensure;

const SERVERS: [&str; 2] = ["s1", "s2"];

/// A router is asked once more than a store.
pub(super) const ROUTER_TAKEOVER: Limit = Limit {
    figure: "takeover_ms",
    max: |profile| profile.takeover_ms_max() + 300.0,
};
/// Two leases, the wait of the second in rank, and the fence agent.
pub(super) const SWITCH_TAKEOVER: Limit = Limit {
    figure: "takeover_ms",
    max: |profile| 2.0 * profile.takeover_ms_max() + 7600.0,
};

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
