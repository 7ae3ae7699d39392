//! A power switch, through an agent of ClusterLabs' `fence-agents`. The agent gets its options on its standard input, where no
//! other process sees them.

mod options;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

use crate::secret::SecretFile;
use crate::settings::is_plain;
use crate::threads::{Lane, within};
use crate::{Client, Error, Switch};
use options::Options;

/// An agent gives a dead switch up after 20 s, and then says more than we could.
const RUN_MAX: Duration = Duration::from_secs(30);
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

impl Client {
    /// Returns once the switch has confirmed that `server` is off. Dropping the call kills the agent.
    pub async fn switch_off(&self, switch: &Switch, server: &str) -> Result<(), Error> {
        self.ask_switch(switch, server, Action::Off).await.map(drop)
    }

    pub(crate) async fn check_switch(
        &self,
        switch: &Switch,
        server: &str,
        must_be_on: bool,
    ) -> Result<(), Error> {
        match self.ask_switch(switch, server, Action::Status).await? {
            Power::Off if must_be_on => Err(Error::SwitchedOff {
                server: server.to_owned(),
                file: options_file(switch, server)?,
            }),
            Power::On | Power::Off => Ok(()),
        }
    }

    async fn ask_switch(
        &self,
        switch: &Switch,
        server: &str,
        action: Action,
    ) -> Result<Power, Error> {
        let (lane, word, purpose) = match action {
            Action::Off => (Lane::Take, "off", "switch off"),
            Action::Status => (Lane::Upkeep, "status", "ask the switch of"),
        };
        let file = options_file(switch, server)?;
        let asked = async {
            let (agent, path) = (switch.agent.clone(), file.clone());
            let prepare = move || Ok((find(&agent)?, Options::new(&SecretFile::read(&path)?)?));
            let (program, options) = self.threads.run(&switch.agent, lane, prepare).await?;
            let agent = switch.agent.clone();
            let (status, output) = match run(&program, &options.input(word)).await {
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
                    server: server.to_owned(),
                    ending: status,
                    output: options.without_secrets(&output),
                    file,
                }),
            }
        };
        within(
            RUN_MAX,
            format!("the switch of {server} ({})", switch.agent),
            asked,
        )
        .await
    }
}

fn options_file(switch: &Switch, server: &str) -> Result<PathBuf, Error> {
    switch.options.get(server).cloned().ok_or_else(|| {
        Error::invalid(
            format!("no file says how to reach the switch of {server}"),
            "set the tie-breaker with --options SERVER=FILE for both servers",
        )
    })
}

fn find(agent: &str) -> Result<PathBuf, Error> {
    if !agent.starts_with("fence_") || !is_plain(agent) || NO_SWITCHES.contains(&agent) {
        return Err(Error::invalid(
            format!("{agent:?} is no fence agent that cuts the power"),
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
