//! Decides what must run on this server now, and what to do next. Pure code: no clock, no I/O.
//!
//! [`module_agent`] decides the next step of a module's agent. It uses the other files:
//!
//! * [`right`] derives the right to serve from the applied record, the lease and a possible open addition;
//! * [`goal`] says what should run, and [`plan`] gives the next step from what runs to the goal;
//! * [`partnership`] says what a primary does about its peer, and [`readmission`] how soon;
//! * [`reintegration`] says how far the peer is, in figures that never go back;
//! * [`sync_window`] says when a module with `syncat` has a secondary;
//! * [`hand_over`] says what a primary proposes when it has ended, and [`stop_last`] whether a secondary stops after it;
//! * [`giving_way`] says what it proposes while the module cannot run on its server;
//! * [`default_primary`] says when the role returns to the server that should have it;
//! * [`failover_off`] says who leads a module whose secondary must not take over, and [`wait_rules`] who leads while a rule says `wait`;
//! * [`script_order`] says which scripts run when a role changes, and [`deaths`] whether a dead application is started again;
//! * [`given_up`] keeps a module down that was given up on this server;
//! * [`failed_copy`] says whether the copy may lead at all, and [`ladder`] whether a fencing has succeeded;
//! * [`hung_state`] says whether the daemon ends when its state directory hangs, and [`hung_calls`] when one call to a copy has hung;
//! * [`placement`] says what each server would carry after the loss of another one;
//! * [`troubles`] says what people must know, with [`past`] for what the events tell;
//! * [`voter_change`] says what an open change of the voters needs;
//! * [`address_times`] says how long addresses may outlive the right to them, and [`address_inquiry`] whether another machine has one.

pub(crate) mod access;
pub mod address_inquiry;
pub mod address_times;
pub mod deaths;
pub mod default_primary;
pub mod failed_copy;
pub mod failover_off;
pub mod farm_plan;
pub mod farm_reach;
pub mod farm_table;
pub mod given_up;
pub mod giving_way;
pub mod goal;
pub mod hand_over;
pub mod hung_calls;
pub mod hung_state;
pub mod ladder;
pub mod launch;
pub mod module_agent;
pub mod partnership;
pub mod past;
pub mod peer_stream;
pub mod placement;
pub mod plan;
pub mod readmission;
pub mod reintegration;
pub mod right;
pub mod script_order;
pub mod stop_last;
pub mod sync_window;
pub mod tiebreaker;
pub mod troubles;
pub mod voter_change;
pub mod wait_rules;
