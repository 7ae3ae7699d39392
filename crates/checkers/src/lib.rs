//! Looks at the things that a module depends on, and decides which rule of `<failover>` acts.
//!
//! A checker looks at one thing again and again, and keeps the result as the state of a resource ([`Resources`]). The [`Runner`] runs the
//! checkers that the state of the module calls for. The [`Judge`] compares the resources with the rules and names an action. Nothing here
//! takes an action: the agent in `node` does, because it alone knows what the module does at that moment.

mod blocking;
mod condition;
mod judge;
mod look;
mod moment;
mod probe;
mod programs;
mod resources;
mod runner;
mod silence;
#[cfg(test)]
mod story;
#[cfg(test)]
mod testing;
mod words;

pub use condition::{acts_if_down, set_by_programs};
pub use judge::{Judge, Reason, RuleState, Verdict};
pub use moment::Moment;
pub use programs::{Programs, Started};
pub use resources::{Change, Class, Observation, Resource, Resources, States, UnknownResource};
pub use runner::Runner;
