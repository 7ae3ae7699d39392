//! `skcli module backup`, on the member that is asked. The standby does the work in [`super::backup_run`].

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use api::peer::v1::{ControlRequest, Verb};
use api::plan::Line;
use api::v1::{BackupDetailsView, BackupRequest, ChangeReply, ModuleRequest};
use consensus::state::{ClusterState, MirrorRecord, Note};

use super::documents::Editor;
use super::{DURATION_S_MAX, WAIT_DEFAULT};
use crate::core::cluster::backups::{Backup, Backups, Job, Run, Scheduled};
use crate::core::cluster::maintenance::{JsonDocument as _, utc};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::control::wait::{Until, WaitGoal, wait_until};
use crate::services::module::control::{numbered, run_on};
use crate::services::module::protection::module_request;
use crate::services::module::setup::config::refuse_without_files;
use crate::services::rpc::lookup::{
    newest_mirror, newest_mirror_heard_of, newest_state, require_member,
};
use crate::services::rpc::refusal::Refusal;

pub(super) const NOT_STARTED: &str = "the backup was not started";
const TIMEOUT_S_DEFAULT: u64 = 4 * 3600;
const COMMAND_BYTES_MAX: usize = 2048;
const CRON_BYTES_MAX: usize = 200;
/// The lines of the output that a failure quotes.
const QUOTED_LINES: usize = 3;

pub(super) fn job_of(what: &str, request: &BackupRequest) -> Result<Job, Refusal> {
    let command = &request.command;
    let why = if command.first().is_none_or(String::is_empty) {
        "the command is missing".to_owned()
    } else if command.join(" ").len() > COMMAND_BYTES_MAX
        || command.iter().any(|it| it.contains('\0'))
    {
        format!(
            "the command must be text of at most {COMMAND_BYTES_MAX} bytes; put a longer one into a script on both servers"
        )
    } else if request.timeout_s > DURATION_S_MAX {
        "the timeout must be at most 30 days".to_owned()
    } else {
        let timeout_s = if request.timeout_s == 0 {
            TIMEOUT_S_DEFAULT
        } else {
            request.timeout_s
        };
        return Ok(Job {
            command: command.clone(),
            timeout_s,
            pauses_replication: request.pause_replication,
        });
    };
    Err(Refusal::invalid(what, why).next("skcli module backup --help"))
}

/// The next time of a cron expression.
pub(super) fn next_unix_ms(cron: &str) -> Option<u64> {
    let schedule = module::Schedule::parse(Some(cron).filter(|it| it.len() <= CRON_BYTES_MAX)?)?;
    schedule
        .next_after(SystemTime::now())?
        .timestamp_millis()
        .try_into()
        .ok()
}

pub(super) fn no_standby(record: &MirrorRecord) -> Refusal {
    Refusal::not_now(
        NOT_STARTED,
        format!("{} has no standby that is in sync", record.name),
    )
    .next(format!("skcli module status {}", record.name))
}

pub(super) fn already_running(record: &MirrorRecord) -> Refusal {
    Refusal::not_now(
        NOT_STARTED,
        format!("another backup of {} is running", record.name),
    )
    .next(format!("skcli module backup {} --show", record.name))
}

pub(super) async fn backup(
    daemon: &Arc<Daemon>,
    request: BackupRequest,
) -> Result<ChangeReply, Refusal> {
    let named = ModuleRequest {
        dry_run: request.dry_run,
        wait_s: request.wait.into(),
        ..module_request(&request.module, &request.author, "")
    };
    if request.schedule.is_empty() {
        job_of(NOT_STARTED, &request)?;
        return run(daemon, &named, Some(request)).await;
    }
    schedule(daemon, named, &request).await
}

