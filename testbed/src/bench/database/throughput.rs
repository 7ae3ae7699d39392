//! pgbench in several places, in turns.

use super::{DEADLINE, PRELUDE};
use crate::bench::Options;
use crate::bench::cost_line::{CostLine, Ratios};
use crate::bench::stand::{MeasuredPlace, Stand};
use crate::cluster::package::Mode;
use crate::lab::MemoryLimit;
use crate::wait;

pub(super) const STREAMING: &str = "database, pgbench with 8 clients";
pub(super) const LITTLE_MEMORY: &str = "database, read-only pgbench, data 0.7 of the memory";
const MEMORY_BYTES: u64 = 512 << 20;
/// 359 MiB of tables and indexes.
const LITTLE_MEMORY_SCALE: u32 = 24;
/// Reads each block of 61 accounts once, in random order.
const WARM_UP: &str = "SELECT sum((SELECT abalance FROM pgbench_accounts WHERE aid = n)) \
    FROM (SELECT n FROM generate_series(1, (SELECT max(aid) FROM pgbench_accounts), 61) AS n ORDER BY random()) AS shuffled";

/// A running PostgreSQL on s1.
#[derive(Clone, Copy)]
struct Database<'a> {
    stand: &'a Stand,
    place: MeasuredPlace,
    port: u16,
}

impl<'a> Database<'a> {
    fn create(
        stand: &'a Stand,
        place: MeasuredPlace,
        port: u16,
        (scale, buffers): (u32, &str),
    ) -> anyhow::Result<Database<'a>> {
        let database = Database { stand, place, port };
        // The pass-through changes no owners, so its database starts below it.
        let origin = match place {
            MeasuredPlace::PassThrough => "$BELOW",
            _ => "$DIR",
        };
        database.run(&format!(
            r#"create "{origin}/{port}"; BUFFERS={buffers} start "$DIR/{port}" {port}; pg pgbench -qi -I dtGvp -s {scale}; pg psql -c checkpoint; sync -f "$BELOW""#
        ))?;
        Ok(database)
    }

    fn run(&self, script: &str) -> anyhow::Result<String> {
        let script = format!("{PRELUDE} export PGPORT={}; {script}", self.port);
        self.stand.shell("s1", self.place, &script)
    }

    fn transactions_per_s(&self, flags: &str) -> anyhow::Result<f64> {
        let load = format!("pg pgbench -n -c 8 -j 2 {flags} | awk '/^tps/ {{ print $3 }}'");
        Ok(self.run(&load)?.trim().parse()?)
    }
}

/// The rates of each database. Many short turns follow the drift of a shared machine better than a few long ones.
fn in_turns(
    options: &Options,
    databases: &[Database<'_>],
    flags: &str,
) -> anyhow::Result<Vec<Vec<f64>>> {
    let flags = format!("{flags} -T {:.0}", options.seconds.max(1.0).ceil());
    let mut series = vec![Vec::new(); databases.len()];
    for _ in 0..2 * options.repeat {
        for (database, rates) in databases.iter().zip(&mut series) {
            rates.push(database.transactions_per_s(&flags)?);
        }
    }
    Ok(series)
}

pub(super) fn beside_streaming(options: &Options, mode: Mode) -> anyhow::Result<Vec<CostLine>> {
    let (mut stand, earlier) = (Stand::new(mode)?, options.earlier_stand(mode)?);
    stand.add_pass_through()?;
    let places = [
        (&stand, MeasuredPlace::Plain),
        (&stand, MeasuredPlace::Plain),
        (&stand, MeasuredPlace::PassThrough),
        (&stand, MeasuredPlace::Mirror),
    ];
    let databases = places
        .into_iter()
        .chain(earlier.iter().map(|it| (it, MeasuredPlace::Mirror)))
        .zip(6001..)
        .map(|((stand, place), port)| Database::create(stand, place, port, (10, "256MB")))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let replica = r#"install -d -o postgres -m 700 "$DIR"; pg pg_basebackup -h 10.77.1.1 -p 6002 -c fast -RD "$DIR"; start "$DIR" 6002"#;
    stand.shell("s2", MeasuredPlace::Plain, &format!("{PRELUDE}{replica}"))?;
    let synchronous = r#"pg psql -qAt -c "ALTER SYSTEM SET synchronous_standby_names = '*'" -c 'SELECT pg_reload_conf()' -c 'SELECT sync_state FROM pg_stat_replication' | grep -x sync"#;
    wait::until("a synchronous replica", DEADLINE, || {
        databases[1]
            .run(synchronous)
            .map_err(|it| format!("{it:#}"))
    })?;
    let series = in_turns(options, &databases, "")?;
    let [plain, streaming, pass, mirror] = [0, 1, 2, 3].map(|it| &series[it]);
    let line =
        |unit, one, other, goal| CostLine::ratios(STREAMING, unit, Ratios::of(one, other), goal);
    let mut lines = vec![
        line("of plain", mirror, plain, None),
        line("pass-through, of plain", pass, plain, None),
        line("synchronous streaming, of plain", streaming, plain, None),
        line("times synchronous streaming", mirror, streaming, Some(1.15)),
    ];
    lines.extend(
        series
            .get(4)
            .map(|it| CostLine::against_earlier(STREAMING, Ratios::of(mirror, it))),
    );
    Ok(lines)
}

/// Each place has a lab of its own, in which the limit covers the database, the daemon and their caches.
pub(super) fn with_little_memory(options: &Options, mode: Mode) -> anyhow::Result<Vec<CostLine>> {
    let mut stands = vec![
        (Stand::new(mode)?, MeasuredPlace::Plain),
        (Stand::new(mode)?, MeasuredPlace::PassThrough),
        (Stand::new(mode)?, MeasuredPlace::Mirror),
    ];
    stands[1].0.add_pass_through()?;
    stands.extend(
        options
            .earlier_stand(mode)?
            .map(|it| (it, MeasuredPlace::Mirror)),
    );
    let databases = stands
        .iter()
        .map(|(stand, place)| Database::create(stand, *place, 5432, (LITTLE_MEMORY_SCALE, "32MB")))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let mut limits = Vec::new();
    // The baseline comes last, because some machines reclaim a cache that stays idle.
    for database in databases.iter().rev() {
        database.run(r#"evict "$DIR" "$BELOW""#)?;
        limits.push(MemoryLimit::set(database.stand.lab(), "s1", MEMORY_BYTES)?);
        database.run(&format!(r#"pg psql -c "SET jit = off" -c "{WARM_UP}""#))?;
    }
    let series = in_turns(options, &databases, "-S")?;
    // The pass-through caches twice, which does not lower this goal.
    Ok(CostLine::beside_baselines(LITTLE_MEMORY, &series, |_| {
        Some(0.9)
    }))
}
