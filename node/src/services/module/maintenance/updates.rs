//! Follows the runs of dpkg on this server, and reports the updates that have not reached the data of a module.
//!
//! The file of [`Updates`] is the source of truth. The document [`Maintenance`] repeats it for the alert, and there the other server marks
//! what its own update has superseded.

mod publication;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use consensus::state::{ClusterState, MirrorRecord, Wanted};
use fs_mirror::CopyGroup;
use protect::updates::{Dpkg, Packages, Run, Target, Updates};
use tokio::sync::Mutex;

use self::publication::{announce, follow_cluster, publish};
use crate::agent::Request;
use crate::core::cluster::maintenance::{JsonDocument as _, Maintenance};
use crate::core::mirror::plan::Running;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::modules::interventions::{LOCKED_WITHIN, is_updating_packages};
use crate::services::module::setup::config::read_package;
use crate::services::rpc::agents::open_copy;
use crate::shell::blocking::blocking;

const WHAT: &str = "the package updates are not recorded";
const INTERVAL: Duration = Duration::from_secs(1);
/// After this time, a module whose overlay cannot be read counts as changed.
const EVALUATION_MAX: Duration = Duration::from_secs(60);

pub(super) struct Tracker {
    daemon: Arc<Daemon>,
    /// Held during each step, so that no overlay is mounted while its layer is saved.
    state: Mutex<State>,
}

struct State {
    /// When a package manager was last seen, or the daemon started.
    busy_at: Instant,
    /// The file may have a run or a pending update.
    has_work: bool,
    /// This daemon has observed the targets before.
    has_observed: bool,
    /// dpkg has started, and its run does not exist yet.
    awaits_run: bool,
    /// The installed packages, until dpkg runs again.
    packages: Option<Arc<Packages>>,
    /// The run while the file cannot be written, because the former versions cannot be determined later.
    unwritten: Option<Run>,
}

impl Tracker {
    pub(super) fn start(daemon: &Arc<Daemon>) -> Arc<Tracker> {
        let state = State {
            busy_at: Instant::now(),
            has_work: true,
            has_observed: false,
            awaits_run: false,
            packages: None,
            unwritten: None,
        };
        let tracker = Arc::new(Tracker {
            daemon: Arc::clone(daemon),
            state: Mutex::new(state),
        });
        daemon.spawn_for_server(Arc::clone(&tracker).run());
        tracker
    }

    /// dpkg is about to start, or with `is_done` to exit.
    pub(super) async fn on_hook(&self, member: &Arc<Member>, is_done: bool) {
        let (mut state, cluster) = (self.state.lock().await, member.state());
        (state.busy_at, state.has_work, state.packages) = (Instant::now(), true, None);
        let asked = mirrors(member, &cluster)
            .filter_map(|it| self.daemon.agent(&it.name))
            .map(|agent| {
                let (done, ready) = tokio::sync::oneshot::channel();
                agent.ask(Request::PackageUpdate { is_done, done });
                ready
            });
        let asked = Vec::from_iter(asked);
        match self.observe(member, &mut state, Some(!is_done)).await {
            Ok(updates) if !is_done => {
                if !announce(member, &updates).await {
                    tracing::warn!(
                        "the cluster has not recorded this package update yet; if this server is lost now, check the version of the data before `skcli module finish-update`"
                    );
                }
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "{WHAT}"),
        }
        // An agent whose disk hangs must not block the other modules' steps.
        let _ = tokio::time::timeout(EVALUATION_MAX, futures_util::future::join_all(asked)).await;
    }

    async fn run(self: Arc<Self>) {
        let member = self.daemon.until_member().await;
        let mut requested = member.updates.requested.subscribe();
        loop {
            let _ =
                tokio::time::timeout(fs_mirror::tick::until_tick(INTERVAL), requested.changed())
                    .await;
            let request = *requested.borrow_and_update();
            let stepped = Box::pin(self.step(&member)).await;
            member.updates.observed.send_replace(request);
            let failure = stepped.err().map(|error| format!("{WHAT}: {error:#}"));
            let before = std::mem::replace(&mut *member.updates.failure.lock(), failure.clone());
            if before.is_some() != failure.is_some() {
                failure.inspect(|why| tracing::warn!("{why}"));
                member.updates.finished.notify_one();
            }
        }
    }

