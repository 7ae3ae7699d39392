//! PostgreSQL on the mirror: beside its own synchronous replication, and from a power cut to the first commit.

use super::cost_line::CostLine;
use super::stand::{MeasuredPlace, Stand};
use super::{Options, median};
use crate::cluster::Cluster;
use crate::cluster::package::{self, Cache, Mode};
use crate::lab::{Lab, Topology};
use crate::wait;
use anyhow::{Context as _, ensure};
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

const STREAMING: &str = "database, pgbench with 8 clients";
const OUTAGE: &str = "database, power cut with 1 GiB of WAL";
const DEADLINE: Duration = Duration::from_secs(300);
/// `start DIRECTORY PORT` creates the database if it is missing. No checkpoint shortens its recovery.
const PRELUDE: &str = r#"
    bin=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1)
    export PGHOST=127.0.0.1 PGUSER=postgres
    cd /
    pg() { setpriv --reuid postgres --regid postgres --clear-groups "$bin/$1" "${@:2}"; }
    now() { date +%s.%N; }
    start() {
        if [ ! -e "$1" ]; then
            install -d -o postgres -m 700 "$1"
            pg initdb -A trust "$1"
            echo 'host replication all samenet trust' >>"$1/pg_hba.conf"
        fi
        pg pg_ctl -t 280 -D "$1" -l "$1/log" start \
            -o "-k '' -h '*' -p $2 -c shared_buffers=256MB -c max_wal_size=8GB -c checkpoint_timeout=1h -c autovacuum=off"
    } >/dev/null </dev/null 2>&1
"#;
/// A million rows of 1,000 bytes.
const FILL: &str = r#"pg psql -qc "CREATE TABLE big AS SELECT repeat('x', 1000) FROM generate_series(1, 1000000)""#;
const COMMIT: &str = r#"pg psql -qc "INSERT INTO big VALUES ('first')""#;

pub(super) fn measure(
    options: &Options,
    is_wanted: impl Fn(&str) -> bool,
) -> anyhow::Result<Vec<CostLine>> {
    let (mode, mut lines) = (
        Mode::new(options.ack, options.cache.unwrap_or(Cache::Writebehind)),
        Vec::new(),
    );
    if is_wanted(STREAMING) {
        lines.extend(beside_streaming(options, mode)?);
    }
    if is_wanted(OUTAGE) {
        lines.extend(outage(OUTAGE, &crate::lab::program("sknode")?, mode)?);
        if let Some(earlier) = &options.earlier {
            lines.extend(
                outage(&format!("{OUTAGE}, earlier release"), earlier, mode)?
                    .map(CostLine::without_goal),
            );
        }
    }
    Ok(lines)
}

fn beside_streaming(options: &Options, mode: Mode) -> anyhow::Result<[CostLine; 2]> {
    let stand = Stand::new(mode)?;
    let on =
        |server, place, script: &str| stand.shell(server, place, &format!("{PRELUDE}{script}"));
    let databases = [
        (MeasuredPlace::Plain, 6001),
        (MeasuredPlace::Plain, 6002),
        (MeasuredPlace::Mirror, 6003),
    ];
    for (place, port) in databases {
        on(
            "s1",
            place,
            &format!(
                r#"start "$DIR/{port}" {port}; pg pgbench -p {port} -qi -s 10; pg psql -p {port} -c checkpoint"#
            ),
        )?;
    }
    on(
        "s2",
        MeasuredPlace::Plain,
        r#"install -d -o postgres -m 700 "$DIR"; pg pg_basebackup -h 10.77.1.1 -p 6002 -c fast -RD "$DIR"; start "$DIR" 6004"#,
    )?;
    let synchronous = r#"pg psql -p 6002 -qAt -c "ALTER SYSTEM SET synchronous_standby_names = '*'" -c 'SELECT pg_reload_conf()' -c 'SELECT sync_state FROM pg_stat_replication' | grep -x sync"#;
    wait::until("a synchronous replica", DEADLINE, || {
        on("s1", MeasuredPlace::Plain, synchronous).map_err(|it| format!("{it:#}"))
    })?;
    let mut series: [Vec<f64>; 3] = Default::default();
    for _ in 0..options.repeat {
        for ((place, port), rates) in databases.iter().zip(&mut series) {
            let load = format!(
                "pg pgbench -p {port} -n -c 8 -j 2 -T {:.0} | awk '/^tps/ {{ print $3 }}'",
                (2.0 * options.seconds).ceil()
            );
            rates.push(on("s1", *place, &load)?.trim().parse()?);
        }
    }
    let [plain, streaming, mirror] = series.map(median);
    Ok([
        CostLine::share(STREAMING, "of plain", mirror / plain, None),
        CostLine::share(
            STREAMING,
            "times synchronous streaming",
            mirror / streaming,
            1.15,
        ),
    ])
}

/// The baseline recovers with a warm cache.
fn outage(name: &str, sknode: &Path, mode: Mode) -> anyhow::Result<[CostLine; 4]> {
    let mut cluster = Cluster::form_running(Lab::up(Topology::mirror())?, sknode)?;
    cluster.set_acknowledgement(mode.ack);
    cluster.set_cache(mode.cache);
    let (lab, data) = (
        cluster.lab(),
        cluster.lab().data_path().display().to_string(),
    );
    let on_primary = |script: &str| {
        let done = lab.exec(
            "s1",
            &["bash", "-ec", &format!("{PRELUDE}{script}")],
            DEADLINE,
        )?;
        ensure!(done.is_success(), "{script}: {}", done.summary());
        Ok(done.stdout)
    };
    let recover = |directory: &str| {
        format!(r#"began=$(now); start "{directory}" 5432; {COMMIT}; echo "[$began, $(now)]""#)
    };
    let crash = format!(r#"pg pg_ctl -s -D "{data}/plain" -m immediate stop"#);
    let plain = on_primary(&format!(
        r#"start "{data}/plain" 5432; {FILL}; {crash}; {}; {crash}; rm -r "{data}/plain""#,
        recover(&format!("{data}/plain"))
    ))?;
    let plain: [f64; 2] = serde_json::from_str(&plain)?;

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
    on_primary(&format!(r#"start "{data}/app/db" 5432; {FILL}"#))?;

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
    Ok([
        CostLine::new(name, "s until the promotion", promoted - cut, None),
        CostLine::new(name, "s from there to the start", started - promoted, 0.2),
        CostLine::new(
            name,
            "s from there to the first commit",
            committed - started,
            None,
        ),
        CostLine::new(
            name,
            "that recovery, times plain",
            (committed - started) / (plain[1] - plain[0]),
            1.3,
        ),
    ])
}
