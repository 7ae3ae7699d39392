//! Decides the role of a server in a mirror module. [`planner`] gives the next step of the agent, and uses the other files:
//!
//! * [`right`] derives the right to serve from the applied record, the lease and a possible pending addition;
//! * [`goal`] says what should run, and [`plan`] gives the next step from what runs to the goal;
//! * [`hand_over`] says what a primary proposes when it has ended, and [`stop_order`] whether a secondary stops after it;
//! * [`step_down`] says what it proposes while the module cannot run on its server;
//! * [`start_choice`] says which copy becomes primary when a stopped module is started on both servers;
//! * [`failback`] says when the role returns to the server that should have it;
//! * [`failover_off`] says who leads a module whose secondary must not take over, and [`wait_rules`] who leads while a rule says `wait`;
//! * [`failed_copy`] says whether the copy may lead at all, and [`fencing`] whether a fencing has succeeded.

pub mod failback;
pub mod failed_copy;
pub mod failover_off;
pub mod fencing;
pub mod goal;
pub mod hand_over;
pub mod plan;
pub mod planner;
pub mod right;
pub mod start_choice;
pub mod step_down;
pub mod stop_order;
pub mod wait_rules;
