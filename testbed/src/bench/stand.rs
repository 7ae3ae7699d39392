//! Where benches are measured: a mirrored cluster, a pass-through and a plain directory on one disk, in one server.

use super::load::Measurement;
use crate::cluster::Cluster;
use crate::cluster::package::{Cache, Mode};
use crate::lab::disk_faults::DiskFaults;
use crate::lab::{Lab, SlowLink, Topology};
use crate::oracle::tree;
use crate::wait;
use anyhow::{Context as _, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

/// One measurement ends within this time.
const LOAD_DEADLINE: Duration = Duration::from_secs(180);
const READY_DEADLINE: Duration = Duration::from_secs(20);
/// The ping that measures a delay takes so long.
const DELAY_PING_SECONDS: &str = "0.3";
/// Clock ticks of the kernel's CPU accounting.
const TICKS_PER_S: f64 = 100.0;

/// A place that is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MeasuredPlace {
    Plain,
    PassThrough,
    Mirror,
    Gluster,
}

impl MeasuredPlace {
    pub(super) const BASELINES: [MeasuredPlace; 3] = [
        MeasuredPlace::Plain,
        MeasuredPlace::PassThrough,
        MeasuredPlace::Gluster,
    ];
}

/// A message that goes to the other server and is answered, over bare TCP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trip {
    /// 4 KiB there and 4 KiB back.
    Small,
    /// 128 KiB there, and the size of an acknowledgement back.
    Large,
}

impl Trip {
    fn address(self) -> &'static str {
        match self {
            Trip::Small => "10.77.1.2:7777",
            Trip::Large => "10.77.1.2:7778",
        }
    }

    fn sizes(self) -> &'static [&'static str] {
        match self {
            Trip::Small => &["--size", "4096"],
            Trip::Large => &["--size", "131072", "--answer", "64"],
        }
    }
}

pub(super) struct Stand {
    // Children before the lab: they end first.
    children: Vec<Child>,
    cluster: Cluster,
    testbed: String,
}

impl Stand {
    /// A mirror whose primary is s1, without baselines.
    pub(super) fn new(mode: Mode) -> anyhow::Result<Stand> {
        Stand::in_lab(Lab::up(Topology::mirror())?, mode)
    }

    /// As `new`, with the secondary behind a link that `delay` makes slow.
    pub(super) fn behind_slow_link(mode: Mode) -> anyhow::Result<(Stand, SlowLink)> {
        let lab = Lab::up(Topology::mirror())?;
        let link = SlowLink::insert(&lab, "s2")?;
        Ok((Stand::in_lab(lab, mode)?, link))
    }

    /// As `new`, with this `sknode`.
    pub(super) fn running(sknode: &Path, mode: Mode) -> anyhow::Result<Stand> {
        Stand::on(
            Cluster::form_running(Lab::up(Topology::mirror())?, sknode)?,
            mode,
        )
    }

    /// As `running`, with daemons whose syncs can be made slow.
    pub(super) fn with_sync_filter(
        sknode: &Path,
        mode: Mode,
    ) -> anyhow::Result<(Stand, DiskFaults)> {
        let lab = Lab::up(Topology::mirror())?;
        fs::create_dir_all(lab.data_below("s1").join("plain"))?;
        let (faults, cluster) = DiskFaults::for_syncs_of(|_| Cluster::form_running(lab, sknode))?;
        Ok((Stand::on(cluster, mode)?, faults))
    }

    fn in_lab(lab: Lab, mode: Mode) -> anyhow::Result<Stand> {
        Stand::on(Cluster::form(lab)?, mode)
    }

    fn on(mut cluster: Cluster, mode: Mode) -> anyhow::Result<Stand> {
        cluster.set_acknowledgement(mode.ack);
        cluster.set_cache(mode.cache);
        cluster.install_bare("s1")?;
        fs::create_dir_all(cluster.lab().data_below("s1").join("plain"))?;
        let mut stand = Stand {
            children: Vec::new(),
            cluster,
            testbed: crate::lab::program("testbed")?.display().to_string(),
        };
        for trip in [Trip::Small, Trip::Large] {
            let server = ["__load", "ping-server", "--listen", trip.address()];
            stand.start("s2", &[&server, trip.sizes()].concat())?;
        }
        Ok(stand)
    }

    /// Makes the places that the mirror is compared with.
    pub(super) fn add_baselines(&mut self) -> anyhow::Result<()> {
        self.add_pass_through()?;
        if super::gluster::is_installed() {
            super::gluster::mount(self.cluster.lab())?;
        }
        Ok(())
    }

    /// The same without GlusterFS.
    pub(super) fn add_pass_through(&mut self) -> anyhow::Result<()> {
        let data = self.cluster.lab().data_below("s1");
        for name in ["below", "pass"] {
            fs::create_dir_all(data.join(name))?;
        }
        let data = self.cluster.lab().data_path();
        let [below, pass] = ["below", "pass"].map(|name| data.join(name).display().to_string());
        self.start(
            "s1",
            &["__pass-through", "--source", &below, "--mount", &pass],
        )?;
        self.wait_mounted(&pass)
    }

