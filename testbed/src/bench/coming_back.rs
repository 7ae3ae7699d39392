//! What it costs to bring a copy up to date: seconds from the command or the start of the daemon until both copies count, and bytes on
//! the network cards of the primary. The trees are compared after each case.

use super::load::Measurement;
use super::stand::memory_mib;
use crate::cluster::package::replicated_directory;
use crate::cluster::{Cluster, MODULE};
use crate::lab::{Lab, Topology};
use crate::oracle::tree;
use anyhow::{Context as _, ensure};
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(3600);
const MIB: f64 = (1 << 20) as f64;
const FILES_PER_DIRECTORY: u64 = 1000;

/// One figure and its goal.
#[derive(Debug, serde::Serialize)]
pub(super) struct CostLine {
    name: String,
    value: f64,
    at_most: Option<f64>,
}

impl CostLine {
    fn new(case: &str, unit: &str, value: f64, at_most: impl Into<Option<f64>>) -> CostLine {
        CostLine {
            name: format!("{case}: {unit}"),
            value,
            at_most: at_most.into(),
        }
    }

    pub(super) fn is_met(&self) -> bool {
        self.at_most.is_none_or(|most| self.value <= most)
    }
}

impl std::fmt::Display for CostLine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:<84}{:>8.2}", self.name, self.value)?;
        let mark = if self.is_met() { "met" } else { "MISSED" };
        self.at_most
            .map_or(Ok(()), |most| write!(f, " ({mark}: at most {most:.2})"))
    }
}

pub(super) fn measure(
    files: u64,
    is_wanted: impl Fn(&str) -> bool,
) -> anyhow::Result<Vec<CostLine>> {
    let mut lines = Vec::new();
    if is_wanted("coming back: many files") {
        lines.extend(many_files(files)?);
    }
    if is_wanted("coming back: large file") {
        lines.extend(large_file()?);
    }
    if is_wanted("coming back: much differs") {
        lines.extend(much_differs()?);
    }
    Ok(lines)
}

fn many_files(files: u64) -> anyhow::Result<Vec<CostLine>> {
    let pair = ReturningPair::new()?;
    let top = pair.below("s1");
    for number in 0..files {
        let directory = top.join((number / FILES_PER_DIRECTORY).to_string());
        if number % FILES_PER_DIRECTORY == 0 {
            fs::create_dir(&directory)?;
        }
        fs::File::create(directory.join((number % FILES_PER_DIRECTORY).to_string()))?;
    }
    pair.start()?;
    pair.order("stop")?;
    pair.on_mount(
        "s1",
        "for d in $(seq 0 9); do head -c 128K /dev/urandom >$d/7; done",
    )?;
    let (seconds, mib) = pair.cost("s1", || pair.order("start"))?;
    let case = format!("10 files of 128 KiB changed among {files}");
    Ok(vec![
        CostLine::new(&case, "s", seconds, (files as f64 * 5e-6).max(2.0)),
        CostLine::new(&case, "wire by changed bytes", mib / 1.25, 1.2),
        CostLine::new(&case, "MiB in the larger daemon", pair.memory_mib(), 200.0),
    ])
}

fn large_file() -> anyhow::Result<Vec<CostLine>> {
    let blocks = |first| {
        format!(
            "for n in $(seq {first} 10000 999999); do dd if=/dev/urandom of=table bs=4K seek=$n count=1 conv=notrunc status=none; done"
        )
    };
    let mut pair = ReturningPair::new()?;
    fs::File::create(pair.below("s1").join("table"))?.set_len(4 << 30)?;
    pair.start()?;
    pair.order("stop")?;
    pair.on_mount("s1", &blocks(1))?;
    let left = pair.cost("s1", || pair.order("start"))?;
    pair.on_mount(
        "s1",
        &format!("{0}; while :; do {0}; done >/dev/null 2>&1 &", blocks(2000)),
    )?;
    pair.0.lab_mut().power_cut("s1")?;
    pair.0
        .wait_state("s2", &[api::admin::v1::ModuleState::Alone], DEADLINE)?;
    pair.on_mount("s2", &blocks(4000))?;
    pair.0.lab_mut().power_on("s1")?;
    pair.0.lab_mut().start_daemon("s1")?;
    let cut = pair.cost("s2", || Ok(()))?;
    let [orderly, crashed] = ["an orderly leave", "a power cut under load"]
        .map(|how| format!("100 blocks of 4 KiB in 4 GiB, after {how}"));
    Ok(vec![
        CostLine::new(&orderly, "s", left.0, None),
        CostLine::new(&orderly, "MiB on the wire", left.1, 2.0),
        CostLine::new(&crashed, "s", cut.0, None),
        CostLine::new(&crashed, "MiB on the wire", cut.1, 64.4),
    ])
}

