//! Compares what a running application needs besides its data with the standby, and lets it follow. That takes child processes on both
//! servers, so it runs beside the probes, and only when something may have changed.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use api::peer::v1::ProbeOutcome::{Failed, Pending, Unknown};
use api::peer::v1::{AdvisedResult, SettingsAudit};
use consensus::state::ServerId;
use protect::audit::{Audit, Audited};
use protect::coverage::{Addition, Coverage};
use protect::fallback::TRIAL;
use protect::host_name::SetHostName;
use protect::host_settings::FindHostSettings;
use protect::logins::Occasion;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use watcher::Activity;

use super::Subject;
use crate::modules::probe_table::Run;
use crate::security::ServerSecret;
use crate::services::module::protection::following::Follower;
use crate::services::module::protection::host_settings::HostDifferences;
use crate::services::module::protection::logins;
use crate::services::observer::checked::AGE_MAX;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;
use crate::shell::addresses::UdpReplies;
use crate::shell::open_files::footprint::PLACES_MAX;

const WHAT: &str = "the settings were not compared";
const INTERVAL: Duration = Duration::from_secs(120);
/// Without a watcher, nothing announces a change. Nothing announces either that a refused copy has become possible.
const SHORT_INTERVAL: Duration = Duration::from_secs(15);
/// For files outside `/etc`. Nothing announces their edits, and the sample of those that were read may change all the time.
const OUTSIDE_INTERVAL: Duration = Duration::from_secs(30);
const MISSING_MAX: usize = 64;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a requested check waits for the result.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The audits of all modules take turns, so that they leave child processes for commands and surveys.
static TURNS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(3);

/// The audits of one start of the application.
#[derive(Default)]
pub(super) struct Auditor {
    running: JoinSet<Memory>,
    /// When the last audit began, and why.
    last: Option<(Instant, Causes)>,
    /// The files outside `/etc` that it compared.
    read: BTreeSet<PathBuf>,
    memory: Memory,
    healthy_since: Option<Instant>,
}

/// A change of these makes an audit due.
#[derive(PartialEq)]
struct Causes {
    run: Run,
    is_blind: bool,
    setting_changes: u64,
    opened: BTreeSet<PathBuf>,
}

/// What one audit passes on to the next.
#[derive(Clone, Default)]
struct Memory {
    result: Option<SettingsAudit>,
    /// The read files that the standby lacked. They stay reported when they leave the sample of the watcher.
    missing: BTreeSet<PathBuf>,
    /// The digest of the settings, and when it was first seen.
    settings: Option<([u8; 32], Instant)>,
    /// The result depends on the standby, and so may change without an event here.
    needs_standby: bool,
    /// The servers did not agree on the settings, although these were due to be copied or need an operator.
    was_refused: bool,
    /// The directories of temporary files that this standby has.
    scratch: Option<(ServerId, BTreeSet<PathBuf>)>,
}

pub(super) struct Input<'a> {
    pub(super) subject: &'a Subject,
    pub(super) coverage: &'a Coverage,
    pub(super) activity: Option<&'a Activity>,
    /// The watcher may have missed a write.
    pub(super) is_blind: bool,
    pub(super) run: Run,
    /// One of them may keep its data in memory.
    pub(super) has_units: bool,
    /// That of its units.
    pub(super) host_name: Option<String>,
    pub(super) is_healthy: bool,
    pub(super) is_urgent: bool,
}

impl Auditor {
    /// When it has a result to collect, or settings to copy.
    pub(super) fn due_at(&self) -> Option<Instant> {
        let now = Instant::now();
        match self.is_running() {
            true => Some(now + POLL_INTERVAL),
            false => self.proven().map(|it| it.1).filter(|it| *it > now),
        }
    }

    fn is_running(&self) -> bool {
        !self.running.is_empty()
    }

