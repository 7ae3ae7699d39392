//! A power switch, through an agent of ClusterLabs' `fence-agents`. The agent gets its options on its standard input, where no
//! other process sees them.

mod metadata;
mod options;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::secret::SecretFile;
use crate::settings::is_plain;
use crate::threads::{Lane, within};
use crate::{Client, Error, Switch};
use metadata::Metadata;
use options::Options;

/// An agent gives a dead switch up after 20 s, and then says more than we could.
const RUN_MAX: Duration = Duration::from_secs(30);
/// For reading a file or the metadata, which needs no network.
const LOCAL_MAX: Duration = Duration::from_secs(20);
const DELAY_MIN: Duration = Duration::from_secs(5);
const OUTPUT_BYTES_MAX: u64 = 64 << 10;
const DIRECTORIES: [&str; 3] = ["/usr/local/sbin", "/usr/sbin", "/sbin"];
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// These report success while the server still runs, or has only lost its disks.
const NO_SWITCHES: [&str; 6] = [
    "fence_ack_manual",
    "fence_heuristics_ping",
    "fence_kdump",
    "fence_mpath",
    "fence_scsi",
    "fence_sbd",
];

#[derive(Clone, Copy)]
enum Action {
    Off,
    Status,
}

enum Power {
    On,
    Off,
}

/// The metadata of each agent as of its last check, so that a takeover does not wait for it.
pub(crate) type Agents = Mutex<HashMap<PathBuf, Arc<Metadata>>>;

/// An agent with the options for the switch of one server.
struct Device<'a> {
    agent: &'a str,
    server: &'a str,
    program: PathBuf,
    file: PathBuf,
    options: Options,
    metadata: Arc<Metadata>,
}

impl Client {
    /// Returns once the switch has confirmed that `server` is off. Dropping the call kills the agent.
    pub async fn switch_off(&self, switch: &Switch, server: &str) -> Result<(), Error> {
        let device = self.device(switch, server, Lane::Take).await?;
        device.ask(Action::Off).await.map(drop)
    }

    /// True when the switch reports that `server` is off.
    pub async fn is_switched_off(&self, switch: &Switch, server: &str) -> Result<bool, Error> {
        let device = self.device(switch, server, Lane::Read).await?;
        Ok(matches!(device.ask(Action::Status).await?, Power::Off))
    }

    /// The head start of `server` when it has priority: the time that it may need to switch this server off.
    pub async fn switch_delay(&self, switch: &Switch, server: &str) -> Result<Duration, Error> {
        let device = self.device(switch, server, Lane::Read).await?;
        let mut timeout = device.off_timeout();
        // The file for our own switch need not exist here.
        for own in switch.options.keys().filter(|name| *name != server) {
            if let Ok(own) = self.device(switch, own, Lane::Read).await {
                timeout = timeout.max(own.off_timeout());
            }
        }
        Ok(device.options.delay().unwrap_or(timeout).max(DELAY_MIN))
    }

    pub(crate) async fn check_switch(
        &self,
        switch: &Switch,
        server: &str,
        must_be_on: bool,
    ) -> Result<(), Error> {
        let device = self.device(switch, server, Lane::Upkeep).await?;
        // Only the check objects: a pair that an earlier release has set up gets an alert, and still fails over.
        if let Some(objection) = device.metadata.objection() {
            return Err(Error::invalid(
                format!(
                    "{} does not cut the power ({objection}), so both servers could be primary",
                    switch.agent
                ),
                "run `skcli cluster tiebreaker set` with a store, or with an agent such as fence_ipmilan or fence_redfish",
            ));
        }
        match device.ask(Action::Status).await? {
            Power::Off if must_be_on => Err(Error::SwitchedOff {
                server: server.to_owned(),
                file: device.file,
            }),
            Power::On | Power::Off => Ok(()),
        }
    }

