//! Keeps the record of what this server does without its peer durable, and passes it to consensus (R22).

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use consensus::state::{Epoch, Incarnation, ModuleName};
use fs_mirror::tick::until_tick;
use parking_lot::Mutex;
use store::StateFile;

use crate::core::cluster::activity::{Activity, ActivityRecord, Situation};
use crate::daemon::end_without_log;
use crate::member::{Member, unix_ms};
use crate::paths::Paths;

const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// The activity of this run. The lock is held while the file is written.
#[derive(Default)]
pub(crate) struct ActivityFile(Mutex<Activity>);

impl ActivityFile {
    /// Continues the record of the previous run. One that cannot be read proves nothing.
    pub(crate) fn open(paths: &Paths, run: Incarnation) -> io::Result<Self> {
        let stored = fs::read(path(paths)).unwrap_or_default();
        let activity = Activity::resume(serde_json::from_slice(&stored).unwrap_or_default(), run);
        save(paths, activity.record())?;
        Ok(Self(Mutex::new(activity)))
    }

    /// The modules in which this server has acknowledged nothing alone.
    pub(crate) fn unchanged(&self) -> BTreeSet<ModuleName> {
        self.0.lock().record().unchanged.clone()
    }
}

/// Records a change that the peer lacks, and blocks until that is durable.
pub(crate) fn record_lone_write(member: &Member, module: &ModuleName, epoch: Epoch) {
    let recorded = update(member, |activity| activity.on_lone_write(module, epoch));
    if let Err(error) = recorded {
        // The file would deny the write, and the end of a split would discard it.
        let why = format!("write {}: {error}", path(&member.paths).display());
        end_without_log(&member.paths, &why);
    }
}

/// Tells consensus what this server has done so far.
pub(crate) async fn publish(member: &Arc<Member>) {
    let member = Arc::clone(member);
    let updated = tokio::task::spawn_blocking(move || update(&member, |_| {})).await;
    if let Ok(Err(error)) = updated {
        tracing::debug!(%error, "could not save the activity of this server");
    }
}

/// Publishes until this server is excluded from its cluster.
pub(crate) async fn keep_published(member: Arc<Member>) {
    let (mut applied, mut is_fresh) = (member.consensus.watch(), member.start_is_applied());
    while !*member.is_excluded().borrow() {
        publish(&member).await;
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            _ = is_fresh.changed() => {}
            () = tokio::time::sleep(until_tick(UPDATE_INTERVAL)) => {}
        }
    }
}

fn update(member: &Member, change: impl FnOnce(&mut Activity)) -> io::Result<()> {
    let mut activity = member.activity.0.lock();
    let mut next = activity.clone();
    change(&mut next);
    let is_fresh = *member.start_is_applied().borrow();
    let (state, unix_ms) = (member.state(), unix_ms());
    let peer = state.peer_server(member.id());
    let contact = peer.and_then(|peer| member.consensus.last_contact(peer));
    let runs = |module: &ModuleName| member.start_times.of(module.as_ref()).is_some();
    let side = next.update(&Situation {
        me: member.id(),
        state: &state,
        is_fresh,
        is_serving: is_fresh && member.lease_remaining().is_some()
            || state.modules.keys().any(runs),
        has_met_peer: contact.is_some(),
        is_alone: peer.is_some() && contact.is_none_or(|age| age > member.lease_length_max()),
        now: consensus::boot_time(),
        unix_ms,
    });
    member.consensus.set_side(side, unix_ms);
    if next.record() != activity.record() {
        save(&member.paths, next.record())?;
    }
    *activity = next;
    Ok(())
}

/// A full disk must not stop the service, so a record that cannot be replaced is removed. Every lone copy then counts as written to.
fn save(paths: &Paths, record: &ActivityRecord) -> io::Result<()> {
    let file = StateFile::new(path(paths));
    file.write_json(record).or_else(|_| file.remove())
}

fn path(paths: &Paths) -> PathBuf {
    paths.identity().join("activity.json")
}
