//! Adds what this server knows to the record of each module's owners (`crates/node-core/src/cluster/owners.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use consensus::state::{ClusterState, MirrorRecord, ServerId};
use fs_mirror::copy::OwnerId;
use tokio::time::{sleep, timeout};

use super::machine::named;
use crate::core::cluster::maintenance::JsonDocument as _;
use crate::core::cluster::owners::{Accounts, Owners, accounts_of};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::maintenance::documents::Editor;
use crate::services::rpc::refusal::Refusal;

const WHAT: &str = "the owners are not recorded";
const LOOKUP_MAX: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// New owners gather for this long, so that unpacking an archive costs few entries of the log.
const PAUSE: Duration = Duration::from_millis(50);

/// The numbers that this server has assigned in one module, and the names that they had then.
type Assigned = (BTreeSet<OwnerId>, Accounts);

pub(in crate::services) async fn keep_recorded(daemon: Arc<Daemon>) {
    let member = daemon.until_member().await;
    let (mut surveys, mut applied) = (member.survey.subscribe(), member.consensus.watch());
    let mut assigned = BTreeMap::new();
    loop {
        if let Err(refusal) = Box::pin(record(&daemon, &member, &mut assigned)).await {
            tracing::debug!(?refusal, "{WHAT}");
            sleep(RETRY_AFTER).await;
            continue;
        }
        sleep(PAUSE).await;
        tokio::select! {
            () = member.owners_assigned.notified() => {}
            Ok(()) = surveys.changed() => {}
            Ok(()) = applied.changed() => {}
        }
    }
}

async fn record(
    daemon: &Daemon,
    member: &Arc<Member>,
    assigned: &mut BTreeMap<u64, Assigned>,
) -> Result<(), Refusal> {
    let (state, survey, me) = (
        member.state(),
        Arc::clone(&member.survey.borrow()),
        member.id(),
    );
    assigned.retain(|installation, _| {
        state
            .modules
            .values()
            .any(|it| it.installation == *installation)
    });
    let mut reports = Vec::new();
    for mirror in state.modules.values() {
        let Some(own) = survey
            .modules
            .get(mirror.name.as_str())
            .filter(|it| it.installation == mirror.installation)
        else {
            continue;
        };
        let (numbers, accounts) = assigned.entry(mirror.installation).or_default();
        let new = &assigned_numbers(daemon, mirror) - numbers;
        if let Ok(Ok(owners)) = timeout(LOOKUP_MAX, named(&new)).await {
            accounts.extend(accounts_of(&owners));
            numbers.extend(new);
        }
        let found = accounts_of(&own.owners);
        if !found.is_subset(accounts) && is_only_primary_ever(&state, mirror, me) {
            accounts.extend(found.clone());
        }
        reports.push((mirror.installation, accounts.clone(), found));
    }
    let report = |all: &mut Owners| {
        for (installation, assigned, found) in &reports {
            all.modules
                .entry(*installation)
                .or_default()
                .report(me, assigned, found);
        }
        all.modules.retain(|_, it| *it != Default::default());
    };
    let mut all = Owners::of(&state);
    report(&mut all);
    if all == Owners::of(&state) {
        return Ok(());
    }
    let author = member.author();
    Editor::new(member, WHAT, &author)
        .edit(None, report)
        .await
        .map(drop)
}

fn assigned_numbers(daemon: &Daemon, mirror: &MirrorRecord) -> BTreeSet<OwnerId> {
    let copies = daemon
        .agent(&mirror.name)
        .and_then(|it| it.report().borrow().copies.upgrade());
    copies
        .iter()
        .flat_map(|it| it.copies())
        .flat_map(|it| it.owners.all())
        .collect()
}

/// True if all files come from `me`.
fn is_only_primary_ever(state: &ClusterState, mirror: &MirrorRecord, me: ServerId) -> bool {
    let changes = state
        .facts
        .module(&mirror.name)
        .and_then(|it| it.primary_changes);
    mirror.primary == Some(me) && changes == Some(1)
}