    pub(super) fn lab(&self) -> &Lab {
        self.cluster.lab()
    }

    pub(super) fn cache(&self) -> Cache {
        self.cluster.cache()
    }

    /// Makes a round trip so much longer. Returns the microseconds that one takes now.
    pub(super) fn delay(&self, link: &SlowLink, added: Duration) -> anyhow::Result<f64> {
        link.set_round_trip(added);
        let round_trip_us = self.ping(Trip::Small, DELAY_PING_SECONDS)?.p50_us;
        ensure!(
            round_trip_us >= added.as_secs_f64() * 1e6,
            "the link is not delayed by {added:?}: a round trip takes {round_trip_us:.0} us"
        );
        Ok(round_trip_us)
    }

    /// Starts the daemon of the secondary again, with syncs that can be made slow.
    pub(super) fn filter_syncs(&mut self) -> anyhow::Result<DiskFaults> {
        self.cluster.lab_mut().kill_daemon("s2")?;
        let faults = DiskFaults::start_daemon_for_syncs(self.cluster.lab_mut(), "s2")?;
        self.cluster.wait_mirrored(READY_DEADLINE)?;
        wait::until("both copies in sync", READY_DEADLINE, || {
            self.mirrored_epoch(MeasuredPlace::Mirror)
                .map_err(|e| format!("{e:#}"))
        })?;
        Ok(faults)
    }

    /// Compares the copies of both servers.
    pub(super) fn verify_equal(&self) -> anyhow::Result<()> {
        let mirror = self.directory(MeasuredPlace::Mirror);
        let name = mirror.file_name().unwrap_or_default();
        let lab = self.cluster.lab();
        let [first, second] = ["s1", "s2"].map(|server| lab.data_below(server).join(name));
        tree::wait_equal(&first, &second, READY_DEADLINE).map(drop)
    }

    fn start(&mut self, place: &str, arguments: &[&str]) -> anyhow::Result<()> {
        let mut command = vec![self.testbed.as_str()];
        command.extend(arguments);
        let child = self
            .cluster
            .lab()
            .command(place, &command)?
            .stdin(Stdio::null())
            .spawn()?;
        self.children.push(child);
        Ok(())
    }

    fn wait_mounted(&self, path: &str) -> anyhow::Result<()> {
        let init = self
            .cluster
            .lab()
            .server("s1")?
            .init_pid()
            .context("s1 has no power")?;
        wait::until("the pass-through", READY_DEADLINE, || {
            let mounts =
                fs::read_to_string(format!("/proc/{init}/mounts")).map_err(|e| e.to_string())?;
            let is_mounted = mounts
                .lines()
                .any(|l| l.split(' ').nth(1) == Some(path) && l.contains("fuse"));
            if is_mounted { Ok(()) } else { Err(mounts) }
        })?;
        Ok(())
    }

    pub(super) fn directory(&self, target: MeasuredPlace) -> PathBuf {
        let data = self.cluster.lab().data_path();
        match target {
            MeasuredPlace::Plain => data.join("plain"),
            MeasuredPlace::Gluster => data.join("gluster"),
            MeasuredPlace::PassThrough => data.join("pass"),
            MeasuredPlace::Mirror => {
                crate::cluster::package::replicated_directory(self.cluster.lab())
            }
        }
    }

    /// Runs one load on one target.
    pub(super) fn load(
        &self,
        target: MeasuredPlace,
        arguments: &[&str],
    ) -> anyhow::Result<Measurement> {
        let directory = self.directory(target).display().to_string();
        let mut command = vec![self.testbed.as_str(), "__load"];
        command.extend(arguments);
        command.extend(["--dir", directory.as_str()]);
        self.while_mirrored(target, || self.measure(&command))
    }

    /// Runs a script of bash, and returns its output. `DIR` is the target, `BELOW` the directory below its mount, and `STANDBY` the other copy.
    pub(super) fn shell(
        &self,
        server: &str,
        target: MeasuredPlace,
        script: &str,
    ) -> anyhow::Result<String> {
        let (lab, directory) = (self.cluster.lab(), self.directory(target));
        let [below, standby] = match target {
            MeasuredPlace::Mirror => ["s1", "s2"].map(|it| lab.data_below(it).join("app")),
            MeasuredPlace::PassThrough => ["s1"; 2].map(|it| lab.data_below(it).join("below")),
            MeasuredPlace::Plain | MeasuredPlace::Gluster => [directory.clone(), directory.clone()],
        };
        let [dir, below, standby] = [("DIR", directory), ("BELOW", below), ("STANDBY", standby)]
            .map(|it| format!("{}={}", it.0, it.1.display()));
        self.while_mirrored(target, || {
            let done = lab.exec(
                server,
                &[
                    "env", &dir, &below, &standby, "bash", "-eo", "pipefail", "-c", script,
                ],
                LOAD_DEADLINE,
            )?;
            ensure!(done.is_success(), "{script}: {}", done.summary());
            Ok(done.stdout)
        })
    }

