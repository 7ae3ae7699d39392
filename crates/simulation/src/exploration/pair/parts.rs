//! The logs and the runs of a pair, each kept once under a number, so that a moment is small and the product's code runs once for each
//! thing that can happen to a run.

use std::collections::HashMap;

use consensus::liveness::{
    Answer, Ask, BootTime, KeeperAction, LogFacts, Relation, Stance, TakeRecord, Timing, VoteNote,
};
use consensus::state::{ClusterState, Command, Incarnation, Proposal, ServerId, TiebreakerKind};

use crate::planted::{Bug, Keeper, creates};

/// The index of the entry before the first one that is explored.
const FIRST_INDEX: u64 = 100;
/// Time passes in steps that are too short to count as a freeze.
const STEP_NS: u64 = 500_000_000;
/// Steps of grants after which a holder returns the vote.
const GRANTED_STEPS: usize = 5;
/// Steps of failures to connect after which a server has given up its heartbeats, if it may.
const UNCONNECTED_STEPS: u64 = 14;
/// Steps of silence after which each server has asked its tie-breaker, if it may.
const SILENT_STEPS: usize = 20;

pub(super) type LogId = usize;
pub(super) type RunId = u32;
/// The records that exist, one bit for each of [`Parts::records`].
pub(super) type Store = u128;

/// A log, by its last entry.
#[derive(Debug)]
pub(super) struct Log {
    before: LogId,
    pub(super) length: u8,
    pub(super) term: u8,
    command: Option<usize>,
    pub(super) state: ClusterState,
    /// The index of the newest entry that changes the tie-breaker.
    pub(super) change: u64,
}

/// One run of one server, and its disk.
#[derive(Debug, Clone)]
pub(super) struct Run {
    pub(super) keeper: Keeper,
    me: ServerId,
    pub(super) now: BootTime,
    pub(super) note: VoteNote,
    pub(super) applied: LogId,
    /// The next run knows that this much is committed.
    marked: LogId,
    /// The question to the tie-breaker that is open, and its number.
    pub(super) question: Option<(Question, u64)>,
    /// The last proposal of the keeper. It may reach the leader at any later time.
    pub(super) proposal: Option<usize>,
    pub(super) stance: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Question {
    /// Create this one of [`Parts::records`].
    Create(u8),
    Switch,
    Router,
}

/// A record in the store that the entry `set_at` has set.
#[derive(Debug, PartialEq)]
struct Record {
    set_at: u64,
    number: u64,
    take: TakeRecord,
}

/// What can happen to a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Input {
    Applied(LogId),
    ChangeLogged(u64),
    /// The other server calls with this stance.
    Called(usize),
    /// It answers heartbeats with this stance: without a grant once, with a grant for seconds.
    Answered(usize, bool),
    /// It grants leases with this stance for seconds, while no other connection to it can be opened.
    Unconnected(usize),
    Silence,
    Granted,
    Exists,
    Failed,
    Restart,
}

#[derive(Debug, Default)]
pub(super) struct Parts {
    pub(super) bug: Option<Bug>,
    pub(super) logs: Vec<Log>,
    pub(super) commands: Vec<Command>,
    runs: Vec<Run>,
    stances: Vec<Stance>,
    records: Vec<Record>,
    log_ids: HashMap<(LogId, u8, usize), LogId>,
    run_ids: HashMap<String, RunId>,
    outcomes: HashMap<(RunId, Input, Store), (RunId, bool)>,
}

/// The position of `value`, which is added if it is new.
pub(super) fn number_in<T: PartialEq>(all: &mut Vec<T>, value: T) -> usize {
    let known = all.iter().position(|known| *known == value);
    known.unwrap_or_else(|| {
        all.push(value);
        all.len() - 1
    })
}

impl Parts {
    pub(super) fn new(bug: Option<Bug>) -> Self {
        Self {
            bug,
            ..Self::default()
        }
    }

    pub(super) fn run(&self, run: RunId) -> &Run {
        &self.runs[run as usize]
    }

    pub(super) fn first_log(&mut self, state: ClusterState) -> LogId {
        self.logs.push(Log {
            before: self.logs.len(),
            length: 0,
            term: 0,
            command: None,
            state,
            change: 0,
        });
        self.logs.len() - 1
    }

