//! Files that `prestart` changes stay replication's own when no file was foreign before. Otherwise a `chown -R` would make every outdated
//! file one that has to be set aside, and a secondary without room for that would stay out of date.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use consensus::state::MirrorRecord;
use tokio::task::JoinHandle;

use crate::agent::app::open_files::{Occupancy, holder_of};
use crate::agent::mirror::context::Context;
use crate::agent::mirror::installed::Installed;
use crate::core::app::script_order::ScriptState;
use crate::core::mirror::goal::Goal;
use crate::shell::blocking::blocking;

/// Files get the time of the last tick of the kernel's clock, at most so long ago.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// The look at the copy before `prestart`. It may read the whole tree, so only a secondary takes the time.
#[derive(Default)]
pub(super) enum PrestartLook {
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
    pub(super) fn follow(&mut self, goal: Goal) {
        if goal == Goal::Down {
            *self = PrestartLook::None;
        }
    }

    /// True while `prestart` must wait for the look at the copy.
    pub(super) async fn is_awaited(
        &mut self,
        cx: &Context,
        installed: &Installed,
        record: Option<&MirrorRecord>,
        goal: Goal,
    ) -> bool {
        let primary = record.and_then(|record| record.primary);
        let is_led = primary.is_some_and(|primary| primary != cx.me());
        let application = &installed.application;
        if goal != Goal::Follow || !is_led || application.state() != ScriptState::Stop {
            return false;
        }
        match self {
            PrestartLook::None if application.has_prestart() => {
                let copy = Arc::clone(&installed.copy);
                let directories = installed.directories().to_vec();
                let began = SystemTime::now() - CLOCK_TICK;
                let look = tokio::spawn(async move {
                    let is_free = matches!(holder_of(&directories).await, Occupancy::Free);
                    let looked = blocking(move || match copy.is_untouched() {
                        true => Ok(false),
                        false => copy.aside().foreign_exists(),
                    })
                    .await;
                    is_free && matches!(looked, Ok(false))
                });
                *self = PrestartLook::UnderWay { began, look };
                true
            }
            PrestartLook::UnderWay { look, .. } if !look.is_finished() => true,
            PrestartLook::UnderWay { began, look } => {
                let began = *began;
                *self = match look.await {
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
    pub(super) async fn excuse(&mut self, cx: &Context, installed: &Installed) {
        let PrestartLook::Clean { began, ended } = std::mem::take(self) else {
            return;
        };
        let copy = Arc::clone(&installed.copy);
        let excused = blocking(move || {
            if !copy.is_untouched() && !copy.aside().is_modified_between(began, ended)? {
                copy.excuse_changes();
            }
            Ok::<(), std::io::Error>(())
        });
        if let Err(error) = excused.await {
            tracing::warn!(module = %cx.module, %error, "files that prestart changed may be saved as diverged files");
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
