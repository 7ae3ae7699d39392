//! `<proc service="yes">`: a unit of systemd is active.

use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::process::Stdio;
use tokio::process::Command;

pub(super) struct Unit {
    name: String,
    /// The program that is asked.
    systemctl: &'static str,
    restarts: Mutex<Restarts>,
}

impl Unit {
    pub(super) fn new(name: &str) -> Unit {
        Unit {
            name: name.to_owned(),
            systemctl: "systemctl",
            restarts: Mutex::default(),
        }
    }
}

/// With `Restart=` and a long `RestartSec=`, a unit that cannot run never reaches its start limit, and so never fails.
#[derive(Default)]
struct Restarts {
    count: u64,
    /// The consecutive checks that have found a restart.
    checks: u32,
}

impl Restarts {
    const CHECKS_MAX: u32 = 3;

    fn is_looping(&mut self, answer: &str) -> bool {
        let count = value(answer, "NRestarts")
            .and_then(|it| it.parse().ok())
            .unwrap_or(0);
        let is_waiting = value(answer, "SubState") == Some("auto-restart");
        let has_restarted = std::mem::replace(&mut self.count, count) < count;
        self.checks = if is_waiting || has_restarted {
            self.checks.saturating_add(1)
        } else {
            0
        };
        // A worker that exits on purpose is restarted too.
        self.checks >= Self::CHECKS_MAX && is_waiting && value(answer, "Result") != Some("success")
    }
}

/// What `systemctl show` is asked.
const PROPERTIES: &str =
    "--property=Id,ActiveState,SubState,LoadState,ConsistsOf,NRestarts,Result,SystemState";

#[async_trait]
impl Look for Unit {
    async fn look(&self) -> Found {
        let found = self.check().await;
        // systemd stops the unit while the daemon is still handing its role over.
        if found.is_err()
            && self
                .show(&[])
                .await
                .is_ok_and(|it| value(&it, "SystemState") == Some("stopping"))
        {
            return Err(Fault::Unclear("the server is shutting down".to_owned()));
        }
        found
    }

    fn silence(&self) -> Fault {
        let name = &self.name;
        Fault::Unclear(format!("systemd does not report whether {name} is active"))
    }
}

impl Unit {
    async fn check(&self) -> Found {
        let answer = self.show(std::slice::from_ref(&self.name)).await?;
        if self.restarts.lock().is_looping(&answer) {
            return Err(Fault::Down(format!(
                "{} keeps failing, and systemd keeps restarting it",
                self.name
            )));
        }
        let found = judge(&self.name, &answer)?;
        let parts = parts_of(&answer);
        if parts.is_empty() {
            return Ok(found);
        }
        judge_parts(&self.name, &self.show(&parts).await?)
    }

    async fn show(&self, units: &[String]) -> Result<String, Fault> {
        let asked = Command::new(self.systemctl)
            .args(["show", PROPERTIES, "--"])
            .args(units)
            .stdin(Stdio::null())
            // A look that takes too long is dropped, and its program must not stay.
            .kill_on_drop(true)
            .output();
        let answer = asked
            .await
            .map_err(|error| Fault::Unclear(format!("systemctl cannot run: {error}")))?;
        let said = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if !answer.status.success() {
            let why = said(&answer.stderr);
            return Err(Fault::Unclear(format!("systemctl failed: {why}")));
        }
        Ok(said(&answer.stdout))
    }
}

fn value<'a>(answer: &'a str, key: &str) -> Option<&'a str> {
    let mut lines = answer.lines().filter_map(|line| line.split_once('='));
    lines.find(|line| line.0 == key).map(|line| line.1)
}

fn judge(name: &str, answer: &str) -> Found {
    match value(answer, "ActiveState") {
        Some(state @ ("active" | "reloading" | "refreshing")) => Ok(format!("{name} is {state}")),
        Some(_) if value(answer, "LoadState") == Some("not-found") => {
            Err(Fault::Down(format!("systemd has no unit {name}")))
        }
        Some(state @ ("activating" | "deactivating")) => {
            Err(Fault::Unclear(format!("{name} is {state}")))
        }
        Some(state) => Err(Fault::Down(format!("{name} is {state}"))),
        None => Err(Fault::Unclear(format!(
            "systemctl reports nothing about {name}"
        ))),
    }
}

