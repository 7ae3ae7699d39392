//! `testbed console`: a lab with a console on each server, and a test in the namespace of its client.
//!
//! The test gives its orders, such as a power cut, over a socket in the directory of the lab. `console/tests/lab.js` is the other end.

mod consoles;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::net::IpAddr;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Child, Command, ExitCode, ExitStatus};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};
use serde_json::{Value, json};

use self::consoles::Consoles;
use crate::cluster::Cluster;
use crate::lab::topology::{CLIENT_HOST, address_v4};
use crate::lab::{CLIENT, Direction, LANS, Lab, Topology};
use crate::wait;

/// A command on a server may write gigabytes.
const COMMAND_DEADLINE: Duration = Duration::from_secs(900);
/// How soon the end of the test is noticed.
const LOOK_EVERY: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 100_000_000,
};
/// Lines shown of each log after a failure.
const LOG_LINES: usize = 15;

/// Options of `testbed console`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Three servers in no cluster, instead of a cluster of two servers and a witness
    #[arg(long)]
    pub fresh: bool,
    /// The test, such as: node console/tests/rest.test.js
    #[arg(last = true, required = true)]
    pub command: Vec<String>,
}

#[derive(serde::Deserialize)]
#[serde(rename_all = "snake_case")]
enum Order {
    Exec(String, Vec<String>),
    PowerCut(String),
    PowerOn(String),
    CutOff(String),
    KillDaemon(String),
    KillConsole(String),
    RestartConsole(String, Vec<String>),
    Mend,
}

/// Runs the test in a new lab.
///
/// # Errors
/// The lab did not start, or the test failed.
pub fn run(options: &Options) -> anyhow::Result<ExitCode> {
    match perform(options)? {
        Some(why) => crate::skipped("console", &why, false),
        None => Ok(ExitCode::SUCCESS),
    }
}

/// As `run`. If the test has skipped parts, returns the first reason.
///
/// # Errors
/// As `run`.
pub fn perform(options: &Options) -> anyhow::Result<Option<String>> {
    let mut lab = if options.fresh {
        Lab::up(Topology::farm())?
    } else {
        Cluster::form(Lab::up(Topology::mirror())?)?.into_lab()
    };
    let mut consoles = Consoles::default();
    lab.mend()?;
    consoles.mend(&lab)?;
    let orders = UnixListener::bind(lab.site().directory().join("orders.sock"))?;
    let test = in_client(&lab, &options.command)?.spawn()?;
    let status = serve(&orders, test, &mut lab, &mut consoles)?;
    anyhow::ensure!(
        status.success(),
        "the test ended with {status}\n{}",
        logs(&lab)
    );
    let reasons = lab.site().directory().join("skipped");
    if !reasons.exists() {
        return Ok(None);
    }
    let reasons = std::fs::read_to_string(reasons)?;
    Ok(reasons.lines().next().map(str::to_owned))
}

fn in_client(lab: &Lab, words: &[String]) -> anyhow::Result<Command> {
    let nodes = lab.topology().nodes.iter();
    let mut addresses: BTreeMap<&str, IpAddr> = nodes
        .map(|node| (node.name.as_str(), node.address(1).ip()))
        .collect();
    addresses.insert(CLIENT, address_v4(1, CLIENT_HOST).into());
    // Entering a mount namespace changes the working directory.
    let mut command = lab.command(CLIENT, &["env", "-C"])?;
    command.arg(std::env::current_dir()?).args(words);
    command.env("SIDEKICK_LAB", lab.site().directory());
    command.env("SIDEKICK_LAB_ADDRESSES", serde_json::to_string(&addresses)?);
    command.env("no_proxy", "*").env("NO_PROXY", "*");
    Ok(command)
}

/// Carries out orders until the test has ended.
fn serve(
    orders: &UnixListener,
    mut test: Child,
    lab: &mut Lab,
    consoles: &mut Consoles,
) -> anyhow::Result<ExitStatus> {
    loop {
        if let Some(status) = test.try_wait()? {
            return Ok(status);
        }
        if rustix::event::poll(&mut [PollFd::new(orders, PollFlags::IN)], Some(&LOOK_EVERY))
            != Ok(1)
        {
            continue;
        }
        let (caller, _) = orders.accept()?;
        if let Err(error) = obey(&caller, lab, consoles) {
            answer(&caller, Err(error));
        }
    }
}

fn obey(caller: &UnixStream, lab: &mut Lab, consoles: &mut Consoles) -> anyhow::Result<()> {
    let mut line = String::new();
    BufReader::new(caller).read_line(&mut line)?;
    match serde_json::from_str(&line)? {
        Order::Exec(server, words) => {
            return begin_command(caller.try_clone()?, lab, &server, &words);
        }
        Order::PowerCut(server) => lab
            .power_cut(&server)
            .and_then(|_| consoles.reap(&server))?,
        Order::PowerOn(server) => {
            lab.power_on(&server)?;
            lab.start_daemon(&server)?;
            consoles.start(lab, &server, &[])?;
        }
        Order::CutOff(server) => cut_off(lab, &server)?,
        Order::KillDaemon(server) => lab.kill_daemon(&server).map(drop)?,
        Order::KillConsole(server) => consoles.kill(lab, &server)?,
        Order::RestartConsole(server, options) => consoles
            .kill(lab, &server)
            .and_then(|()| consoles.start(lab, &server, &options))?,
        Order::Mend => lab.mend().and_then(|()| consoles.mend(lab))?,
    }
    answer(caller, Ok(Value::Null));
    Ok(())
}

/// Answers from a thread, so that other orders are carried out while the command runs.
fn begin_command(
    caller: UnixStream,
    lab: &Lab,
    server: &str,
    words: &[String],
) -> anyhow::Result<()> {
    let mut path = crate::lab::program("skcli")?
        .with_file_name("")
        .into_os_string();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    let mut command = lab.command(server, &[])?;
    command
        .args(words)
        .env("PATH", path)
        .env("SIDEKICK_ROOT", lab.root(server));
    std::thread::spawn(move || {
        let ended = wait::run(&mut command, COMMAND_DEADLINE).map_err(anyhow::Error::from);
        answer(&caller, ended.map(|end| json!({"code": end.status.and_then(|status| status.code()), "stdout": end.stdout, "stderr": end.stderr})));
    });
    Ok(())
}

fn cut_off(lab: &Lab, server: &str) -> anyhow::Result<()> {
    let others = lab
        .servers()
        .iter()
        .map(|each| each.name())
        .filter(|other| *other != server);
    let both_ways = others.flat_map(|other| [(server, other), (other, server)]);
    let directions: Vec<_> = both_ways.map(|(from, to)| Direction { from, to }).collect();
    lab.cut_all(&directions, &LANS).map(drop)
}

fn answer(caller: &UnixStream, outcome: anyhow::Result<Value>) {
    if let Err(error) =
        serde_json::to_writer(caller, &outcome.map_err(|error| format!("{error:#}")))
    {
        tracing::debug!(%error, "the test has gone");
    }
}

fn logs(lab: &Lab) -> String {
    let files = lab
        .servers()
        .iter()
        .flat_map(|server| [server.log().to_owned(), consoles::log(server)]);
    let tails = files.filter_map(|file| {
        let text = std::fs::read_to_string(&file).ok()?;
        let lines: Vec<&str> = text.lines().collect();
        Some(format!(
            "--- {}\n{}\n",
            file.display(),
            lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
        ))
    });
    tails.collect()
}
