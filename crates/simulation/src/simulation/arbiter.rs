//! The stores, switches and routers of a pair. Each acts on a request at one moment, and may answer at another, or never.

use std::collections::BTreeMap;

use consensus::liveness::{Answer, Ask, TakeRecord};
use consensus::state::{Tiebreaker, TiebreakerKind};

use super::clock::MS;
use super::faults::Deed;
use super::member::Member;
use super::message::Place;
use super::outside::{Event, Happening, NAMES, Outside};
use crate::planted::creates;

/// How the tie-breaker treats the requests of one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Condition {
    #[default]
    Well,
    Slow,
    /// It neither acts nor answers.
    Gone,
    /// It acts, and the call fails.
    LosesAnswers,
    /// The call fails, and it acts seconds later.
    ActsLate,
}

#[derive(Debug, Default)]
pub(super) struct Arbiter {
    pub(super) conditions: [Condition; 2],
    /// The records of each store, by its name.
    stores: BTreeMap<String, BTreeMap<u64, TakeRecord>>,
    /// Requests that will still change something.
    pub(super) under_way: usize,
    /// When the last late proposal arrives. Its old stance keeps a server from using a switch or a router until the next grant.
    pub(super) echoes_until: u64,
}

/// A question of one run on its way.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) place: Place,
    pub(super) run: u32,
    pub(super) tiebreaker: Tiebreaker,
    pub(super) number: u64,
    pub(super) ask: Ask,
}

impl Arbiter {
    pub(super) fn newest_record(&self, store: &Tiebreaker) -> u64 {
        let records = self.stores.get(&store.name);
        let newest = records.and_then(|records| records.last_key_value());
        newest.map_or(0, |(number, _)| *number)
    }
}

impl Request {
    pub(super) fn send(self, out: &mut Outside) {
        if self.ask == Ask::Status {
            // The shortest delay, so that the orders of both servers still meet in some runs.
            return self.answer(
                Answer::On {
                    delay_ns: 5000 * MS,
                },
                0,
                out,
            );
        }
        let (quick, slow) = match self.tiebreaker.kind {
            TiebreakerKind::Store => ((1, 60), (300, 3000)),
            TiebreakerKind::Switch => ((100, 1500), (500, 6000)),
            TiebreakerKind::Router => ((0, 2), (50, 150)),
        };
        let mut wait = |(low, high)| out.random.between(low, high) * MS;
        let (acts_after, answers_after) = match out.arbiter.conditions[self.place] {
            Condition::Well => (Some(wait(quick)), Some(wait(quick))),
            Condition::Slow => (Some(wait(slow)), Some(wait(slow))),
            Condition::Gone => (None, None),
            Condition::LosesAnswers => (Some(wait(quick)), None),
            Condition::ActsLate => (Some(wait((2000, 12_000))), None),
        };
        if answers_after.is_none() {
            let wait = wait((0, 2 * slow.1));
            self.answer(Answer::Failed("no answer".to_owned()), wait, out);
        }
        if let Some(wait) = acts_after {
            out.arbiter.under_way += usize::from(!matches!(self.ask, Ask::Read(_)));
            out.schedule(out.now + wait, Event::Arbitrate(self, answers_after));
        }
    }

    /// The request takes effect, also when its daemon has ended.
    pub(super) fn act(self, answers_after: Option<u64>, members: &mut [Member], out: &mut Outside) {
        let (name, me) = (&self.tiebreaker.name, NAMES[self.place]);
        let records = out.arbiter.stores.entry(name.clone()).or_default();
        let answer = match self.ask {
            Ask::Read(number) => Answer::Found(records.get(&number).copied()),
            Ask::Create(number, record) if creates(records.get(&number), &record, out.bug) => {
                records.insert(number, record);
                Answer::Granted
            }
            Ask::Create(..) => Answer::Exists,
            Ask::Permit => Answer::Granted,
            Ask::Status => unreachable!("it is answered when it is sent"),
        };
        if !matches!(self.ask, Ask::Read(_)) {
            out.arbiter.under_way -= 1;
            let acted = format_args!("{name} acts on {:?} of {me}: {answer:?}", self.ask);
            out.trace.note(out.now, acted);
            out.ambush();
        }
        if self.tiebreaker.kind == TiebreakerKind::Switch {
            // An operator switches the server on again, sometimes at once.
            let place = 1 - self.place;
            members[place].crash(true, out);
            let wait = out.random.pick(&[100, 1000, 5000]) * MS;
            out.schedule(out.now + wait, Event::Deed(Deed::Boot { place }));
        }
        if let Some(wait) = answers_after {
            self.answer(answer, wait, out);
        }
    }

    fn answer(&self, answer: Answer, wait: u64, out: &mut Outside) {
        let number = self.number;
        let decided = Happening::Decided { number, answer };
        out.later(self.place, self.run, wait, decided);
    }
}
