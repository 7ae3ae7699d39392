//! The history of the cluster: events as facts, with their authors and the evidence.

mod farm;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::command::StepDownReason;
use super::ids::{Epoch, EventId, Incarnation, MemberName, ModuleName, Who, listed};
use super::members::MemberKind;
use super::mirror::Wanted;
pub use farm::FarmEvent;

/// Number of events that are kept; each new one replaces the oldest.
pub const EVENTS_MAX: usize = 1000;
/// Longest evidence or author that is kept, in characters; the rest is cut.
pub const EVIDENCE_MAX: usize = 1000;

/// One event in the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Its number.
    pub id: EventId,
    /// The log entry that caused it.
    pub entry: u64,
    /// The author's wall clock.
    pub at_unix_ms: u64,
    /// The module it concerns.
    pub module: Option<ModuleName>,
    /// The module's epoch from this event on.
    pub epoch: Option<Epoch>,
    /// The event itself.
    pub kind: EventKind,
    /// The author of the command that caused it.
    pub author: String,
    /// The observation of the author.
    pub evidence: String,
    /// The event that led to it.
    pub cause: Option<EventId>,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.module, self.epoch) {
            (Some(module), Some(epoch)) => write!(f, "{module}: {} (epoch {epoch})", self.kind),
            (Some(module), None) => write!(f, "{module}: {}", self.kind),
            (None, _) => write!(f, "{}", self.kind),
        }
    }
}

