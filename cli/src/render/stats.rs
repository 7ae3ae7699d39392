//! The newest point of each graph of a module.

use super::table::table;
use super::time::{bytes, moment};
use api::console::v1::{Graphs, ServerGraph};
use serde_json::{Value, json};

const HEADER: [&str; 5] = ["SERVER", "ROUND TRIP", "FREE", "FULL ON", "CONNECTIONS"];

pub(crate) fn text(module: &str, graphs: &Graphs) -> String {
    let mut text = format!("{module}, over {} s\n", graphs.step_s);
    if let Some(point) = graphs.replication.last() {
        text += &format!(
            "replicated: {}/s, {:.1} operations/s\nwait for the secondary: writes {}, syncs {}\n",
            bytes(point.bytes_per_s as u64),
            point.operations_per_s,
            milliseconds(point.write_wait_ms),
            milliseconds(point.sync_wait_ms),
        );
    } else if graphs.mode == "mirror" {
        text += "replicated: not measured, because no reachable server has been primary for a full interval\n";
    }
    text += &table(&HEADER, graphs.servers.iter().map(row).collect());
    for silent in graphs.servers.iter().filter(|each| !each.answers) {
        text += &format!("{} reports no metrics\n", silent.server);
    }
    text
}

fn row(server: &ServerGraph) -> Vec<String> {
    let point = server.points.last().copied().unwrap_or_default();
    let day = |unix_ms: u64| moment(unix_ms).chars().take(10).collect::<String>();
    vec![
        server.server.clone(),
        milliseconds(point.round_trip_ms),
        or_dash(point.free_bytes.map(|free| bytes(free as u64))),
        or_dash(server.full_at_unix_ms.map(day)),
        or_dash(point.connections.map(|count| format!("{count:.0}"))),
    ]
}

fn milliseconds(ms: Option<f64>) -> String {
    or_dash(ms.map(|ms| format!("{ms:.2} ms")))
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}

pub(crate) fn json(module: &str, graphs: &Graphs) -> Value {
    let server = |server: &ServerGraph| {
        json!({
            "server": server.server,
            "answers": server.answers,
            "figures": server.points.last(),
            "full_at_unix_ms": server.full_at_unix_ms,
        })
    };
    json!({
        "module": module,
        "replication": graphs.replication.last(),
        "servers": graphs.servers.iter().map(server).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::console::v1::{ReplicationPoint, ServerPoint};

    #[test]
    fn what_is_not_measured_is_no_zero() {
        let own = ServerGraph {
            server: "s1".to_owned(),
            answers: true,
            points: vec![ServerPoint {
                round_trip_ms: Some(0.25),
                free_bytes: Some(2048.0),
                ..ServerPoint::default()
            }],
            full_at_unix_ms: Some(86_400_000),
        };
        let silent = ServerGraph {
            server: "s2".to_owned(),
            ..ServerGraph::default()
        };
        let graphs = Graphs {
            step_s: 10,
            replication: vec![ReplicationPoint {
                bytes_per_s: 1536.0,
                operations_per_s: 3.0,
                write_wait_ms: Some(0.5),
                ..ReplicationPoint::default()
            }],
            servers: vec![own, silent],
            ..Graphs::default()
        };
        assert_eq!(
            text("db", &graphs),
            "db, over 10 s\n\
             replicated: 1.5 KiB/s, 3.0 operations/s\n\
             wait for the secondary: writes 0.50 ms, syncs -\n\
             SERVER  ROUND TRIP  FREE     FULL ON     CONNECTIONS\n\
             s1      0.25 ms     2.0 KiB  1970-01-02  -\n\
             s2      -           -        -           -\n\
             s2 reports no metrics\n"
        );
        let json = json("db", &graphs);
        assert_eq!(json["replication"]["bytes_per_s"], 1536.0);
        assert!(json["servers"][1]["figures"].is_null());
    }
}
