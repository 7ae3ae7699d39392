//! The states of a module in which checkers look.

use module::When;

/// The state of the module, as far as checkers care.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Moment {
    /// Before `prestart`, and from `poststop` on.
    Stopped,
    /// The module has started and has no role yet.
    Waiting,
    /// A secondary whose start scripts have ended.
    Second,
    /// A primary without a secondary, whose start scripts have ended.
    Alone,
    /// A primary with a secondary, whose start scripts have ended.
    Prim,
}

impl Moment {
    /// True when checkers of this class look at this moment.
    pub fn calls_for(self, when: When) -> bool {
        match when {
            When::Pre => self != Moment::Stopped,
            When::Prim => matches!(self, Moment::Alone | Moment::Prim),
            When::Second => self == Moment::Second,
            When::Both => matches!(self, Moment::Second | Moment::Alone | Moment::Prim),
            When::Sec => matches!(self, Moment::Second | Moment::Alone),
        }
    }
}