/// The facts of an event. `Display` gives the sentence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// The cluster was created.
    ClusterCreated {
        /// Its name.
        name: MemberName,
    },
    /// A join token was made.
    TokenCreated {
        /// The kind of member that it lets in.
        kind: MemberKind,
    },
    /// A member joined.
    MemberAdded {
        /// The member.
        member: Who,
        /// Server or witness.
        kind: MemberKind,
    },
    /// A member left for good.
    MemberRemoved {
        /// The member.
        member: Who,
    },
    /// A member has a new certificate.
    CertificateChanged {
        /// The member.
        member: Who,
    },
    /// A member has a new name or new addresses.
    MemberChanged {
        /// The member with its former name.
        before: Who,
        /// The member with its present name.
        now: Who,
        /// Where it listens.
        addresses: Vec<SocketAddr>,
    },
    /// The cluster gave a copy up, because its server is gone for good.
    CopyGivenUp {
        /// The server of that copy.
        server: Who,
        /// The servers whose copies are whole.
        holders: Vec<Who>,
        /// It was the only whole copy, and an operator accepted the loss.
        was_only_whole: bool,
    },
    /// A server got a place for a copy.
    CopyPlaced {
        /// The server.
        server: Who,
    },
    /// A member's daemon started.
    ServerStarted {
        /// The member.
        server: Who,
        /// The new run.
        incarnation: Incarnation,
    },
    /// One voter no longer hears a member.
    Declared {
        /// The voter.
        voter: Who,
        /// The silent member.
        server: Who,
    },
    /// One voter hears a member again.
    Withdrawn {
        /// The voter.
        voter: Who,
        /// The member that is heard again.
        server: Who,
    },
    /// A majority of the voters no longer hears a member: it counts as down.
    ServerDown {
        /// The member.
        server: Who,
        /// The voters that declared it.
        declared_by: Vec<Who>,
        /// The number of voters.
        voters: usize,
    },
    /// No majority declares the member any more.
    ServerUp {
        /// The member.
        server: Who,
    },
    /// A module was installed.
    ModuleInstalled {
        /// The servers.
        servers: [Who; 2],
    },
    /// A module has a new configuration.
    ModuleReconfigured {
        /// Both copies were whole, but of directories that are not replicated any more, so the next start is a first start.
        first_start_again: bool,
    },
    /// A module was uninstalled.
    ModuleUninstalled,
    /// An operator started or stopped a module on a server.
    WantedChanged {
        /// The server.
        server: Who,
        /// The new wish.
        wanted: Wanted,
    },
    /// An operator chose the first primary.
    PrimaryClaimed {
        /// The new primary.
        server: Who,
    },
    /// The primary goes on without the other copy.
    SecondaryDropped {
        /// The primary.
        primary: Who,
        /// The server whose copy does not count any more.
        server: Who,
    },
    /// The primary ends a resynchronisation that broke off, and with it every addition that it may have proposed.
    AdditionEnded {
        /// The primary.
        primary: Who,
        /// The server whose copy stays out of date.
        server: Who,
    },
    /// The secondary was stopped, so its copy will fall behind.
    SecondaryStopped {
        /// The primary.
        primary: Who,
        /// The stopped secondary.
        server: Who,
    },
    /// The secondary started anew and had received writes that were not on its disk (R16).
    SecondaryForgot {
        /// The server whose copy does not count any more.
        server: Who,
        /// The server whose copy counts.
        holder: Who,
    },
    /// Both copies are whole again.
    SecondaryAdded {
        /// The primary.
        primary: Who,
        /// The server whose copy is whole again.
        server: Who,
    },
    /// The roles were exchanged as planned.
    SwitchedOver {
        /// The former primary.
        from: Who,
        /// The new primary.
        to: Who,
    },
    /// The primary stepped down.
    SteppedDown {
        /// The former primary.
        server: Who,
        /// The reason.
        reason: StepDownReason,
        /// The new primary, if there is one.
        next: Option<Who>,
    },
    /// The primary is down, and the other server took over.
    FailedOver {
        /// The former primary.
        from: Who,
        /// The new primary.
        to: Who,
    },
    /// The daemon of the primary restarted, and the other server, which has every write, took over.
    HandedOver {
        /// The former primary.
        from: Who,
        /// The new primary.
        to: Who,
    },
    /// The primary is down, and no server may take over.
    NoSuccessor {
        /// The primary.
        primary: Who,
        /// The servers whose copies are whole; the module waits for one of them.
        holders: Vec<Who>,
        /// Those of them on which the module is stopped; starting it there brings it back.
        resting: Vec<Who>,
    },
    /// The daemon of the primary restarted, and it stays primary, because no other copy may lead.
    PrimaryResumed {
        /// The primary.
        server: Who,
    },
    /// There was no primary, and a server whose copy is whole took over.
    TookOver {
        /// The new primary.
        server: Who,
    },
    /// An operator made a copy that lacks acknowledged writes the primary one.
    PrimaryForced {
        /// The new primary.
        server: Who,
        /// The former primary.
        from: Option<Who>,
        /// The servers whose acknowledged writes are given up.
        given_up: Vec<Who>,
        /// The operator's reason.
        reason: String,
    },
    /// An operator gave up the files that were set aside from a copy.
    DivergedDiscarded {
        /// The server of that copy.
        server: Who,
        /// The epoch of the force that left it behind.
        since: Epoch,
    },
    /// The application runs on the new primary.
    ApplicationStarted {
        /// The server.
        server: Who,
        /// Milliseconds since that server learned of its role.
        after_ms: u64,
    },
    /// An event of a farm or light module.
    Farm(FarmEvent),
    /// A [`super::Note`] of an author.
    Noted {
        /// A stable name.
        kind: String,
        /// The facts.
        fields: BTreeMap<String, String>,
        /// The sentence.
        text: String,
    },
}

impl EventKind {
    /// The server whose copy lacks acknowledged writes from this event on, if there is one.
    #[must_use]
    pub fn outdates(&self) -> Option<&Who> {
        match self {
            Self::SecondaryDropped { server, .. }
            | Self::SecondaryStopped { server, .. }
            | Self::SecondaryForgot { server, .. }
            | Self::FailedOver { from: server, .. } => Some(server),
            Self::PrimaryForced { from, .. } => from.as_ref(),
            Self::ClusterCreated { .. }
            | Self::TokenCreated { .. }
            | Self::MemberAdded { .. }
            | Self::MemberRemoved { .. }
            | Self::CertificateChanged { .. }
            | Self::ServerStarted { .. }
            | Self::Declared { .. }
            | Self::Withdrawn { .. }
            | Self::ServerDown { .. }
            | Self::ServerUp { .. }
            | Self::ModuleInstalled { .. }
            | Self::ModuleReconfigured { .. }
            | Self::ModuleUninstalled
            | Self::WantedChanged { .. }
            | Self::PrimaryClaimed { .. }
            | Self::AdditionEnded { .. }
            | Self::SecondaryAdded { .. }
            | Self::SwitchedOver { .. }
            | Self::SteppedDown { .. }
            | Self::HandedOver { .. }
            | Self::NoSuccessor { .. }
            | Self::PrimaryResumed { .. }
            | Self::TookOver { .. }
            | Self::MemberChanged { .. }
            | Self::CopyGivenUp { .. }
            | Self::CopyPlaced { .. }
            | Self::DivergedDiscarded { .. }
            | Self::Farm(_)
            | Self::Noted { .. }
            | Self::ApplicationStarted { .. } => None,
        }
    }

