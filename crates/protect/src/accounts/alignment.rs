//! Decides how accounts get the same numbers on both servers. Pure.
//!
//! The standby takes the numbers of the primary. A system account that has such a number there moves away first. If it cannot,
//! the account gets a new number on both servers.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Account, Accounts, Kind, Names};
use crate::{Error, Result};

/// Lower numbers are fixed by the distribution. Higher ones belong to people, who may own files on other machines.
const SYSTEM_IDS: std::ops::Range<u32> = 100..1000;
const CONNECT: &str = "connect both servers to the same directory service";

/// A new number for an account and its files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Move {
    /// The account, with its old number.
    pub account: Account,
    /// The new number.
    pub to: u32,
}

/// The changes to both servers.
#[derive(Debug, Default)]
pub struct Alignment {
    /// The moves on the primary, each with the reason why the standby cannot take the present number.
    pub on_primary: Vec<(Move, String)>,
    /// Two rounds on the standby. No number is both given up and taken in one round, so an interrupted round can be repeated.
    pub on_standby: [Vec<Move>; 2],
    /// The accounts that the standby lacks, and the users that lack a group there.
    pub ensured: Vec<Account>,
}

impl Alignment {
    /// `owners` need the same numbers. `others` only have to exist.
    pub fn plan(
        primary: &Accounts,
        standby: &Accounts,
        owners: &Names,
        others: &Names,
    ) -> Result<Alignment> {
        let mut planner = Planner {
            taken: primary
                .0
                .iter()
                .chain(&standby.0)
                .map(|it| (it.kind, it.id))
                .collect(),
            standby: standby.clone(),
            plan: Alignment::default(),
        };
        let on_primary = |names: &Names| {
            Vec::from_iter(
                names
                    .iter()
                    .filter_map(|(kind, name)| primary.named(*kind, name)),
            )
        };
        let mut targets = Vec::new();
        for account in on_primary(owners) {
            targets.push(Account {
                id: planner.free_number(account, owners)?,
                ..account.clone()
            });
        }
        let mut needed = owners | others;
        needed.extend(
            on_primary(&needed)
                .into_iter()
                .flat_map(|it| &it.groups)
                .map(|it| (Kind::Group, it.clone())),
        );
        for account in on_primary(&(&needed - owners)) {
            let id = match planner.standby.named(account.kind, &account.name) {
                Some(existing) => existing.id,
                None if planner.standby.numbered(account.kind, account.id).is_none() => account.id,
                None => planner.spare(account)?,
            };
            targets.push(Account {
                id,
                ..account.clone()
            });
        }
        targets.sort_by_key(|it| it.kind);
        targets.into_iter().try_for_each(|it| planner.reach(it))?;
        Ok(planner.plan)
    }
}

struct Planner {
    /// On either server.
    taken: BTreeSet<(Kind, u32)>,
    /// As it will be after the first round.
    standby: Accounts,
    plan: Alignment,
}

impl Planner {
    /// Returns the number that `account` of the primary gets, and frees it on the standby.
    fn free_number(&mut self, account: &Account, owners: &Names) -> Result<u32> {
        let Some(holder) = self
            .standby
            .numbered(account.kind, account.id)
            .filter(|it| it.name != account.name)
            .cloned()
        else {
            return Ok(account.id);
        };
        // A user brings the group of the same name.
        let is_owner = |kind| owners.contains(&(kind, holder.name.clone()));
        let is_ours =
            SYSTEM_IDS.contains(&holder.id) || is_owner(holder.kind) || is_owner(Kind::User);
        let to = self.spare(account)?;
        if let Some(why) =
            obstacle(&holder).or((!is_ours).then(|| "it is not a service account".to_owned()))
        {
            require_movable(account, "primary")?;
            let why = format!(
                "{} {} has the number {} on the other server, and {why}",
                holder.kind, holder.name, holder.id
            );
            self.plan.on_primary.push((
                Move {
                    account: account.clone(),
                    to,
                },
                why,
            ));
            return Ok(to);
        }
        self.standby
            .0
            .iter_mut()
            .filter(|it| **it == holder)
            .for_each(|it| it.id = to);
        self.plan.on_standby[0].push(Move {
            account: holder,
            to,
        });
        Ok(account.id)
    }

    fn reach(&mut self, target: Account) -> Result<()> {
        let existing = self.standby.named(target.kind, &target.name);
        if existing.is_none() && !target.is_local {
            // A local twin would hide the real account once the standby is connected.
            return Err(Error::new(
                format!(
                    "{} {} comes from a directory service, and the standby does not know it",
                    target.kind, target.name
                ),
                CONNECT,
            ));
        }
        if let Some(account) = existing.filter(|it| it.id != target.id) {
            require_movable(account, "standby")?;
            self.plan.on_standby[1].push(Move {
                account: account.clone(),
                to: target.id,
            });
        }
        if existing.is_none_or(|it| {
            it.id != 0 && target.groups.iter().any(|group| !it.groups.contains(group))
        }) {
            self.plan.ensured.push(target);
        }
        Ok(())
    }

