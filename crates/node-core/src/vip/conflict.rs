//! Finds out whether another machine has a virtual address, from questions to the LAN and their answers.
//!
//! RFC 5227 asks for seconds before it takes an address. A takeover cannot wait so long. So this server asks twice, waits `ANSWER_WAIT`
//! each time while it mounts the copy, and goes on asking once it has the address, because a late answer counts as well. This file uses no
//! clock and no frames; times count from the first question.
//!
//! When a conflict appears long after the address was added, this server defends the address (RFC 5227, 2.4, case c). The module's clients
//! have open connections to it, and giving way would hand them to any machine with a mistyped address. This server corrects the other
//! machine's answers at most every `DEFEND_EVERY`, as the RFC demands, because two machines that both defend an address would flood the
//! LAN. The state of the module shows the conflict as long as it lasts.

use std::time::Duration;

/// How long one question waits for its answer. Kernels answer in less than a millisecond.
const ANSWER_WAIT: Duration = Duration::from_millis(5);
/// An address is free after this many questions without an answer, because one of them may be lost.
const UNANSWERED_MIN: u32 = 2;
/// How long the kernel of a lost primary may still answer for the address before it drops it by itself.
const PASSES_WITHIN: Duration = Duration::from_secs(2);
/// Pause between questions while that kernel may answer, because the address may become free at any moment.
const ASK_SOON: Duration = Duration::from_millis(25);
/// Pause between questions about an address that this server does not have yet, and about one that two machines have.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// A machine that answers within this time after the address was added here had it before.
const LATE_ANSWER: Duration = Duration::from_millis(500);
/// Pause between questions in that time.
const ASK_AFTER_ADDING: Duration = Duration::from_millis(100);
/// Pause between questions about an address that is here. Listening is not enough, because a machine whose address is configured by hand
/// does not announce it.
const ASK_HELD: Duration = Duration::from_secs(2);
/// After this many questions without an answer, the other owner of an address that is here is gone.
const GONE_AFTER: u32 = 3;
/// DEFEND_INTERVAL of RFC 5227.
const DEFEND_EVERY: Duration = Duration::from_secs(10);

/// How often this server answers the probes of others with an announcement to all, because an installation elsewhere asks several times.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// The reaction to an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// Only remember it.
    Note,
    /// The other machine had the address first, so remove it here.
    GiveWay,
    /// Announce to the neighbours again that the address is here.
    Defend,
}

/// The questions about one address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Inquiry {
    asked_at: Option<Duration>,
    /// Questions since the last answer.
    unanswered: u32,
    other: Option<Other>,
    held_since: Option<Duration>,
    defended_at: Option<Duration>,
    /// When this server last announced an address because another machine had asked for it.
    told_at: Option<Duration>,
    /// An answer came late, so only a longer silence means that the address is free.
    is_slow: bool,
}

/// Another machine that has the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Other {
    since: Duration,
    answered_at: Duration,
}

impl Inquiry {
    /// When the next question is due.
    pub fn ask_at(&self) -> Duration {
        let Some(asked_at) = self.asked_at else {
            return Duration::ZERO;
        };
        asked_at + self.pause(asked_at)
    }

    fn pause(&self, now: Duration) -> Duration {
        match (self.held_since, self.other) {
            (Some(since), _) if now < since + LATE_ANSWER => ASK_AFTER_ADDING,
            (Some(_), None) => ASK_HELD,
            (None, None) if self.unanswered < UNANSWERED_MIN => ANSWER_WAIT,
            (None, Some(other)) if now < other.since + PASSES_WITHIN => ASK_SOON,
            (None, None) | (_, Some(_)) => ASK_AGAIN,
        }
    }

    /// Notes that a question was sent.
    pub fn on_asked(&mut self, now: Duration) {
        self.asked_at = Some(now);
        self.unanswered = self.unanswered.saturating_add(1);
        if self.held_since.is_some() && self.unanswered > GONE_AFTER {
            self.other = None;
        }
    }

    /// Notes that another machine claims the address, and returns the reaction.
    pub fn on_claim(&mut self, now: Duration) -> Reaction {
        self.unanswered = 0;
        let since = self.other.map_or(now, |other| other.since);
        self.other = Some(Other {
            since,
            answered_at: now,
        });
        match self.held_since {
            None => Reaction::Note,
            Some(held_since) if now < held_since + LATE_ANSWER => {
                self.is_slow = true;
                Reaction::GiveWay
            }
            Some(_) if self.defended_at.is_some_and(|at| now < at + DEFEND_EVERY) => Reaction::Note,
            Some(_) => {
                self.defended_at = Some(now);
                Reaction::Defend
            }
        }
    }

    /// Another machine asks whether the address is free; true when this server should announce to all neighbours that it has it.
    pub fn on_probe(&mut self, now: Duration) -> bool {
        let is_due = self.told_at.is_none_or(|at| now >= at + TELL_EVERY);
        if self.held_since.is_some() && is_due {
            self.told_at = Some(now);
            return true;
        }
        false
    }

    /// Notes that the address was added here.
    pub fn on_added(&mut self, now: Duration) {
        self.held_since = Some(now);
        self.other = None;
        self.unanswered = 0;
    }

