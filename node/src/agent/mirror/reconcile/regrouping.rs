//! A primary changes to the directories of a new record, and restarts only the Compose projects that use an added or removed one.
//!
//! The agent does this rather than the command, so that the projects start again whichever daemon dies. If the tenure ends meanwhile, the
//! next one mounts the directories of the record, and starts everything.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use consensus::state::MirrorRecord;
use fs_mirror::{CopyGroup, CoverGroup};
use module::Package;
use protect::compose::Stack;
use protect::compose::lifecycle::{StartProjects, StopProjects};
use tokio::task::JoinSet;

use super::MirrorAgent;
use crate::agent::mirror::Role;
use crate::agent::mirror::copy::bypass;
use crate::agent::mirror::installed::open_copy;
use crate::agent::mirror::primary::tuning::MirrorTuning;
use crate::agent::{reconfigure, uninstall};
use crate::core::mirror::goal::Goal;
use crate::core::mirror::planner::STEP_RETRY;
use crate::member::Member;
use crate::modules::versions::Version;
use crate::shell::blocking::blocking;
use crate::shell::task::run_attached;

/// Lines for the log of the module, or why the projects have not started.
type Started = Result<Vec<String>, String>;

/// The tasks end when this is dropped.
#[derive(Default)]
pub(super) struct Regrouping {
    preparing: JoinSet<anyhow::Result<Prepared>>,
    prepared: Option<Prepared>,
    /// Why the last preparation has failed.
    trouble: Option<String>,
    starting: JoinSet<Started>,
    started: Option<Started>,
}

/// The added directories are open and covered, and no process leads past their covers.
struct Prepared {
    record: MirrorRecord,
    package: Package,
    unpacked: PathBuf,
    copy: Arc<CopyGroup>,
    covers: CoverGroup,
    stopped: Option<StartProjects>,
}

impl Regrouping {
    pub(super) fn trouble(&self) -> Option<String> {
        self.trouble.clone()
    }

    pub(super) fn is_starting(&self) -> bool {
        !self.starting.is_empty() || self.started.is_some()
    }

    /// Returns when a task has ended. Cancel safe.
    pub(super) async fn progressed(&mut self) {
        tokio::select! {
            Some(joined) = self.preparing.join_next() => match joined.map_err(anyhow::Error::new).flatten() {
                Ok(prepared) => (self.prepared, self.trouble) = (Some(prepared), None),
                Err(error) => self.trouble = Some(format!("{error:#}")),
            },
            Some(joined) = self.starting.join_next() => self.started = Some(joined.map_err(|error| error.to_string()).flatten()),
            else => std::future::pending().await,
        }
    }
}

impl MirrorAgent {
    pub(super) fn may_regroup(&self, record: Option<&MirrorRecord>) -> bool {
        let served = &self.installed.recorded_directories;
        self.role.is_primary()
            && record.is_some_and(|record| record.may_replace_served(self.cx.me(), served))
    }

    /// True when it has done something.
    pub(super) async fn regroup(&mut self, record: Option<&MirrorRecord>, goal: Goal) -> bool {
        if let Some(started) = self.regrouping.started.take() {
            self.on_projects_started(started);
            return true;
        }
        if !self.role.is_primary() || !matches!(goal, Goal::Lead { .. }) {
            self.regrouping = Regrouping::default();
            return false;
        }
        let is_due = self.installed.has_other_directories(record)
            && self.may_regroup(record)
            && !self.installed.application.is_busy();
        let Some(record) = record.filter(|_| is_due) else {
            return false;
        };
        if let Some(prepared) = self.regrouping.prepared.take() {
            if let Err(error) = self.change_to(prepared, record).await {
                let error = format!("{error:#}");
                tracing::error!(module = %self.cx.module, error, "could not change the directories while the application runs");
            }
            return true;
        }
        if self.regrouping.preparing.is_empty() {
            let has_failed = self.regrouping.trouble.is_some();
            let preparation = prepare(
                Arc::clone(&self.cx.member),
                record.clone(),
                self.installed.recorded_directories.clone(),
                Arc::clone(&self.installed.copy),
                self.installed.tuning.clone(),
            );
            self.regrouping.preparing.spawn(async move {
                if has_failed {
                    tokio::time::sleep(STEP_RETRY).await;
                }
                Box::pin(preparation).await
            });
        }
        false
    }

