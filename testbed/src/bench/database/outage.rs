//! The time from a power cut to the first commit, and the same crash recovery without the mirror.

use super::{DEADLINE, PRELUDE};
use crate::bench::Options;
use crate::bench::cost_line::{CostLine, goal_beside};
use crate::bench::stand::{MeasuredPlace, Stand};
use crate::cluster::Cluster;
use crate::cluster::package::{self, Mode};
use crate::lab::{Lab, Topology};
use crate::wait;
use anyhow::Context as _;
use std::fs;
use std::path::Path;
use std::time::SystemTime;

pub(super) const NAME: &str = "database, power cut with 1 GiB of WAL";
const TIMES_PLAIN_MAX: f64 = 1.3;
/// A million rows of 1,000 bytes.
const FILL: &str = r#"pg psql -qc "CREATE TABLE big AS SELECT repeat('x', 1000) FROM generate_series(1, 1000000)""#;

/// The parts of an outage, in seconds.
struct Outage {
    detection: f64,
    promotion: f64,
    recovery: f64,
}

pub(super) fn measure(options: &Options, mode: Mode) -> anyhow::Result<Vec<CostLine>> {
    let [plain, pass] = baselines(mode)?;
    let lines_of = |name: &str, outage: Outage| {
        let goal = goal_beside(TIMES_PLAIN_MAX.recip(), plain / pass).recip();
        [
            CostLine::new(name, "s until the promotion", outage.detection, None),
            CostLine::new(name, "s from there to the start", outage.promotion, 0.2),
            CostLine::new(
                name,
                "s from there to the first commit",
                outage.recovery,
                None,
            ),
            CostLine::new(
                name,
                "that recovery, times plain",
                outage.recovery / plain,
                goal,
            ),
        ]
    };
    let mut lines = Vec::from(lines_of(
        NAME,
        outage(&crate::lab::program("sknode")?, mode)?,
    ));
    lines.push(CostLine::new(
        NAME,
        "pass-through, times plain",
        pass / plain,
        None,
    ));
    if let Some(earlier) = options.earlier_for_information() {
        let name = format!("{NAME}, earlier release");
        lines.extend(lines_of(&name, outage(earlier, mode)?).map(CostLine::without_goal));
    }
    Ok(lines)
}

/// Starts the database, commits a row, and prints the times before and after.
fn recover(directory: &str) -> String {
    format!(
        r#"began=$(now); start "{directory}" 5432; pg psql -qc "INSERT INTO big VALUES ('first')"; echo "[$began, $(now)]""#
    )
}

/// The seconds of a recovery in the plain directory and in the pass-through. The cache is cold, as after a power cut.
fn baselines(mode: Mode) -> anyhow::Result<[f64; 2]> {
    let mut stand = Stand::new(mode)?;
    stand.add_pass_through()?;
    let run = |place, script: &str| stand.shell("s1", place, &format!("{PRELUDE}{script}"));
    let crash = r#"pg pg_ctl -s -D "$DIR/db" -m immediate stop"#;
    run(
        MeasuredPlace::Plain,
        &format!(r#"start "$DIR/db" 5432; {FILL}; {crash}"#),
    )?;
    let crashed = stand.directory(MeasuredPlace::Plain).join("db");
    run(
        MeasuredPlace::PassThrough,
        &format!(r#"cp -a "{}" "$BELOW""#, crashed.display()),
    )?;
    let seconds = |place| -> anyhow::Result<f64> {
        let script = format!(
            r#"sync -f "$BELOW"; evict "$BELOW"; {}; {crash}"#,
            recover("$DIR/db")
        );
        let [started, committed]: [f64; 2] = serde_json::from_str(&run(place, &script)?)?;
        Ok(committed - started)
    };
    Ok([
        seconds(MeasuredPlace::Plain)?,
        seconds(MeasuredPlace::PassThrough)?,
    ])
}

fn outage(sknode: &Path, mode: Mode) -> anyhow::Result<Outage> {
    let mut cluster = Cluster::form_running(Lab::up(Topology::mirror())?, sknode)?;
    cluster.set_acknowledgement(mode.ack);
    cluster.set_cache(mode.cache);
    let lab = cluster.lab();
    let data = lab.data_path().display().to_string();
    let module = package::write_bare(lab)?;
    let configuration = module.join("conf/userconfig.xml");
    fs::write(
        &configuration,
        fs::read_to_string(&configuration)?.replace("</service>", "<user/></service>"),
    )?;
    fs::create_dir(module.join("bin"))?;
    let start = format!(
        "#!/bin/bash -e{PRELUDE}[ -e \"{data}/app/db\" ] || exit 0\nrm \"{data}/app/db/postmaster.pid\"; {} >\"{data}/times\"\n",
        recover(&format!("{data}/app/db"))
    );
    fs::write(module.join("bin/start_prim"), start)?;
    fs::write(module.join("bin/stop_prim"), "#!/bin/sh\n")?;
    cluster.install_package(&module, "s1")?;
    let fill = format!(r#"{PRELUDE}start "{data}/app/db" 5432; {FILL}"#);
    let filled = lab.exec("s1", &["bash", "-ec", &fill], DEADLINE)?;
    anyhow::ensure!(filled.is_success(), "{fill}: {}", filled.summary());

    let (epoch, times) = (
        cluster.module_state("s1")?.epoch,
        lab.data_below("s2").join("times"),
    );
    let cut = SystemTime::UNIX_EPOCH.elapsed()?.as_secs_f64();
    cluster.lab_mut().power_cut("s1")?;
    let [started, committed]: [f64; 2] = wait::until("the first commit", DEADLINE, || {
        serde_json::from_slice(&fs::read(&times).unwrap_or_default()).map_err(|it| it.to_string())
    })?;
    let promotions = cluster
        .events_of("s2")?
        .into_iter()
        .filter(|it| it.epoch > epoch);
    let promoted = promotions
        .map(|it| it.at_unix_ms)
        .min()
        .context("no event shows the promotion")? as f64
        / 1000.0;
    Ok(Outage {
        detection: promoted - cut,
        promotion: started - promoted,
        recovery: committed - started,
    })
}