/// The units that do the work of one without a process. Debian's `postgresql` only starts others, and stays active when they die.
fn parts_of(answer: &str) -> Vec<String> {
    let has_process = value(answer, "SubState") != Some("exited");
    let parts = value(answer, "ConsistsOf").filter(|_| !has_process);
    let parts = parts.unwrap_or_default().split_whitespace();
    parts.map(str::to_owned).collect()
}

/// One part that has failed is enough. Others may be switched off on purpose, but not all of them.
fn judge_parts(name: &str, answer: &str) -> Found {
    let state = |part| value(part, "ActiveState").unwrap_or_default();
    let parts: Vec<&str> = answer.split("\n\n").collect();
    if let Some(failed) = parts.iter().find(|part| state(part) == "failed") {
        let part = value(failed, "Id").unwrap_or("a part");
        return Err(Fault::Down(format!("{part} of {name} has failed")));
    }
    if parts.iter().all(|part| state(part) == "inactive") {
        return Err(Fault::Down(format!("no part of {name} is active")));
    }
    Ok(format!("{name} is active"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_loop_is_down_but_a_single_restart_is_not() {
        let run = |checks: [(u32, &str, &str); 3]| {
            let mut restarts = Restarts::default();
            checks.map(|(count, state, result)| {
                restarts.is_looping(&format!(
                    "NRestarts={count}\nSubState={state}\nResult={result}"
                ))
            })
        };
        let (failed, running) = (
            |count| (count, "auto-restart", "exit-code"),
            |count| (count, "running", "success"),
        );
        assert_eq!(
            run([failed(0), running(2), failed(4)]),
            [false, false, true]
        );
        assert_eq!(run([running(1), running(1), failed(1)]), [false; 3]);
        assert_eq!(
            run([1, 2, 3].map(|it| (it, "auto-restart", "success"))),
            [false; 3]
        );
    }

    #[test]
    fn a_unit_is_up_while_it_is_active() {
        let down = |text: &str| Err(Fault::Down(text.to_owned()));
        let unclear = |text: &str| Err(Fault::Unclear(text.to_owned()));
        for (answer, found) in [
            (
                "LoadState=loaded\nActiveState=active",
                Ok("x is active".to_owned()),
            ),
            ("ActiveState=reloading", Ok("x is reloading".to_owned())),
            ("ActiveState=activating", unclear("x is activating")),
            ("ActiveState=deactivating", unclear("x is deactivating")),
            ("LoadState=loaded\nActiveState=failed", down("x is failed")),
            (
                "LoadState=not-found\nActiveState=inactive",
                down("systemd has no unit x"),
            ),
            ("", unclear("systemctl reports nothing about x")),
        ] {
            assert_eq!(judge("x", answer), found, "{answer}");
        }
    }

    /// Goal: the death of a database is seen although the unit that starts it has no process and stays active.
    #[test]
    fn a_unit_without_a_process_is_as_good_as_its_parts() {
        let exited = "SubState=exited\nConsistsOf=db@1.service db@2.service";
        assert_eq!(parts_of(exited), ["db@1.service", "db@2.service"]);
        let running = "SubState=running\nConsistsOf=db@1.service";
        assert_eq!(parts_of(running), [""; 0]);
        assert_eq!(parts_of("SubState=exited\nConsistsOf="), [""; 0]);
        let down = |text: &str| Err(Fault::Down(text.to_owned()));
        for (first, second, found) in [
            ("active", "inactive", Ok("db is active".to_owned())),
            ("active", "failed", down("db@2.service of db has failed")),
            ("inactive", "inactive", down("no part of db is active")),
            ("activating", "inactive", Ok("db is active".to_owned())),
        ] {
            let answer = format!(
                "Id=db@1.service\nActiveState={first}\n\nId=db@2.service\nActiveState={second}"
            );
            assert_eq!(judge_parts("db", &answer), found, "{answer}");
        }
    }

    #[tokio::test]
    async fn without_an_answer_of_systemctl_a_unit_is_not_down() {
        for (systemctl, said) in [
            ("/nothing/systemctl", "systemctl cannot run: No such file"),
            ("false", "systemctl failed"),
            ("true", "systemctl reports nothing about x"),
        ] {
            let found = Unit {
                systemctl,
                ..Unit::new("x")
            }
            .look()
            .await;
            let is_expected = matches!(&found, Err(Fault::Unclear(why)) if why.starts_with(said));
            assert!(is_expected, "{systemctl}: {found:?}");
        }
    }
}
