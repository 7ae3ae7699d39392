//! The record of the names that the numbers in a module's files and ACLs stand for.
//!
//! Files are replicated with numbers. When the servers name one differently, the present primary is no authority, because the file may be
//! from before a failover. So a name is recorded when its server assigns the number, or when both servers agree on it.

use std::collections::{BTreeMap, BTreeSet};

use api::peer::v1::Owner;
use consensus::state::{ClusterState, ServerId};
use module::accounts::{Kind, Names};
use serde::{Deserialize, Serialize};

use super::maintenance::JsonDocument;

/// For one module. The numbers of services are the lowest.
const RECORDED_MAX: usize = 2048;

/// Number, kind and name.
pub type Accounts = BTreeSet<(u32, Kind, String)>;

/// By installation.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Owners {
    pub modules: BTreeMap<u64, OwnerRecord>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnerRecord {
    recorded: Accounts,
    /// By server, the names that it has for other numbers of the files, or instead of the recorded ones.
    proposed: BTreeMap<u64, Accounts>,
    /// By server, the numbers for which it has had the recorded name. If it has another name now, an operator may have reused the number.
    confirmed: BTreeMap<u64, BTreeSet<(u32, Kind)>>,
}

/// Which of two servers has the right number for each account.
#[derive(Debug, Default, PartialEq)]
pub struct Verdict {
    /// For each server, the recorded accounts that only it has.
    pub right: [Names; 2],
    /// For each server, its names of the numbers that the other one names differently, and that are not recorded or were reused.
    pub undecided: [Names; 2],
}

impl JsonDocument for Owners {
    const NAME: &str = "owners";

    fn prune(&mut self, state: &ClusterState) {
        self.modules.retain(|installation, record| {
            let mirror = state
                .modules
                .values()
                .find(|it| it.installation == *installation);
            let is_host =
                |server: &u64| mirror.is_some_and(|it| it.servers.contains(&ServerId(*server)));
            record.proposed.retain(|it, _| is_host(it));
            record.confirmed.retain(|it, _| is_host(it));
            mirror.is_some()
        });
    }
}

/// The accounts of a survey that have a name.
pub fn accounts_of(owners: &[Owner]) -> Accounts {
    let account = |it: &Owner| {
        (
            it.number,
            if it.is_group { Kind::Group } else { Kind::User },
            it.name.clone(),
        )
    };
    owners
        .iter()
        .filter(|it| !it.name.is_empty())
        .map(account)
        .collect()
}

fn clash(one: &(u32, Kind, String), other: &(u32, Kind, String)) -> bool {
    one.1 == other.1 && (one.0 == other.0 || one.2 == other.2)
}

impl OwnerRecord {
    /// Adds what `server` knows: the accounts that it has `assigned` as the primary, and its names for the numbers that it has `found`.
    pub fn report(&mut self, server: ServerId, assigned: &Accounts, found: &Accounts) {
        for account in &(assigned - &self.recorded) {
            if self.recorded.len() < RECORDED_MAX
                && !self.recorded.iter().any(|it| clash(it, account))
            {
                self.recorded.insert(account.clone());
            }
        }
        self.proposed.remove(&server.0);
        // An account that was renamed or renumbered on both servers replaces its entry.
        for agreed in self.proposed.values().flat_map(|it| it & found) {
            self.recorded.retain(|it| !clash(it, &agreed));
            if self.recorded.len() < RECORDED_MAX {
                self.recorded.insert(agreed);
            }
        }
        for (number, kind, _) in found.intersection(&self.recorded) {
            self.confirmed
                .entry(server.0)
                .or_default()
                .insert((*number, *kind));
        }
        self.proposed.insert(server.0, found.clone());
        self.proposed.retain(|_, accounts| {
            accounts.retain(|it| !self.recorded.contains(it));
            !accounts.is_empty()
        });
    }

    /// `found` is as in [`OwnerRecord::report`], for each server.
    pub fn judge(&self, servers: [ServerId; 2], found: [&Accounts; 2]) -> Verdict {
        let mut verdict = Verdict::default();
        for (side, (own, other)) in [(found[0], found[1]), (found[1], found[0])]
            .into_iter()
            .enumerate()
        {
            for account @ (number, kind, name) in own.difference(other) {
                let rival = other.iter().find(|it| (it.0, it.1) == (*number, *kind));
                let is_recorded = self.recorded.contains(account);
                let deviant = servers[if is_recorded { 1 - side } else { side }];
                let is_reused = rival.is_some()
                    && self
                        .confirmed
                        .get(&deviant.0)
                        .is_some_and(|it| it.contains(&(*number, *kind)));
                if is_recorded && !is_reused {
                    verdict.right[side].insert((*kind, name.clone()));
                } else if is_reused || rival.is_some_and(|it| !self.recorded.contains(it)) {
                    verdict.undecided[side].insert((*kind, name.clone()));
                }
            }
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(all: &[(u32, &str)]) -> Accounts {
        all.iter()
            .map(|(number, name)| (*number, Kind::User, (*name).to_owned()))
            .collect()
    }

    fn names(all: &[&str]) -> Names {
        all.iter()
            .map(|it| (Kind::User, (*it).to_owned()))
            .collect()
    }

    #[test]
    fn the_server_that_assigned_a_number_stays_right_after_a_failover() {
        let (first, second) = (
            users(&[(1000, "payroll"), (1001, "sales")]),
            users(&[(1000, "sales"), (1001, "payroll")]),
        );
        let (mut record, both) = (OwnerRecord::default(), names(&["payroll", "sales"]));
        record.report(ServerId(2), &users(&[]), &second);
        assert_eq!(
            record.judge([1, 2].map(ServerId), [&first, &second]),
            Verdict {
                undecided: [both.clone(), both.clone()],
                ..Verdict::default()
            }
        );
        record.report(ServerId(1), &first, &first);
        record.report(ServerId(2), &second, &second);
        assert_eq!(
            record.judge([2, 1].map(ServerId), [&second, &first]),
            Verdict {
                right: [names(&[]), both],
                ..Verdict::default()
            }
        );
    }

    #[test]
    fn the_sample_opens_and_follows_a_rename_on_both_servers() {
        let sample = r#"{"modules":{"7":{"recorded":[[1000,"User","sales"]],"proposed":{"1":[[1000,"User","shop"]]}}}}"#;
        let mut record = serde_json::from_str::<Owners>(sample).unwrap().modules[&7].clone();
        let renamed = users(&[(1000, "shop")]);
        record.report(ServerId(1), &renamed, &renamed);
        assert_eq!(record.recorded, users(&[(1000, "sales")]));
        record.report(ServerId(2), &users(&[]), &renamed);
        assert_eq!((record.recorded, record.proposed.len()), (renamed, 0));
    }

    #[test]
    fn a_number_that_one_server_has_reused_is_undecided() {
        let (former, reused) = (users(&[(1000, "sales")]), users(&[(1000, "shop")]));
        let mut record = OwnerRecord::default();
        for (server, found) in [(1, &former), (2, &former), (1, &reused)] {
            record.report(ServerId(server), found, found);
        }
        let undecided = [names(&["shop"]), names(&["sales"])];
        assert_eq!(
            record.judge([1, 2].map(ServerId), [&reused, &former]),
            Verdict {
                undecided,
                ..Verdict::default()
            }
        );
    }
}
