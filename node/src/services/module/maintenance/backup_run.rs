//! One backup on the standby: freezes the directories, runs the command, and records the result.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::ControlRequest;
use api::plan::Line;
use api::v1::ChangeReply;
use consensus::state::{MirrorRecord, ModuleName, Note};
use fs_mirror::secondary::{BackupSource, Frozen};
use tokio::time::{Instant, sleep};

use super::backup::{NOT_STARTED, already_running, job_of, next_unix_ms, no_standby};
use super::documents::{Editor, own_run};
use crate::core::cluster::backups::{Backup, Backups, Job, Run};
use crate::daemon::Daemon;
use crate::member::{Member, unix_ms};
use crate::services::rpc::disk_threads::{COPIES, STATE};
use crate::services::rpc::lookup::{newest_mirror, require_member, require_mirror};
use crate::services::rpc::refusal::Refusal;
use crate::shell::blocking::blocking;
use crate::shell::scripts::backup::BackupCommand;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RECORD_RETRY: Duration = Duration::from_secs(1);
/// After a switchover the standby is in sync a moment before its session begins.
const SESSION_MAX: Duration = Duration::from_secs(3);
const ROLE_CHANGED: &str = "the server stopped being the standby";

struct Runner {
    member: Arc<Member>,
    record: MirrorRecord,
    source: BackupSource,
    job: Job,
    run: Run,
    deadline: Instant,
}

/// Responds when the backup has begun.
pub(crate) async fn start(
    daemon: &Daemon,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    let (member, since_unix_ms) = (require_member(daemon, NOT_STARTED)?, unix_ms());
    // A copy that is in sync now has every write that was acknowledged before the request.
    let (state, record) = newest_mirror(&member, NOT_STARTED, &request.module).await?;
    let (name, server) = (&record.name, member.name());
    let mut job = match (
        &request.backup,
        Backup::of(&state, record.installation).scheduled,
    ) {
        (Some(given), _) => job_of(NOT_STARTED, given)?,
        (None, Some(scheduled)) => scheduled.job,
        (None, None) => {
            return Err(
                Refusal::not_now(NOT_STARTED, format!("{name} has no scheduled command"))
                    .next(format!("skcli module backup {name} -- COMMAND")),
            );
        }
    };
    let source = source_of(daemon, &record)
        .await
        .ok_or_else(|| no_standby(&record))?;
    let probed = source.clone();
    let obstacle = match job.pauses_replication {
        true => Some("--pause-replication is set".to_owned()),
        false if job.delegates() => {
            Some("a daemon that the command calls would not see a clone".to_owned())
        }
        false => {
            COPIES
                .run(NOT_STARTED, move || Ok(probed.snapshot_obstacle()))
                .await?
        }
    };
    job.pauses_replication = obstacle.is_some();
    let text = format!(
        "{server} runs the backup command as root, with {} read-only and as of one moment",
        record.directories.join(", ")
    );
    let method = match obstacle {
        Some(why) => Line::risk(format!(
            "{server} leaves the in-sync set, and cannot take over until the backup (at most {} min) and its resync have finished, because {why}",
            job.timeout_s.div_ceil(60)
        )),
        None => Line::notice(format!(
            "{server} stays in sync by cloning the files with reflinks; if that fails, it leaves the in-sync set for the backup"
        )),
    };
    if request.dry_run {
        let (program, directories) = (
            job.command.first().cloned().unwrap_or_default(),
            record.directories.clone(),
        );
        let risk = match COPIES
            .run(NOT_STARTED, move || {
                Ok(BackupCommand::lacks(&program, &directories))
            })
            .await?
        {
            true => Line::risk(format!(
                "{server} does not have the program of that command, so the backup would fail"
            )),
            false => Line::no_risk(),
        };
        return Ok(ChangeReply::new(
            [Line::step(text), risk, method],
            record.epoch.0,
        ));
    }
    let run = Run {
        daemon: own_run(&member),
        since_unix_ms,
        is_scheduled: request.backup.is_none(),
        ..Run::default()
    };
    let reply = ChangeReply::new([Line::info(text), method], record.epoch.0);
    let deadline = Instant::now() + Duration::from_secs(job.timeout_s);
    let (told, claimed) = tokio::sync::oneshot::channel();
    tokio::spawn(
        Runner {
            member,
            record,
            source,
            job,
            run,
            deadline,
        }
        .run(request.author.clone(), told),
    );
    claimed
        .await
        .unwrap_or_else(|_| Err(Refusal::unavailable(NOT_STARTED, "the daemon is stopping")))
        .map(|()| reply)
}

async fn source_of(daemon: &Daemon, record: &MirrorRecord) -> Option<BackupSource> {
    let mut reports = daemon.agent(&record.name)?.report();
    let found = reports.wait_for(|it| it.epoch >= Some(record.epoch) && it.backup_source.is_some());
    tokio::time::timeout(SESSION_MAX, found)
        .await
        .ok()?
        .ok()?
        .backup_source
        .clone()
}

impl Runner {
    async fn run(self, author: String, claimed: tokio::sync::oneshot::Sender<Result<(), Refusal>>) {
        let editor = Editor::new(&self.member, NOT_STARTED, &author).noting_in(&self.record.name);
        let claim = self.claim(&editor).await;
        // A claim that has timed out may be committed all the same, so it gets a result too.
        let refused = claim.as_ref().err().map(|it| it.why().to_owned());
        let _ = claimed.send(claim);
        let result = match refused {
            Some(why) => Err(why),
            None => self
                .back_up()
                .await
                .map_err(|why| format!("on {}, {why}", self.member.name())),
        };
        while record_result(&editor, self.record.installation, &self.run, result.clone())
            .await
            .is_err()
        {
            sleep(RECORD_RETRY).await;
        }
    }

