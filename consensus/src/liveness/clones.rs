//! Tells a restart from a second machine with the same identity (R19).
//!
//! A committed start ends the roles of the member's former run at once, so a daemon must know that this run has ended before it takes part.
//! Its disk cannot say so, because a clone has the same disk. The other members say what they hear.

use std::collections::BTreeMap;

use crate::state::{Incarnation, ServerId};

use super::time::{BootTime, Timing};

/// Answers of one member with ever newer heartbeats that prove a living run. The last heartbeats of a dead one arrive in one or two bursts.
const NEWER_HEARTBEATS_MIN: u32 = 5;

/// A moment in the life of a member: a run, and a time by the clock of that run. The order is that of its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct RunTime {
    /// The run.
    pub run: Incarnation,
    /// The time; zero when none is known.
    pub at: BootTime,
}

impl RunTime {
    /// True when a voter knows a moment of this member that this run has not reached. So another machine runs under its number: a later
    /// start, or the original of a snapshot that was restored with its memory.
    #[must_use]
    pub fn is_superseded_by(self, known: RunTime) -> bool {
        known > self
    }
}

/// What one member knows of the daemon of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Sighting {
    /// When its newest heartbeat was sent.
    pub newest: RunTime,
    /// It was heard within a lease, or a lease that was granted to it may still run.
    pub may_live: bool,
}

/// What follows from the sightings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloneVerdict {
    /// No member that answers knows of another run that may live.
    NoOtherRun,
    /// Another run may live. Ask again.
    Unsure,
    /// This member goes on hearing another run.
    HeardBy(ServerId),
}

/// The check of a daemon that has started and sends no heartbeats yet.
#[derive(Debug, Clone)]
pub struct CloneCheck {
    ended: Option<RunTime>,
    /// A member that stops answering keeps its doubt for this long, so that one lost answer lets no clone in.
    doubt_ns: u64,
    doubts: BTreeMap<ServerId, Doubt>,
}

#[derive(Debug, Clone, Copy)]
struct Doubt {
    newest: RunTime,
    newer_heartbeats: u32,
    said_at: BootTime,
}

impl CloneCheck {
    /// `ended`: the last run that took part from this very kernel and state directory, and the present time. Nobody waits for its lease,
    /// because its lock is free.
    #[must_use]
    pub fn new(profile: Timing, ended: Option<RunTime>) -> Self {
        Self {
            ended,
            doubt_ns: profile.announce_after_ns(),
            doubts: BTreeMap::new(),
        }
    }

    /// Takes the answers of one round of questions.
    pub fn on_answers(
        &mut self,
        answers: &BTreeMap<ServerId, Sighting>,
        now: BootTime,
    ) -> CloneVerdict {
        for (member, sighting) in answers {
            if !sighting.may_live || self.ended.is_some_and(|ended| sighting.newest <= ended) {
                self.doubts.remove(member);
                continue;
            }
            let doubt = self.doubts.entry(*member).or_insert(Doubt {
                newest: sighting.newest,
                newer_heartbeats: 0,
                said_at: now,
            });
            // A member that applies old starts names ever newer runs, without a heartbeat.
            let is_heartbeat = sighting.newest.at > BootTime::default();
            doubt.newer_heartbeats += u32::from(is_heartbeat && sighting.newest > doubt.newest);
            doubt.newest = sighting.newest;
            doubt.said_at = now;
            if doubt.newer_heartbeats >= NEWER_HEARTBEATS_MIN {
                return CloneVerdict::HeardBy(*member);
            }
        }
        self.doubts
            .retain(|_, doubt| now.ns_since(doubt.said_at) <= self.doubt_ns);
        if self.doubts.is_empty() {
            CloneVerdict::NoOtherRun
        } else {
            CloneVerdict::Unsure
        }
    }
}
