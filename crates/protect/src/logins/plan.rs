//! Decides which logins change on the standby. Pure.
//!
//! A login is copied only if the source has changed it since both servers agreed. So two modules with different primaries do not undo each
//! other's changes, and a replacement server, whose ledger is empty, removes nobody.

use std::collections::{BTreeMap, BTreeSet};

use super::{ChangeLogins, Login, Logins, Person};
use crate::files::is_mass_removal;

/// The entry of a person who belongs to one server.
const OWN: &str = "own";

/// Why logins are compared.
#[derive(Clone, Copy, PartialEq)]
pub enum Occasion {
    /// Whatever needs a decision is reported.
    Routine,
    /// Logins start to follow. All people of the source do, and the others of the target are its own.
    Start,
    /// An operator has chosen the source. It also wins against changes on the target, whose other people are its own.
    Choice,
}

/// The differences between the logins of two servers.
#[derive(Default)]
pub struct LoginPlan {
    /// For the target.
    pub changes: ChangeLogins,
    /// For both servers: the new entries of their ledgers, for logins that are equal.
    pub agreed: ChangeLogins,
    /// The logins that stay different, each with the reason.
    pub conflicts: BTreeMap<String, String>,
    /// When logins start to follow: the administrators of the target whose login differs from that on the source.
    pub administrators: Vec<String>,
}

impl LoginPlan {
    /// After the changes are made, a second plan finds them agreed.
    pub fn new(source: &Logins, target: &Logins, occasion: Occasion) -> LoginPlan {
        let privileged = &source.privileges.groups | &target.privileges.groups;
        let mut plan = LoginPlan::default();
        plan.changes.group_ids = source.group_ids.clone();
        let unknown = target
            .people
            .keys()
            .filter(|it| !source.people.contains_key(*it) && !source.ledger.contains_key(*it));
        for name in unknown {
            match target.ledger.get(name) {
                Some(entry) if entry == OWN => {}
                _ if occasion != Occasion::Routine => {
                    _ = plan
                        .changes
                        .entries
                        .insert(name.clone(), Some(OWN.to_owned()))
                }
                None if target.is_administrator(name) => {}
                _ => {
                    _ = plan
                        .conflicts
                        .insert(name.clone(), "exists only there".to_owned())
                }
            }
        }
        for name in BTreeSet::from_iter(source.people.keys().chain(source.ledger.keys())) {
            let [ours, theirs] = [source, target]
                .map(|it| it.people.get(name).map(|it| it.login.without(&privileged)));
            if source.ledger.get(name).is_some_and(|it| it == OWN) && occasion != Occasion::Start {
                continue;
            }
            let [our_entry, their_entry] =
                [source, target].map(|it| it.ledger.get(name).filter(|it| *it != OWN));
            let digest = ours.as_ref().map(Login::digest);
            if ours == theirs {
                // Hashes are salted, so equal ones come from one person, as on cloned servers.
                let is_one_person =
                    ours.is_some_and(|it| it.hash.contains('$')) && !target.is_administrator(name);
                if (their_entry.is_some() || digest.is_none() || is_one_person)
                    && [our_entry, their_entry] != [digest.as_ref(); 2]
                {
                    plan.agreed.entries.insert(name.clone(), digest);
                }
                if let [Some(ours), Some(theirs)] =
                    [source, target].map(|side| side.people.get(name))
                    && their_entry.is_some()
                    && ours.has_home
                    && !ours.is_home_foreign
                    && theirs.is_home_foreign
                {
                    let why = "another user owns its home there, until you run chown";
                    plan.conflicts.insert(name.clone(), why.to_owned());
                }
                continue;
            }
            let is_changed =
                our_entry.is_some_and(|it| !it.is_empty()) && our_entry != digest.as_ref();
            let conflict = match their_entry {
                None if ours.is_none() || theirs.is_some() && target.is_administrator(name) => {
                    plan.administrators.extend(
                        (occasion == Occasion::Start && ours.is_some()).then(|| name.clone()),
                    );
                    continue;
                }
                _ if target.is_administrator(name) => "an administrator there",
                None if theirs.is_some() => "its own account",
                Some(entry)
                    if !entry.is_empty()
                        && (!is_changed
                            || theirs.as_ref().map(Login::digest).as_ref() != Some(entry))
                        && occasion != Occasion::Choice =>
                {
                    "changed there"
                }
                _ => {
                    let person = source
                        .people
                        .get(name)
                        .zip(ours)
                        .map(|(person, mut login)| {
                            // Only the source counts these groups as privileged.
                            login.further_groups.extend(
                                target
                                    .people
                                    .get(name)
                                    .into_iter()
                                    .flat_map(|it| &it.login.further_groups & &privileged),
                            );
                            Person {
                                login,
                                ..person.clone()
                            }
                        });
                    plan.changes.people.insert(name.clone(), person);
                    continue;
                }
            };
            plan.conflicts.insert(name.clone(), conflict.to_owned());
        }
        if let Some(why) = plan
            .damage(source, target)
            .filter(|_| occasion == Occasion::Routine)
        {
            plan.changes.people.clear();
            plan.conflicts.insert("all changes".to_owned(), why);
        }
        plan
    }

