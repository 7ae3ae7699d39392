//! A mirror module on the guests s1 and s2, as the scenarios see it.

use super::machine::Guest;
use super::{Guests, LOOK_INTERVAL, until};
use crate::cluster::package::Mode;
use crate::wait;
use anyhow::{Context as _, ensure};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// A server that must wait is watched for longer than two leases of the widest profile.
const STAYS_WAITING: Duration = Duration::from_secs(22);

/// The part of `skcli module state --json` that scenarios judge.
#[derive(Debug, Deserialize)]
pub(super) struct State {
    pub(super) epoch: u64,
    pub(super) last_cause: String,
    servers: Vec<ServerState>,
}

#[derive(Debug, Deserialize)]
struct ServerState {
    server: String,
    state: String,
    quality: String,
    detail: String,
}

impl State {
    fn ready_as(&self, state: &str) -> anyhow::Result<&str> {
        let found = self
            .servers
            .iter()
            .find(|own| own.state == state && own.quality == "Ready");
        Ok(&found
            .with_context(|| format!("nobody is {state}: {self:?}"))?
            .server)
    }

    fn reason_to_wait(&self, guest: Guest<'_>) -> anyhow::Result<String> {
        let found = self
            .servers
            .iter()
            .find(|own| own.server == guest.name() && own.state == "WAIT");
        Ok(found
            .with_context(|| format!("{} does not wait: {self:?}", guest.name()))?
            .detail
            .clone())
    }
}

/// The members by their roles, while both copies are in sync.
#[derive(Clone, Copy)]
pub(super) struct Roles<'a> {
    pub(super) primary: Guest<'a>,
    pub(super) secondary: Guest<'a>,
    pub(super) witness: Guest<'a>,
}

/// How a module is made. Its directory is `/srv/NAME`.
pub(super) struct Recipe {
    pub(super) name: &'static str,
    /// The arguments of `skcli module new`.
    pub(super) template: String,
    /// A script that prepares each server.
    pub(super) preparation: &'static str,
}

pub(super) struct Mirror<'a> {
    pub(super) guests: &'a Guests,
    pub(super) mode: Mode,
    pub(super) name: &'static str,
}

