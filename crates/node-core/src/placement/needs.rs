//! Compares what a server would need with what it has.

use std::collections::BTreeMap;

use api::peer::v1::UsageReply;
use api::v1::{DiskNeed, Need};

use super::{Placement, PlanModule};

/// A file system with less free than this part of its size counts as full, because an application must be able to write.
const DISK_RESERVE_DIVISOR: u64 = 50;

/// Work that moves to a server; `None`: not known.
pub(super) struct Arrival {
    pub(super) memory_bytes: Option<u64>,
    pub(super) millicores: Option<u64>,
}

pub(super) fn memory(usage: Option<&UsageReply>, arrivals: &[Arrival]) -> Need {
    let more = arrivals.iter().map(|each| each.memory_bytes);
    usage.map_or_else(Need::default, |usage| {
        need(usage.memory_bytes_used, more, usage.memory_bytes)
    })
}

pub(super) fn processor(usage: Option<&UsageReply>, arrivals: &[Arrival]) -> Need {
    let more = arrivals.iter().map(|each| each.millicores);
    usage.map_or_else(Need::default, |usage| {
        need(usage.millicores_used, more, usage.millicores)
    })
}

/// One need for each file system with copies. A takeover needs no room, but a copy that is not in sync must still grow.
pub(super) fn disks(placement: &Placement, server: &str) -> Vec<DiskNeed> {
    let mut file_systems = BTreeMap::new();
    let mut is_known = true;
    let is_here = |module: &&PlanModule| {
        module.mode == "mirror" && module.servers.iter().any(|each| each == server)
    };
    for module in placement.modules.iter().filter(is_here) {
        let copies = placement
            .usage_of(server, module)
            .map_or(&[][..], |usage| &usage.copies);
        is_known &= !copies.is_empty();
        for (index, copy) in copies.iter().enumerate() {
            let (_, growth) = file_systems
                .entry(copy.device)
                .or_insert((copy, Vec::new()));
            if !module.in_sync.iter().any(|each| each == server) {
                let size_on = |holder: &String| {
                    placement
                        .usage_of(holder, module)?
                        .copies
                        .get(index)?
                        .content_bytes
                };
                let sizes = module
                    .in_sync
                    .iter()
                    .find_map(size_on)
                    .zip(copy.content_bytes);
                growth.push(sizes.map(|(whole, here)| whole.saturating_sub(here)));
            }
        }
    }
    let known = file_systems.into_values().map(|(copy, growth)| {
        let used = copy.size_bytes.saturating_sub(copy.free_bytes);
        let usable = copy.size_bytes - copy.size_bytes / DISK_RESERVE_DIVISOR;
        DiskNeed {
            directory: copy.directory.clone(),
            need: Some(need(used, growth, usable)),
        }
    });
    known.chain((!is_known).then(DiskNeed::default)).collect()
}

/// A shortage is certain as soon as the known parts exceed the capacity.
fn need(used: u64, more: impl IntoIterator<Item = Option<u64>>, capacity: u64) -> Need {
    let (mut needed, mut is_complete) = (used, true);
    for part in more {
        needed = needed.saturating_add(part.unwrap_or(0));
        is_complete &= part.is_some();
    }
    let fits = needed <= capacity;
    Need {
        needed: Some(needed),
        capacity: Some(capacity),
        suffices: (is_complete || !fits).then_some(fits),
    }
}