    /// Why the changes seem to come from a fault of the source, and not from an administrator.
    fn damage(&self, source: &Logins, target: &Logins) -> Option<String> {
        let mut replaced = self.changes.people.keys();
        if let Some(name) = replaced
            .find(|name| source.contradicted.contains(*name) && target.people.contains_key(*name))
        {
            return Some(format!(
                "the account files of the primary contradict each other about {name}"
            ));
        }
        let removed = self.changes.names().1.len();
        let followed = target.ledger.values().filter(|entry| *entry != OWN).count();
        (removed > 1 && removed == followed || is_mass_removal(removed, followed))
            .then(|| format!("{removed} of {followed} users have vanished from the primary"))
    }
}

impl Login {
    fn without(&self, privileged: &BTreeSet<String>) -> Login {
        let group = if privileged.contains(&self.group) {
            "users"
        } else {
            &self.group
        };
        let further_groups = self
            .further_groups
            .difference(privileged)
            .filter(|it| *it != group)
            .cloned()
            .collect();
        Login {
            group: group.to_owned(),
            further_groups,
            ..self.clone()
        }
    }

    fn digest(&self) -> String {
        blake3::hash(&serde_json::to_vec(self).unwrap_or_default()).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::super::Privileges;
    use super::*;

    /// `people` is a list of `NAME=HASH`.
    fn server(people: &str, groups: &str) -> Logins {
        let people = people.split(' ').filter_map(|it| it.split_once('='));
        let users = String::from_iter(people.clone().map(|it| {
            format!(
                "{}:x:{}:100:::\n",
                it.0,
                if it.0 == "root" { 0 } else { 1000 }
            )
        }));
        let shadow =
            String::from_iter(people.map(|(name, hash)| format!("{name}:{hash}:1::::::\n")));
        Logins {
            privileges: Privileges::parse("%ops ALL=(ALL) ALL\ndeploy ALL=(ALL) ALL # not clerk"),
            ..Logins::parse(&users, groups, &shadow)
        }
    }

    /// The changes and the conflicts, after both servers had the logins of `agreed`.
    fn outcome(agreed: &str, source: &str, target: &str, occasion: Occasion) -> String {
        let entries = LoginPlan::new(&server(agreed, ""), &server(agreed, ""), occasion)
            .agreed
            .entries;
        let ledger = BTreeMap::from_iter(entries.into_iter().map(|(name, it)| (name, it.unwrap())));
        let [source, target] = [source, target].map(|it| Logins {
            ledger: ledger.clone(),
            ..server(it, "sudo:x:27:boss")
        });
        let plan = LoginPlan::new(&source, &target, occasion);
        let changes =
            plan.changes.people.into_iter().map(|(name, it)| {
                format!("{name}={}", it.map(|it| it.login.hash).unwrap_or_default())
            });
        changes.chain(plan.conflicts.into_values()).collect()
    }

    #[test]
    fn only_changes_of_the_source_follow() {
        for (agreed, source, target, expected) in [
            ("", "clerk=$1", "", "clerk=$1"),
            ("clerk=$1", "clerk=!$1", "clerk=$1", "clerk=!$1"),
            ("clerk=$1", "", "clerk=$1", "clerk="),
            ("clerk=$1", "clerk=$1", "clerk=$2", "changed there"),
            ("clerk=$1", "clerk=$2", "clerk=!$1", "changed there"),
            ("clerk=$1", "clerk=$1", "", "changed there"),
            ("", "clerk=$1", "clerk=$2", "its own account"),
            ("clerk=!", "clerk=$1", "clerk=!", "its own account"),
            ("", "", "clerk=$2", "exists only there"),
            ("", "root=$1 boss=$1", "root=$2 boss=$2", ""),
            ("", "deploy=$1", "", "an administrator there"),
        ] {
            assert_eq!(
                outcome(agreed, source, target, Occasion::Routine),
                expected,
                "{agreed}, {source}, {target}"
            );
        }
        assert_eq!(
            outcome("clerk=$1", "clerk=$1", "clerk=$2", Occasion::Choice),
            "clerk=$1"
        );
        assert_eq!(
            outcome("", "clerk=$1", "clerk=$2", Occasion::Choice),
            "its own account"
        );
    }

    #[test]
    fn the_own_people_of_a_standby_do_not_follow_after_a_failover() {
        let (primary, mut standby) = (server("", ""), server("keeper=$1", ""));
        let entries = LoginPlan::new(&primary, &standby, Occasion::Start)
            .changes
            .entries;
        standby.ledger = entries
            .into_iter()
            .map(|(name, it)| (name, it.unwrap()))
            .collect();
        for (source, target) in [(&primary, &standby), (&standby, &primary)] {
            let plan = LoginPlan::new(source, target, Occasion::Routine);
            assert!(plan.changes.is_empty() && plan.conflicts.is_empty());
        }
    }

    #[test]
    fn regression_damaged_account_files_are_not_followed() {
        const USERS: &str = "a:x:1000:100:::\nb:x:1001:100:::\nc:x:1002:100:::\n";
        const GROUPS: &str = "users:x:100:\nsales:x:101:c\n";
        const SHADOW: &str = "a:$a:1::::::\nb:$b:1::::::\nc:$c:1::::::\n";
        let whole = Logins::parse(USERS, GROUPS, SHADOW);
        let agreed = LoginPlan::new(&whole, &whole, Occasion::Routine).agreed;
        let entries = agreed.entries.into_iter();
        let ledger = BTreeMap::from_iter(entries.map(|(name, entry)| (name, entry.unwrap())));
        let read = |[users, groups, shadow]: [&str; 3]| Logins {
            ledger: ledger.clone(),
            contradicted: super::super::contradicted(users, groups, shadow, "sales:!::c"),
            ..Logins::parse(users, groups, shadow)
        };
        for (source, why) in [
            (
                [&USERS[..38], GROUPS, SHADOW],
                "contradict each other about c",
            ),
            (
                [USERS, GROUPS, &SHADOW[..13]],
                "contradict each other about b",
            ),
            (
                [USERS, &GROUPS[..13], SHADOW],
                "contradict each other about c",
            ),
            ([USERS, "", SHADOW], "contradict each other about c"),
            (["", GROUPS, ""], "3 of 3 users have vanished"),
        ] {
            let (source, target) = (read(source), read([USERS, GROUPS, SHADOW]));
            let plan = LoginPlan::new(&source, &target, Occasion::Routine);
            assert!(plan.changes.is_empty() && plan.conflicts["all changes"].contains(why));
            let confirmed = LoginPlan::new(&source, &target, Occasion::Choice);
            assert!(!confirmed.changes.is_empty());
        }
    }

    #[test]
    fn regression_a_home_of_another_user_is_reported() {
        let with_home = |is_home_foreign| {
            let mut logins = server("clerk=$1", "");
            let clerk = logins.people.get_mut("clerk").unwrap();
            (clerk.has_home, clerk.is_home_foreign) = (true, is_home_foreign);
            logins.ledger.insert("clerk".to_owned(), String::new());
            logins
        };
        // A home may belong to root on purpose, as for a chroot of SFTP.
        for (ours, theirs, is_reported) in [
            (false, true, true),
            (true, true, false),
            (false, false, false),
        ] {
            let plan = LoginPlan::new(&with_home(ours), &with_home(theirs), Occasion::Routine);
            assert_eq!(plan.conflicts.contains_key("clerk"), is_reported);
        }
    }

    #[test]
    fn no_privileged_group_is_granted() {
        let source = server(
            "boss=$1",
            "sudo:x:27:boss\nops:x:1001:boss\nsales:x:1002:boss",
        );
        let plan = LoginPlan::new(&source, &server("", ""), Occasion::Routine);
        assert_eq!(
            plan.changes.people["boss"]
                .as_ref()
                .unwrap()
                .login
                .further_groups,
            ["sales".to_owned()].into()
        );
    }

    #[test]
    fn a_replacement_removes_and_overwrites_nobody() {
        let target = Logins {
            ledger: ["a", "b"].map(|it| (it.to_owned(), "1".to_owned())).into(),
            ..server("a=$1 b=$1", "")
        };
        assert!(
            LoginPlan::new(&server("a=$2", ""), &target, Occasion::Routine)
                .changes
                .is_empty()
        );
    }
}
