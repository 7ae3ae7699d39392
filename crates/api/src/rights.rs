//! Who may make which call through the console. The daemon refuses by this table, and the page hides its buttons by it.

pub mod witness;

use crate::console::v1::caller::Who;
use crate::console::v1::{Grant, People};

/// The metadata that holds the `Caller`.
pub const CALLER_KEY: &str = "sidekick-caller-bin";
/// In a grant: every module, also those of the future.
pub const ALL_MODULES: &str = "*";

/// Each role may do what the ones before it may.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Sees states, events and reasons of all modules, and log and settings of those named.
    Reader,
    /// Starts, stops, restarts, switches over, verifies, resyncs and quiets the modules named.
    Operator,
    /// Does everything.
    Administrator,
}

impl Role {
    /// The name in grants.
    pub fn word(self) -> &'static str {
        match self {
            Role::Reader => "reader",
            Role::Operator => "operator",
            Role::Administrator => "administrator",
        }
    }

    /// The role with this name.
    pub fn named(word: &str) -> Option<Role> {
        [Role::Reader, Role::Operator, Role::Administrator]
            .into_iter()
            .find(|role| role.word() == word)
    }
}

/// What a caller needs for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// The console makes the call for itself.
    Console,

    /// A link of `skcli console open`.
    Link,
    /// At least this role. The console itself counts as a reader of no module.
    Role(Role),
    /// At least this role for each module in field 1 of the request. A request without any means all.
    RoleFor(Role),
}

/// Whether the console relays a call for `skcli --host`, and within which limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remote {
    /// It does not.
    No,
    /// As one small message.
    Small,
    /// With a package in the request or in the response.
    Large,
    /// As a stream, which ends with the right to read it.
    Stream,
}

/// One line of the table.
#[derive(Debug, Clone, Copy)]
pub struct Right {
    /// `Service/Method`.
    pub call: &'static str,
    /// What the caller needs.
    pub need: Need,
    /// How a token may make the call.
    pub remote: Remote,
    /// `skcli console set --changes off` forbids the call.
    pub is_change: bool,
}

const fn always(call: &'static str, need: Need, remote: Remote) -> Right {
    Right {
        call,
        need,
        remote,
        is_change: false,
    }
}

const fn change(call: &'static str, need: Need, remote: Remote) -> Right {
    Right {
        call,
        need,
        remote,
        is_change: true,
    }
}

const READER: Need = Need::Role(Role::Reader);
const ITS_READER: Need = Need::RoleFor(Role::Reader);
const ITS_OPERATOR: Need = Need::RoleFor(Role::Operator);
const ADMINISTRATOR: Need = Need::Role(Role::Administrator);