    async fn step(&self, member: &Arc<Member>) -> anyhow::Result<()> {
        let mut state = self.state.lock().await;
        let published = Maintenance::of(&member.state()).updates;
        if !state.has_work && published.is_empty() || !*member.start_is_applied().borrow() {
            return Ok(());
        }
        if published.iter().any(|it| it.server == member.id().0) {
            follow_cluster(member).await?;
        }
        let mut updates = self.observe(member, &mut state, None).await?;
        state.has_work =
            updates.run.is_some() || updates.modules.values().any(|it| !it.pending.is_empty());
        state.has_work |= !announce(member, &updates).await;
        if is_updating_packages(member.paths.root()) {
            state.busy_at = Instant::now();
            return Ok(());
        }
        let is_starting = updates.run.as_ref().is_some_and(|it| it.is_active)
            && state.busy_at.elapsed() < LOCKED_WITHIN;
        if is_starting || !state.has_work && published.is_empty() {
            return Ok(());
        }
        let dpkg = Dpkg::of(member.paths.root());
        let packages = match &mut state.packages {
            Some(known) => Arc::clone(known),
            none => Arc::clone(none.insert(Arc::new(blocking(move || dpkg.packages()).await?))),
        };
        if let Some(run) = updates.run {
            let cluster = member.state();
            for record in Vec::from_iter(mirrors(member, &cluster)) {
                if !self
                    .evaluate(
                        member,
                        record,
                        &run,
                        &packages,
                        state.busy_at.elapsed() >= EVALUATION_MAX,
                    )
                    .await?
                {
                    return Ok(());
                }
            }
            // `finish-update` proceeds as soon as the run is gone.
            let result = Updates {
                run: None,
                ..follow_cluster(member).await?
            };
            announce(member, &result).await;
            updates = edit(member, |all| all.run = None).await?;
        }
        drop(state);
        publish(member, updates, packages, published).await
    }

    /// Records where the paths of the modules lead while dpkg runs. `is_active` comes from its hook.
    async fn observe(
        &self,
        member: &Member,
        state: &mut State,
        is_active: Option<bool>,
    ) -> protect::Result<Updates> {
        let (cluster, root) = (member.state(), member.paths.root().to_owned());
        let targets = BTreeMap::from_iter(
            mirrors(member, &cluster).map(|it| (it.name.to_string(), self.target(member, it))),
        );
        let directories = Vec::from_iter(
            mirrors(member, &cluster)
                .flat_map(|it| &it.directories)
                .map(PathBuf::from),
        );
        let has_restarted = !std::mem::replace(&mut state.has_observed, true);
        state.awaits_run = (state.awaits_run || is_active == Some(true)) && !targets.is_empty();
        let starts = state.awaits_run;
        let unwritten = state.unwritten.clone();
        let (known, run) = blocking(move || {
            let known = Updates::read(&root);
            let run = unwritten.or_else(|| known.as_ref().ok()?.run.clone());
            let start = || starts.then(|| Run::start(&Dpkg::of(&root), &directories));
            (known, run.map(Ok).or_else(start))
        })
        .await;
        let Some(mut run) = run.transpose()? else {
            return known;
        };
        if run.is_active && has_restarted {
            run.interrupt();
        }
        if run.is_active || starts {
            let dpkg = Dpkg::of(member.paths.root());
            run.observe(targets, blocking(move || dpkg.packages()).await?);
        }
        run.is_active = is_active.unwrap_or(run.is_active);
        (state.unwritten, state.awaits_run) = (Some(run.clone()), false);
        let written = edit(member, |all| all.run = Some(run)).await?;
        state.unwritten = None;
        Ok(written)
    }

    fn target(&self, member: &Member, record: &MirrorRecord) -> Target {
        match self
            .daemon
            .agent(&record.name)
            .map(|it| it.report().borrow().running)
        {
            _ if member.updates.is_on_data(&record.name) => Target::Data,
            Some(Running::Following) => Target::Overlay,
            _ if record.wanted_on(member.id()) == Wanted::Started => Target::Unknown,
            _ if record.in_sync.is_empty() || record.in_sync.contains(&member.id()) => Target::Data,
            _ => Target::OutdatedCopy,
        }
    }