    pub(super) fn append(&mut self, before: LogId, term: u8, command: usize) -> LogId {
        if let Some(known) = self.log_ids.get(&(before, term, command)) {
            return *known;
        }
        let (mut state, length) = (
            self.logs[before].state.clone(),
            self.logs[before].length + 1,
        );
        let index = FIRST_INDEX + u64::from(length);
        let mut proposal = Proposal {
            command: self.commands[command].clone(),
            author: "a server".to_owned(),
            evidence: "explored".to_owned(),
            at_unix_ms: 0,
        };
        if let Some(bug) = self.bug {
            bug.before_apply(&mut proposal.command, &mut 0, &mut state, 0);
        }
        // A refused command changes nothing.
        let _ = state.apply(index, &proposal);
        let change = match proposal.command {
            Command::SetTiebreaker(_) => index,
            _ => self.logs[before].change,
        };
        self.logs.push(Log {
            before,
            length,
            term,
            command: Some(command),
            state,
            change,
        });
        self.log_ids
            .insert((before, term, command), self.logs.len() - 1);
        self.logs.len() - 1
    }

    /// The first `length` entries of a log.
    pub(super) fn prefix(&self, log: LogId, length: u8) -> LogId {
        match self.logs[log].length > length {
            true => self.prefix(self.logs[log].before, length),
            false => log,
        }
    }

    /// The number of entries that two logs share.
    pub(super) fn shared(&self, one: LogId, other: LogId) -> u8 {
        let shortest = self.logs[one].length.min(self.logs[other].length);
        let is_shared = |length: &u8| self.prefix(one, *length) == self.prefix(other, *length);
        (1..=shortest).take_while(is_shared).last().unwrap_or(0)
    }

    pub(super) fn ends_in_change(&self, log: LogId) -> bool {
        self.logs[log].state.third_vote.set_at == self.index(log)
    }

    pub(super) fn has_command(&self, log: LogId, command: usize) -> bool {
        let log = &self.logs[log];
        log.command == Some(command) || log.length > 0 && self.has_command(log.before, command)
    }

    /// The store after it has created this record. `None`: it says that one of that number exists.
    pub(super) fn create(&self, store: Store, record: u8) -> Option<Store> {
        let new = &self.records[usize::from(record)];
        let old = self.find(store, new.set_at, new.number);
        let old_take = old.map(|old| &self.records[old].take);
        creates(old_take, &new.take, self.bug)
            .then(|| store & !old.map_or(0, |old| 1 << old) | 1 << record)
    }

    fn find(&self, store: Store, set_at: u64, number: u64) -> Option<usize> {
        (0..self.records.len()).find(|at| {
            let record = &self.records[*at];
            store & (1 << at) != 0 && (record.set_at, record.number) == (set_at, number)
        })
    }

    pub(super) fn first_run(&mut self, me: ServerId, log: LogId) -> RunId {
        let run = self.start(me, Incarnation(1), VoteNote::default(), log);
        self.keep(run, 0)
    }

    fn start(&self, me: ServerId, run: Incarnation, note: VoteNote, log: LogId) -> Run {
        let now = BootTime(STEP_NS);
        let mut keeper = Keeper::new(Timing::default(), me, run, note.clone(), now, self.bug);
        keeper.on_applied(&self.logs[log].state, self.index(log));
        keeper.allow(now);
        Run {
            keeper,
            me,
            now,
            note,
            applied: log,
            marked: log,
            question: None,
            proposal: None,
            stance: 0,
        }
    }

    fn index(&self, log: LogId) -> u64 {
        FIRST_INDEX + u64::from(self.logs[log].length)
    }

    /// The run after this input, and whether the two servers are together, if the input has a stance. For
    /// [`Input::Unconnected`]: whether the keeper closes the connection of its heartbeats.
    pub(super) fn feed(&mut self, id: RunId, input: Input, store: Store) -> (RunId, bool) {
        if let Some(known) = self.outcomes.get(&(id, input, store)) {
            return *known;
        }
        let mut run = self.run(id).clone();
        let (mut relation, mut reconnects) = (Relation::Together, None);
        match input {
            Input::Applied(log) => {
                run.applied = log;
                run.keeper
                    .on_applied(&self.logs[log].state, self.index(log));
            }
            Input::ChangeLogged(index) => run.keeper.on_change_logged(index),
            Input::Called(stance) => {
                relation = run.keeper.on_call(self.stances[stance], true, run.now)
            }
            Input::Answered(stance, is_grant) => {
                for step in 0..if is_grant { GRANTED_STEPS } else { 1 } {
                    run.now = run.now.plus_ns(if step == 0 { 0 } else { STEP_NS });
                    relation =
                        run.keeper
                            .on_answer(self.stances[stance], run.now, is_grant, run.now);
                    self.tick(&mut run, store);
                }
            }
            Input::Unconnected(stance) => {
                reconnects = Some((0..UNCONNECTED_STEPS).any(|step| {
                    run.now = run.now.plus_ns(STEP_NS);
                    run.keeper
                        .on_answer(self.stances[stance], run.now, true, run.now);
                    self.tick_unconnected(&mut run, store, step * STEP_NS)
                }));
            }
            Input::Silence => {
                for _ in 0..SILENT_STEPS {
                    if run.question.is_none() {
                        run.now = run.now.plus_ns(STEP_NS);
                        self.tick(&mut run, store);
                    }
                }
            }
            Input::Granted => run.answer(Answer::Granted),
            Input::Exists => run.answer(Answer::Exists),
            Input::Failed => run.answer(Answer::Failed(String::new())),
            Input::Restart => {
                let next = run.keeper.stance().run.next();
                run = self.start(run.me, next, run.note, run.marked);
            }
        }
        let result = reconnects.unwrap_or(relation == Relation::Together);
        let outcome = (self.keep(run, store), result);
        self.outcomes.insert((id, input, store), outcome);
        outcome
    }