    /// Notes that the address was removed here; before it is added again, the questions start anew.
    pub fn on_gone(&mut self) {
        self.held_since = None;
        self.unanswered = 0;
    }

    /// When the address is free unless an answer arrives before; `None` while more questions are needed.
    pub fn free_at(&self) -> Option<Duration> {
        let asked_at = self
            .asked_at
            .filter(|_| self.unanswered >= UNANSWERED_MIN)?;
        let quiet_from = match self.other {
            Some(other) if self.is_slow => other.answered_at + PASSES_WITHIN,
            Some(_) | None => Duration::ZERO,
        };
        Some(quiet_from.max(asked_at + ANSWER_WAIT))
    }

    /// True when another machine has had the address for too long to be a lost primary whose kernel is about to drop it.
    pub fn is_lasting(&self) -> bool {
        self.other
            .is_some_and(|other| other.answered_at >= other.since + PASSES_WITHIN)
    }

    /// True when another machine has the address.
    pub fn is_in_use(&self) -> bool {
        self.other.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Plays the questions until `until`. The other owner answers 1 ms after each question while `has_it` returns true. Returns the
    /// reactions, and when the address was free for the first time.
    fn play(
        inquiry: &mut Inquiry,
        from: Duration,
        until: Duration,
        has_it: impl Fn(Duration) -> bool,
    ) -> (Vec<(Duration, Reaction)>, Option<Duration>) {
        let (mut reactions, mut free_at, mut now) = (Vec::new(), None, from);
        while now < until {
            if now >= inquiry.ask_at() {
                inquiry.on_asked(now);
                if has_it(now) {
                    reactions.push((now, inquiry.on_claim(now)));
                }
            }
            if inquiry.free_at().is_some_and(|at| now >= at) {
                free_at = free_at.or(Some(now));
            }
            now += ms(1);
        }
        (reactions, free_at)
    }

    #[test]
    fn an_address_that_nobody_answers_for_is_free_after_two_questions() {
        let mut inquiry = Inquiry::default();
        assert_eq!(inquiry.free_at(), None, "nobody was asked");
        assert_eq!(
            play(&mut inquiry, ms(0), ms(100), |_| false).1,
            Some(ms(10))
        );
        assert!(!inquiry.is_in_use());
    }

    /// Goal: when the kernel of a frozen primary drops its address in the middle of the takeover, no time is lost and no alarm is shown.
    #[test]
    fn the_leftover_of_a_lost_primary_is_waited_for() {
        let mut inquiry = Inquiry::default();
        let (_, free_at) = play(&mut inquiry, ms(0), ms(800), |now| now < ms(700));
        assert!(free_at.unwrap() < ms(770), "{free_at:?}");
        assert!(!inquiry.is_lasting());
    }

    #[test]
    fn a_stranger_is_asked_again_until_it_is_gone() {
        let mut inquiry = Inquiry::default();
        let (reactions, free_at) = play(&mut inquiry, ms(0), ms(60_000), |_| true);
        assert_eq!(free_at, None);
        assert!(inquiry.is_lasting());
        assert!(reactions.len() < 150, "{} questions", reactions.len());
        let (_, free_at) = play(&mut inquiry, ms(60_000), ms(70_000), |_| false);
        assert!(free_at.unwrap() < ms(62_100), "{free_at:?}");
    }

    #[test]
    fn an_answer_right_after_the_address_was_added_was_only_late() {
        let mut inquiry = Inquiry::default();
        play(&mut inquiry, ms(0), ms(20), |_| false);
        inquiry.on_added(ms(20));
        assert_eq!(inquiry.on_claim(ms(60)), Reaction::GiveWay);
        inquiry.on_gone();
        // Its next answers may be as late, so two questions without one mean nothing.
        let (_, free_at) = play(&mut inquiry, ms(61), ms(5000), |_| false);
        assert_eq!(free_at, Some(ms(2060)));
    }

    #[test]
    fn questions_of_others_are_answered_to_all_when_the_address_is_here() {
        let mut inquiry = Inquiry::default();
        assert!(!inquiry.on_probe(ms(0)));
        inquiry.on_added(ms(10));
        assert!(inquiry.on_probe(ms(20)));
        assert!(!inquiry.on_probe(ms(80)), "the same question again");
        assert!(inquiry.on_probe(ms(1080)));
    }

    #[test]
    fn an_address_that_is_here_is_defended_and_not_too_often() {
        let mut inquiry = Inquiry::default();
        inquiry.on_added(ms(0));
        let (reactions, _) = play(&mut inquiry, ms(0), ms(30_000), |now| now > ms(5000));
        let defended: Vec<_> = reactions
            .iter()
            .filter(|(_, reaction)| *reaction == Reaction::Defend)
            .collect();
        assert_eq!(defended.len(), 3, "{defended:?}");
        assert!(defended[0].0 <= ms(7100), "{defended:?}");
        assert!(inquiry.is_in_use());
        play(&mut inquiry, ms(30_000), ms(35_000), |_| false);
        assert!(!inquiry.is_in_use(), "it is gone");
    }
}
