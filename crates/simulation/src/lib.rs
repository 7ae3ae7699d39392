//! Runs the pure cores of the product without a lab, and so millions of times as often: with random faults in the [`simulation`], in
//! every order of events in the [`exploration`], and with [`planted`] bugs that both must find.

pub mod exploration;
pub mod planted;
pub mod simulation;
