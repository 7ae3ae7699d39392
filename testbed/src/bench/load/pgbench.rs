//! pgbench against a new PostgreSQL whose files lie in the directory.

use super::{FileOptions, Measurement};
use anyhow::{Context as _, ensure};
use std::process::Command;

const SCRIPT: &str = r#"
    bin=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1) data=$1/pgbench
    pg() { program=$1; shift; setpriv --reuid postgres --regid postgres --clear-groups "$bin/$program" "$@"; }
    export PGHOST=127.0.0.1 PGUSER=postgres
    cd /
    is_new=false
    [ -e "$data" ] || { is_new=true; install -d -o postgres -m 700 "$data"; pg initdb -N -A trust "$data"; }
    pg pg_ctl -D "$data" -l "$data/log" -o "-k ''" start
    trap 'pg pg_ctl -D "$data" stop' EXIT
    if $is_new; then pg pgbench -i -q -s "$2"; pg psql -c checkpoint; fi
    pg pgbench -c "$2" -j 2 -T "$3"
"#;

pub(super) fn run(options: &FileOptions) -> anyhow::Result<Measurement> {
    let seconds = options.duration().as_secs().max(1);
    let output = Command::new("sh")
        .args(["-ec", SCRIPT, "sh"])
        .arg(&options.dir)
        .args([options.writers.to_string(), seconds.to_string()])
        .output()?;
    ensure!(
        output.status.success(),
        "pgbench: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let said = String::from_utf8_lossy(&output.stdout);
    let tps = said
        .lines()
        .find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
    Ok(Measurement {
        per_s: tps.with_context(|| format!("pgbench said no tps: {said}"))?,
        ..Measurement::default()
    })
}
