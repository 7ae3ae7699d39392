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
    let primary_modules = primary_modules(member);
    edit(member, move |all| {
        for entry in published {
            let pending = &mut all.modules.entry(entry.module.clone()).or_default().pending;
            let Some(own) = pending
                .get_mut(&entry.package)
                .filter(|it| it.to == entry.version)
            else {
                continue;
            };
            own.was_primary |= primary_modules.contains(&entry.module);
            if entry.is_superseded {
                pending.remove(&entry.package);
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
    let before = published.clone();
    let wanted = blocking(move || {
        let (own, mut all): (Vec<_>, Vec<_>) =
            published.into_iter().partition(|it| it.server == me);
        for entry in all.iter_mut().filter(|it| !it.is_superseded) {
            let known = updates
                .modules
                .get(&entry.module)
                .cloned()
                .unwrap_or_default();
            let is_only_primary = primary_modules.contains(&entry.module)
                && !entry.was_primary
                && !known.pending.contains_key(&entry.package);
            let installed = packages.get(&entry.package).filter(|_| is_only_primary);
            let version = installed
                .map(|it| &it.configured)
                .or(known.applied.get(&entry.package));
            if let Some(version) = version.filter(|it| Some(*it) != entry.data_version.as_ref()) {
                entry.is_superseded = has_reached(version, &entry.version);
                entry.data_version = Some(version.clone());
            }
        }
        for (module, known) in &updates.modules {
            all.extend(known.pending.iter().map(|(package, pending)| {
                let same = own.iter().find(|it| {
                    (&it.module, &it.package, &it.version) == (module, package, &pending.to)
                });
                PendingUpdate {
                    module: module.clone(),
                    server: me,
                    package: package.clone(),
                    version: pending.to.clone(),
                    was_primary: pending.was_primary,
                    ..same.cloned().unwrap_or_default()
                }
            }));
        }
        all.sort_by_key(|it| it.server);
        all
    })
    .await;
    if wanted == before {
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
                // Otherwise the other server was faster, and the next step starts from its entries.
                if all.updates == before {
                    all.updates.clone_from(&wanted);
                }
            })
            .await
    }
    .await;
    // Without a quorum, the next step repeats it.
    written.map(drop).map_err(|it| anyhow::anyhow!("{it}"))
}
