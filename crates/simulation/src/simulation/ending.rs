//! How a daemon ends: stopped in order, killed, without power, or with its disk.

use super::clock::SECOND;
use super::copy::Copy;
use super::genesis::Genesis;
use super::member::Member;
use super::outside::{NAMES, Outside};
use consensus::liveness::BootTime;

/// How long a stopping daemon waits for its applications. The product waits longer, but a run is short.
const LEAVE_DEADLINE: u64 = 6 * SECOND;

impl Member {
    /// Ends the daemon. With `power_is_cut` the unsynced data, the addresses and the clock are lost too.
    pub(super) fn crash(&mut self, power_is_cut: bool, out: &mut Outside) {
        self.daemon = None;
        out.network.firewalls.close_all();
        out.is_running[self.place] = false;
        self.run += 1;
        self.is_frozen = false;
        self.backlog.clear();
        if power_is_cut {
            self.copies
                .iter_mut()
                .for_each(|copy| copy.memory = copy.disk.clone());
            self.address_until
                .iter_mut()
                .for_each(|until| *until = BootTime(0));
            self.clock.reboot(out.now);
        }
        out.must_check = true;
    }

    /// The disk with everything on it is gone.
    pub(super) fn wipe(&mut self, out: &mut Outside) {
        self.crash(true, out);
        self.is_wiped = true;
        self.lost = std::mem::take(&mut self.durable);
        self.copies
            .iter_mut()
            .for_each(|copy| *copy = Copy::default());
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.daemon
            .as_ref()
            .is_some_and(|daemon| daemon.leaving_since.is_some())
    }

    /// Asks the daemon to stop. It ends when nothing of the modules runs here any more.
    pub(super) fn leave(&mut self, out: &Outside) {
        let now = self.now(out);
        if let Some(daemon) = &mut self.daemon {
            daemon.leaving_since.get_or_insert(now);
            if let Some(keeping) = daemon.keeping() {
                keeping.keeper.begin_shutdown(now);
            }
        }
    }

    /// Ends a daemon that was asked to stop, as soon as every agent has left.
    pub(super) fn end_leaving(&mut self, genesis: &Genesis, out: &mut Outside) {
        let now = self.now(out);
        let leaving_since = self.daemon.as_ref().and_then(|daemon| daemon.leaving_since);
        let Some(since) = leaving_since else { return };
        let keeping = self.daemon.as_ref().and_then(|it| it.keeping.as_ref());
        let keeper = keeping.map(|keeping| &keeping.keeper);
        if keeper.is_some_and(|it| !it.has_yielded() && it.awaits_peer_shutdown(now)) {
            return;
        }
        let draining = keeper.and_then(|it| it.draining_peers(now).next());
        let is_leave_overdue = now.ns_since(since) >= LEAVE_DEADLINE;
        let mut have_left = true;
        for module in 0..self.copies.len() {
            self.at_desk(module, genesis, out, |agent, desk| {
                agent.asked.is_leaving = true;
                agent.asked.is_peer_draining = draining.is_some();
                agent.asked.is_replicating = agent.follows();
                agent.asked.is_leave_overdue = is_leave_overdue;
                have_left &= agent.has_left(desk);
            });
        }
        if have_left && self.say_farewell(now) {
            out.trace.note(
                out.now,
                format_args!("{} has stopped in order", NAMES[self.place]),
            );
            self.crash(false, out);
            if std::mem::take(&mut self.starts_again) {
                self.boot(genesis, out);
            }
        }
    }
}
