//! The schedule and the results of each module's backups. They are in the cluster state, because either server may be the standby.

use std::collections::BTreeMap;

use api::v1::BackupView;
use consensus::state::{ClusterState, MirrorRecord, ServerId};
use serde::{Deserialize, Serialize};

use super::maintenance::{DaemonRun, JsonDocument};

const OVERDUE_AFTER_MS: u64 = 3_600_000;

/// By installation. A schedule outlasts its module, and passes to the next one of the same name.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backups {
    pub modules: BTreeMap<u64, Backup>,
    /// False if 0.3 wrote the document last.
    is_complete: bool,
}

/// The copy of the schedules that 0.4 has stored, because 0.3 dropped parts of them. It is only read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Schedules {
    modules: BTreeMap<u64, Scheduled>,
}

impl JsonDocument for Schedules {
    const NAME: &str = "backup-schedules";

    fn prune(&mut self, _: &ClusterState) {}
}

impl Backups {
    fn restore(&mut self, copy: Schedules) {
        for (installation, kept) in copy.modules {
            // A schedule that an operator has removed leaves its entry.
            let backup = self.modules.entry(installation).or_insert_with(|| Backup {
                scheduled: Some(kept.clone()),
                ..Backup::default()
            });
            if let Some(same) = backup.scheduled.as_mut().filter(|it| it.job == kept.job) {
                (same.module, same.directories) = (kept.module, kept.directories);
            }
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backup {
    pub scheduled: Option<Scheduled>,
    /// The running or last one.
    pub run: Option<Run>,
    pub(crate) last_success_unix_ms: Option<u64>,
    /// Of the scheduled command. The success of another command does not clear it.
    pub scheduled_failure: Option<String>,
    pub other_failure: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Job {
    pub command: Vec<String>,
    pub timeout_s: u64,
    pub pauses_replication: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scheduled {
    pub job: Job,
    pub cron: String,
    /// A missed time stays due until a backup begins.
    pub due_unix_ms: u64,
    /// The name of the module. Empty if 0.3 has scheduled the command.
    pub module: String,
    /// The directories that the module had when the command was scheduled.
    pub directories: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Run {
    pub daemon: DaemonRun,
    pub since_unix_ms: u64,
    pub is_scheduled: bool,
    pub cancelled_by: Option<String>,
    /// `None` while it runs.
    pub result: Option<Result<(), String>>,
}

impl JsonDocument for Backups {
    const NAME: &str = "backups";

    fn follow(&mut self, state: &ClusterState) {
        if !std::mem::replace(&mut self.is_complete, true) {
            self.restore(Schedules::of(state));
        }
        for (installation, backup) in self.modules.clone() {
            let heir = state
                .modules
                .values()
                .find(|it| Some(it.name.as_str()) == backup.module());
            if let Some(heir) = heir.filter(|it| it.installation != installation) {
                self.modules.remove(&installation);
                self.modules.entry(heir.installation).or_insert(backup);
            }
        }
    }

    fn prune(&mut self, state: &ClusterState) {
        self.modules.retain(|installation, backup| {
            backup.module().is_some()
                || state
                    .modules
                    .values()
                    .any(|it| it.installation == *installation)
        });
    }
}

impl Scheduled {
    /// Records the module as the operator knows it now.
    pub fn describe(&mut self, record: &MirrorRecord) {
        (self.module, self.directories) = (record.name.to_string(), record.directories.clone());
    }

    /// The directories that the module has lost since, and those that it has got unless the command names them.
    pub(crate) fn changed_directories(&self, record: &MirrorRecord) -> Vec<String> {
        let command = &self.job.command;
        if self.module.is_empty() || command.iter().any(|it| it.contains("SK_DIRECTORIES")) {
            return Vec::new();
        }
        let added = record
            .directories
            .iter()
            .filter(|it| !self.directories.contains(it) && !command.contains(it));
        let removed = self.directories.iter().filter(|path| {
            !record
                .directories
                .iter()
                .any(|it| std::path::Path::new(path).starts_with(it))
        });
        added.chain(removed).cloned().collect()
    }
}

impl Job {
    /// True if the files are probably read outside the mount namespace of the command.
    pub fn delegates(&self) -> bool {
        let mut words = self
            .command
            .iter()
            .flat_map(|it| it.split([' ', '\n', ';', '&', '|', '(']));
        words.any(|it| {
            matches!(
                it.rsplit("bin/").next(),
                Some("systemctl" | "systemd-run" | "docker")
            )
        })
    }
}

impl Run {
    pub fn is_same(&self, other: &Run) -> bool {
        (self.daemon, self.since_unix_ms) == (other.daemon, other.since_unix_ms)
    }

    pub fn server(&self) -> ServerId {
        ServerId(self.daemon.server)
    }
}

impl Backup {
    pub fn of(state: &ClusterState, installation: u64) -> Backup {
        Backups::of(state)
            .modules
            .remove(&installation)
            .unwrap_or_default()
    }

    /// The module for which it is scheduled.
    pub fn module(&self) -> Option<&str> {
        Some(self.scheduled.as_ref()?.module.as_str()).filter(|it| !it.is_empty())
    }

    pub fn running(&self) -> Option<&Run> {
        self.run.as_ref().filter(|it| it.result.is_none())
    }

    pub fn failure(&self) -> Option<&String> {
        self.scheduled_failure
            .as_ref()
            .or(self.other_failure.as_ref())
    }

    pub fn is_due(&self, now_unix_ms: u64) -> bool {
        self.running().is_none()
            && self
                .scheduled
                .as_ref()
                .is_some_and(|it| it.due_unix_ms <= now_unix_ms)
    }

    pub fn is_overdue(&self, now_unix_ms: u64) -> bool {
        self.is_due(now_unix_ms.saturating_sub(OVERDUE_AFTER_MS))
    }

    /// Records the result of `ended`, unless it has one. A cancelled backup raises no alert.
    pub fn finish(&mut self, ended: &Run, result: Result<(), String>) {
        let Some(run) = self
            .run
            .as_mut()
            .filter(|it| it.is_same(ended) && it.result.is_none())
        else {
            return;
        };
        let failure = if run.is_scheduled {
            &mut self.scheduled_failure
        } else {
            &mut self.other_failure
        };
        match &result {
            Ok(()) => {
                *failure = None;
                (self.other_failure, self.last_success_unix_ms) = (None, Some(run.since_unix_ms));
            }
            Err(_) if run.cancelled_by.is_some() => {}
            Err(why) => *failure = Some(why.clone()),
        }
        run.result = Some(result);
    }

    pub fn view(&self, state: &ClusterState) -> BackupView {
        BackupView {
            schedule: self
                .scheduled
                .as_ref()
                .map(|it| it.cron.clone())
                .unwrap_or_default(),
            due_unix_ms: self.scheduled.as_ref().map(|it| it.due_unix_ms),
            running_on: self
                .running()
                .map(|it| state.name_of(it.server()))
                .unwrap_or_default(),
            running_since_unix_ms: self.running().map(|it| it.since_unix_ms),
            last_success_unix_ms: self.last_success_unix_ms,
            failure: self.failure().cloned().unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored() -> Backup {
        let text = r#"{"modules":{"7":{"scheduled":{"job":{"command":["restic"],"timeout_s":60,"pauses_replication":false},"cron":"0 2 * * *","due_unix_ms":5000},
            "run":{"daemon":{"server":2,"incarnation":1},"since_unix_ms":9,"is_scheduled":true,"cancelled_by":null,"result":{"Err":"full"}},
            "last_success_unix_ms":3,"scheduled_failure":"full","other_failure":null}}}"#;
        serde_json::from_str::<Backups>(text)
            .unwrap()
            .modules
            .remove(&7)
            .unwrap()
    }

    #[test]
    fn what_an_earlier_release_drops_is_restored_but_not_what_an_operator_removes() {
        let read = |backups: &str| {
            let copy = r#"{"modules":{"7":{"job":{"command":["restic"]},"cron":"0 2 * * *","module":"db","directories":["/old"]}}}"#;
            let mut state = ClusterState::default();
            for (name, text) in [("backups", backups), ("backup-schedules", copy)] {
                let document = consensus::state::Document {
                    version: 1,
                    content: text.into(),
                };
                state.documents.insert(name.to_owned(), document);
            }
            Backup::of(&state, 7)
                .scheduled
                .map(|it| it.module + &it.directories.concat())
        };
        for (backups, restored) in [
            (r#"{"modules":{}}"#, Some("db/old")),
            (
                r#"{"modules":{"7":{"scheduled":{"job":{"command":["restic"]}}}}}"#,
                Some("db/old"),
            ),
            (
                r#"{"modules":{"7":{"scheduled":{"job":{"command":["borg"]}}}}}"#,
                Some(""),
            ),
            (r#"{"modules":{"7":{"scheduled":null}}}"#, None),
            (r#"{"modules":{},"is_complete":true}"#, None),
        ] {
            assert_eq!(read(backups).as_deref(), restored, "{backups}");
        }
    }

    #[test]
    fn a_missed_backup_stays_due_and_becomes_overdue() {
        let times = [4999, 5000, 5000 + OVERDUE_AFTER_MS];
        assert_eq!(times.map(|now| stored().is_due(now)), [false, true, true]);
        assert_eq!(
            times.map(|now| stored().is_overdue(now)),
            [false, false, true]
        );
    }

    #[test]
    fn a_command_that_calls_a_daemon_is_recognized() {
        let delegates = |line: &str| {
            Job {
                command: vec![line.to_owned()],
                ..Job::default()
            }
            .delegates()
        };
        assert_eq!(
            [
                "cd /;/usr/bin/docker run",
                "systemctl",
                "tar -c /srv/docker"
            ]
            .map(delegates),
            [true, true, false]
        );
    }

    #[test]
    fn only_the_scheduled_command_clears_its_failure() {
        for is_scheduled in [false, true] {
            let (mut backup, run) = (
                stored(),
                Run {
                    is_scheduled,
                    ..Run::default()
                },
            );
            backup.run = Some(run.clone());
            backup.finish(&run, Ok(()));
            backup.finish(&run, Err("a second result is ignored".to_owned()));
            assert_eq!(backup.failure().is_none(), is_scheduled);
        }
    }
}
