//! `<custom>`: a program of the package says by itself whether the resource is up.

use super::Surroundings;
use crate::resources::{News, Permit};
use crate::silence::{AGE_MAX, Meaning, Silence};
use crate::{Programs, Resources, words};
use module::{ResourceName, ResourceState};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long things may take.
#[derive(Clone, Copy)]
struct Patience {
    /// A program that has said nothing for so long is named in the detail.
    silence_max: Duration,
    /// Time between two looks at the reports.
    look_every: Duration,
    /// The pause before a program that has ended starts again doubles from the first to the second.
    pause_min: Duration,
    pause_max: Duration,
}

const PATIENCE: Patience = Patience {
    silence_max: AGE_MAX,
    look_every: Duration::from_secs(1),
    pause_min: Duration::from_secs(1),
    pause_max: Duration::from_secs(30),
};

pub(crate) struct Custom {
    resource: ResourceName,
    program: String,
    /// The names of the module and the resource first.
    arguments: Vec<String>,
    timeout: Option<Duration>,
    programs: Arc<dyn Programs>,
    resources: Resources,
    patience: Patience,
}

impl Custom {
    pub(super) fn new(
        resource: ResourceName,
        program: &str,
        arguments: &[String],
        timeout: Option<Duration>,
        with: &Surroundings,
    ) -> Custom {
        let names = [with.module.clone(), resource.to_string()];
        Custom {
            program: program.to_owned(),
            arguments: names.into_iter().chain(arguments.iter().cloned()).collect(),
            programs: with.programs.clone(),
            resources: with.resources.clone(),
            resource,
            timeout,
            patience: PATIENCE,
        }
    }

    /// Starts the program again whenever it ends.
    pub(crate) async fn keep_running(&self, permit: &Permit) {
        let Patience {
            pause_min,
            pause_max,
            ..
        } = self.patience;
        let mut pause = pause_min;
        loop {
            let started = Instant::now();
            let ended = self.run(permit).await;
            if started.elapsed() > pause_max {
                // It had worked for a while, so this is a new fault.
                pause = pause_min;
            }
            self.tell(permit, &ended, pause);
            sleep(pause).await;
            pause = (pause * 2).min(pause_max);
        }
    }

    fn tell(&self, permit: &Permit, ended: &str, pause: Duration) {
        let said = format!("{ended}; it starts again in {}", words::duration(pause));
        let (resources, name) = (&self.resources, &self.resource);
        resources.report(permit, name, ResourceState::Down, &said);
    }

    /// Runs the program until it ends or its `timeout` has passed, and says which.
    async fn run(&self, permit: &Permit) -> String {
        let arguments: Vec<&str> = self.arguments.iter().map(String::as_str).collect();
        let before = self.resources.news(&self.resource);
        tokio::select! {
            ended = self.programs.run(&self.program, &arguments) => match ended {
                Ok(how) => format!("{} exited: {how}", self.program),
                Err(why) => format!("{} cannot run: {why}", self.program),
            },
            why = self.falls_silent(permit, &arguments, before) => format!("{} {why}", self.program),
        }
    }

    /// Follows the reports that come after `before`. Returns only when `timeout` has passed.
    async fn falls_silent(
        &self,
        permit: &Permit,
        arguments: &[&str],
        before: Option<News>,
    ) -> String {
        let (resources, name, program) = (&self.resources, &self.resource, &self.program);
        let (began, mut silence, mut known) = (Instant::now(), Silence::new(self.timeout), before);
        loop {
            sleep(self.patience.look_every).await;
            let (now, news) = (began.elapsed(), resources.news(name));
            if let Some((_, state)) = news.filter(|_| news != known) {
                silence.on_report(now, state);
            }
            known = news;
            // Without a lease the application is frozen, and its directory answers nobody.
            if !self.programs.may_serve() {
                silence.excuse(now);
            }
            let overdue = match silence
                .meaning(now, || self.programs.started_by(program, arguments))
            {
                Meaning::Down(why) => return why,
                Meaning::Overdue(why) => Some(format!(
                    "{program} {why}; check whether the application hangs. With timeout=\"60s\" in <custom> a missing report counts as down, with timeout=\"0\" it is ignored"
                )),
                Meaning::Nothing => None,
            };
            resources.set_overdue(permit, name, overdue.as_deref());
            if overdue.is_none() && news == before && now >= self.patience.silence_max {
                let detail = format!("{program} runs, but has not reported anything");
                resources.remark(permit, name, &detail);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;
    use async_trait::async_trait;
    use std::net::IpAddr;
    use tokio::time::timeout;

    /// `quits` ends at once, and every other program runs for ever.
    struct Daemon;

    #[async_trait]
    impl Programs for Daemon {
        async fn run(&self, program: &str, _arguments: &[&str]) -> Result<String, String> {
            match program {
                "quits" => Ok("exit status 1".to_owned()),
                _ => std::future::pending().await,
            }
        }

        async fn is_module_up(&self, _: &str, _: Option<&str>) -> Result<bool, String> {
            Ok(true)
        }

        fn other_owner(&self, _: IpAddr) -> Option<String> {
            None
        }
    }

    /// The states and details that the resource had within `time`.
    async fn details(program: &str, limit: Option<Duration>, time: u64) -> Vec<String> {
        let resources = Resources::new([name("custom.a")]);
        let with = Surroundings::new("app".to_owned(), resources.clone(), Arc::new(Daemon));
        let custom = Custom {
            patience: Patience {
                silence_max: Duration::from_millis(20),
                look_every: Duration::from_millis(5),
                pause_min: Duration::from_millis(100),
                pause_max: Duration::from_millis(300),
            },
            ..Custom::new(name("custom.a"), program, &[], limit, &with)
        };
        let permit = Permit::new();
        let mut seen = Vec::new();
        let watching = async {
            loop {
                let row = resources.snapshot()[&name("custom.a")].clone();
                let said = format!("{}: {}", row.state, row.detail);
                if !row.detail.is_empty() && seen.last() != Some(&said) {
                    seen.push(said);
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        let both = async { tokio::join!(custom.keep_running(&permit), watching) };
        let _ = timeout(Duration::from_millis(time), both).await;
        seen
    }

    #[tokio::test]
    async fn the_pause_grows_to_its_limit() {
        let seen = details("quits", None, 1000).await;
        let said =
            |pause| format!("down: quits exited: exit status 1; it starts again in {pause} ms");
        assert_eq!(seen, [100, 200, 300].map(said));
    }

    #[tokio::test]
    async fn regression_a_program_that_misses_its_timeout_is_down_and_starts_again() {
        let seen = details("mute", Some(Duration::from_millis(1)), 1000).await;
        let said =
            |pause| format!("down: mute has not reported for 1 ms; it starts again in {pause} ms");
        assert_eq!(seen[..2], [100, 200].map(said));
    }

    #[tokio::test]
    async fn a_program_that_never_reports_is_named() {
        let seen = details("mute", None, 200).await;
        assert_eq!(seen, ["init: mute runs, but has not reported anything"]);
    }
}
