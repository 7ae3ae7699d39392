//! Decides which scripts run when the state of a module changes on its server.
//!
//! Scripts come in pairs. Each pair belongs to a set of states: the start script runs when the module enters the set, the stop script when
//! it leaves it. A secondary that takes over passes through WAIT, because the directory is mounted anew.

/// The state of a module, as its scripts get it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptState {
    /// The module is stopped on this server.
    Stop,
    /// Started, without a role.
    Wait,
    /// Primary without a secondary in sync.
    Alone,
    /// Primary with a secondary in sync.
    Prim,
    /// Secondary.
    Second,
    /// The application of a farm or light module runs.
    Up,
}

impl ScriptState {
    /// The word that scripts get.
    pub fn word(self) -> &'static str {
        match self {
            ScriptState::Stop => "STOP",
            ScriptState::Wait => "WAIT",
            ScriptState::Alone => "ALONE",
            ScriptState::Prim => "PRIM",
            ScriptState::Second => "SECOND",
            ScriptState::Up => "UP",
        }
    }

    /// The scripts of the application of a module in this state, and the state that they get. That is PRIM in a mirror, whatever the
    /// secondary does.
    pub fn application(self) -> (Pair, ScriptState) {
        let [both, .., prim] = PAIRS;
        if self == ScriptState::Up {
            (both, self)
        } else {
            (prim, ScriptState::Prim)
        }
    }
}

/// Why the module leaves its role: the last argument of stop scripts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StopAction {
    /// Any other reason.
    Stop,
    /// A rule with the action `stopstart`.
    StopStart,
    /// A rule with the action `wait`.
    StopWait,
}

impl StopAction {
    /// The word that scripts get on the way to the state `to`.
    pub fn word(self, to: ScriptState) -> &'static str {
        match self {
            StopAction::StopStart if matches!(to, ScriptState::Wait | ScriptState::Stop) => {
                "stopstart"
            }
            StopAction::StopWait if to == ScriptState::Wait => "stopwait",
            StopAction::Stop | StopAction::StopStart | StopAction::StopWait => "stop",
        }
    }

    /// The next state, as the stop script of the application gets it.
    pub fn next_state(self) -> ScriptState {
        match self {
            StopAction::Stop | StopAction::StopStart => ScriptState::Stop,
            StopAction::StopWait => ScriptState::Wait,
        }
    }
}

/// One pair of scripts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pair {
    /// Runs when the module enters one of the states.
    pub start: &'static str,
    /// Runs when it leaves them.
    pub stop: &'static str,
    states: &'static [ScriptState],
}

/// The pairs in the order in which they start; they stop the other way round.
const PAIRS: [Pair; 4] = [
    Pair {
        start: "start_both",
        stop: "stop_both",
        states: &[
            ScriptState::Alone,
            ScriptState::Prim,
            ScriptState::Second,
            ScriptState::Up,
        ],
    },
    Pair {
        start: "start_sec",
        stop: "stop_sec",
        states: &[ScriptState::Alone, ScriptState::Second],
    },
    Pair {
        start: "start_second",
        stop: "stop_second",
        states: &[ScriptState::Second],
    },
    Pair {
        start: "start_prim",
        stop: "stop_prim",
        states: &[ScriptState::Alone, ScriptState::Prim],
    },
];

/// The pairs that start when the state changes, in order.
pub fn entered(from: ScriptState, to: ScriptState) -> impl Iterator<Item = Pair> {
    let is_entered = move |pair: &Pair| !pair.states.contains(&from) && pair.states.contains(&to);
    PAIRS.into_iter().filter(is_entered)
}

/// The pairs that stop when the state changes, in order.
pub fn left(from: ScriptState, to: ScriptState) -> impl Iterator<Item = Pair> {
    let is_left = move |pair: &Pair| pair.states.contains(&from) && !pair.states.contains(&to);
    PAIRS.into_iter().rev().filter(is_left)
}

#[cfg(test)]
mod tests {
    use super::ScriptState::{Alone, Prim, Second, Stop, Wait};
    use super::*;

    #[test]
    fn every_change_of_state() {
        let table = [
            (Stop, Wait, ""),
            (Wait, Alone, "start_both start_sec start_prim"),
            (Wait, Prim, "start_both start_prim"),
            (Wait, Second, "start_both start_sec start_second"),
            (Alone, Prim, "stop_sec"),
            (Prim, Alone, "start_sec"),
            (Second, Wait, "stop_second stop_sec stop_both"),
            (Alone, Wait, "stop_prim stop_sec stop_both"),
            (Prim, Wait, "stop_prim stop_both"),
            (Wait, Stop, ""),
        ];
        for (from, to, expected) in table {
            let stops = left(from, to).map(|pair| pair.stop);
            let scripts: Vec<&str> = stops
                .chain(entered(from, to).map(|pair| pair.start))
                .collect();
            assert_eq!(scripts.join(" "), expected, "{from:?} -> {to:?}");
        }
    }
}