    /// A number that is free on both servers. adduser counts up from 100 and useradd down from 999, so it is taken from the middle.
    fn spare(&mut self, account: &Account) -> Result<u32> {
        let mut range = if account.id < SYSTEM_IDS.end {
            700..SYSTEM_IDS.end
        } else {
            2000..60000
        };
        let free = range.find(|id| self.taken.insert((account.kind, *id)));
        free.ok_or_else(|| {
            Error::new(
                format!("no {} number is free on both servers", account.kind),
                "remove an unused account",
            )
        })
    }
}

fn obstacle(account: &Account) -> Option<String> {
    match &account.used_by {
        _ if !account.is_local => Some("it comes from a directory service".to_owned()),
        user => user.as_ref().map(|it| format!("{it} runs under it")),
    }
}

fn require_movable(account: &Account, server: &str) -> Result<()> {
    let Some(why) = obstacle(account) else {
        return Ok(());
    };
    let next = if account.is_local {
        "stop that process, then repeat the command"
    } else {
        CONNECT
    };
    Err(Error::new(
        format!(
            "{} {} needs another number on the {server}, but {why}",
            account.kind, account.name
        ),
        next,
    ))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn users(ids: &[u32]) -> Accounts {
        let lines = ids
            .iter()
            .enumerate()
            .map(|(index, id)| format!("u{index}:x:{id}:0::/:/bin/sh\n"));
        Accounts::parse(&String::from_iter(lines), "")
    }

    fn first(count: usize) -> Names {
        (0..count)
            .map(|it| (Kind::User, format!("u{it}")))
            .collect()
    }

    fn apply(accounts: &mut Accounts, round: &[Move]) {
        assert!(round.iter().all(
            |it| accounts.numbered(Kind::User, it.to).is_none() && it.account.used_by.is_none()
        ));
        for step in round {
            accounts
                .0
                .iter_mut()
                .find(|it| **it == step.account)
                .unwrap()
                .id = step.to;
        }
    }

    proptest! {
        #[test]
        fn numbers_end_equal_and_are_never_shared(
            here in Just(Vec::from_iter(996..1004)).prop_shuffle(),
            there in Just(Vec::from_iter(996..1004)).prop_shuffle(),
            known in 0..8_usize,
        ) {
            let (mut primary, mut standby) = (users(&here), users(&there[..known]));
            standby.0.iter_mut().skip(5).for_each(|it| it.used_by = Some("dbus".to_owned()));
            let plan = Alignment::plan(&primary, &standby, &first(3), &first(4)).unwrap();
            apply(&mut primary, &Vec::from_iter(plan.on_primary.into_iter().map(|it| it.0)));
            plan.on_standby.iter().for_each(|round| apply(&mut standby, round));
            standby.0.extend(plan.ensured);
            assert_eq!(BTreeSet::from_iter(standby.0.iter().map(|it| it.id)).len(), known.max(4));
            for (kind, name) in first(3) {
                assert_eq!(primary.named(kind, &name).unwrap().id, standby.named(kind, &name).unwrap().id);
            }
        }
    }

    #[test]
    fn a_directory_account_gets_no_local_twin() {
        let mut primary = users(&[70_001]);
        primary.0[0].is_local = false;
        let plan = |standby: &Accounts| Alignment::plan(&primary, standby, &first(1), &first(0));
        assert_eq!(plan(&users(&[])).unwrap_err().next, CONNECT);
        assert!(plan(&primary).unwrap().ensured.is_empty());
    }

    #[test]
    fn the_own_group_of_an_owner_makes_way() {
        let primary = Accounts::parse("", "sales:x:2001:\n");
        let standby = Accounts::parse("", "u0:x:2001:\nsales:x:2002:\n");
        let owners = &first(1) | &Names::from([(Kind::Group, "sales".to_owned())]);
        let plan = Alignment::plan(&primary, &standby, &owners, &first(0)).unwrap();
        assert_eq!((plan.on_primary.len(), plan.on_standby[1][0].to), (0, 2001));
    }

    #[test]
    fn the_primary_changes_only_if_the_standby_cannot() {
        let (primary, mut standby) = (users(&[101]), users(&[102, 101]));
        let changes = |standby: &Accounts| {
            Alignment::plan(&primary, standby, &first(1), &first(0)).map(|it| it.on_primary.len())
        };
        assert_eq!(changes(&standby), Ok(0));
        standby.0[1].used_by = Some("dbus".to_owned());
        assert_eq!(changes(&standby), Ok(1));
        standby.0[0].used_by = Some("psql".to_owned());
        assert!(changes(&standby).unwrap_err().why.contains("psql"));
    }
}
