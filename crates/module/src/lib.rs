//! The module language: `userconfig.xml` and `.safe` packages; the templates of new modules; and SafeKit's `cluster.xml`.
//!
//! This crate reads a configuration strictly (every unknown word is an error that names the place, the allowed words and the
//! nearest one), and reads, extracts and packs packages. It never talks to a network, knows no cluster, and runs nothing. The
//! only file access is in [`Package::extract`] and [`Package::pack`].
//!
//! Ideas needed to read on:
//! * `xml` turns text into a small tree in which every element and attribute knows its line and column; `configuration` reads
//!   types out of that tree. No word in a file is ignored in silence: one without an effect becomes a [`Notice`], and one that
//!   a later version will support is refused by name.
//! * A package may be hostile. So names, kinds, sizes and counts are all checked before the first byte is written, and every
//!   path is resolved below one directory handle.

pub mod accounts;
mod configuration;
mod connection;
mod duration;
mod edit;
mod error;
mod expression;
mod fstab;
pub mod hosts;
mod literal;
mod nearest;
mod notice;
mod package;
mod position;
mod redacted;
mod shell;
pub mod template;
mod text;
mod xml;

pub use configuration::{
    AckMode, Action, Announcements, Balancing, BalancingRule, Boot, Checker, Cluster, Condition,
    Configuration, DIRECTORIES_MAX, Delivery, Group, Heart, Heartbeat, Mode, Operand, Origin,
    Probe, ProcessProbe, Protocol, Replication, ResourceName, ResourceState, Routes, Rule, Server,
    Service, Spread, User, VirtualAddress, VirtualHost, Watching, When, Which, is_program_name,
};
pub use configuration::{BuiltIn, Compose, Engine, MirrorFact, OwnFact};
pub use configuration::{Guest, Matching, MoveMethod, Units, is_system_unit, unit_name, unit_stem};
pub use configuration::{NameUse, Names, Parts, ProbeProtocol, System, Test};
pub use configuration::{NotReplicated, ReplicationTuning, Schedule};
pub use connection::{Connection, macro_value};
pub use duration::duration;
pub use edit::{append, drill_of, prepend, replace, with_drill, without, without_each};
pub use error::{ConfigError, ConfigErrors, ERRORS_MAX, Malformed, Problem, RuleProblem};
pub use expression::compile_expression;
pub use fstab::missing_disk;
pub use literal::{define_literals, literal};
pub use notice::Notice;
pub use package::{
    ASKED_SCRIPTS, CONFIGURATION, EntryProblem, PACKAGE_BYTES_MAX, Package, PackageError,
    REPLICATION_SCRIPTS, Start, start_of,
};
pub use position::Position;
pub use redacted::Redacted;
pub use shell::shell_words;
pub use text::{declared_as_utf8, text_of};

/// Enables the append-only file of a running Redis.
pub const REDIS_REMEDY: &str = "redis-cli config set appendonly yes && redis-cli config rewrite";

/// The first line of each configuration that `skcli protect` has written. The checkers that it wrote there follow the module.
pub const CREATED_BY_PROTECT: &str = "<!-- Created by skcli protect. -->";

/// Whether an application has chosen `port`. The kernel assigns the others, which differ between two starts.
#[must_use]
pub fn is_fixed_port(port: u16) -> bool {
    !(32768..=60999).contains(&port)
}
