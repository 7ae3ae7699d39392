//! The actions of failover rules that are the same for every kind of module.

use std::time::Duration;

use checkers::Reason;
use module::Action;

use super::Supervision;
use super::suspension::Failure;
use crate::agent::app::reboot::Reboot;
use crate::agent::checks::runner::Handler;
use crate::core::app::script_order::StopAction;

/// The part of a rule's action that is left to the agent.
pub(crate) enum Remedy {
    /// Nothing; the supervisor has done it.
    Done,
    /// Stop and start the application here.
    Restart,
    /// Stop and start the module, so that another server may take over.
    StopStart,
    /// Give the role to the other server.
    Swap,
}

impl Supervision<'_> {
    /// Follows the first rule that is due. Returns what is left to do, and the reason in words.
    pub(crate) fn follow_rule(&mut self, now: Duration) -> Option<(Remedy, String)> {
        if self.kept.restart.is_some() || self.kept.given_up.is_given_up() {
            return None;
        }
        let (action, reason) = match self.next_failure(now)? {
            Failure::Rule(action, reason) => (action, reason),
            Failure::Death => {
                self.application.expect_life(true);
                return Some((Remedy::Restart, super::ENDED.to_owned()));
            }
        };
        let because = format!("{}: {}", reason.label, reason.text);
        if action == Action::StopStart {
            self.application.stop_for(StopAction::StopStart);
        }
        if matches!(action, Action::Restart | Action::StopStart)
            && self.checks.may_name_helper(&reason)
        {
            self.application.renew_helpers();
        }
        if matches!(action, Action::Restart | Action::StopStart | Action::Stop)
            && self.checks.is_unresponsive(&reason)
        {
            self.application.shorten_next_stop();
        }
        match action {
            Action::Wait => return None,
            Action::StopStart
                if self.service.reboots && self.kept.deaths.may_reboot(self.limit()) =>
            {
                if self.count_failure(&because, "this server reboots") {
                    self.kept.reboot = Reboot::Stopping(self.kept.deaths.on_reboot(self.limit()));
                }
            }
            Action::StopStart => return Some((Remedy::StopStart, because)),
            Action::Restart => return Some((Remedy::Restart, because)),
            Action::Swap => return Some((Remedy::Swap, because)),
            Action::Stop => self.give_up(&because),
            Action::Handler(program) => {
                let resource = reason.resources.first().map(ToString::to_string);
                let task = self
                    .application
                    .handle(&program, resource.unwrap_or_default());
                self.checks.set_handler(Handler { reason, task });
            }
            Action::RestartServices(names) => self.restart_services(&names, &reason, &because),
        }
        Some((Remedy::Done, because))
    }

    pub(super) fn due_rule(&mut self, now: Duration) -> Option<Failure> {
        let handled = self.take_handled();
        let (member, module) = (&self.kept.member, &self.kept.module);
        let started = member.start_times.of(module.as_str());
        let guest = member.probes.with_guest(module, started, |it| {
            (
                it.failure.is_none() && it.summary.state != "running",
                it.failure.clone(),
            )
        });
        let (is_halted, crash) = guest.unwrap_or_default();
        // The checkers of a guest fail while it is shut off or paused on purpose.
        if self.checks.is_off() || is_halted {
            return None;
        }
        let container = || {
            Some((
                "a container has failed",
                member.probes.stack(module, started)?.failure()?,
            ))
        };
        let crash = crash
            .map(|it| ("the guest has failed", it))
            .or_else(container)
            .map(|(label, text)| {
                (
                    Action::Restart,
                    Reason {
                        label: label.to_owned(),
                        text,
                        resources: Vec::new(),
                    },
                )
            });
        let (action, reason) = handled
            .or(crash)
            .or_else(|| self.checks.take_due(now))
            .or_else(|| self.take_port_loss())?;
        Some(Failure::Rule(action, reason))
    }

    fn take_port_loss(&self) -> Option<(Action, Reason)> {
        let (member, module) = (&self.kept.member, &self.kept.module);
        let started = member.start_times.of(module.as_str())?;
        let text = member
            .probes
            .portless
            .lock()
            .get_mut(module)
            .filter(|it| it.started_unix_ms == started)?
            .failure
            .take()?;
        Some((
            Action::Restart,
            Reason {
                label: "no port is left".to_owned(),
                text,
                resources: Vec::new(),
            },
        ))
    }

    /// The consequence of a program that has failed to mend something.
    fn take_handled(&mut self) -> Option<(Action, Reason)> {
        let Handler { reason, task } = self.checks.take_ended_handler()?;
        match futures_util::FutureExt::now_or_never(task)? {
            Ok(Ok(())) => {
                self.on_started();
                None
            }
            Ok(Err(why)) => {
                let text = format!("{}; {why}", reason.text);
                Some((Action::StopStart, Reason { text, ..reason }))
            }
            Err(error) => {
                tracing::error!(module = %self.kept.module, %error, "the program of a failover rule could not run");
                None
            }
        }
    }

    fn restart_services(&mut self, names: &[String], reason: &Reason, because: &str) {
        let services = names.join(", ");
        if self.count_failure(because, &format!("the scripts restart {services}")) {
            let task = self.application.restart_services(services);
            let reason = reason.clone();
            self.checks.set_handler(Handler { reason, task });
        }
    }

    /// Calls a pending reboot off when an operator has stepped in.
    pub(super) fn review_reboot(&mut self) {
        if !self.kept.is_started {
            self.kept.reboot.call_off("the module was stopped");
        } else if self.checks.is_off() {
            self.kept.reboot.call_off("the checkers were switched off");
        } else if !self.service.reboots {
            self.kept.reboot.call_off("automatic_reboot is off now");
        }
    }

    /// Asks for the reboot that a rule wants, once the module has left this server; true when the module starts again instead.
    pub(crate) fn reboot(&mut self) -> bool {
        self.review_reboot();
        let Some(why) = self.kept.reboot.on_stopped(self.kept.member.paths.root()) else {
            self.say_of_application(Some(
                "this server reboots, because automatic_reboot is on".to_owned(),
            ));
            return false;
        };
        let said = if self.kept.is_started {
            format!("this server does not reboot, and the module starts again: {why}")
        } else {
            format!("this server does not reboot: {why}")
        };
        self.log_error(&said);
        self.say_of_application(None);
        true
    }
}