    /// Starts an audit if one is due. Returns the latest result.
    pub(super) async fn renew(&mut self, input: Input<'_>) -> Option<SettingsAudit> {
        let (now, matching) = (Instant::now(), &input.coverage.matching);
        self.healthy_since = input.is_healthy.then(|| self.healthy_since.unwrap_or(now));
        let mut activity = input.activity.cloned().unwrap_or_default();
        activity.read.extend(
            self.memory
                .missing
                .iter()
                .filter(|it| input.coverage.misses_read(it))
                .cloned(),
        );
        let follows = matching.follows || matching.has_logins;
        let has_settings = input.has_units || !matching.files.is_empty();
        if !follows && !has_settings && activity.opened.is_empty() && activity.read.is_empty() {
            *self = Auditor::default();
            return None;
        }
        let deadline = if input.is_urgent { now + WAIT_MAX } else { now };
        self.collect(deadline).await;
        let causes = Causes {
            run: input.run,
            is_blind: input.is_blind,
            setting_changes: activity.setting_changes,
            opened: activity.opened,
        };
        let is_watched = input.activity.is_some_and(|it| it.unwatched.is_none());
        let is_all_in_etc =
            activity.read.is_empty() && matching.files.iter().all(|it| it.starts_with("/etc"));
        let interval = match is_watched && !self.memory.was_refused {
            true if is_all_in_etc => INTERVAL,
            true => OUTSIDE_INTERVAL,
            false => SHORT_INTERVAL,
        };
        let is_due = self.last.as_ref().is_none_or(|(at, before)| {
            *before != causes
                || self.read != activity.read && (input.is_urgent || now - *at >= OUTSIDE_INTERVAL)
                || self
                    .memory
                    .result
                    .as_ref()
                    .is_none_or(|it| it.incomplete.is_some())
                || self.memory.needs_standby && (input.is_urgent || now - *at >= interval)
                || matching.follows && self.proven().is_some_and(|it| (*at..=now).contains(&it.1))
        });
        if is_due && !self.is_running() {
            let round = Round {
                subject: input.subject.clone(),
                request: Audit {
                    module: input.subject.module.to_string(),
                    coverage: input.coverage.clone(),
                    opened: &causes.opened | &activity.read,
                    searches: input.is_blind,
                    key: ServerSecret::of(&input.subject.member.security)?.digest_key(),
                },
                standby: input.run.standby,
                scratch: activity.scratch,
                host_name: input.host_name,
                proven: self.proven().filter(|it| it.1 <= now).map(|it| it.0),
                memory: self.memory.clone(),
            };
            self.running.spawn(Box::pin(round.run()));
            (self.last, self.read) = (Some((now, causes)), activity.read);
            self.collect(deadline).await;
        }
        let mut result = self.memory.result.clone().unwrap_or_default();
        if self.is_running() && self.last.as_ref().is_some_and(|it| now - it.0 > AGE_MAX) {
            result.incomplete =
                Some(Unknown.with("the comparison of its settings does not finish"));
        } else if self.is_running() && follows && (input.is_urgent || self.memory.result.is_none())
        {
            result.incomplete = Some(Pending.with("its settings are being compared"));
        }
        Some(result)
    }

    /// The digest of the settings, and when the application will have been healthy with them for long enough.
    fn proven(&self) -> Option<([u8; 32], Instant)> {
        let (digest, since) = self.memory.settings?;
        Some((digest, since.max(self.healthy_since?) + TRIAL))
    }

    async fn collect(&mut self, deadline: Instant) {
        if let Ok(Some(Ok(memory))) = timeout_at(deadline, self.running.join_next()).await {
            self.memory = memory;
        }
    }
}

/// One audit.
struct Round {
    subject: Subject,
    request: Audit,
    standby: Option<ServerId>,
    scratch: BTreeSet<PathBuf>,
    host_name: Option<String>,
    /// The digest of the settings that may be copied.
    proven: Option<[u8; 32]>,
    memory: Memory,
}

impl Round {
    async fn run(mut self) -> Memory {
        let (_turn, mut result) = (TURNS.acquire().await, SettingsAudit::default());
        if let Err(refusal) = self.compare(&mut result).await {
            result.incomplete = Some(Unknown.with(format!("{WHAT}: {}", refusal.why())));
        }
        Memory {
            result: Some(result),
            ..self.memory
        }
    }

