//! A UPS shuts down both servers of a healed pair, up to a second apart. Neither may outdate the other (R23).

use super::{HEALED_WITHIN, World};
use crate::simulation::clock::MS;
use crate::simulation::member::Member;
use crate::simulation::oracle::Broken;
use crate::simulation::pair::Pair;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ups {
    Unused,
    /// One server is stopping, and the other one follows at this time.
    Stopping(u64),
    Done,
}

impl World {
    /// False when this run has no such shutdown, or has had it.
    pub(super) fn begin_ups_shutdown(&mut self) -> bool {
        if self.genesis.pair != Some(Pair::Operator) || self.ups != Ups::Unused {
            return false;
        }
        let out = &mut self.out;
        out.trace
            .note(out.now, format_args!("HEALED, and the UPS stops both"));
        self.ups = Ups::Stopping(out.now + out.random.between(0, 1000) * MS);
        self.members[out.random.pick(&[0, 1])].leave(out);
        true
    }

    /// True while the shutdown lasts. Both servers boot again afterwards.
    pub(super) fn continue_ups_shutdown(&mut self) -> bool {
        let Ups::Stopping(second_at) = self.ups else {
            return false;
        };
        let Some(elapsed) = self.out.now.checked_sub(second_at) else {
            return true;
        };
        for member in &mut self.members {
            member.leave(&self.out);
        }
        if self.members.iter().any(Member::is_up) {
            if elapsed > HEALED_WITHIN {
                self.report_not_served("a daemon does not stop", elapsed);
            }
            return true;
        }
        let truth = &self.out.oracle.truth;
        let mut records = truth.modules.values();
        if truth.vote_holder().is_some() || records.any(|record| record.in_sync.len() < 2) {
            self.out.oracle.report(Broken::OutdatedByShutdown);
        }
        (self.ups, self.well_since) = (Ups::Done, None);
        self.heal();
        true
    }
}
