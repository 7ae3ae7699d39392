//! `<errd>`, `<check>` and `<failover>`: the things that are watched while a module runs, and the rules that turn results into actions.

mod text;

use super::ProbeProtocol;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The checkers and rules of a module.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Watching {
    /// The checkers, in the order of the file, those that an address or interface brings along last.
    pub checkers: Vec<Checker>,
    /// The rules in the order in which they are tried: written ones, then those that follow from a checker, then the default ones.
    pub rules: Vec<Rule>,
    /// The classes of `<proc>` that scripts enable and disable, each with its resources.
    pub classes: BTreeMap<String, Vec<ResourceName>>,
    /// `period` of `<failover>`: the rules see a change of a resource within this time.
    pub period: Duration,
}

impl Watching {
    /// The programs of the package that checkers and rules run, each with the resource or the rule that needs it.
    pub fn programs(&self) -> impl Iterator<Item = (&str, String)> {
        let checkers = self.checkers.iter().filter_map(|checker| {
            let Probe::Custom { program, .. } = &checker.probe else {
                return None;
            };
            Some((program.as_str(), checker.resource.to_string()))
        });
        let rules = self.rules.iter().filter_map(|rule| {
            let Action::Handler(program) = &rule.action else {
                return None;
            };
            Some((program.as_str(), format!("the rule {}", rule.label)))
        });
        checkers.chain(rules)
    }
}

/// Looks at one thing again and again, and keeps the result as the state of a resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Checker {
    /// The resource that holds the result.
    pub resource: ResourceName,
    /// The states of the module in which it looks.
    pub when: When,
    /// The thing it looks at.
    pub probe: Probe,
    /// Time from one look to the next.
    pub interval: Duration,
    /// A look that takes longer has failed.
    pub timeout: Duration,
}

impl Checker {
    /// Whether it detects only a hang.
    pub fn is_optional(&self) -> bool {
        matches!(
            self.probe,
            Probe::Tcp {
                is_optional: true,
                ..
            }
        )
    }

    /// Whether it detects an application that accepts connections but does not respond.
    #[must_use]
    pub fn has_protocol(&self) -> bool {
        matches!(
            self.probe,
            Probe::Tcp {
                protocol: Some(_),
                ..
            } | Probe::Test(_)
        )
    }
}

/// `CLASS.ID`, for example `tcp.http`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, derive_more::Display)]
#[display("{class}.{id}")]
pub struct ResourceName {
    /// Kind of the checker: `tcp`, `ping`, `intf`, `ip`, `custom`, `module`, `splitbrain`, `proc`, `test`.
    pub class: String,
    /// `ident` of the checker, or the name of the process.
    pub id: String,
}

/// The states of the module in which a checker looks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum When {
    /// In all states, from after `prestart` to before `poststop`.
    Pre,
    /// While the application runs on the primary.
    Prim,
    /// On a secondary.
    Second,
    /// On both.
    Both,
    /// On a secondary, and on a primary without one.
    Sec,
}

/// The thing that a checker looks at.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Probe {
    /// A TCP port accepts connections.
    Tcp {
        /// Addresses with commas between them, or a name for which none are kept, which is looked up each time.
        host: String,
        /// The port.
        port: u16,
        /// The application must also respond to a request in this protocol.
        #[serde(skip_serializing_if = "Option::is_none")]
        protocol: Option<ProbeProtocol>,
        /// A closed port is no failure.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        is_optional: bool,
        /// `protect` has found this port. While it is closed, the checker uses the one at which the application listens instead.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        follows: bool,
    },
    /// A host answers ICMP echo requests.
    Ping {
        /// Addresses with commas between them, or a name for which none are kept, which is looked up each time.
        host: String,
    },
    /// A network interface has a carrier.
    Interface {
        /// Its name; `None`: the one whose subnet holds `address`.
        name: Option<String>,
        /// An address of its subnet.
        address: Option<std::net::IpAddr>,
    },
    /// No other machine has this virtual address.
    Address {
        /// The address.
        address: std::net::IpAddr,
    },
    /// This server has this address, which no `<vip>` brings to it.
    OwnAddress {
        /// The address.
        address: std::net::IpAddr,
    },
    /// The TCP connections of this virtual address are counted.
    Connections {
        /// The address.
        address: std::net::IpAddr,
    },
    /// A path below the replicated directory exists, or has existed when the module started.
    Path {
        /// The path.
        path: std::path::PathBuf,
    },
    /// A replicated directory answers a request.
    Mount {
        /// The directory.
        path: std::path::PathBuf,
    },
    /// An endless program of the package says `up` or `down` by itself.
    Custom {
        /// File in `bin/`.
        program: String,
        /// Its arguments, after the names of the module and the resource.
        arguments: Vec<String>,
        /// The resource is down after so long without a report. Zero: silence means nothing. `None`: the file does not say.
        timeout: Option<Duration>,
    },
    /// Another module runs.
    Module {
        /// Its name.
        name: String,
        /// The server to ask; `None`: this one.
        host: Option<String>,
        /// The addresses that are kept for the name in `host`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        addresses: Vec<std::net::IpAddr>,
        /// The port of the health URL, which is asked when this cluster does not have the module at `host`.
        port: u16,
        /// That URL begins with `https`.
        is_secure: bool,
    },
    /// One of these hosts answers ICMP echo requests.
    SplitBrain {
        /// Addresses or names.
        hosts: Vec<String>,
    },
    /// Processes run, as many as they should.
    Process(ProcessProbe),
    /// The operator's test succeeds.
    Test(super::Test),
    /// A unit of systemd is active.
    Unit {
        /// Its name, with or without `.service`.
        name: String,
    },
}

