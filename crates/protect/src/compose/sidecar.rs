//! A sidecar uses a namespace or the volumes of another container, its owner. The engine resolves the owner only once, so a sidecar does not
//! follow it through a restart or a replacement. Pure.

use std::collections::BTreeMap;

use super::container::{Container, Dependency};
use super::engine::Client;
use super::record::{Entry, Record, by_name};
use crate::{Error, Result};

/// The successor of an owner that Compose has replaced without `sidecar`, which then cannot start again.
pub(super) fn replaced_owner<'a>(
    sidecar: &Container,
    entry: &Entry,
    present: &BTreeMap<&str, &'a Container>,
) -> Option<&'a Container> {
    let references = sidecar.references();
    entry
        .dependencies
        .iter()
        .filter(|it| *it.1 == Dependency::Bound)
        .filter_map(|it| present.get(it.0.as_str()).copied())
        .find(|it| !references.iter().any(|known| it.is_known_as(known)))
}

/// The owner, if `sidecar` still runs in the network namespace of an earlier run, which has no interfaces left.
pub(super) fn lost_network<'a>(
    sidecar: &Container,
    entry: &Entry,
    present: &BTreeMap<&str, &'a Container>,
) -> Option<&'a Container> {
    let (reference, namespace) = (sidecar.network_owner()?, sidecar.network.as_ref()?);
    match present.values().find(|it| it.is_known_as(reference)) {
        Some(owner) => (owner.network.as_ref()? != namespace && owner.has_started_after(sidecar))
            .then_some(owner),
        // Compose creates the successor while the owner still runs.
        None => replaced_owner(sidecar, entry, present).filter(|it| it.status() == "running"),
    }
}

/// Whether a restart or the other server may help `sidecar`, as far as its owners are concerned. It starts only while they run.
pub(super) fn have_owners_worked(
    sidecar: &Container,
    record: &Record,
    present: &BTreeMap<&str, &Container>,
) -> bool {
    let recorded = record.containers.get(sidecar.name());
    let replaced = recorded.and_then(|it| replaced_owner(sidecar, it, present));
    sidecar
        .namespace_owners()
        .filter_map(|it| {
            present
                .values()
                .copied()
                .find(|owner| owner.is_known_as(it))
                .or(replaced)
        })
        .filter_map(|it| record.containers.get(it.name()))
        .all(|it| it.history.is_wanted && it.history.has_worked)
}

/// Fails if the other server could not start a sidecar, because the module lacks its owner. `how_to_add` is the advice for one of `others`.
pub(crate) fn require_owners(
    client: Client,
    record: &Record,
    (own, others): (&[Container], &[Container]),
    how_to_add: &str,
) -> Result<()> {
    let present = by_name(own);
    for (name, entry) in record.containers.iter().filter(|it| it.1.history.is_wanted) {
        let Some(sidecar) = present.get(name.as_str()) else {
            continue;
        };
        for reference in sidecar.owners() {
            let is_owner = |it: &&Container| it.is_known_as(reference);
            match own
                .iter()
                .find(is_owner)
                .ok_or(others.iter().find(is_owner))
            {
                Err(Some(owner)) if !owner.is_pod_infrastructure() => {
                    let why = format!(
                        "{name} cannot start without the container {}, which would not follow a failover",
                        owner.name()
                    );
                    return Err(Error::new(why, how_to_add));
                }
                // Otherwise the record has the name of the owner, and the next start creates the sidecar again.
                Err(None) if replaced_owner(sidecar, entry, &present).is_none() => {
                    let service = sidecar.label("service");
                    return Err(Error::new(
                        format!(
                            "{name} refers to a container that was removed, so the standby could not start it"
                        ),
                        client.hint(&["compose", "up", "-d", "--force-recreate", service]),
                    ));
                }
                _ => {}
            }
        }
    }
    Ok(())
}