    fn while_mirrored<T>(
        &self,
        target: MeasuredPlace,
        measure: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let before = self.mirrored_epoch(target)?;
        let measured = measure().with_context(|| format!("{target:?}"))?;
        let after = self.mirrored_epoch(target)?;
        ensure!(
            before == after,
            "the copies were not in sync all the time (epoch {before:?} became {after:?}), so the figure does not count"
        );
        Ok(measured)
    }

    /// The epoch of a mirror whose copies are both in sync. A primary alone is faster, and the benches measure a mirrored one.
    fn mirrored_epoch(&self, target: MeasuredPlace) -> anyhow::Result<Option<u64>> {
        if target != MeasuredPlace::Mirror {
            return Ok(None);
        }
        let state = self.cluster.module_state("s1")?;
        ensure!(
            state.in_sync.len() == 2,
            "the module is not mirrored: only {} is in sync",
            state.in_sync.join(", ")
        );
        Ok(Some(state.epoch))
    }

    /// The round trip between the two servers.
    pub(super) fn ping(&self, trip: Trip, seconds: &str) -> anyhow::Result<Measurement> {
        let mut command = vec![self.testbed.as_str(), "__load", "ping"];
        command.extend(["--to", trip.address(), "--seconds", seconds]);
        command.extend(trip.sizes());
        Ok(wait::until("the ping", READY_DEADLINE, || {
            self.measure(&command).map_err(|e| format!("{e:#}"))
        })?)
    }

    fn measure(&self, command: &[&str]) -> anyhow::Result<Measurement> {
        let done = self.cluster.lab().exec("s1", command, LOAD_DEADLINE)?;
        ensure!(
            done.is_success(),
            "{}: {}",
            command.join(" "),
            done.summary()
        );
        serde_json::from_str(done.stdout.trim()).with_context(|| format!("it said {}", done.stdout))
    }

    /// Runs `command` on the primary and counts its FUSE requests. It must read no file of the mirror.
    pub(super) fn count_requests(&self, command: &[&str]) -> anyhow::Result<u64> {
        let lab = self.cluster.lab();
        let daemon = lab.server("s1")?.daemon_pid().context("no daemon")?;
        let before = fuse_reads(daemon)?;
        let done = lab.exec("s1", command, LOAD_DEADLINE)?;
        ensure!(done.is_success(), "{}", done.summary());
        let requests = fuse_reads(daemon)? - before;
        ensure!(requests > 0, "no request was counted");
        Ok(requests)
    }

    /// CPU seconds of both mirror daemons since their start.
    pub(super) fn daemon_cpu_s(&self) -> f64 {
        self.daemons().map(|(_, pid)| cpu_s(pid)).sum()
    }

    /// Resident memory of each daemon, in MiB.
    pub(super) fn daemon_memory_mib(&self) -> Vec<(String, f64)> {
        let all = self.cluster.lab().servers().iter();
        all.filter_map(|server| Some((server.name().to_owned(), memory_mib(server.daemon_pid()?))))
            .collect()
    }

    fn daemons(&self) -> impl Iterator<Item = (String, u32)> {
        let names = self.cluster.server_names();
        names.into_iter().filter_map(|name| {
            let pid = self.cluster.lab().server(&name).ok()?.daemon_pid()?;
            Some((name, pid))
        })
    }
}

impl Drop for Stand {
    fn drop(&mut self) {
        for child in &mut self.children {
            // This ends only the process that entered the server. The one that it started dies with the lab.
            let _ended_already = child.kill();
            let _ended_already = child.wait();
        }
    }
}

/// The read calls of the FUSE threads of a process. Each request takes one.
fn fuse_reads(pid: u32) -> anyhow::Result<u64> {
    let mut reads = 0;
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let thread = thread?.path();
        if fs::read_to_string(thread.join("comm")).is_ok_and(|name| name.starts_with("fuser")) {
            let io = fs::read_to_string(thread.join("io"))?;
            let count = io.lines().find_map(|line| line.strip_prefix("syscr: "));
            reads += count.context("no count of reads")?.parse::<u64>()?;
        }
    }
    Ok(reads)
}

/// Resident memory of a process.
pub(super) fn memory_mib(pid: u32) -> f64 {
    crate::oracle::leaks::resident_kib(pid) as f64 / 1024.0
}

/// User and system time of a process, in seconds.
pub(super) fn cpu_s(pid: u32) -> f64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The name may contain anything, so the fields are counted from its closing bracket.
    let fields: Vec<&str> = stat
        .rsplit_once(')')
        .map(|(_, rest)| rest.split_whitespace().collect())
        .unwrap_or_default();
    let ticks = |index: usize| {
        fields
            .get(index)
            .and_then(|f| f.parse::<f64>().ok())
            .unwrap_or(0.0)
    };
    (ticks(11) + ticks(12)) / TICKS_PER_S
}
