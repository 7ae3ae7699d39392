//! R25: old memory never runs against a newer disk. Pure.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The size and the modification time of each disk.
pub(super) type Stamps = BTreeMap<PathBuf, (u64, i64)>;

/// States, in the mirror, which memory belongs to the disks as they are. It is written when the guest has stopped executing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Ticket {
    /// The paused guest that has arrived on the standby under this `id`.
    Migrated { id: String, was_paused: bool },
    /// The image in the mirror. An operator may change the disks while the module is stopped.
    Saved {
        disks: Stamps,
        processor: Option<String>,
    },
}

/// The memory that a server has at a start.
pub(super) struct Available {
    pub(super) arrived: Option<String>,
    /// Now, of the disks that the ticket names.
    pub(super) disks: Stamps,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    /// Removes the ticket durably from all in-sync copies.
    Spend,
    /// Destroys a guest that has arrived.
    Discard,
    Resume,
    Restore,
    Boot,
}

/// The steps of a start. It ends with the first that makes the guest run, and fails if `Spend` or `Discard` does.
pub(super) fn steps(ticket: Option<&Ticket>, available: &Available) -> Vec<Step> {
    use Step::*;
    match ticket {
        Some(Ticket::Migrated { id, .. }) if available.arrived.as_ref() == Some(id) => {
            vec![Spend, Resume, Discard, Boot]
        }
        Some(Ticket::Saved { disks, .. }) if *disks == available.disks => {
            vec![Spend, Discard, Restore, Boot]
        }
        _ => vec![Spend, Discard, Boot],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Planner = fn(Option<&Ticket>, &Available) -> Vec<Step>;

    /// Each memory has the version of the disk to which it belongs.
    #[derive(Clone, Default)]
    struct World {
        disk: u64,
        /// Only an operator's edits change the stamp here, because the guest may write within the same second.
        edits: i64,
        ticket: Option<Ticket>,
        arrived: [Option<u64>; 2],
        saved: Option<u64>,
        runs_on: Option<usize>,
        has_run_stale: bool,
    }

    impl World {
        fn stamps(&self) -> Stamps {
            [(PathBuf::new(), (0, self.edits))].into()
        }

        /// The worlds after each step, because the server may die there.
        fn start(mut self, server: usize, planner: Planner) -> Vec<World> {
            let available = Available {
                arrived: self.arrived[server].map(|it| it.to_string()),
                disks: self.stamps(),
            };
            let mut worlds = Vec::new();
            for step in planner(self.ticket.as_ref(), &available) {
                let mut memory = None;
                match step {
                    Step::Spend => self.ticket = None,
                    Step::Discard => self.arrived[server] = None,
                    Step::Resume => memory = self.arrived[server].take(),
                    Step::Restore => memory = self.saved,
                    Step::Boot => memory = Some(self.disk),
                }
                worlds.extend(memory.map(|it| World {
                    has_run_stale: it != self.disk,
                    disk: self.disk + 1,
                    runs_on: Some(server),
                    ..self.clone()
                }));
                worlds.push(self.clone());
            }
            worlds
        }

        fn successors(&self, planner: Planner) -> Vec<World> {
            let Some(server) = self.runs_on else {
                // Stopping the module destroys a guest that has arrived.
                let edited = World {
                    disk: self.disk + 1,
                    edits: self.edits + 1,
                    arrived: [None; 2],
                    ..self.clone()
                };
                return [
                    self.clone().start(0, planner),
                    self.clone().start(1, planner),
                    vec![edited],
                ]
                .concat();
            };
            let crashed = World {
                runs_on: None,
                ..self.clone()
            };
            let (mut migrated, mut saved) = (crashed.clone(), crashed.clone());
            (migrated.arrived[1 - server], saved.saved) = (Some(self.disk), Some(self.disk));
            vec![
                World {
                    ticket: Some(Ticket::Migrated {
                        id: self.disk.to_string(),
                        was_paused: false,
                    }),
                    ..migrated.clone()
                },
                World {
                    ticket: Some(Ticket::Saved {
                        disks: self.stamps(),
                        processor: None,
                    }),
                    ..saved.clone()
                },
                // The source has not learned that the guest arrived, and continues.
                World {
                    disk: self.disk + 1,
                    runs_on: Some(server),
                    ..migrated.clone()
                },
                migrated,
                saved,
                crashed,
            ]
        }

        fn can_run_stale(&self, planner: Planner, depth: u32) -> bool {
            self.has_run_stale
                || depth > 0
                    && self
                        .successors(planner)
                        .iter()
                        .any(|it| it.can_run_stale(planner, depth - 1))
        }
    }

    #[test]
    fn old_memory_never_runs_against_a_newer_disk_and_planted_bugs_are_caught() {
        let breaks = |planner| {
            World {
                runs_on: Some(0),
                ..World::default()
            }
            .can_run_stale(planner, 6)
        };
        assert!(!breaks(steps as Planner));
        let planted: [(&str, Planner); 3] = [
            ("ticket-kept", |ticket, available| {
                steps(ticket, available)
                    .into_iter()
                    .filter(|it| *it != Step::Spend)
                    .collect()
            }),
            ("ticket-assumed", |_, available| {
                steps(
                    available
                        .arrived
                        .clone()
                        .map(|id| Ticket::Migrated {
                            id,
                            was_paused: false,
                        })
                        .as_ref(),
                    available,
                )
            }),
            ("edits-ignored", |ticket, available| {
                steps(
                    ticket,
                    &Available {
                        arrived: available.arrived.clone(),
                        disks: World::default().stamps(),
                    },
                )
            }),
        ];
        for (name, planner) in planted {
            assert!(breaks(planner), "{name}");
        }
    }

    #[test]
    fn stored_tickets_open() {
        let available = Available {
            arrived: Some("7".to_owned()),
            disks: [("/a".into(), (1, 2))].into(),
        };
        for (sample, step) in [
            (
                r#"{"migrated":{"id":"7","was_paused":false}}"#,
                Step::Resume,
            ),
            (
                r#"{"saved":{"disks":{"/a":[1,2]},"processor":null}}"#,
                Step::Restore,
            ),
        ] {
            assert!(
                steps(Some(&serde_json::from_str(sample).unwrap()), &available).contains(&step)
            );
        }
    }
}