    async fn claim(&self, editor: &Editor<'_>) -> Result<(), Refusal> {
        let claimed = editor.edit(None, |all: &mut Backups| {
            let backup = all.modules.entry(self.record.installation).or_default();
            if backup.running().is_none() {
                backup.run = Some(self.run.clone());
            }
        });
        claimed
            .await?
            .then_some(())
            .ok_or_else(|| already_running(&self.record))?;
        crate::services::rpc::lookup::newest_state(&self.member, NOT_STARTED)
            .await
            .map(drop)
    }

    async fn back_up(&self) -> Result<(), String> {
        let log = log_of(&self.member, &self.record.name);
        let _ = tokio::fs::remove_file(&log).await;
        let (frozen, remark) = tokio::select! {
            frozen = self.freeze() => frozen.map_err(|error| format!("the directories could not be frozen: {error}"))?,
            why = self.interruption() => return Err(why),
        };
        let command = BackupCommand {
            root: self.member.paths.root(),
            module: self.record.name.as_str(),
            words: &self.job.command,
            directories: &frozen.directories,
            log,
        };
        let result = command.run(remark, self.interruption()).await;
        let is_secondary = self.source.is_secondary();
        blocking(move || drop(frozen)).await;
        result.and(
            is_secondary
                .then_some(())
                .ok_or_else(|| ROLE_CHANGED.to_owned()),
        )
    }

    /// Also returns a remark for the output. Dropping the future cancels a snapshot.
    async fn freeze(&self) -> std::io::Result<(Frozen, String)> {
        let (source, pauses, module, wanted) = (
            self.source.clone(),
            self.job.pauses_replication,
            self.record.name.clone(),
            Arc::new(()),
        );
        let is_wanted = Arc::downgrade(&wanted);
        blocking(move || {
            let is_over = || is_wanted.strong_count() == 0;
            let remark = match (!pauses).then(|| source.snapshot(&is_over)) {
                None => String::new(),
                Some(Ok(frozen)) => return Ok((frozen, String::new())),
                Some(Err(error)) if is_over() => return Err(error),
                Some(Err(error)) => {
                    let remark = format!("replication is paused for the backup, because the files could not be cloned: {error}");
                    tracing::warn!(%module, "{remark}");
                    remark + "\n"
                }
            };
            Ok((source.pause()?, remark))
        }).await
    }

    /// Returns why the backup must end.
    async fn interruption(&self) -> String {
        loop {
            match Backup::of(&self.member.state(), self.record.installation)
                .running()
                .filter(|it| it.is_same(&self.run))
            {
                None => return "the cluster has abandoned it".to_owned(),
                Some(Run {
                    cancelled_by: Some(author),
                    ..
                }) => return format!("it was cancelled by {author}"),
                Some(_) if !self.source.is_secondary() => return ROLE_CHANGED.to_owned(),
                Some(_) if Instant::now() >= self.deadline => {
                    return format!("it did not finish within {} s", self.job.timeout_s);
                }
                Some(_) => {}
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Times of the schedule that have passed meanwhile are skipped, so that slow backups do not keep the standby out of sync.
pub(super) async fn record_result(
    editor: &Editor<'_>,
    installation: u64,
    run: &Run,
    result: Result<(), String>,
) -> Result<(), Refusal> {
    let (server, seconds) = (
        editor.member.name_of(run.server()),
        unix_ms()
            .saturating_sub(run.since_unix_ms)
            .div_ceil(1000)
            .to_string(),
    );
    let note = match &result {
        Ok(()) => Note::new(
            "backup_succeeded",
            &[("server", &server), ("seconds", &seconds)],
            format!("backed up on {server} in {seconds} s"),
        ),
        Err(why) => Note::new(
            "backup_failed",
            &[("server", &server), ("reason", why)],
            format!("the backup has failed: {why}"),
        ),
    };
    let edited = editor.edit(Some(note), |all: &mut Backups| {
        let Some(backup) = all
            .modules
            .get_mut(&installation)
            .filter(|it| it.running().is_some_and(|it| it.is_same(run)))
        else {
            return;
        };
        backup.finish(run, result.clone());
        if let Some(scheduled) = backup.scheduled.as_mut().filter(|_| run.is_scheduled) {
            scheduled.due_unix_ms = next_unix_ms(&scheduled.cron).unwrap_or(u64::MAX);
        }
    });
    edited.await.map(drop)
}

fn log_of(member: &Member, module: &ModuleName) -> PathBuf {
    member.paths.module(module).join("backup.log")
}

pub(crate) async fn output(
    daemon: &Daemon,
    request: &ControlRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the output was not read";
    let member = require_member(daemon, WHAT)?;
    let path = log_of(
        &member,
        &require_mirror(&member, WHAT, &request.module).await?.name,
    );
    let bytes = STATE
        .run(WHAT, move || Ok(std::fs::read(path).unwrap_or_default()))
        .await?;
    Ok(ChangeReply::new(
        String::from_utf8_lossy(&bytes).lines().map(str::to_owned),
        0,
    ))
}
