//! Decides about virtual addresses: [`lifetime`] says how long one may outlive the right to it, and [`conflict`] whether another machine
//! has it.

pub mod conflict;
pub mod lifetime;