    async fn device<'a>(
        &self,
        switch: &'a Switch,
        server: &'a str,
        lane: Lane,
    ) -> Result<Device<'a>, Error> {
        let (agent, file) = (&switch.agent, options_file(switch, server)?);
        let (name, path) = (agent.clone(), file.clone());
        let read = move || Ok((find(&name)?, Options::new(&SecretFile::read(&path)?)?));
        let reading = self.threads.run(agent, lane, read);
        let (program, options) = within(LOCAL_MAX, file.display().to_string(), reading).await?;
        let known = self.agents.lock().get(&program).cloned();
        let metadata = match known {
            Some(known) if lane != Lane::Upkeep => known,
            _ => {
                let described = timeout(LOCAL_MAX, run(&program, "action=metadata\n")).await;
                let output = described.ok().and_then(Result::ok);
                let fresh = output.and_then(|(_, output)| Metadata::parse(&output));
                let metadata = fresh.map(Arc::new).or(known).unwrap_or_default();
                self.agents
                    .lock()
                    .insert(program.clone(), Arc::clone(&metadata));
                metadata
            }
        };
        Ok(Device {
            agent,
            server,
            program,
            file,
            options,
            metadata,
        })
    }
}

impl Device<'_> {
    fn off_timeout(&self) -> Duration {
        self.options.off_timeout(&self.metadata)
    }

    async fn ask(&self, action: Action) -> Result<Power, Error> {
        let (word, purpose, limit) = match action {
            Action::Off => ("off", "switch off", RUN_MAX + self.off_timeout()),
            Action::Status => ("status", "query the switch of", RUN_MAX),
        };
        let asked = async {
            let (agent, input) = (
                self.agent.to_owned(),
                self.options.input(word, &self.metadata),
            );
            let (status, output) = match run(&self.program, &input).await {
                Ok(ended) => ended,
                Err(cause) => return Err(Error::AgentNotRun { agent, cause }),
            };
            match (action, status.code()) {
                (Action::Off, Some(0)) => Ok(Power::Off),
                (Action::Status, Some(0)) => Ok(Power::On),
                // Some agents also end with 2 after a wrong option.
                (Action::Status, Some(2)) if output.contains("Status: OFF") => Ok(Power::Off),
                _ => Err(Error::AgentFailed {
                    agent,
                    action: purpose,
                    server: self.server.to_owned(),
                    ending: status,
                    output: self.options.without_secrets(&output),
                    file: self.file.clone(),
                }),
            }
        };
        let what = format!("the switch of {} ({})", self.server, self.agent);
        within(limit, what, asked).await
    }
}

fn options_file(switch: &Switch, server: &str) -> Result<PathBuf, Error> {
    switch.options.get(server).cloned().ok_or_else(|| {
        Error::invalid(
            format!("there is no options file for the switch of {server}"),
            "set the tie-breaker with --options SERVER=FILE for both servers",
        )
    })
}

fn find(agent: &str) -> Result<PathBuf, Error> {
    if !agent.starts_with("fence_") || !is_plain(agent) || NO_SWITCHES.contains(&agent) {
        return Err(Error::invalid(
            format!("{agent:?} is not a fence agent that cuts the power"),
            "give a name such as fence_ipmilan or fence_redfish, without a directory",
        ));
    }
    DIRECTORIES
        .into_iter()
        .map(|directory| Path::new(directory).join(agent))
        .find(|program| program.is_file())
        .ok_or_else(|| Error::NoAgent {
            agent: agent.to_owned(),
        })
}

/// An agent and the programs that it starts. One that outlived its call could switch a server off long after.
struct Group(Child);

impl Drop for Group {
    fn drop(&mut self) {
        // There is an id until the agent is waited for, and so long nobody else can have it.
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

async fn run(program: &Path, input: &str) -> io::Result<(ExitStatus, String)> {
    let mut group = Group(
        Command::new(program)
            .env_clear()
            .envs([("PATH", PATH), ("HOME", "/root"), ("LC_ALL", "C.UTF-8")])
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?,
    );
    let agent = &mut group.0;
    let (Some(mut stdin), Some(stdout), Some(stderr)) =
        (agent.stdin.take(), agent.stdout.take(), agent.stderr.take())
    else {
        unreachable!("all three are piped");
    };
    // An agent that does not read says why in its output.
    let write = async move { stdin.write_all(input.as_bytes()).await };
    let (_, said, complained) = tokio::join!(write, text(stdout), text(stderr));
    Ok((agent.wait().await?, format!("{}\n{}", said?, complained?)))
}

async fn text(mut pipe: impl AsyncRead + Unpin) -> io::Result<String> {
    let mut bytes = Vec::new();
    (&mut pipe)
        .take(OUTPUT_BYTES_MAX)
        .read_to_end(&mut bytes)
        .await?;
    if tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await? > 0 {
        // Half a password would not be recognised.
        bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').unwrap_or(0));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