    /// Records what `run` has left to do for one module. False if that has to wait for its copy.
    async fn evaluate(
        &self,
        member: &Arc<Member>,
        record: &MirrorRecord,
        run: &Run,
        packages: &Arc<Packages>,
        is_late: bool,
    ) -> anyhow::Result<bool> {
        let Some(&target) = run.targets.get(record.name.as_str()) else {
            return Ok(true);
        };
        let _open = open_copy(&self.daemon, &record.name).await;
        let copies = self
            .daemon
            .agent(&record.name)
            .and_then(|it| it.report().borrow().copies.upgrade());
        let copies = copies.filter(|it| !it.copies().iter().any(|copy| copy.has_overlay()));
        if copies.is_none() && !is_late {
            return Ok(false);
        }
        let package = read_package(member, WHAT, &record.package).await;
        let named = package
            .map(|it| it.configuration().matching.packages.clone())
            .unwrap_or_default();
        let (root, module) = (member.paths.root().to_owned(), record.name.to_string());
        let (run, packages) = (run.clone(), Arc::clone(packages));
        let directories = Vec::from_iter(record.directories.iter().map(PathBuf::from));
        blocking(move || {
            let mut updated = run.updated(&Dpkg::of(&root), &packages, &named, &directories);
            for (name, update) in &mut updated {
                update.is_converted = run.was_configured_on_data(&module, name, &packages);
                update.may_be_converted = run.may_have_configured_on_data(&module, name);
            }
            let open = copies.as_deref().map_or(&[][..], CopyGroup::copies);
            let changes = open
                .iter()
                .map(|it| it.overlay_changes())
                .collect::<Result<Vec<_>, _>>()
                .context("read the overlay")?;
            let saved = Vec::from_iter(
                directories
                    .iter()
                    .zip(&changes)
                    .filter_map(|(path, to)| Some((path.clone(), to.clone()?))),
            );
            let (applied, updated): (BTreeMap<_, _>, BTreeMap<_, _>) = updated
                .into_iter()
                .partition(|it| run.was_on_data(&module, &it.0, &packages));
            let is_unexplained = updated.is_empty()
                && !run.has_reinstalled(&Dpkg::of(&root), &packages, &named, &directories);
            let has_missed = !updated.is_empty()
                && match (target, &copies) {
                    (Target::Data, _) | (Target::Overlay, Some(_)) => !saved.is_empty(),
                    (Target::OutdatedCopy, Some(copies)) => {
                        copies.aside().foreign_exists().unwrap_or(true)
                    }
                    (Target::Unknown, _) | (_, None) => true,
                };
            // First, because saving removes the evidence.
            Updates::edit(&root, |all| {
                let own = all.modules.entry(module).or_default();
                own.directories = directories;
                for name in applied.keys().filter(|it| !own.pending.contains_key(*it)) {
                    own.applied
                        .insert(name.clone(), packages[name].configured.clone());
                }
                // The other server decides what the data has from now on.
                own.applied.retain(|name, _| !updated.contains_key(name));
                own.record(applied, None);
                own.record(updated, has_missed.then_some(&saved));
                own.pending.retain(|name, _| packages.contains_key(name));
                Ok(())
            })?;
            for (copy, to) in open.iter().zip(changes) {
                copy.save_overlay(to.as_deref(), is_unexplained)
                    .context("save the overlay")?;
            }
            Ok(true)
        })
        .await
    }
}

fn mirrors<'a>(
    member: &'a Member,
    state: &'a ClusterState,
) -> impl Iterator<Item = &'a MirrorRecord> {
    state
        .modules
        .values()
        .filter(|it| it.has_files() && it.servers.contains(&member.id()))
}

async fn edit(
    member: &Member,
    change: impl FnOnce(&mut Updates) + Send + 'static,
) -> protect::Result<Updates> {
    let root = member.paths.root().to_owned();
    blocking(move || {
        Updates::edit(&root, |all| {
            change(all);
            Ok(())
        })
    })
    .await
}