/// Processes that must run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ProcessProbe {
    /// The name of the command, as the kernel keeps it: 15 characters. Unused when there is a `name_regex`.
    pub name: String,
    /// A POSIX extended regular expression that the name of the command matches.
    pub name_regex: Option<String>,
    /// One that the arguments match, joined by blanks.
    pub argument_regex: Option<String>,
    /// The fewest processes.
    pub at_least: u32,
    /// The most processes.
    pub at_most: Option<u32>,
    /// Looks that do not count after the checker is armed, because the application still starts.
    pub looks_skipped: u32,
}

/// The state of a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ResourceState {
    /// Nobody has looked yet.
    Init,
    /// As it should be.
    Up,
    /// Not as it should be.
    Down,
    /// Of another server, which does not answer.
    Unknown,
}

/// `LABEL: if (CONDITION) then ACTION;`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, derive_more::Display)]
#[display("{label}: if ({condition}) then {action};")]
pub struct Rule {
    /// The name that logs and states use.
    pub label: String,
    /// The condition.
    pub condition: Condition,
    /// The consequence.
    pub action: Action,
    /// The action is taken once the condition has held for so long without a break.
    pub holds_for: Duration,
    /// Where the rule comes from.
    pub origin: Origin,
}

/// Where a rule comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Origin {
    /// `<failover>` has it.
    Written,
    /// It follows from the `action` of a checker.
    Checker,
    /// Every module has it.
    Default,
}

/// The condition of a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    /// `A == B`
    Equal(Operand, Operand),
    /// `A != B`
    Different(Operand, Operand),
    /// `! A`
    Not(Box<Condition>),
    /// `A && B`
    And(Box<Condition>, Box<Condition>),
    /// `A || B`
    Or(Box<Condition>, Box<Condition>),
}

impl Condition {
    /// True when it names a resource of the other server.
    #[must_use]
    pub fn names_remote(&self) -> bool {
        let is_remote = |operand: &Operand| {
            matches!(
                operand,
                Operand::Resource {
                    is_remote: true,
                    ..
                }
            )
        };
        match self {
            Condition::Equal(left, right) | Condition::Different(left, right) => {
                is_remote(left) || is_remote(right)
            }
            Condition::Not(inner) => inner.names_remote(),
            Condition::And(left, right) | Condition::Or(left, right) => {
                left.names_remote() || right.names_remote()
            }
        }
    }
}

/// One side of a comparison.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Operand {
    /// `up`, `down`, `init`, `unknown`
    State(ResourceState),
    /// `class.id`, `class.?`, `class.*`
    Resource {
        /// `remote.`: the resource of the other server.
        is_remote: bool,
        /// The class.
        class: String,
        /// Which resources of the class.
        which: Which,
    },
}

/// Resources of a class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Which {
    /// `id`
    One(String),
    /// `?`: the comparison holds for at least one of them.
    Any,
    /// `*`: the comparison holds for all of them, and there is one.
    All,
}

/// The consequence of a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Stop and start the application on this server.
    Restart,
    /// Let the scripts stop and start these services alone; if that fails, the same as `StopStart`.
    RestartServices(Vec<String>),
    /// Hand over to the secondary; without one in sync, the same as `Restart`.
    StopStart,
    /// Do not lead before the condition ends.
    Wait,
    /// Stop the module on this server.
    Stop,
    /// Exchange the roles.
    Swap,
    /// Run this program of the package; if it fails, the same as `StopStart`.
    Handler(String),
}