    async fn compare(&mut self, result: &mut SettingsAudit) -> Result<(), Refusal> {
        let (member, matching) = (
            self.subject.member.clone(),
            self.request.coverage.matching.clone(),
        );
        let was_refused = std::mem::take(&mut self.memory.was_refused);
        let ours = task::run(&member, member.id(), WHAT, self.request.clone()).await?;
        if self.memory.settings.is_none_or(|it| it.0 != ours.settings)
            && self
                .memory
                .settings
                .replace((ours.settings, Instant::now()))
                .is_some()
        {
            member.probes.settings_changed.notify_one();
        }
        if let name @ Some(_) = self.host_name.take() {
            // The drop-ins repeat the commands of the units, which may have been edited.
            result.unnamed_units = task::run(
                &member,
                member.id(),
                WHAT,
                SetHostName {
                    module: self.request.module.clone(),
                    name,
                },
            )
            .await?;
        }
        result.reverted = ours.reverted.as_ref().map(|it| it.display().to_string());
        result.unsaved = ours.unsaved.clone().map(|it| AdvisedResult {
            result: Some(Failed.with(it.why)),
            next: it.next,
        });
        if let Some(why) = UdpReplies::failure().filter(|_| ours.has_open_udp_port) {
            result.incomplete = Some(Unknown.with(format!(
                "UDP replies may not come from the virtual IP unless the application binds to it, because {why}"
            )));
        }
        let mut additions = ours.unprotected.clone();
        self.memory.needs_standby =
            matching.follows || matching.has_logins || !ours.opened.paths().is_empty();
        if let Some(standby) = self.standby.filter(|_| self.memory.needs_standby) {
            let theirs = task::run(
                &member,
                standby,
                WHAT,
                Audit {
                    opened: ours.opened.paths(),
                    searches: false,
                    ..self.request.clone()
                },
            )
            .await?;
            let shortfall = ours
                .opened
                .shortfall(&theirs.opened, &self.request.coverage);
            additions.extend(shortfall.additions);
            let differing = || ours.builds.differing(&theirs.builds);
            let missing = shortfall
                .uninstalled
                .iter()
                .map(|path| path.display().to_string());
            let other_builds =
                differing().map(|path| format!("the same build of {}", path.display()));
            result.uninstalled = missing.chain(other_builds).take(PLACES_MAX).collect();
            let files = shortfall.files.into_iter().chain(differing().cloned());
            self.memory.missing = files.take(MISSING_MAX).collect();
            if matching.has_logins {
                result.differing_logins =
                    logins::copy(&member, [member.id(), standby], Occasion::Routine).await?;
            }
            // A standby of release 0.4 lacks these tasks.
            if matching.follows && theirs.standing.is_some() {
                let wanted = FindHostSettings {
                    module: self.request.module.clone(),
                    units: Vec::new(),
                    coverage: self.request.coverage.clone(),
                };
                let hosts = HostDifferences::find(&member, WHAT, [member.id(), standby], wanted);
                match hosts.await {
                    Ok(differences) => result.hosts = differences.result(),
                    Err(refusal) => {
                        let why = format!("the hosts were not compared: {}", refusal.why());
                        result.incomplete = Some(Unknown.with(why));
                    }
                }
            }
            if let Err(refusal) = self.create_scratch(standby).await {
                result.incomplete = Some(Unknown.with(format!(
                    "the standby may lack a directory for temporary files: {}",
                    refusal.why()
                )));
            }
            // The surveys report what stays different.
            if matching.follows
                && let Err(refusal) = self.follow(standby, [&ours, &theirs], result).await
            {
                self.memory.was_refused = true;
                if !was_refused {
                    tracing::info!(
                        module = self.request.module,
                        why = refusal.why(),
                        "the settings were not copied"
                    );
                }
            }
        }
        // `skcli module match` needs the agreed state too, in order to tell which server has edited a file.
        if !matching.follows
            && !matching.files.is_empty()
            && ours.standing.is_some_and(|standing| !standing.is_recorded)
            && let Some(standby) = self.standby
        {
            self.memory.needs_standby = true;
            // The surveys report the differences and the failures.
            let _ = self.follower(standby).compare(None).await;
        }
        let additions = Addition::outermost(additions).into_iter().take(PLACES_MAX);
        (result.unprotected, result.additions) = additions
            .map(|it| (it.path.display().to_string(), it.option()))
            .unzip();
        Ok(())
    }

    fn follower(&self, standby: ServerId) -> Follower<'_> {
        Follower {
            member: &self.subject.member,
            module: &self.subject.module,
            matching: &self.request.coverage.matching,
            standby,
            key: self.request.key,
        }
    }

    /// An empty directory harms nothing, so it does not wait until the settings are proven.
    async fn create_scratch(&mut self, standby: ServerId) -> Result<(), Refusal> {
        let scratch = Some((standby, self.scratch.clone()));
        if !self.scratch.is_empty() && self.memory.scratch != scratch {
            self.follower(standby).create(&self.scratch).await?;
            self.memory.scratch = scratch;
        }
        Ok(())
    }

    async fn follow(
        &mut self,
        standby: ServerId,
        [ours, theirs]: [&Audited; 2],
        result: &mut SettingsAudit,
    ) -> Result<(), Refusal> {
        // A standby of release 0.4 keeps no records.
        let Some((here, there)) = ours.standing.zip(theirs.standing) else {
            return Ok(());
        };
        let follower = self.follower(standby);
        // The standby needs the fallback before it gets an edit that may be faulty.
        follower
            .share_starts([&ours.starts, &theirs.starts])
            .await?;
        if here.agrees_with(&there) {
            return Ok(());
        }
        let proven = self
            .proven
            .filter(|digest| *digest == ours.settings && ours.reverted.is_none());
        let obstacle = Box::pin(follower.compare(proven)).await?;
        self.memory.was_refused =
            obstacle.is_some() || proven.is_some() && ours.settings != theirs.settings;
        result.held = obstacle.map(|refusal| AdvisedResult {
            result: Some(Failed.with(refusal.why())),
            next: match refusal.next_command() {
                "" => format!("skcli module match {}", self.request.module),
                next => next.to_owned(),
            },
        });
        Ok(())
    }
}