fn much_differs() -> anyhow::Result<Vec<CostLine>> {
    let pair = ReturningPair::new()?;
    pair.start()?;
    let write_alone = |name: &str| {
        pair.order("stop")?;
        pair.on_mount(
            "s1",
            &format!(
                "yes {name} | dd of={name} bs=1M count=1024 iflag=fullblock conv=fsync status=none"
            ),
        )
    };
    write_alone("first")?;
    let (copy, began) = (pair.below("s2").with_file_name("copied"), Instant::now());
    fs::copy(pair.below("s1").join("first"), &copy)?;
    fs::File::open(&copy)?.sync_all()?;
    let copying = began.elapsed().as_secs_f64();
    let (seconds, _) = pair.cost("s1", || pair.order("start"))?;
    let mirrored = pair.writes_per_s(seconds)?;
    write_alone("second")?;
    pair.order("start")?;
    let meanwhile = pair.writes_per_s(seconds)?;
    pair.cost("s1", || Ok(()))?;
    let case = "1 GiB differs";
    Ok(vec![
        CostLine::new(case, "s", seconds, None),
        CostLine::new(
            case,
            "time by that of a synced copy",
            seconds / copying,
            1.0 / 0.7,
        ),
        CostLine::new(
            case,
            "time of 16 writers' writes meanwhile by that in sync",
            mirrored / meanwhile,
            1.0 / 0.75,
        ),
    ])
}

/// A module without an application. s1 leads at first.
struct ReturningPair(Cluster);

impl ReturningPair {
    fn new() -> anyhow::Result<ReturningPair> {
        let pair = ReturningPair(Cluster::form(Lab::up(Topology::mirror())?)?);
        for server in ["s1", "s2"] {
            fs::create_dir_all(pair.below(server))?;
        }
        Ok(pair)
    }

    fn start(&self) -> anyhow::Result<()> {
        let package = crate::cluster::package::write_bare(self.0.lab())?
            .display()
            .to_string();
        let skcli = self.0.skcli("s1")?;
        skcli.run(&["module", "install", &package, "-m", MODULE])?;
        skcli.run(&["module", "prim", MODULE, "--server", "s1"])?;
        self.order("second")?;
        self.0.wait_mirrored(DEADLINE).map(drop)
    }

    fn below(&self, server: &str) -> PathBuf {
        let lab = self.0.lab();
        lab.data_below(server)
            .join(replicated_directory(lab).file_name().unwrap_or_default())
    }

    fn order(&self, verb: &str) -> anyhow::Result<()> {
        let wait: &[&str] = if verb == "stop" {
            &["--wait", "20"]
        } else {
            &[]
        };
        self.0
            .skcli("s2")?
            .run(&[&["module", verb, MODULE, "--server", "s2"], wait].concat())
            .map(drop)
    }

    fn on_mount(&self, server: &str, script: &str) -> anyhow::Result<String> {
        let script = format!(
            "set -e; cd {}; {script}",
            replicated_directory(self.0.lab()).display()
        );
        let done = self
            .0
            .lab()
            .exec(server, &["sh", "-c", &script], DEADLINE)?;
        ensure!(done.is_success(), "{script}: {}", done.summary());
        Ok(done.stdout)
    }

    fn writes_per_s(&self, seconds: f64) -> anyhow::Result<f64> {
        let testbed = crate::lab::program("testbed")?;
        let said = self.on_mount(
            "s1",
            &format!(
                "{} __load write --dir . --direct --writers 16 --seconds {seconds}",
                testbed.display()
            ),
        )?;
        Ok(serde_json::from_str::<Measurement>(&said)?.per_s)
    }

    /// Seconds and MiB from `begin` until both copies count.
    fn cost(
        &self,
        primary: &str,
        begin: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<(f64, f64)> {
        let (before, began) = (self.wire_bytes(primary)?, Instant::now());
        begin()?;
        self.0.wait_mirrored(DEADLINE)?;
        let cost = (
            began.elapsed().as_secs_f64(),
            (self.wire_bytes(primary)? - before) / MIB,
        );
        tree::wait_equal(
            &self.below("s1"),
            &self.below("s2"),
            Duration::from_secs(20),
        )?;
        Ok(cost)
    }

    fn wire_bytes(&self, server: &str) -> anyhow::Result<f64> {
        let pid = self
            .0
            .lab()
            .server(server)?
            .init_pid()
            .context("the primary has no power")?;
        let table = fs::read_to_string(format!("/proc/{pid}/net/dev"))?;
        let cards = table
            .lines()
            .filter_map(|line| line.trim().strip_prefix("lan")?.split_once(':'));
        // Received and sent bytes are the first and the ninth column.
        let bytes = cards.flat_map(|(_, columns)| columns.split_whitespace().step_by(8));
        Ok(bytes.map(str::parse::<f64>).sum::<Result<_, _>>()?)
    }

    fn memory_mib(&self) -> f64 {
        let daemons = self
            .0
            .lab()
            .servers()
            .iter()
            .filter_map(|server| server.daemon_pid());
        daemons.map(memory_mib).fold(0.0, f64::max)
    }
}
