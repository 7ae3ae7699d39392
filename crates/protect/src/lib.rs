//! Applications that are installed on a server: their systemd units, data, configuration files, accounts and packages.
//!
//! This crate knows no cluster, and its calls block. Whatever follows the paths of an application is a [`task`], which the daemon runs in
//! a child process, because such a path may lead into a share that hangs or into the daemon's own mount.

pub mod accounts;
pub mod address;
pub mod application;
pub mod audit;
mod certbot;
pub mod comparison;
pub mod compose;
pub mod connections;
pub mod coverage;
pub mod databases;
pub mod discovery;
mod error;
pub mod fallback;
pub mod farm;
pub mod files;
mod flags;
pub mod guard;
pub mod guest;
pub mod host_name;
pub mod host_settings;
pub mod inventory;
pub mod listeners;
pub mod logins;
pub mod mosquitto;
mod packages;
pub mod paths;
mod processes;
pub mod profile;
mod search;
pub mod selinux;
pub mod standby;
pub mod system;
mod systemd;
pub mod task;
pub mod timers;
mod tree;
mod unit_file;
pub mod updates;

pub use error::{Error, Result};
