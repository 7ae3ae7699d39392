//! Who may make which call through the console. The daemon refuses by this table, and the page hides its buttons by it.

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

/// One line of the table.
#[derive(Debug, Clone, Copy)]
pub struct Right {
    /// `Service/Method`.
    pub call: &'static str,
    /// What the caller needs.
    pub need: Need,
    /// `skcli console set --changes off` forbids the call.
    pub is_change: bool,
}

const fn always(call: &'static str, need: Need) -> Right {
    Right {
        call,
        need,
        is_change: false,
    }
}

const fn change(call: &'static str, need: Need) -> Right {
    Right {
        call,
        need,
        is_change: true,
    }
}

const READER: Need = Need::Role(Role::Reader);
const ITS_READER: Need = Need::RoleFor(Role::Reader);
const ITS_OPERATOR: Need = Need::RoleFor(Role::Operator);
const ADMINISTRATOR: Need = Need::Role(Role::Administrator);

/// Calls that are not listed are for `skcli` alone.
pub const RIGHTS: &[Right] = &[
    always("Observer/NoteLogin", Need::Console),
    always("Access/WatchSetup", Need::Console),
    always("Access/SaveOutbox", Need::Console),
    always("Access/SpendCode", Need::Console),
    always("Access/Enter", Need::Link),
    always("Cluster/Init", Need::Link),
    always("Cluster/Join", Need::Link),
    always("Access/Renew", READER),
    always("Access/SetFactor", READER),
    always("Observer/Watch", READER),
    always("Observer/History", READER),
    always("Observer/ReadGraphs", READER),
    always("Cluster/State", READER),
    always("Cluster/StateWithVersions", READER),
    always("Cluster/Plan", READER),
    always("Cluster/UpgradeProgress", READER),
    always("Cluster/Events", READER),
    always("Farm/State", READER),
    always("Farm/Explain", READER),
    always("Module/List", READER),
    always("Module/Explain", READER),
    always("Module/State", READER),
    always("Cluster/TiebreakerState", READER),
    always("Observer/Log", ITS_READER),
    always("Module/Log", ITS_READER),
    always("Module/Configuration", ITS_READER),
    always("Module/Diverged", ITS_READER),
    always("Observer/Check", ADMINISTRATOR),
    always("Observer/DaemonLog", ADMINISTRATOR),
    change("Module/Start", ITS_OPERATOR),
    change("Module/Stop", ITS_OPERATOR),
    change("Module/Restart", ITS_OPERATOR),
    change("Module/Swap", ITS_OPERATOR),
    change("Module/Verify", ITS_OPERATOR),
    change("Module/Resync", ITS_OPERATOR),
    change("Access/Quiet", ITS_OPERATOR),
    change("Module/Install", ADMINISTRATOR),
    change("Module/Uninstall", ADMINISTRATOR),
    change("Module/Configure", ADMINISTRATOR),
    change("Module/Prim", ADMINISTRATOR),
    change("Module/Second", ADMINISTRATOR),
    change("Module/Place", ADMINISTRATOR),
    change("Module/Force", ADMINISTRATOR),
    change("Module/DiscardDiverged", ADMINISTRATOR),
    change("Module/SwitchCheckers", ADMINISTRATOR),
    change("Farm/Drain", ADMINISTRATOR),
    change("Cluster/CreateToken", ADMINISTRATOR),
    change("Cluster/Set", ADMINISTRATOR),
    change("Cluster/Remove", ADMINISTRATOR),
    change("Cluster/Upgrade", ADMINISTRATOR),
    change("Cluster/SetTiebreaker", ADMINISTRATOR),
    change("Cluster/UnsetTiebreaker", ADMINISTRATOR),
    change("Cluster/TestTiebreaker", ADMINISTRATOR),
    change("Cluster/Seize", ADMINISTRATOR),
    change("Access/Edit", ADMINISTRATOR),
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
