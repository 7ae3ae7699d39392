//! Exchanges the pending updates, and the versions of the data, with the other server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use protect::updates::{Packages, Updates, has_reached};

use super::super::documents::Editor;
use super::{WHAT, edit, mirrors};
use crate::core::cluster::maintenance::{
    Conversions, JsonDocument as _, Maintenance, PendingUpdate,
};
use crate::member::Member;
use crate::shell::blocking::blocking;

/// Short, because dpkg waits for an announcement, and so does a promotion while dpkg runs.
const ANNOUNCE_MAX: Duration = Duration::from_secs(1);

fn primary_modules(member: &Member) -> Vec<String> {
    let state = member.state();
    let own = mirrors(member, &state).filter(|it| it.primary == Some(member.id()));
    own.map(|it| it.name.to_string()).collect()
}

/// Adapts the own updates to the roles, and to what the other server has applied.
pub(super) async fn follow_cluster(member: &Member) -> protect::Result<Updates> {
    let (me, state) = (member.id(), member.state());
    let published = Maintenance::of(&state);
    edit(member, move |all| {
        for mirror in state.modules.values() {
            let module = mirror.name.as_str();
            let Some(known) = all.modules.get_mut(module) else {
                continue;
            };
            known.directories = mirror.directories.iter().map(Into::into).collect();
            let peer = mirror
                .peer_of(me)
                .and_then(|it| published.conversions.get(&it.0)?.get(module));
            known.pending.retain(|package, own| {
                let entry = published.updates.iter().find(|it| {
                    it.server == me.0
                        && it.module == module
                        && it.package == *package
                        && it.version == own.to
                });
                own.was_primary |= mirror.primary == Some(me);
                // A replacement server does not know what its predecessor did.
                own.awaits_peer = peer.map_or(own.awaits_peer, |it| it.is_incomplete);
                let version = peer.and_then(|it| it.versions.get(package));
                match version.or_else(|| entry?.data_version.as_ref()) {
                    Some(version) if *version == own.to => own.is_converted = true,
                    Some(version) if has_reached(version, &own.from) => {
                        own.from.clone_from(version)
                    }
                    _ => {}
                }
                entry.is_none_or(|it| !it.is_superseded)
            });
        }
    })
    .await
}

/// Publishes what this server has done to the data, or is about to do. Returns false if it must be repeated.
///
/// Without a quorum dpkg proceeds all the same, because an update may be what restores it.
pub(super) async fn announce(member: &Arc<Member>, updates: &Updates) -> bool {
    let (me, state) = (member.id().0, member.state());
    let published = Maintenance::of(&state)
        .conversions
        .remove(&me)
        .unwrap_or_default();
    let own = BTreeMap::from_iter(mirrors(member, &state).filter_map(|mirror| {
        let module = mirror.name.as_str();
        let (before, known) = (
            published.get(module),
            updates.modules.get(module).cloned().unwrap_or_default(),
        );
        let is_incomplete = known
            .pending
            .values()
            .any(|it| it.may_be_converted && !it.is_converted)
            || updates.run.as_ref().is_some_and(|run| {
                run.is_on_data(module) || before.is_some_and(|it| it.is_incomplete)
            });
        let packages = known.applied.keys().chain(known.pending.keys());
        let versions = packages
            .filter_map(|it| Some((it.clone(), known.data_version(it, None)?.0.clone())))
            .collect();
        let now = Conversions {
            is_incomplete,
            versions,
        };
        (before.is_some() || now != Conversions::default()).then(|| (module.to_owned(), now))
    }));
    let written = write(member, |all| _ = all.conversions.insert(me, own.clone()));
    own == published
        || matches!(
            tokio::time::timeout(ANNOUNCE_MAX, Box::pin(written)).await,
            Ok(Ok(()))
        )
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
    // Without a quorum, the next step repeats it.
    write(member, |all| {
        all.updates = merged(&all.updates, me, &own, &others)
    })
    .await
}

async fn write(member: &Arc<Member>, change: impl Fn(&mut Maintenance)) -> anyhow::Result<()> {
    let author = member.author();
    let editor = Editor::new(member, WHAT, &author);
    let written = async { editor.edit(None, change).await };
    written
        .await
        .map(drop)
        .map_err(|it| anyhow::anyhow!("{it}"))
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
