//! The program of the package that runs as the consequence of a rule.

use checkers::{Moment, Reason};
use tokio::task::JoinHandle;

/// A program that runs as the consequence of a rule.
pub(crate) struct Handler {
    /// Why it runs.
    pub(crate) reason: Reason,
    /// Its end; the text says why it failed.
    pub(crate) task: JoinHandle<Result<(), String>>,
}

/// At most one program at a time.
#[derive(Default)]
pub(crate) struct Handling(Option<Handler>);

impl Handling {
    /// Forgets a program when the application stops. A program that restarts the application ends with it, and has not failed.
    pub(super) fn follow(&mut self, moment: Moment) {
        let is_over = matches!(moment, Moment::Stopped | Moment::Waiting);
        if let Some(handler) = self.0.take_if(|_| is_over) {
            handler.task.abort();
        }
    }

    pub(super) fn begin(&mut self, handler: Handler) {
        self.0 = Some(handler);
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn take_ended(&mut self) -> Option<Handler> {
        self.0.take_if(|handler| handler.task.is_finished())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a program that restarts the application, and is killed with it, is not taken for one that has failed. Method: one that has
    /// failed, before and after the application stops.
    #[tokio::test]
    async fn regression_a_program_that_a_restart_kills_has_not_failed() {
        for (moment, counts) in [
            (Moment::Prim, true),
            (Moment::Second, true),
            (Moment::Waiting, false),
            (Moment::Stopped, false),
        ] {
            let task = tokio::spawn(async { Err("it ended with signal 9".to_owned()) });
            while !task.is_finished() {
                tokio::task::yield_now().await;
            }
            let reason = Reason {
                label: "proc_db".to_owned(),
                text: String::new(),
                resources: Vec::new(),
            };
            let mut handling = Handling::default();
            handling.begin(Handler { reason, task });
            handling.follow(moment);
            assert_eq!(handling.take_ended().is_some(), counts, "{moment:?}");
        }
    }
}
