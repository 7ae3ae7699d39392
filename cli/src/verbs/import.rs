//! `skcli cluster import`: tells how the cluster of a `cluster.xml` is made, and makes it where that is the first step.
//!
//! **Invariant:** only the first server of the file ever makes the cluster, because two servers that both did so could not join each
//! other.

use crate::args::import::Import;
use crate::author::author;
use crate::connection::{DaemonClient, answer};
use crate::failure::Failure;
use crate::output::Output;
use crate::package;
use api::plan::{Line, Plan};
use api::v1::{ClusterStateRequest, InitRequest, LeaseProfile};
use module::{Cluster, Notice, Server};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::path::Path;
use tonic::Code;

/// `init` returns when the new cluster has a majority.
const INIT_WAIT_S: u64 = 60;
/// The port at which daemons listen for each other.
const PORT: u16 = 9453;

pub(super) async fn import(
    args: &Import,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let read = Cluster::read(&package::read_file(&args.file)?);
    let (cluster, notices) = read.map_err(|errors| Failure::Configuration {
        file: args.file.clone(),
        errors,
        check: "skcli cluster import --dry-run",
    })?;
    let own =
        crate::platform::own_addresses().map_err(Failure::io("list", "the network interfaces"))?;
    let here = server_here(&cluster.servers, &own);
    let is_first = here == Some(0);
    let mut lines = Vec::new();
    let makes_cluster = is_first && !args.dry_run;
    if makes_cluster && !has_cluster(daemon).await? {
        lines.push(make(&args.name, &cluster.servers[0], daemon).await?);
    }
    lines.extend(steps(&args.name, &cluster.servers, here, makes_cluster));
    lines.extend(notices.iter().map(|notice| remark(&args.file, notice)));
    if args.dry_run {
        lines.extend(plan(is_first));
        return output.planned(&lines);
    }
    output.changed(&lines)
}

/// The server of the file that this machine is. `None`: none, or more than one.
fn server_here(servers: &[Server], own: &[IpAddr]) -> Option<usize> {
    let is_here = |server: &Server| server.addresses.iter().any(|host| is_own(host, own));
    let mut found = servers
        .iter()
        .enumerate()
        .filter(|(_, server)| is_here(server));
    match (found.next(), found.next()) {
        (Some((index, _)), None) => Some(index),
        _ => None,
    }
}

/// Debian gives the own host name a loopback address.
fn is_own(host: &str, own: &[IpAddr]) -> bool {
    if let Ok(address) = host.parse::<IpAddr>() {
        return own.contains(&address);
    }
    let mut found = (host, PORT).to_socket_addrs().into_iter().flatten();
    found.any(|at| at.ip().is_loopback() || own.contains(&at.ip()))
}

fn with_port(host: &str) -> String {
    match host.parse::<IpAddr>() {
        Ok(address) => SocketAddr::new(address, PORT).to_string(),
        Err(_) => format!("{host}:{PORT}"),
    }
}

async fn has_cluster(daemon: &DaemonClient) -> Result<bool, Failure> {
    match answer(0, daemon.cluster().await?.state(ClusterStateRequest {})).await {
        Ok(_) => Ok(true),
        Err(Failure::Refused {
            code: Code::FailedPrecondition,
            ..
        }) => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// Makes the cluster, and says so.
async fn make(name: &str, server: &Server, daemon: &DaemonClient) -> Result<String, Failure> {
    let request = InitRequest {
        cluster: name.to_owned(),
        server: server.name.clone(),
        addresses: addresses_of(server),
        lease: LeaseProfile::Default.into(),
        author: author(),
        dry_run: false,
    };
    let reply = answer(INIT_WAIT_S, daemon.cluster().await?.init(request)).await?;
    Ok(format!(
        "done: cluster {name} created; this server is {} (id {}); fingerprint of its certificate authority: {}",
        server.name, reply.server_id, reply.ca_fingerprint
    ))
}

fn addresses_of(server: &Server) -> Vec<String> {
    let addresses = server.addresses.iter();
    addresses.map(|host| with_port(host)).collect()
}

/// `--server` and `--address` of a server.
fn identity(server: &Server) -> String {
    format!(
        "--server {} --address {}",
        server.name,
        addresses_of(server).join(",")
    )
}

/// What to type on each machine.
fn steps(name: &str, servers: &[Server], here: Option<usize>, has_cluster: bool) -> Vec<String> {
    let place = |index: usize| {
        let mark = if here == Some(index) {
            ", this server"
        } else {
            ""
        };
        format!("on {}{mark}", servers[index].name)
    };
    let mut lines = vec![format!("{}:", place(0))];
    if !has_cluster {
        lines.push(format!(
            "    skcli cluster init {name} {}",
            identity(&servers[0])
        ));
    }
    lines.push("    skcli cluster token    # once for each server that joins".to_owned());
    let contact = with_port(&servers[0].addresses[0]);
    for (index, server) in servers.iter().enumerate().skip(1) {
        lines.push(format!("{}, with a token:", place(index)));
        lines.push(format!(
            "    skcli cluster join {contact} TOKEN {}",
            identity(server)
        ));
    }
    // An even number of servers can split into halves, of which none is a majority.
    if servers.len() == 2 {
        lines.push("then break ties with a store, a switch or a router (skcli cluster tiebreaker set --help), or".to_owned());
    }
    if servers.len().is_multiple_of(2) {
        lines.push(
            "on another machine, with a token from skcli cluster token --witness:".to_owned(),
        );
        lines.push(format!(
            "    skcli cluster join {contact} TOKEN --server witness --address HOST:{PORT}"
        ));
    }
    lines
}

/// What this very command would do besides printing.
fn plan(is_first: bool) -> Vec<String> {
    let lines = if is_first {
        [
            Line::step("the first of these commands, unless this server has a cluster"),
            Line::risk(
                "until a second server and a witness have joined, nothing survives the loss of this one",
            ),
        ]
    } else {
        [
            Line::info(
                "nothing would change on this machine: only the first server in the file creates the cluster",
            ),
            Line::no_risk(),
        ]
    };
    Plan::from_iter(lines).printed()
}

fn remark(file: &Path, notice: &Notice) -> String {
    let at = notice.at;
    format!(
        "! {}:{}:{}: {}",
        file.display(),
        at.line,
        at.column,
        notice.text
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(name: &str, addresses: &[&str]) -> Server {
        Server {
            name: name.to_owned(),
            addresses: addresses.iter().map(|text| (*text).to_owned()).collect(),
        }
    }

    #[test]
    fn the_machine_is_found_by_its_addresses_alone() {
        let servers = [
            server("a", &["10.0.0.1", "fd00::1"]),
            server("b", &["10.0.0.2", "fd00::2"]),
        ];
        for (own, expected) in [
            ("127.0.0.1 10.0.0.1", Some(0)),
            ("127.0.0.1 fd00::2", Some(1)),
            ("127.0.0.1 10.0.0.3", None),
            ("10.0.0.1 10.0.0.2", None),
        ] {
            let own: Vec<IpAddr> = own.split(' ').map(|text| text.parse().unwrap()).collect();
            assert_eq!(server_here(&servers, &own), expected, "{own:?}");
        }
    }

    #[test]
    fn this_machine_has_addresses() {
        let own = crate::platform::own_addresses().unwrap();
        assert!(!own.is_empty());
    }
}
