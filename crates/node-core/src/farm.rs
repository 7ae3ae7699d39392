//! Decides about farm and light modules: [`plan`] gives the next step on this server, [`table`] the share of the clients that each server
//! takes, and [`reachability`] whether a firewall keeps the clients from a server.

pub mod plan;
pub mod reachability;
pub mod table;