    /// Stopped containers look as if an operator had stopped them, so nothing else would try again.
    fn on_projects_started(&mut self, started: Started) {
        let application = &mut self.installed.application;
        match started {
            Ok(lines) => lines.iter().for_each(|line| application.note(line)),
            Err(why) => {
                application.note(&format!("warning: {why}; the whole application restarts"));
                if application.is_running() {
                    application.stop();
                }
            }
        }
    }

    /// A record that has changed again since the preparation is followed in the next turns. After an error, the tenure is fenced.
    async fn change_to(&mut self, prepared: Prepared, now: &MirrorRecord) -> anyhow::Result<()> {
        let Role::Primary(primary) = &mut self.role else {
            return Ok(());
        };
        let record = MirrorRecord {
            epoch: now.epoch,
            ..prepared.record
        };
        primary.regroup(&prepared.copy, &record).await?;
        let installed = &mut self.installed;
        let (package, unpacked) = (&prepared.package, &prepared.unpacked);
        if let Err(error) = installed.put_in_force(&self.cx, &mut self.role, package, unpacked) {
            self.role.primary().inspect(|primary| primary.fence());
            return Err(error);
        }
        installed.copy = Arc::clone(&prepared.copy);
        installed.recorded_directories = record.directories.clone();
        self.health.watch_disks(&self.cx, installed);
        self.directories
            .regroup(prepared.copy, prepared.covers)
            .await;
        let paths = self.cx.member.paths.clone();
        let stopped = prepared.stopped;
        let stopped = stopped.filter(|_| installed.application.is_running());
        self.regrouping.starting.spawn(async move {
            let module_dir = paths.module(&record.name);
            let restored = blocking(move || uninstall::restore_former_flags(&module_dir, &record));
            if let Err(error) = restored.await {
                tracing::warn!(%error, "could not restore the flags of chattr in a removed directory");
            }
            match stopped {
                Some(projects) => run_attached(paths.root(), projects).await,
                None => Ok(Vec::new()),
            }
        });
        tracing::info!(module = %self.cx.module, directories = ?installed.directories(), "the directories have changed");
        Ok(())
    }
}

async fn prepare(
    member: Arc<Member>,
    record: MirrorRecord,
    served: Vec<String>,
    open: Arc<CopyGroup>,
    tuning: MirrorTuning,
) -> anyhow::Result<Prepared> {
    let version = Version::in_force(&member.state(), &record.outline());
    let (name, hash) = (record.name.clone(), record.package);
    let (package, unpacked) = reconfigure::unpack(Arc::clone(&member), name, hash, version).await?;
    let configuration = package.configuration();
    let mut stopped = None;
    if let Some(stack) = Stack::of(record.name.as_str(), configuration) {
        let [old, new] = [&served, &record.directories].map(BTreeSet::from_iter);
        let stop = StopProjects {
            stack: stack.clone(),
            directories: old.symmetric_difference(&new).map(PathBuf::from).collect(),
        };
        let projects = run_attached(member.paths.root(), stop).await;
        let projects = projects.map_err(anyhow::Error::msg)?;
        stopped = Some(StartProjects { stack, projects });
    }
    let copy = open_copy(&member, &record, configuration, &tuning, Arc::clone(&open)).await?;
    let added = copy.without(&open);
    let covers = blocking(move || {
        let covers = CoverGroup::over(&added)?;
        let covers = covers.context("something was mounted on an added directory")?;
        match bypass::search(&added)? {
            Some(message) => Err(anyhow::Error::msg(message)),
            None => Ok(covers),
        }
    });
    Ok(Prepared {
        covers: covers.await?,
        record,
        package,
        unpacked,
        copy,
        stopped,
    })
}
