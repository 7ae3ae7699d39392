//! Decides what follows when an agent gives a module up on its server: the module stays down until somebody starts it again.
//!
//! ```text
//!        gives up                  Stopped is on record             Started is on record
//!   No ------------> Unrecorded ------------------------> Recorded ----------------------> No
//! ```
//!
//! Without a majority the record goes on to say `Started`, which does not mean that anybody has started the module since.

use consensus::state::Wanted;

/// Whether a module was given up on this server, and what the record says of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GivenUp {
    phase: Phase,
    /// The record at the last look.
    wanted: Option<Wanted>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Phase {
    #[default]
    No,
    Unrecorded,
    Recorded,
}

/// What follows from a look at the record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Follows {
    /// Nothing.
    Nothing,
    /// The stop must be proposed, unless that is under way.
    Propose,
    /// It is on record.
    Noted,
    /// Somebody has started the module: the count of failures begins anew.
    StartedAgain,
}

impl GivenUp {
    /// What an earlier daemon has left. `is_recorded`: the cluster knew of the stop.
    pub fn of_earlier(was_given_up: bool, is_recorded: bool) -> GivenUp {
        let phase = match (was_given_up, is_recorded) {
            (false, _) => Phase::No,
            (true, false) => Phase::Unrecorded,
            (true, true) => Phase::Recorded,
        };
        GivenUp {
            phase,
            wanted: None,
        }
    }

    /// The module is given up here.
    pub fn begin(&mut self) {
        self.phase = Phase::Unrecorded;
    }

    /// The stop was committed, and this server has applied it.
    pub fn on_recorded(&mut self) {
        if self.phase == Phase::Unrecorded {
            self.phase = Phase::Recorded;
        }
    }

    /// Follows the record: what operators want here.
    pub fn look(&mut self, wanted: Option<Wanted>) -> Follows {
        let before = std::mem::replace(&mut self.wanted, wanted);
        match (self.phase, wanted) {
            (Phase::Unrecorded, Some(Wanted::Started)) => Follows::Propose,
            (Phase::Unrecorded, Some(Wanted::Stopped)) => {
                self.phase = Phase::Recorded;
                Follows::Noted
            }
            (Phase::Recorded, Some(Wanted::Started)) => {
                self.phase = Phase::No;
                Follows::StartedAgain
            }
            (Phase::No, Some(Wanted::Started)) if before == Some(Wanted::Stopped) => {
                Follows::StartedAgain
            }
            (Phase::No, Some(Wanted::Started))
            | (Phase::No | Phase::Recorded, Some(Wanted::Stopped))
            | (_, None) => Follows::Nothing,
        }
    }

    /// True until somebody starts the module again.
    pub fn is_given_up(&self) -> bool {
        self.phase != Phase::No
    }

    /// True while the record still says that the module is started here.
    pub fn is_unrecorded(&self) -> bool {
        self.phase == Phase::Unrecorded
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Follows::{Noted, Nothing, Propose, StartedAgain};
    use Wanted::{Started, Stopped};

    /// Goal: a module that was given up without a majority stays down until the stop is on record and somebody has started the module since.
    #[test]
    fn regression_a_stop_is_proposed_until_it_is_on_record() {
        let mut given_up = GivenUp::default();
        assert_eq!(given_up.look(Some(Started)), Nothing);
        given_up.begin();
        for _ in 0..3 {
            assert_eq!(given_up.look(Some(Started)), Propose);
            assert!(given_up.is_unrecorded());
        }
        assert_eq!(given_up.look(Some(Stopped)), Noted);
        assert_eq!(given_up.look(Some(Stopped)), Nothing);
        assert!(given_up.is_given_up() && !given_up.is_unrecorded());
        assert_eq!(given_up.look(Some(Started)), StartedAgain);
        assert!(!given_up.is_given_up());
    }

    /// Goal: an operator who is faster than the agent's looks is obeyed, too.
    #[test]
    fn a_start_right_after_the_stop_counts() {
        let mut given_up = GivenUp::default();
        given_up.begin();
        assert_eq!(given_up.look(Some(Started)), Propose);
        given_up.on_recorded();
        assert_eq!(given_up.look(Some(Started)), StartedAgain);
    }

    /// Goal: a restart of the daemon changes nothing of that.
    #[test]
    fn the_next_daemon_goes_on() {
        let table = [
            (GivenUp::of_earlier(false, true), Started, Nothing),
            (GivenUp::of_earlier(true, false), Started, Propose),
            (GivenUp::of_earlier(true, false), Stopped, Noted),
            (GivenUp::of_earlier(true, true), Started, StartedAgain),
            (GivenUp::of_earlier(true, true), Stopped, Nothing),
        ];
        for (mut given_up, wanted, expected) in table {
            assert_eq!(given_up.look(Some(wanted)), expected, "{given_up:?}");
        }
    }
}