    /// Does what the keeper asks for. Saving a note and reading a record take no time.
    fn tick(&mut self, run: &mut Run, store: Store) {
        self.tick_unconnected(run, store, 0);
    }

    /// As [`Parts::tick`], after failures to connect. True when the keeper wants new connections for its heartbeats.
    fn tick_unconnected(&mut self, run: &mut Run, store: Store, unconnected_ns: u64) -> bool {
        let facts = LogFacts {
            unconnected_ns,
            has_third_voter: true,
            is_configured: true,
            ..LogFacts::default()
        };
        let actions = run.keeper.on_tick(facts, run.now);
        if actions.is_empty() {
            return false;
        }
        let reconnects = actions.contains(&KeeperAction::Reconnect);
        for action in actions {
            let state = &self.logs[run.applied].state;
            let set_at = state.third_vote.set_at;
            match action {
                KeeperAction::Save(note) => {
                    (run.note, run.marked) = (note.clone(), run.applied);
                    run.keeper.on_saved(note);
                }
                KeeperAction::Ask(asked, Ask::Read(number)) => {
                    let found = self.find(store, set_at, number);
                    let answer = Answer::Found(found.map(|found| self.records[found].take));
                    run.keeper.on_tiebreaker(asked, answer, run.now);
                }
                KeeperAction::Ask(asked, Ask::Create(number, take)) => {
                    let record = Record {
                        set_at,
                        number,
                        take,
                    };
                    let record = number_in(&mut self.records, record) as u8;
                    run.question = Some((Question::Create(record), asked));
                }
                // The status only decides when the order is given, and no property may depend on that.
                KeeperAction::Ask(asked, Ask::Status) => {
                    run.keeper.on_tiebreaker(asked, Answer::Off, run.now)
                }
                KeeperAction::Ask(asked, Ask::Permit) => {
                    run.question = match state.tiebreaker().map(|tiebreaker| tiebreaker.kind) {
                        Some(TiebreakerKind::Switch) => Some((Question::Switch, asked)),
                        _ => Some((Question::Router, asked)),
                    };
                }
                KeeperAction::Propose(command, _) => {
                    run.proposal = Some(number_in(&mut self.commands, command));
                }
                KeeperAction::Seize(_) | KeeperAction::Reconnect => {}
            }
        }
        self.tick(run, store);
        reconnects
    }

    /// The number of a run. Runs that differ only in times, in texts and in the count of their questions are one.
    fn keep(&mut self, mut run: Run, store: Store) -> RunId {
        self.tick(&mut run, store);
        run.stance = number_in(&mut self.stances, run.keeper.stance());
        let text = format!(
            "{:?}",
            (
                (&run.keeper, run.keeper.lends_lease(run.now)),
                (run.applied, run.marked, run.proposal),
                run.question.map(|(question, _)| question),
            )
        );
        let mut key = String::new();
        let words = text.split('"').step_by(2);
        let mut is_left_out = false;
        for word in words.flat_map(|part| part.split_inclusive(['(', ' '])) {
            if !std::mem::replace(
                &mut is_left_out,
                matches!(word, "BootTime(" | "questions: "),
            ) {
                key.push_str(word);
            }
        }
        *self.run_ids.entry(key).or_insert_with(|| {
            self.runs.push(run);
            self.runs.len() as RunId - 1
        })
    }
}

impl Run {
    fn answer(&mut self, answer: Answer) {
        if let Some((_, number)) = self.question.take() {
            self.keeper.on_tiebreaker(number, answer, self.now);
        }
    }
}
