//! The figures of each module over the last hour, day and week.
//!
//! Each server measures for itself (`sampler`), and adds the result to a file of fixed size (`rings`). It also keeps copies of the files of
//! the module's other servers (`copies`), so that the past stays when one of them dies. `series` makes graphs of them. Nothing here is
//! synced, and nothing else waits for it.

pub(super) mod copies;
mod rings;
mod sample;
pub(super) mod sampler;
mod series;
#[cfg(test)]
mod tests;

use api::console::v1::{Graphs, GraphsRequest, ServerGraph};
use consensus::state::{Outline, ServerId};
use futures_util::future::join_all;

use crate::daemon::Daemon;
use crate::member::{Member, unix_ms};
use crate::services::rpc::disk_threads::FIGURES;
use crate::services::rpc::lookup::{require_member, require_outline};
use crate::services::rpc::refusal::Refusal;
use rings::{DAY, HOUR, RingFile, WEEK};

const WHAT: &str = "there are no metrics to show";
/// The present reaches this far back, so that it has a finished step of each server.
const PRESENT_S: u64 = 3 * HOUR.step_s;

pub(super) async fn read(daemon: &Daemon, request: &GraphsRequest) -> Result<Graphs, Refusal> {
    let (ring, span_s) = match request.span.as_str() {
        "now" => (HOUR, PRESENT_S),
        "hour" => (HOUR, HOUR.span_s()),
        "day" => (DAY, DAY.span_s()),
        "week" => (WEEK, WEEK.span_s()),
        _ => {
            let why = "the span must be now, hour, day or week";
            return Err(Refusal::invalid(WHAT, why).next("repeat the request with one of these"));
        }
    };
    let member = require_member(daemon, WHAT)?;
    if daemon.is_witness() {
        let refusal = Refusal::not_now(WHAT, "a witness keeps none");
        return Err(refusal.next("ask on a server of the module"));
    }
    let (state, record) = require_outline(&member, WHAT, &request.module).await?;
    let sources = record
        .hosts()
        .map(|server| copies::newest(&member, &record, server));
    let sources = join_all(sources).await;

    let now_s = unix_ms() / 1000;
    let from_s = now_s.saturating_sub(span_s);
    let mut servers = Vec::new();
    let mut all = Vec::new();
    for (server, (answers, records)) in record.hosts().zip(sources) {
        let shown = ring.select(&records, from_s, now_s);
        let trend = DAY.select(&records, now_s.saturating_sub(DAY.span_s()), now_s);
        servers.push(ServerGraph {
            server: state.name_of(server),
            answers,
            points: shown.iter().map(series::server_point).collect(),
            full_at_unix_ms: series::full_at_unix_ms(&trend),
        });
        all.extend(shown);
    }
    let mode = match state.farms.records.get(&record.name) {
        Some(farm) if farm.is_light => "light",
        Some(_) => "farm",
        None => "mirror",
    };
    Ok(Graphs {
        mode: mode.to_owned(),
        from_unix_ms: from_s * 1000,
        until_unix_ms: now_s * 1000,
        step_s: ring.step_s,
        replication: series::replication(&all, now_s),
        servers,
    })
}

/// Where this server keeps what `server` has measured. The file goes with the module's directory.
fn file_of(member: &Member, record: &Outline, server: ServerId) -> RingFile {
    let directory = member.paths.module(&record.name).join("figures");
    RingFile {
        path: directory.join(server.0.to_string()),
        installation: record.installation,
    }
}

/// All records that this server has of `server`.
async fn stored(
    member: &Member,
    record: &Outline,
    server: ServerId,
) -> Result<Vec<rings::Record>, Refusal> {
    let file = file_of(member, record, server);
    FIGURES.run(WHAT, move || file.read()).await
}
