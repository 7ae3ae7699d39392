//! Edits the account files of a server in memory, all logins in one pass. Pure. Lines that it does not change keep their bytes.

use std::collections::{BTreeMap, BTreeSet};

use super::{PEOPLE, Person};
use crate::accounts::{Accounts, Kind};

/// The numbers from here on are free unless a server has very many people, so the source will not give them to its next account.
const SPARE_IDS_FROM: u32 = 30_000;
/// The field of group(5) and gshadow(5) that lists the members.
const MEMBERS: usize = 3;

type Row = Vec<Vec<u8>>;

/// One of passwd(5), shadow(5), group(5) and gshadow(5).
pub(super) struct Table {
    /// `None` in place of a removed line.
    rows: Vec<Option<Row>>,
    by_name: BTreeMap<Vec<u8>, usize>,
    /// The lines from the first entry of NIS on, which must stay last.
    tail: Vec<u8>,
}

impl Table {
    pub(super) fn parse(bytes: &[u8]) -> Table {
        let mut lines = bytes.split_inclusive(|byte| *byte == b'\n').peekable();
        let mut table = Table {
            rows: Vec::new(),
            by_name: BTreeMap::new(),
            tail: Vec::new(),
        };
        while let Some(line) = lines.next_if(|line| !line.starts_with(b"+")) {
            let fields = line.strip_suffix(b"\n").unwrap_or(line);
            let row = Vec::from_iter(fields.split(|byte| *byte == b':').map(<[u8]>::to_vec));
            let index = table.rows.len();
            table.by_name.entry(row[0].clone()).or_insert(index);
            table.rows.push(Some(row));
        }
        table.tail = lines.flatten().copied().collect();
        table
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for row in self.rows.iter().flatten() {
            bytes.extend(row.join(&b':'));
            bytes.push(b'\n');
        }
        [bytes, self.tail.clone()].concat()
    }

    fn row(&self, name: &str) -> Option<&Row> {
        self.rows[*self.by_name.get(name.as_bytes())?].as_ref()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.row(name).is_some()
    }

    fn number(&self, name: &str, field: usize) -> Option<u32> {
        number(self.row(name)?, field)
    }

    fn set(&mut self, fields: &[&str]) {
        let row = Vec::from_iter(fields.iter().map(|field| field.as_bytes().to_vec()));
        let end = self.rows.len();
        match *self.by_name.entry(row[0].clone()).or_insert(end) {
            index if index == end => self.rows.push(Some(row)),
            index => self.rows[index] = Some(row),
        }
    }

    fn remove(&mut self, name: &str) {
        if let Some(index) = self.by_name.remove(name.as_bytes()) {
            self.rows[index] = None;
        }
    }

    /// Makes `people` members of exactly the groups that `wanted` lists them in.
    fn set_members(&mut self, people: &BTreeSet<&[u8]>, wanted: &BTreeMap<&[u8], BTreeSet<&[u8]>>) {
        for row in self
            .rows
            .iter_mut()
            .flatten()
            .filter(|row| row.len() > MEMBERS)
        {
            let mut missing = wanted.get(&row[0][..]).cloned().unwrap_or_default();
            let mut members = Vec::from_iter(row[MEMBERS].split(|byte| *byte == b','));
            members.retain(|name| {
                !name.is_empty() && (missing.remove(name) || !people.contains(name))
            });
            members.extend(missing);
            row[MEMBERS] = members.join(&b',');
        }
    }
}

fn number(row: &Row, field: usize) -> Option<u32> {
    str::from_utf8(row.get(field)?).ok()?.parse().ok()
}

/// The numbers of one kind that are in use.
struct Ids {
    taken: BTreeSet<u32>,
    spare: std::ops::Range<u32>,
}

impl Ids {
    fn take(&mut self, wanted: u32) -> Option<u32> {
        let mut candidates = [wanted].into_iter().chain(&mut self.spare);
        candidates.find(|id| self.taken.insert(*id))
    }
}

/// The four files.
pub(super) struct Tables {
    pub(super) users: Table,
    pub(super) shadow: Table,
    pub(super) groups: Table,
    pub(super) group_shadow: Table,
}

impl Tables {
    /// The user and the primary group of `name`.
    pub(super) fn owners(&self, name: &str) -> Option<(u32, u32)> {
        self.users.number(name, 2).zip(self.users.number(name, 3))
    }

    /// Sets or removes each of `people`. `known` includes the accounts of a directory service whose names or numbers are wanted.
    /// Returns those that could not be set, each with the reason.
    pub(super) fn change(
        &mut self,
        people: &BTreeMap<String, Option<Person>>,
        group_ids: &BTreeMap<String, u32>,
        known: &Accounts,
    ) -> BTreeMap<String, String> {
        let [mut users, mut groups] = [Kind::User, Kind::Group].map(|kind| Ids {
            taken: known.ids(kind),
            spare: SPARE_IDS_FROM..*PEOPLE.end(),
        });
        // Removals come first, because a renamed user needs the number of the former name.
        self.remove(people, &mut users, &mut groups);
        let (index, mut failures) = (known.index(), BTreeMap::new());
        let foreign_groups = known.foreign_names(Kind::Group);
        let (mut changed, mut members) = (BTreeSet::new(), BTreeMap::<_, BTreeSet<_>>::new());
        for (name, person) in people {
            let mut group_id =
                |tables: &mut Tables, group: &str| match foreign_groups.contains(group) {
                    true => index.id(Kind::Group, group).ok(),
                    false => tables.ensure_group(group, group_ids, &mut groups),
                };
            if let Some(person) = person {
                let further = &person.login.further_groups;
                let has_groups = further.iter().all(|group| group_id(self, group).is_some());
                let group = group_id(self, &person.login.group).filter(|_| has_groups);
                let user = self.users.number(name, 2).or_else(|| users.take(person.id));
                let Some((user, group)) = user.zip(group) else {
                    failures.insert(name.clone(), "no number is free".to_owned());
                    continue;
                };
                self.set(name, person, user, group);
                for group in further {
                    members
                        .entry(group.as_bytes())
                        .or_default()
                        .insert(name.as_bytes());
                }
            }
            changed.insert(name.as_bytes());
        }
        self.groups.set_members(&changed, &members);
        self.group_shadow.set_members(&changed, &members);
        failures
    }