async fn schedule(
    daemon: &Arc<Daemon>,
    named: ModuleRequest,
    request: &BackupRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the schedule was not changed";
    let member = require_member(daemon, WHAT)?;
    if request.schedule == "none"
        && request.command.is_empty()
        && let Some(reply) = remove_orphan(&member, WHAT, request).await?
    {
        return Ok(reply);
    }
    let (state, record) = newest_mirror(&member, WHAT, &request.module).await?;
    refuse_without_files(WHAT, &record)?;
    let (name, cron) = (&record.name, &request.schedule);
    let (scheduled, note, remarks) = if cron == "none" && request.command.is_empty() {
        let note = Note::new(
            "backup_unscheduled",
            &[],
            format!("{name} has no scheduled backup"),
        );
        (
            None,
            note,
            vec![Line::risk("no alert reports missing backups")],
        )
    } else {
        let invalid = || {
            Refusal::invalid(WHAT, "the schedule must be a cron expression such as \"0 2 * * *\", or none without a command").next("skcli module backup --help")
        };
        let due_unix_ms = next_unix_ms(cron).ok_or_else(invalid)?;
        let job = match Backup::of(&state, record.installation).scheduled {
            Some(before) if request.command.is_empty() => before.job,
            _ => job_of(WHAT, request)?,
        };
        let trial = BackupRequest {
            command: job.command.clone(),
            timeout_s: job.timeout_s,
            pause_replication: job.pauses_replication,
            ..BackupRequest::default()
        };
        let mut remarks = match run(
            daemon,
            &ModuleRequest {
                dry_run: true,
                ..named
            },
            Some(trial),
        )
        .await
        {
            Ok(reply) => Vec::from_iter(
                reply
                    .into_plan()
                    .into_iter()
                    .filter(|it| request.dry_run || it.is_risk()),
            ),
            Err(refusal) => vec![Line::risk(format!(
                "it could not run now: {}",
                refusal.why()
            ))],
        };
        remarks.push(Line::advice(format!("both servers need the program and its credentials; to try it now: skcli module backup {name}")));
        let note = Note::new(
            "backup_scheduled",
            &[("schedule", cron)],
            format!(
                "{name} is backed up at \"{cron}\", next at {}",
                utc(due_unix_ms)
            ),
        );
        (
            Some(Scheduled {
                job,
                cron: cron.clone(),
                module: name.to_string(),
                directories: record.directories.clone(),
                due_unix_ms,
            }),
            note,
            remarks,
        )
    };
    let first = if request.dry_run {
        Line::step(&note.text)
    } else {
        Line::info(&note.text)
    };
    if !request.dry_run {
        let editor = Editor::new(&member, WHAT, &request.author).noting_in(name);
        editor
            .edit(Some(note), |all: &mut Backups| {
                let backup = all.modules.entry(record.installation).or_default();
                backup.scheduled_failure.take_if(|_| scheduled.is_none());
                backup.scheduled.clone_from(&scheduled);
            })
            .await?;
    }
    Ok(ChangeReply::new([first], record.epoch.0).followed_by(remarks))
}

/// Removes the schedule of a module that was uninstalled; `None` if there is no such schedule.
async fn remove_orphan(
    member: &Arc<Member>,
    what: &str,
    request: &BackupRequest,
) -> Result<Option<ChangeReply>, Refusal> {
    let (state, name) = (newest_state(member, what).await?, request.module.as_str());
    let is_meant = |backup: &Backup| backup.module() == Some(name);
    if state.modules.keys().any(|it| it.as_str() == name)
        || !Backups::of(&state).modules.values().any(is_meant)
    {
        return Ok(None);
    }
    let text = format!("{name} has no scheduled backup");
    if request.dry_run {
        return Ok(Some(ChangeReply::new(
            api::plan::simple(text, "no alert reports missing backups"),
            0,
        )));
    }
    let editor = Editor::new(member, what, &request.author);
    let note = Note::new("backup_unscheduled", &[], text.clone());
    editor
        .edit(Some(note), |all: &mut Backups| {
            all.modules.retain(|_, it| !is_meant(it))
        })
        .await?;
    Ok(Some(ChangeReply::new([text], 0)))
}

/// What removing the module means for its scheduled backup.
pub(crate) fn risk_of_removal(state: &ClusterState, record: &MirrorRecord) -> Option<Line> {
    let (name, cron) = (
        &record.name,
        Backup::of(state, record.installation).scheduled?.cron,
    );
    Some(Line::risk(format!(
        "the backup at \"{cron}\" does not run until a module {name} is installed again; to remove it: skcli module backup {name} --schedule none"
    )))
}

/// Runs `backup`, or else the scheduled command. With any `wait_s`, responds when it has ended.
pub(super) async fn run(
    daemon: &Arc<Daemon>,
    request: &ModuleRequest,
    backup: Option<BackupRequest>,
) -> Result<ChangeReply, Refusal> {
    let member = require_member(daemon, NOT_STARTED)?;
    let (state, record) = newest_mirror(&member, NOT_STARTED, &request.module).await?;
    refuse_without_files(NOT_STARTED, &record)?;
    if Backup::of(&state, record.installation).running().is_some() {
        return Err(already_running(&record));
    }
    let standby = record
        .primary
        .and_then(|it| record.peer_of(it))
        .filter(|it| record.in_sync.contains(it))
        .ok_or_else(|| no_standby(&record))?;
    // Operators may run the scheduled command, but not see its output.
    let shows_output = backup.is_some();
    let asked = ControlRequest {
        backup,
        ..numbered(
            Verb::Backup,
            &request.module,
            &request.author,
            request.dry_run,
        )
    };
    let started = run_on(daemon, &member, standby, asked, NOT_STARTED).await?;
    if request.dry_run || request.wait_s == 0 {
        return Ok(started);
    }
    let run = until_ended(&member, &record).await?;
    let mut output = if shows_output {
        output_of(daemon, &member, &record, &run).await
    } else {
        Vec::new()
    };
    let (name, server) = (&record.name, state.name_of(standby));
    if let Some(Err(why)) = run.result {
        let last = output.split_off(output.len().saturating_sub(QUOTED_LINES));
        let why = Vec::from_iter(
            [why].into_iter().chain(
                last.iter()
                    .map(|it| String::from_iter(it.chars().take(200))),
            ),
        )
        .join("; ");
        return Err(
            Refusal::failed(format!("the backup of {name} has failed"), why)
                .next(format!("skcli module backup {name} --show")),
        );
    }
    output.push(format!(
        "module {name}: backed up on {server}, with all writes until {}",
        utc(run.since_unix_ms)
    ));
    let goal = WaitGoal {
        module: name,
        servers: &[standby],
        until: Until::TakesPart,
    };
    let late = wait_until(daemon, &member, goal, WAIT_DEFAULT).await.err();
    Ok(ChangeReply::new(output, 0).followed_by(late.map(|it| {
        Line::risk(format!(
            "the standby is not in sync again yet: {}",
            it.why()
        ))
    })))
}

