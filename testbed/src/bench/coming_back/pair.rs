//! Two servers of which one leaves and comes back, and the meters on them.

use crate::bench::load::Measurement;
use crate::cluster::package::replicated_directory;
use crate::cluster::{Cluster, MODULE};
use crate::lab::{Lab, Topology};
use crate::oracle::{leaks, tree};
use crate::wait;
use anyhow::{Context as _, ensure};
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub(super) const DEADLINE: Duration = Duration::from_secs(3600);
/// The longest load that there is.
const LOAD_SECONDS_MAX: f64 = 600.0;
const MIB: f64 = (1 << 20) as f64;

/// A module without an application. s1 leads at first.
pub(super) struct ReturningPair(pub(super) Cluster);

impl ReturningPair {
    pub(super) fn new() -> anyhow::Result<ReturningPair> {
        ReturningPair::running(&crate::lab::program("sknode")?)
    }

    pub(super) fn running(sknode: &std::path::Path) -> anyhow::Result<ReturningPair> {
        let pair = ReturningPair(Cluster::form_running(Lab::up(Topology::mirror())?, sknode)?);
        for server in ["s1", "s2"] {
            fs::create_dir_all(pair.below(server))?;
        }
        Ok(pair)
    }

    pub(super) fn start(&self) -> anyhow::Result<()> {
        self.start_with("")?;
        self.wait_in_sync("s1")?;
        self.0.wait_mirrored(DEADLINE).map(drop)
    }

    /// Starts the module with these attributes of `<rfs>`, and does not wait.
    pub(super) fn start_with(&self, attributes: &str) -> anyhow::Result<()> {
        let package = crate::cluster::package::write_bare(self.0.lab())?;
        let file = package.join("conf/userconfig.xml");
        fs::write(
            &file,
            fs::read_to_string(&file)?.replace("<rfs ", &format!("<rfs {attributes} ")),
        )?;
        let package = package.display().to_string();
        let skcli = self.0.skcli("s1")?;
        skcli.run(&["module", "install", &package, "-m", MODULE])?;
        skcli.run(&["module", "prim", MODULE, "--server", "s1"])?;
        self.order("second")
    }

    pub(super) fn below(&self, server: &str) -> PathBuf {
        let lab = self.0.lab();
        lab.data_below(server)
            .join(replicated_directory(lab).file_name().unwrap_or_default())
    }

    pub(super) fn order(&self, verb: &str) -> anyhow::Result<()> {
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

    pub(super) fn on_mount(&self, server: &str, script: &str) -> anyhow::Result<String> {
        let script = format!(
            "set -e; cd {}; {script}",
            replicated_directory(self.0.lab()).display()
        );
        self.0.lab().shell_within(server, &script, DEADLINE)
    }

    pub(super) fn writes_per_s(&self, seconds: f64) -> anyhow::Result<f64> {
        let said = self.on_mount("s1", &writers(seconds)?)?;
        Ok(serde_json::from_str::<Measurement>(&said)?.per_s)
    }

    /// Seconds from the start of s2 until both copies count, while the writers never pause.
    pub(super) fn seconds_under_load(&self) -> anyhow::Result<f64> {
        let load = writers(LOAD_SECONDS_MAX)?;
        let pid = self.on_mount("s1", &format!("{load} >/dev/null 2>&1 & echo $!"))?;
        let began = Instant::now();
        self.order("start")?;
        self.wait_in_sync("s1")?;
        let seconds = began.elapsed().as_secs_f64();
        self.on_mount("s1", &format!("kill {pid}"))
            .context("the writers ended before the reintegration did")?;
        self.verify_equal()?;
        Ok(seconds)
    }

    /// Seconds and MiB from `begin` until both copies count.
    pub(super) fn cost(
        &self,
        primary: &str,
        begin: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<(f64, f64)> {
        let (before, began) = (self.wire_bytes(primary)?, Instant::now());
        begin()?;
        self.wait_in_sync(primary)?;
        let cost = (
            began.elapsed().as_secs_f64(),
            (self.wire_bytes(primary)? - before) / MIB,
        );
        self.verify_equal()?;
        Ok(cost)
    }

    /// Asks for the state only after a new event, because each such question makes the servers shake hands over the measured wire.
    pub(super) fn wait_in_sync(&self, primary: &str) -> anyhow::Result<()> {
        let mut seen = None;
        let mut look = || {
            let newest = self.0.events_of(primary)?.last().map(|event| event.id);
            ensure!(newest != seen, "nothing has happened");
            let in_sync = self.0.module_state(primary)?.in_sync;
            seen = newest;
            ensure!(in_sync.len() == 2, "only {in_sync:?} is in sync");
            Ok(())
        };
        Ok(wait::until("both copies in sync", DEADLINE, || {
            look().map_err(|error| format!("{error:#}"))
        })?)
    }

    pub(super) fn verify_equal(&self) -> anyhow::Result<()> {
        self.0.wait_mirrored(DEADLINE)?;
        let [first, second] = ["s1", "s2"].map(|server| self.below(server));
        tree::wait_equal(&first, &second, Duration::from_secs(20)).map(drop)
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

    /// The peak of the largest daemon since the last call.
    pub(super) fn take_peak_mib(&self) -> anyhow::Result<f64> {
        let mut peak = 0;
        for server in self.0.lab().servers() {
            let daemon = server.daemon_pid().context("a daemon has ended")?;
            peak = peak.max(leaks::take_peak_kib(daemon)?);
        }
        Ok(peak as f64 / 1024.0)
    }
}

/// The command of 16 writers.
fn writers(seconds: f64) -> anyhow::Result<String> {
    Ok(format!(
        "{} __load write --dir . --direct --writers 16 --seconds {seconds}",
        crate::lab::program("testbed")?.display()
    ))
}