impl<'a> Mirror<'a> {
    /// Installs the module, or configures the one of an earlier scenario, and starts it.
    pub(super) fn start(
        guests: &'a Guests,
        recipe: &Recipe,
        mode: Mode,
    ) -> anyhow::Result<Mirror<'a>> {
        let Recipe {
            name,
            template,
            preparation,
        } = recipe;
        let first = guests.named("s1")?;
        // These words replace those of the template.
        let cache = format!("cache=\"{}\"", mode.cache.name());
        let rfs = format!("<rfs async=\"{}\" {cache}>", mode.ack.attribute());
        first.run(&format!(
            "cd /run; rm -rf {name}; skcli module new {name} {template}; sed -i 's/<rfs[^>]*>/{rfs}/' {name}/conf/userconfig.xml"
        ))?;
        if first.run(&format!("skcli module config {name}")).is_ok() {
            // Another cache counts from the next mount.
            first.run(&format!(
                "rm -rf /run/former; skcli module config {name} --export /run/former; grep -rqF '{cache}' /run/former || skcli module stop {name} --all --wait 120"
            ))?;
            first.run(&format!("skcli module config {name} /run/{name}"))?;
        } else {
            for server in [first, guests.named("s2")?] {
                server.run(&format!("mkdir -p /srv/{name}; {preparation}; sync"))?;
            }
            first.run(&format!("skcli module install /run/{name} --servers s1,s2; skcli module prim {name} --wait 120"))?;
        }
        first.run(&format!("skcli module start {name} --all"))?;
        Ok(Mirror { guests, mode, name })
    }

    pub(super) fn state(&self, asked: Guest<'_>) -> anyhow::Result<State> {
        let (_, output) = asked.exec(&format!("exec skcli module state {} --json", self.name))?;
        serde_json::from_slice(&output)
            .with_context(|| String::from_utf8_lossy(&output).into_owned())
    }

    /// The event with which an epoch began.
    pub(super) fn cause_of(&self, asked: Guest<'_>, epoch: u64) -> anyhow::Result<String> {
        let command = format!("skcli --json cluster events -n 100 -m {}", self.name);
        let events = asked.run(&command)?;
        events
            .lines()
            .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
            .find(|event| event["epoch"] == epoch)
            .and_then(|event| event["text"].as_str().map(str::to_owned))
            .with_context(|| format!("no event has epoch {epoch}: {events}"))
    }

    pub(super) fn wait_mirrored(&self) -> anyhow::Result<Roles<'a>> {
        self.wait_mirrored_on(self.guests.named("w")?)
    }

    pub(super) fn wait_mirrored_on(&self, asked: Guest<'_>) -> anyhow::Result<Roles<'a>> {
        let witness = self.guests.named("w")?;
        until("a primary with its secondary", || {
            let state = self.state(asked)?;
            Ok(Roles {
                primary: self.guests.named(state.ready_as("PRIM")?)?,
                secondary: self.guests.named(state.ready_as("SECOND")?)?,
                witness,
            })
        })
    }

    /// Waits until the application runs on this server, with or without a secondary.
    pub(super) fn wait_leading(&self, guest: Guest<'_>) -> anyhow::Result<State> {
        // Under emulation, each run of skcli would delay the start of the application.
        let asked = self
            .guests
            .all()
            .find(|it| !it.has_own_kernel())
            .unwrap_or(guest);
        until("the takeover", || {
            let state = self.state(asked)?;
            let primary = state
                .ready_as("ALONE")
                .or_else(|_| state.ready_as("PRIM"))?;
            ensure!(primary == guest.name(), "{primary} leads");
            Ok(state)
        })
    }

    /// Checks that this server comes to wait with these words in its reason, and goes on waiting.
    pub(super) fn verify_waiting(&self, guest: Guest<'_>, words: &str) -> anyhow::Result<()> {
        let reason = until("WAIT with its reason", || {
            let reason = self.state(guest)?.reason_to_wait(guest)?;
            ensure!(
                reason.contains(words),
                "the reason lacks `{words}`: {reason}"
            );
            Ok(reason)
        })?;
        eprintln!("  {} waits: {reason}", guest.name());
        let ask = || {
            std::thread::sleep(LOOK_INTERVAL);
            self.state(guest)
        };
        wait::stays("WAIT", STAYS_WAITING, ask, |state| {
            state.reason_to_wait(guest).map(drop)
        })
    }

    /// Compares both copies below the mounts, without the help of the product. Returns the number of names.
    pub(super) fn verify_equal(&self, roles: Roles<'_>) -> anyhow::Result<usize> {
        let script = format!(
            r#"unshare -m sh -ec 'mount --bind /srv /mnt; cd /mnt/{}; find . -printf "%p %y %m %U:%G %l\n"; find . -type f -exec md5sum {{}} +'"#,
            self.name
        );
        let list = |guest: Guest<'_>| {
            anyhow::Ok(
                guest
                    .run(&script)?
                    .lines()
                    .map(str::to_owned)
                    .collect::<BTreeSet<_>>(),
            )
        };
        // An application writes in the background too, so a difference counts only if the primary stood still meanwhile, and
        // the secondary too, which may have had changes queued.
        let (first, second) = until("a primary that stands still", || {
            let (first, second) = (list(roles.primary)?, list(roles.secondary)?);
            ensure!(
                first == second
                    || (first == list(roles.primary)? && second == list(roles.secondary)?),
                "its files change"
            );
            Ok((first, second))
        })?;
        let different: Vec<_> = first.symmetric_difference(&second).take(20).collect();
        ensure!(different.is_empty(), "the copies differ: {different:#?}");
        Ok(first.iter().filter(|line| line.starts_with('.')).count())
    }
}