async fn until_ended(member: &Member, record: &MirrorRecord) -> Result<Run, Refusal> {
    const WHAT: &str = "the result of the backup is not known";
    const QUORUM_CHECK: Duration = Duration::from_secs(30);
    let run_in = |state: &_| Backup::of(state, record.installation).run;
    let (mut applied, mut first) = (member.consensus.watch(), None);
    loop {
        let run = run_in(&*newest_state(member, WHAT).await?)
            .filter(|it| first.get_or_insert_with(|| it.clone()).is_same(it));
        let run = run.ok_or_else(|| {
            Refusal::unavailable(
                WHAT,
                "another backup has started, or the module no longer exists",
            )
            .next("skcli cluster events")
        })?;
        if run.result.is_some() {
            return Ok(run);
        }
        let _ = tokio::time::timeout(QUORUM_CHECK, applied.changed()).await;
    }
}

async fn output_of(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    record: &MirrorRecord,
    run: &Run,
) -> Vec<String> {
    if !member.state().is_up(run.server()) {
        return Vec::new();
    }
    let asked = numbered(Verb::BackupOutput, record.name.as_str(), "", true);
    run_on(daemon, member, run.server(), asked, "")
        .await
        .map_or_else(
            |it| vec![format!("the output is not available: {}", it.why())],
            |it| it.lines,
        )
}

pub(super) async fn show(daemon: &Arc<Daemon>, module: &str) -> Result<BackupDetailsView, Refusal> {
    const WHAT: &str = "there is no backup to show";
    let member = require_member(daemon, WHAT)?;
    let (state, record) = newest_mirror_heard_of(&member, WHAT, module).await?;
    let backup = Backup::of(&state, record.installation);
    let output = match &backup.run {
        Some(run) => output_of(daemon, &member, &record, run).await,
        None => Vec::new(),
    };
    let (status, job) = (
        backup.view(&state),
        backup.scheduled.unwrap_or_default().job,
    );
    Ok(BackupDetailsView {
        status: Some(status),
        command: job.command,
        timeout_s: job.timeout_s,
        pause_replication: job.pauses_replication,
        output,
    })
}

pub(super) async fn cancel(
    daemon: &Daemon,
    request: &ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    const WHAT: &str = "the backup was not cancelled";
    let member = require_member(daemon, WHAT)?;
    let (state, record) = newest_mirror(&member, WHAT, &request.module).await?;
    let (name, before) = (&record.name, Backup::of(&state, record.installation));
    let text = match (before.running(), before.failure()) {
        (Some(_), _) => format!("the backup of {name} is cancelled"),
        (None, Some(_)) => format!("the failed backup of {name} is dismissed"),
        (None, None) => {
            return Ok(ChangeReply::new(
                [format!(
                    "nothing to do: no backup of {name} is running or has failed"
                )],
                record.epoch.0,
            ));
        }
    };
    if request.dry_run {
        return Ok(ChangeReply::new(
            api::plan::simple(text, "that backup is missing"),
            record.epoch.0,
        ));
    }
    let editor = Editor::new(&member, WHAT, &request.author).noting_in(name);
    editor
        .edit(None, |all: &mut Backups| {
            let backup = all.modules.entry(record.installation).or_default();
            match backup.run.as_mut().zip(before.running()) {
                Some((run, meant)) if run.is_same(meant) => {
                    run.cancelled_by = Some(request.author.clone())
                }
                Some(_) => {}
                None => (backup.scheduled_failure, backup.other_failure) = (None, None),
            }
        })
        .await?;
    if before.running().is_some() {
        until_ended(&member, &record).await?;
    }
    Ok(ChangeReply::new([text], record.epoch.0))
}
