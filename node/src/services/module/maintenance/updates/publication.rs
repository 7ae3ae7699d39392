//! Exchanges the pending updates, and the versions of the data, with the other server.

use std::sync::Arc;

use protect::updates::{Packages, Updates, has_reached};

use super::super::documents::{Editor, require_documents};
use super::{WHAT, edit, mirrors};
use crate::core::cluster::maintenance::{Maintenance, PendingUpdate};
use crate::member::Member;
use crate::services::rpc::refusal::Refusal;
use crate::shell::blocking::blocking;

fn primary_modules(member: &Member) -> Vec<String> {
    let state = member.state();
    let own = mirrors(member, &state).filter(|it| it.primary == Some(member.id()));
    own.map(|it| it.name.to_string()).collect()
}

/// Adapts the own updates to the roles, and to what the other server has applied.
pub(super) async fn follow_cluster(
    member: &Member,
    mut published: Vec<PendingUpdate>,
) -> protect::Result<()> {
    published.retain(|it| it.server == member.id().0);
    if published.is_empty() {
        return Ok(());
    }
    let (primary_modules, state) = (primary_modules(member), member.state());
    edit(member, move |all| {
        for entry in published {
            let known = all.modules.entry(entry.module.clone()).or_default();
            if let Some(mirror) = state
                .modules
                .values()
                .find(|it| it.name.as_str() == entry.module)
            {
                known.directories = mirror.directories.iter().map(Into::into).collect();
            }
            let pending = &mut known.pending;
            let Some(own) = pending
                .get_mut(&entry.package)
                .filter(|it| it.to == entry.version)
            else {
                continue;
            };
            own.was_primary |= primary_modules.contains(&entry.module);
            if entry.is_superseded {
                pending.remove(&entry.package);
            } else if entry.data_version.as_ref() == Some(&own.to) {
                own.is_converted = true;
            } else if let Some(version) = entry.data_version.filter(|it| has_reached(it, &own.from))
            {
                own.from = version;
            }
        }
    })
    .await
    .map(drop)
}

/// Publishes the own pending updates, and adds the version of the data to those of the other server.
pub(super) async fn publish(
    member: &Arc<Member>,
    updates: Updates,
    packages: Arc<Packages>,
    published: Vec<PendingUpdate>,
) -> anyhow::Result<()> {
    let (me, primary_modules) = (member.id().0, primary_modules(member));
    let mut own = Vec::new();
    for (module, known) in &updates.modules {
        own.extend(
            known
                .pending
                .iter()
                .map(|(package, pending)| PendingUpdate {
                    module: module.clone(),
                    server: me,
                    package: package.clone(),
                    version: pending.to.clone(),
                    former_version: pending.from.clone(),
                    was_primary: pending.was_primary,
                    ..PendingUpdate::default()
                }),
        );
    }
    let mut others = published.clone();
    others.retain(|it| it.server != me && !it.is_superseded);
    let others = blocking(move || {
        for entry in &mut others {
            let known = updates
                .modules
                .get(&entry.module)
                .cloned()
                .unwrap_or_default();
            let is_only_primary = primary_modules.contains(&entry.module) && !entry.was_primary;
            let installed = packages
                .get(&entry.package)
                .filter(|_| is_only_primary)
                .map(|it| &it.configured);
            let Some((version, has_files)) = known.data_version(&entry.package, installed) else {
                continue;
            };
            // Each comparison runs dpkg.
            let is_new = entry.data_version.replace(version.clone()).as_ref() != Some(version);
            let is_beyond = is_new
                && has_reached(version, &entry.version)
                && has_reached(&entry.version, &entry.former_version);
            entry.is_superseded = has_files && (*version == entry.version || is_beyond);
        }
        others
    })
    .await;
    if merged(&published, me, &own, &others) == published {
        return Ok(());
    }
    let author = format!("server {}", member.name());
    let editor = Editor {
        member,
        what: WHAT,
        author: &author,
        module: None,
    };
    let written: Result<_, Refusal> = async {
        require_documents(member, WHAT).await?;
        editor
            .edit(None, |all: &mut Maintenance| {
                all.updates = merged(&all.updates, me, &own, &others);
            })
            .await
    }
    .await;
    // Without a quorum, the next step repeats it.
    written.map(drop).map_err(|it| anyhow::anyhow!("{it}"))
}

/// Both servers write at the same time, so each changes only its part: its `own` entries, and the version of the data in those of `others`.
fn merged(
    published: &[PendingUpdate],
    me: u64,
    own: &[PendingUpdate],
    others: &[PendingUpdate],
) -> Vec<PendingUpdate> {
    let mut all = Vec::from_iter(
        published
            .iter()
            .filter(|it| it.server != me)
            .chain(own)
            .cloned(),
    );
    let key = |it: &PendingUpdate| {
        (
            it.server,
            it.module.clone(),
            it.package.clone(),
            it.version.clone(),
        )
    };
    for entry in &mut all {
        if let Some(known) = others
            .iter()
            .chain(published)
            .find(|it| key(it) == key(entry))
        {
            entry.is_superseded |= known.is_superseded;
            entry.data_version = known.data_version.clone().or(entry.data_version.take());
        }
    }
    all.sort_by_key(key);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_changes_of_both_servers_survive_in_either_order() {
        let entry = |server, was_primary, is_superseded| PendingUpdate {
            server,
            was_primary,
            is_superseded,
            ..PendingUpdate::default()
        };
        let first = |all: &[PendingUpdate]| merged(all, 1, &[entry(1, true, false)], &[]);
        let second = |all: &[PendingUpdate]| {
            merged(all, 2, &[entry(2, false, false)], &[entry(1, false, true)])
        };
        let before = [entry(1, false, false)];
        for after in [first(&second(&before)), second(&first(&before))] {
            assert_eq!(after, [entry(1, true, true), entry(2, false, false)]);
        }
    }
}
