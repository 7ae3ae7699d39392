//! Keeps two voters from splitting the votes of an election (rule R17).
//!
//! Two voters that grant each other's pre-vote both vote for themselves, and Raft tries again only after another election timeout. That
//! delays a takeover by up to a second. So a member that is asked by one with a lower number delays the responses to its own pre-vote.
//! If it has already received a grant, it delays that request instead. The first candidate wins during the delay.
//! Messages are only delayed, so Raft's safety does not depend on this, and a rival that cannot win blocks nobody.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Who is about to stand for election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Candidate {
    /// This member: its pre-vote was granted.
    Local,
    /// A member with a lower number: it asks for a pre-vote.
    Rival,
}

/// The candidate that goes first on this member.
pub(crate) struct Candidacy {
    head_start: Duration,
    first: Mutex<Option<(Candidate, Instant)>>,
}

impl Candidacy {
    /// The head start is half of the time that Raft waits for a vote.
    pub(crate) fn new(config: &openraft::Config) -> Candidacy {
        Candidacy {
            head_start: Duration::from_millis(config.election_timeout_min / 2),
            first: Mutex::new(None),
        }
    }

    /// Returns when `candidate` may continue: at once, or after the head start of the other one.
    pub(crate) async fn await_turn(&self, candidate: Candidate) {
        if let Some(until) = self.claim(candidate, Instant::now()) {
            sleep_until(until).await;
        }
    }

    /// Ends the head start of a rival whose pre-vote was refused.
    pub(crate) fn dismiss_rival(&self) {
        self.first
            .lock()
            .take_if(|(first, _)| *first == Candidate::Rival);
    }

    /// Gives `candidate` a head start, or returns the end of the other one's.
    fn claim(&self, candidate: Candidate, now: Instant) -> Option<Instant> {
        let mut first = self.first.lock();
        match *first {
            Some((other, until)) if now < until => (other != candidate).then_some(until),
            Some(_) | None => {
                *first = Some((candidate, now + self.head_start));
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Candidate::{Local, Rival};
    use super::*;

    #[test]
    fn the_second_candidate_waits_for_one_head_start() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let candidacy = || Candidacy {
            head_start: Duration::from_millis(200),
            first: Mutex::new(None),
        };
        for (first, second) in [(Local, Rival), (Rival, Local)] {
            let candidacy = candidacy();
            assert_eq!(candidacy.claim(first, at(0)), None);
            assert_eq!(candidacy.claim(first, at(100)), None);
            assert_eq!(candidacy.claim(second, at(150)), Some(at(200)));
            assert_eq!(candidacy.claim(second, at(200)), None);
        }
        for (first, second, wait) in [(Local, Rival, Some(at(200))), (Rival, Local, None)] {
            let candidacy = candidacy();
            candidacy.claim(first, at(0));
            candidacy.dismiss_rival();
            assert_eq!(candidacy.claim(second, at(1)), wait);
        }
    }
}