    /// True when this event changes the primary, or may.
    #[must_use]
    pub fn moves_primary(&self) -> bool {
        match self {
            Self::PrimaryClaimed { .. }
            | Self::SwitchedOver { .. }
            | Self::SteppedDown { .. }
            | Self::FailedOver { .. }
            | Self::HandedOver { .. }
            | Self::PrimaryResumed { .. }
            | Self::TookOver { .. }
            | Self::PrimaryForced { .. } => true,
            Self::ClusterCreated { .. }
            | Self::TokenCreated { .. }
            | Self::MemberAdded { .. }
            | Self::MemberRemoved { .. }
            | Self::CertificateChanged { .. }
            | Self::ServerStarted { .. }
            | Self::Declared { .. }
            | Self::Withdrawn { .. }
            | Self::ServerDown { .. }
            | Self::ServerUp { .. }
            | Self::ModuleInstalled { .. }
            | Self::ModuleReconfigured { .. }
            | Self::ModuleUninstalled
            | Self::WantedChanged { .. }
            | Self::SecondaryDropped { .. }
            | Self::AdditionEnded { .. }
            | Self::SecondaryStopped { .. }
            | Self::SecondaryForgot { .. }
            | Self::SecondaryAdded { .. }
            | Self::NoSuccessor { .. }
            | Self::MemberChanged { .. }
            | Self::CopyGivenUp { .. }
            | Self::CopyPlaced { .. }
            | Self::DivergedDiscarded { .. }
            | Self::Farm(_)
            | Self::Noted { .. }
            | Self::ApplicationStarted { .. } => false,
        }
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Farm(event) => event.fmt(f),
            Self::Noted { text, .. } => f.write_str(text),
            Self::ClusterCreated { name } => write!(f, "cluster {name} created"),
            Self::TokenCreated { kind } => write!(f, "token created for one {kind}"),
            Self::MemberAdded { member, kind } => write!(f, "{kind} {member} joined the cluster"),
            Self::MemberRemoved { member } => write!(f, "{member} left the cluster permanently"),
            Self::CertificateChanged { member } => write!(f, "{member} has a new certificate"),
            Self::MemberChanged {
                before,
                now,
                addresses,
            } => {
                let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
                let addresses = addresses.join(", ");
                if before.name == now.name {
                    write!(f, "{now} is now at {addresses}")
                } else {
                    write!(f, "{before} is renamed to {now}, at {addresses}")
                }
            }
            Self::CopyGivenUp {
                server,
                holders: _,
                was_only_whole: true,
            } => write!(
                f,
                "the copy on {server} is abandoned, and was the only one in sync: writes that exist nowhere else are lost; the next start needs `module promote`, as the first one did"
            ),
            Self::CopyGivenUp {
                server,
                holders,
                was_only_whole: false,
            } if holders.is_empty() => write!(f, "the copy on {server} is abandoned"),
            Self::CopyGivenUp {
                server,
                holders,
                was_only_whole: false,
            } => write!(
                f,
                "the copy on {server} is abandoned: every acknowledged write is on {}",
                listed(holders)
            ),
            Self::CopyPlaced { server } => {
                write!(
                    f,
                    "{server} is assigned a copy, which will be resynced from the primary"
                )
            }
            Self::ServerStarted {
                server,
                incarnation,
            } => write!(f, "daemon of {server} started (run {incarnation})"),
            Self::Declared { voter, server } => write!(f, "{voter} no longer reaches {server}"),
            Self::Withdrawn { voter, server } => write!(f, "{voter} reaches {server} again"),
            Self::ServerDown {
                server,
                declared_by,
                voters,
            } => write!(
                f,
                "{server} counts as down: declared by {}, {} of {voters} votes",
                listed(declared_by),
                declared_by.len()
            ),
            Self::ServerUp { server } => write!(f, "{server} counts as up again"),
            Self::ModuleInstalled { servers: [a, b] } => write!(f, "installed on {a} and {b}"),
            Self::ModuleReconfigured {
                first_start_again: false,
            } => write!(f, "configuration changed"),
            Self::ModuleReconfigured {
                first_start_again: true,
            } => {
                write!(
                    f,
                    "configuration and directories changed; the next start needs `module promote`, as the first one did"
                )
            }
            Self::ModuleUninstalled => write!(f, "uninstalled; its files are untouched"),
            Self::WantedChanged { server, wanted } => match wanted {
                Wanted::Started => write!(f, "start requested on {server}"),
                Wanted::Stopped => write!(f, "stop requested on {server}"),
            },
            Self::PrimaryClaimed { server } => {
                write!(f, "{server} is primary by operator command")
            }
            Self::SecondaryDropped { primary, server } => {
                write!(
                    f,
                    "{primary} continues alone: the copy on {server} is now out of date"
                )
            }
            Self::AdditionEnded { primary, server } => {
                write!(
                    f,
                    "{server} is not up to date yet: its resync was interrupted, {primary} continues alone"
                )
            }
            Self::SecondaryStopped { primary, server } => {
                write!(
                    f,
                    "stopped on {server}: {primary} continues alone, the copy on {server} is now out of date"
                )
            }
            Self::SecondaryForgot { server, holder } => write!(
                f,
                "{server} restarted and may have lost writes that were not yet on its disk: only the copy on {holder} is in sync"
            ),
            Self::SecondaryAdded { primary, server } => {
                write!(
                    f,
                    "{server} is up to date: every write is now on {primary} and {server}"
                )
            }
            Self::SwitchedOver { from, to } => {
                write!(f, "planned switchover: {to} is primary, {from} secondary")
            }
            Self::SteppedDown {
                server,
                reason,
                next: Some(next),
            } => {
                write!(
                    f,
                    "{next} is primary: {server} stepped down because {reason}"
                )
            }
            Self::SteppedDown {
                server,
                reason,
                next: None,
            } => {
                write!(f, "no primary: {server} stepped down because {reason}")
            }
            Self::FailedOver { from, to } => write!(
                f,
                "{to} took over: {from}, which was primary, counts as down"
            ),
            Self::HandedOver { from, to } => write!(
                f,
                "{to} took over: the daemon of {from}, which was primary, had exited"
            ),
            Self::NoSuccessor {
                primary,
                holders,
                resting,
            } if resting.is_empty() => write!(
                f,
                "no server may take over from {primary}: every acknowledged write is on {} only",
                listed(holders)
            ),
            Self::NoSuccessor {
                primary,
                holders: _,
                resting,
            } => {
                let resting = listed(resting);
                write!(
                    f,
                    "no server takes over from {primary}: the copy on {resting} is in sync, but stopped; start it there"
                )
            }
            Self::PrimaryResumed { server } => {
                write!(
                    f,
                    "{server} stays primary after a restart: no other server may be promoted"
                )
            }
            Self::TookOver { server } => {
                write!(
                    f,
                    "{server} is primary: there was no primary and its copy is in sync"
                )
            }
            Self::PrimaryForced {
                server,
                from,
                given_up,
                reason,
            } => {
                write!(f, "{server} is primary by force")?;
                if let Some(from) = from {
                    write!(f, " instead of {from}")?;
                }
                write!(
                    f,
                    ": acknowledged writes that are only on {} are discarded ({reason})",
                    listed(given_up)
                )
            }
            Self::DivergedDiscarded { server, since } => write!(
                f,
                "the diverged files of {server} from the forced promotion of epoch {since} are discarded"
            ),
            Self::ApplicationStarted { server, after_ms } => write!(
                f,
                "the application runs on {server}, {:.1} s after it learned of its role",
                *after_ms as f64 / 1000.0
            ),
        }
    }
}
