//! Files that `prestart` changes stay replication's own when no file was foreign before. Otherwise a `chown -R` would make every outdated
//! file one that has to be set aside, and a secondary without room for that would stay out of date.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use consensus::state::MirrorRecord;
use tokio::task::JoinHandle;

use super::open_files::{Occupancy, holder_of};
use crate::agent::blocking;
use crate::agent::mirror::MirrorAgent;
use crate::core::app::script_order::ScriptState;
use crate::core::mirror::goal::Goal;

/// Files get the time of the last tick of the kernel's clock, at most so long ago.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// The look at the copy before `prestart`. It reads the whole tree, so only a secondary takes the time.
#[derive(Default)]
pub(crate) enum PrestartLook {
    #[default]
    None,
    UnderWay {
        began: SystemTime,
        look: JoinHandle<bool>,
    },
    /// Nobody but replication had changed the copy, and no process used it. The look may have missed what was changed in its time.
    Clean {
        began: SystemTime,
        ended: SystemTime,
    },
    /// The files that `prestart` changes count as changed by a person.
    Foreign,
}

impl PrestartLook {
    /// Forgets what was found when the module stops here, because a person may change the copy from then on.
    pub(crate) fn follow(&mut self, goal: Goal) {
        if goal == Goal::Down {
            *self = PrestartLook::None;
        }
    }
}

impl MirrorAgent {
    /// True while `prestart` must wait for the look at the copy.
    pub(crate) async fn looks_before_prestart(
        &mut self,
        record: Option<&MirrorRecord>,
        goal: Goal,
    ) -> bool {
        let primary = record.and_then(|record| record.primary);
        let is_led = primary.is_some_and(|primary| primary != self.member.id());
        let application = &self.installed.application;
        if goal != Goal::Follow || !is_led || application.state() != ScriptState::Stop {
            return false;
        }
        match &mut self.prestart_look {
            PrestartLook::None if application.has_prestart() => {
                let copy = Arc::clone(&self.installed.copy);
                let directories = self.installed.directories().to_vec();
                let began = SystemTime::now() - CLOCK_TICK;
                let look = tokio::spawn(async move {
                    let is_free = matches!(holder_of(&directories).await, Occupancy::Free);
                    let looked = blocking(move || copy.aside().foreign_exists()).await;
                    is_free && matches!(looked, Ok(Ok(false)))
                });
                self.prestart_look = PrestartLook::UnderWay { began, look };
                true
            }
            PrestartLook::UnderWay { look, .. } if !look.is_finished() => true,
            PrestartLook::UnderWay { began, look } => {
                let began = *began;
                self.prestart_look = match look.await {
                    Ok(true) => PrestartLook::Clean {
                        began,
                        ended: SystemTime::now(),
                    },
                    Ok(false) | Err(_) => PrestartLook::Foreign,
                };
                false
            }
            PrestartLook::None | PrestartLook::Clean { .. } | PrestartLook::Foreign => false,
        }
    }

    /// To be called when `prestart` has ended.
    pub(super) async fn excuse_prestart(&mut self) {
        let PrestartLook::Clean { began, ended } = std::mem::take(&mut self.prestart_look) else {
            return;
        };
        let copy = Arc::clone(&self.installed.copy);
        let excused = blocking(move || {
            let is_missed = copy.aside().is_modified_between(began, ended)?;
            if !is_missed {
                copy.excuse_changes();
            }
            Ok::<(), std::io::Error>(())
        });
        if let Ok(Err(error)) | Err(error) = excused.await.map_err(std::io::Error::other) {
            tracing::warn!(module = %self.module, %error, "files that prestart changed may be set aside");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a look from before a stop says nothing about the files that a person has added since.
    #[test]
    fn regression_a_stop_ends_the_look_at_the_copy() {
        let now = SystemTime::now();
        let mut look = PrestartLook::Clean {
            began: now,
            ended: now,
        };
        look.follow(Goal::Follow);
        assert!(matches!(look, PrestartLook::Clean { .. }));
        look.follow(Goal::Down);
        assert!(matches!(look, PrestartLook::None));
    }
}
