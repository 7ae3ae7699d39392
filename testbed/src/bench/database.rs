//! PostgreSQL on the mirror: beside its own synchronous replication, with little memory, and from a power cut to the first commit.

mod outage;
mod throughput;

use super::Options;
use super::cost_line::CostLine;
use crate::cluster::package::{Cache, Mode};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(300);
/// `start DIRECTORY PORT` creates the database if it is missing. No checkpoint shortens its recovery. `evict` frees the cache of large files.
const PRELUDE: &str = r#"
    bin=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1)
    export PGHOST=127.0.0.1 PGUSER=postgres
    cd /
    pg() { setpriv --reuid postgres --regid postgres --clear-groups "$bin/$1" "${@:2}"; }
    now() { date +%s.%N; }
    evict() { find "$@" -type f -size +1M -exec dd if={} iflag=nocache count=0 status=none \; ; }
    create() {
        install -d -o postgres -m 700 "$1"
        pg initdb -N -A trust "$1"
        echo 'host replication all samenet trust' >>"$1/pg_hba.conf"
    } >/dev/null
    start() {
        [ -e "$1" ] || create "$1"
        pg pg_ctl -t 280 -D "$1" -l "$1/log" start \
            -o "-k '' -h '*' -p $2 -c shared_buffers=${BUFFERS:-256MB} -c max_wal_size=8GB -c checkpoint_timeout=1h -c autovacuum=off"
    } >/dev/null </dev/null 2>&1
"#;

pub(super) fn measure(
    options: &Options,
    is_wanted: impl Fn(&str) -> bool,
) -> anyhow::Result<Vec<CostLine>> {
    let (mode, mut lines) = (
        Mode::new(options.ack, options.cache.unwrap_or(Cache::Writebehind)),
        Vec::new(),
    );
    if is_wanted(throughput::STREAMING) {
        lines.extend(throughput::beside_streaming(options, mode)?);
    }
    if is_wanted(throughput::LITTLE_MEMORY) {
        lines.extend(throughput::with_little_memory(options, mode)?);
    }
    if is_wanted(outage::NAME) {
        lines.extend(outage::measure(options, mode)?);
    }
    Ok(lines)
}