    /// Like userdel(8), it also removes a group of the same name that nobody else needs.
    fn remove(
        &mut self,
        people: &BTreeMap<String, Option<Person>>,
        users: &mut Ids,
        groups: &mut Ids,
    ) {
        let mut own_groups = Vec::new();
        for (name, _) in people.iter().filter(|(_, person)| person.is_none()) {
            if let Some((user, group)) = self.owners(name) {
                users.taken.remove(&user);
                own_groups
                    .extend((self.groups.number(name, 2) == Some(group)).then_some((name, group)));
            }
            self.users.remove(name);
            self.shadow.remove(name);
        }
        let rows = self.users.rows.iter().flatten();
        let needed = BTreeSet::from_iter(rows.filter_map(|row| number(row, 3)));
        for (name, group) in own_groups {
            let members = self.groups.row(name).and_then(|row| row.get(MEMBERS));
            if !needed.contains(&group)
                && members.is_none_or(|all| all.is_empty() || all == name.as_bytes())
            {
                groups.taken.remove(&group);
                self.groups.remove(name);
                self.group_shadow.remove(name);
            }
        }
    }

    fn ensure_group(
        &mut self,
        name: &str,
        wanted: &BTreeMap<String, u32>,
        ids: &mut Ids,
    ) -> Option<u32> {
        if self.groups.has(name) {
            return self.groups.number(name, 2);
        }
        let id = ids.take(wanted.get(name).copied().unwrap_or(0))?;
        self.groups.set(&[name, "x", &id.to_string(), ""]);
        self.group_shadow.set(&[name, "!", "", ""]);
        Some(id)
    }

    fn set(&mut self, name: &str, Person { login, .. }: &Person, user: u32, group: u32) {
        let (user, group) = (user.to_string(), group.to_string());
        self.users.set(&[
            name,
            "x",
            &user,
            &group,
            &login.comment,
            &login.home,
            &login.shell,
        ]);
        let aging = login.aging.iter().map(String::as_str);
        let fields = [name, &login.hash].into_iter().chain(aging).chain([""]);
        self.shadow.set(&Vec::from_iter(fields));
    }
}

#[cfg(test)]
mod tests {
    use super::super::Logins;
    use super::*;

    #[test]
    fn logins_are_set_and_removed_and_other_lines_keep_their_bytes() {
        let users = b"root:x:0:0:Andr\xe9:/root:/bin/sh\nold:x:1000:1000:::\nclerk:x:1001:100:::\nown:x:1002:100:::\n+::::::\n";
        let groups = "users:x:100:\nold:x:1000:\nsales:x:1002:own,clerk,old\n";
        let mut tables = Tables {
            users: Table::parse(users),
            shadow: Table::parse(b"root:$r:1::::::\nold:$o:1::::::\nclerk:$c:1::::::"),
            groups: Table::parse(groups.as_bytes()),
            group_shadow: Table::parse(b"users:*::\nold:!::\nsales:!::own,clerk,old\n"),
        };
        let source = Logins::parse(
            "new:x:1000:1000:New:/home/new:/bin/sh\nclerk:x:1005:100:::\nlate:x:1002:100:::",
            "users:x:100:\nnew:x:1000:\nstock:x:1002:clerk",
            "new:$n:2:0:9:7:::\nclerk:!$c:1::::::\nlate:$l:1::::::",
        );
        let copied = source
            .people
            .into_iter()
            .map(|(name, person)| (name, Some(person)));
        let people = copied.chain([("old".to_owned(), None)]).collect();
        let known = Accounts::parse(&String::from_utf8_lossy(users), groups);
        assert!(tables.change(&people, &source.group_ids, &known).is_empty());
        assert_eq!(
            tables.users.bytes(),
            b"root:x:0:0:Andr\xe9:/root:/bin/sh\nclerk:x:1001:100:::\nown:x:1002:100:::\nlate:x:30000:100:::\nnew:x:1000:1000:New:/home/new:/bin/sh\n+::::::\n"
        );
        let text = |table: Table| String::from_utf8(table.bytes()).unwrap();
        assert_eq!(
            text(tables.shadow),
            "root:$r:1::::::\nclerk:!$c:1::::::\nlate:$l:1::::::\nnew:$n:2:0:9:7:::\n"
        );
        assert_eq!(
            text(tables.groups),
            "users:x:100:\nsales:x:1002:own\nstock:x:30000:clerk\nnew:x:1000:\n"
        );
        assert_eq!(
            text(tables.group_shadow),
            "users:*::\nsales:!::own\nstock:!::clerk\nnew:!::\n"
        );
    }
}
