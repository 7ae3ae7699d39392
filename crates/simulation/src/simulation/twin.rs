//! A second machine with the identity of a member (R19). It asks the other members as a daemon does that starts, and reports its start once
//! the product's check lets it. It runs no module, and its questions always arrive.

use std::collections::BTreeMap;

use consensus::liveness::{BootTime, CloneCheck, CloneVerdict, Heartbeat, Timing};
use consensus::state::command::ServerStarted;
use consensus::state::{Command, Incarnation};

use super::member::Member;
use super::message::Place;
use super::oracle::Broken;
use super::outside::{NAMES, Outside};
use super::place::id;
use crate::planted::Bug;

#[derive(Debug)]
pub(super) struct Twin {
    of: Place,
    run: Incarnation,
    /// `None` once it takes part.
    check: Option<CloneCheck>,
}

impl Twin {
    pub(super) fn boot(original: &Member, profile: Timing) -> Twin {
        Twin {
            of: original.place,
            run: original.incarnation.next(),
            check: Some(CloneCheck::new(profile, None)),
        }
    }

    /// Does the next step. False when the twin has no part any more: it was refused, or its start is committed.
    pub(super) fn step(&mut self, members: &mut [Member], out: &mut Outside) -> bool {
        let known = out.oracle.truth.members.get(&id(self.of));
        if known.is_none_or(|known| known.incarnation >= self.run) {
            return false;
        }
        match self.verdict(members, out) {
            CloneVerdict::Unsure => true,
            CloneVerdict::HeardBy(_) => {
                let name = NAMES[self.of];
                let refused = format_args!("the clone of {name} is refused");
                out.trace.note(out.now, refused);
                false
            }
            CloneVerdict::NoOtherRun => {
                self.take_part(members, out);
                true
            }
        }
    }

    /// Waits for the answers of all members, because nothing tells a clone from a restart when those that hear the original are out of
    /// its reach.
    fn verdict(&mut self, members: &[Member], out: &Outside) -> CloneVerdict {
        let trusts_start = out.bug == Some(Bug::StartTrusted);
        let Some(check) = self.check.as_mut().filter(|_| !trusts_start) else {
            return CloneVerdict::NoOtherRun;
        };
        let others = members.iter().filter(|other| other.place != self.of);
        let answers: Option<BTreeMap<_, _>> = others
            .map(|other| {
                let daemon = other.daemon.as_ref().filter(|_| !other.is_frozen)?;
                let sighting = daemon.watcher.sighting(id(self.of), other.now(out));
                Some((id(other.place), sighting))
            })
            .collect();
        let now = BootTime(out.now);
        answers.map_or(CloneVerdict::Unsure, |all| check.on_answers(&all, now))
    }

    fn take_part(&mut self, members: &mut [Member], out: &mut Outside) {
        let original = &mut members[self.of];
        if self.check.take().is_some() {
            original.twin_run = self.run;
            let lease_until = original.daemon.as_ref().map(|daemon| daemon.lease_until);
            if lease_until.is_some_and(|until| until > original.now(out)) {
                let member = NAMES[self.of];
                out.oracle.report(Broken::TwoRuns { member });
            }
        }
        let heartbeat = Heartbeat {
            from: id(self.of),
            incarnation: self.run,
            sent: BootTime(out.now),
            applied: 0,
            lan: 0,
        };
        let start = Command::ServerStarted(ServerStarted {
            server: id(self.of),
            incarnation: self.run,
        });
        for other in members.iter_mut().filter(|other| other.place != self.of) {
            let now = other.now(out);
            if let Some(daemon) = other.daemon.as_mut().filter(|_| !other.is_frozen) {
                daemon.watcher.on_heartbeat(&heartbeat, now);
                other.ask(start.clone(), out);
            }
        }
    }
}