/// Calls that are not listed are for `skcli` alone.
pub const RIGHTS: &[Right] = &[
    always("Observer/NoteLogin", Need::Console, Remote::No),
    always("Access/WatchSetup", Need::Console, Remote::No),
    always("Access/SaveOutbox", Need::Console, Remote::No),
    always("Access/SpendCode", Need::Console, Remote::No),
    always("Access/Enter", Need::Link, Remote::No),
    always("Cluster/Init", Need::Link, Remote::No),
    always("Cluster/Join", Need::Link, Remote::No),
    always("Access/Renew", READER, Remote::No),
    always("Access/SetFactor", READER, Remote::No),
    always("Observer/Watch", READER, Remote::Stream),
    always("Observer/History", READER, Remote::No),
    always("Observer/ReadGraphs", READER, Remote::Small),
    always("Cluster/State", READER, Remote::Small),
    always("Cluster/StateWithVersions", READER, Remote::Small),
    always("Cluster/Plan", READER, Remote::Small),
    always("Cluster/UpgradeProgress", READER, Remote::Small),
    always("Cluster/Events", READER, Remote::Stream),
    always("Farm/State", READER, Remote::Small),
    always("Farm/Explain", READER, Remote::Small),
    always("Module/List", READER, Remote::Small),
    always("Module/Explain", READER, Remote::Small),
    always("Module/State", READER, Remote::Small),
    always("Cluster/TiebreakerState", READER, Remote::Small),
    always("Observer/Log", ITS_READER, Remote::No),
    always("Module/Log", ITS_READER, Remote::Stream),
    always("Module/Configuration", ITS_READER, Remote::Large),
    always("Module/Diverged", ITS_READER, Remote::Small),
    always("Observer/Check", ADMINISTRATOR, Remote::Small),
    always("Observer/DaemonLog", ADMINISTRATOR, Remote::Small),
    change("Module/Start", ITS_OPERATOR, Remote::Small),
    change("Module/Stop", ITS_OPERATOR, Remote::Small),
    change("Module/Restart", ITS_OPERATOR, Remote::Small),
    change("Module/Swap", ITS_OPERATOR, Remote::Small),
    change("Module/Verify", ITS_OPERATOR, Remote::Small),
    change("Module/Drill", ITS_OPERATOR, Remote::Small),
    change("Module/Resync", ITS_OPERATOR, Remote::Small),
    change("Access/Quiet", ITS_OPERATOR, Remote::No),
    change("Module/Install", ADMINISTRATOR, Remote::Large),
    change("Module/Uninstall", ADMINISTRATOR, Remote::Small),
    change("Module/Configure", ADMINISTRATOR, Remote::Large),
    change("Module/Prim", ADMINISTRATOR, Remote::Small),
    change("Module/Second", ADMINISTRATOR, Remote::Small),
    change("Module/Place", ADMINISTRATOR, Remote::Small),
    change("Module/Force", ADMINISTRATOR, Remote::Small),
    change("Module/DiscardDiverged", ADMINISTRATOR, Remote::Small),
    change("Module/SwitchCheckers", ADMINISTRATOR, Remote::Small),
    always("Protection/ListServices", ADMINISTRATOR, Remote::Small),
    always("Protection/Coverage", ADMINISTRATOR, Remote::Small),
    always("Protection/ListSaved", ADMINISTRATOR, Remote::Small),
    change("Protection/RestoreFiles", ADMINISTRATOR, Remote::Small),
    change("Protection/CancelMove", ITS_OPERATOR, Remote::Small),
    change("Protection/AddPaths", ADMINISTRATOR, Remote::Small),
    change("Protection/Protect", ADMINISTRATOR, Remote::Small),
    change("Protection/Unprotect", ADMINISTRATOR, Remote::Small),
    change("Protection/MatchServers", ADMINISTRATOR, Remote::Small),
    change("Maintenance/SetModule", ITS_OPERATOR, Remote::Small),
    change("Maintenance/RunBackup", ITS_OPERATOR, Remote::Small),
    change("Maintenance/CancelBackup", ITS_OPERATOR, Remote::Small),
    change("Maintenance/SetServer", ADMINISTRATOR, Remote::Small),
    change("Maintenance/Adopt", ADMINISTRATOR, Remote::Small),
    change("Maintenance/Backup", ADMINISTRATOR, Remote::Small),
    always("Maintenance/ShowBackup", ADMINISTRATOR, Remote::Small),
    change("Maintenance/SetLease", ADMINISTRATOR, Remote::Small),
    change("Farm/Drain", ADMINISTRATOR, Remote::Small),
    change("Cluster/CreateToken", ADMINISTRATOR, Remote::Small),
    change("Cluster/Set", ADMINISTRATOR, Remote::Small),
    change("Cluster/Remove", ADMINISTRATOR, Remote::Small),
    change("Cluster/Upgrade", ADMINISTRATOR, Remote::Small),
    change("Cluster/SetTiebreaker", ADMINISTRATOR, Remote::Small),
    change("Cluster/UnsetTiebreaker", ADMINISTRATOR, Remote::Small),
    change("Cluster/TestTiebreaker", ADMINISTRATOR, Remote::Small),
    change("Cluster/Seize", ADMINISTRATOR, Remote::Small),
    change("Access/Edit", ADMINISTRATOR, Remote::No),
];

/// The line for `Service/Method`.
pub fn right_of(call: &str) -> Option<&'static Right> {
    RIGHTS.iter().find(|right| right.call == call)
}

/// The grants that `who` has now: one for a user or a token, one for each group of a guest, none for a stranger.
pub fn grants_of(people: &People, who: &Who, now_unix_ms: u64) -> Vec<Grant> {
    match who {
        Who::User(name) => {
            let users = people.users.iter().filter(|user| user.name == *name);
            users.filter_map(|user| user.grant.clone()).collect()
        }
        Who::Token(name) => {
            let tokens = people
                .tokens
                .iter()
                .filter(|token| token.name == *name && now_unix_ms < token.until_unix_ms);
            tokens.filter_map(|token| token.grant.clone()).collect()
        }
        Who::Guest(guest) => {
            let groups = match guest.directory.as_str() {
                "ldap" => people.ldap.as_ref().map(|ldap| &ldap.groups),
                "openid" => people.openid.as_ref().map(|openid| &openid.groups),
                _ => None,
            };
            let own = groups
                .into_iter()
                .flatten()
                .filter(|each| guest.groups.contains(&each.group));
            own.filter_map(|each| each.grant.clone()).collect()
        }
        Who::Link(_) => Vec::new(),
    }
}

/// True when one of the grants gives at least the role `least`, and does so for `module` if one is named.
pub fn allows(grants: &[Grant], least: Role, module: Option<&str>) -> bool {
    grants.iter().any(|grant| {
        let role = Role::named(&grant.role);
        let names = |module| {
            grant
                .modules
                .iter()
                .any(|each| each == module || each == ALL_MODULES)
        };
        role == Some(Role::Administrator) || role >= Some(least) && module.is_none_or(names)
    })
}
