//! Probes the ports of a farm on its servers, and learns what the others have found of this one (`crates/node-core/src/farm/reachability.rs`).
//!
//! A finding is the resource `port.SERVER_PORT`, because every release tells its resources to the other servers.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use checkers::Resources;
use consensus::state::{FarmRecord, ModuleName, Presence, ServerId};
use futures_util::future::join_all;
use module::{ResourceName, ResourceState};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::super::AskServer;
use crate::core::farm::reachability::{Answer, Reach};
use crate::member::Member;
use crate::shell::addresses::on_link;
use crate::shell::blocking::blocking;

const CLASS: &str = "port";
/// Pause between two looks at the record, and two questions to the others.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The pause between two probes doubles from `LOOK_EVERY` to this while every server accepts.
const PROBE_EVERY_MAX: Duration = Duration::from_secs(10);
/// The kernel repeats a lost SYN after one second.
const ANSWER_WAIT: Duration = Duration::from_millis(1500);
/// How each answer is shown. A refusal does not tell whether clients get through.
const SHOWN: [(Answer, ResourceState, &str); 3] = [
    (
        Answer::Silent,
        ResourceState::Down,
        "does not respond to this server",
    ),
    (
        Answer::Refuses,
        ResourceState::Unknown,
        "refuses this server",
    ),
    (Answer::Accepts, ResourceState::Up, "accepts connections"),
];

/// What the probes of one farm need.
pub(super) struct Prober {
    pub(super) member: Arc<Member>,
    pub(super) module: ModuleName,
    pub(super) ask: AskServer,
    pub(super) resources: Resources,
    /// The interface of the clients; another LAN may have another firewall.
    pub(super) interface: u32,
    pub(super) ports: BTreeSet<u16>,
}

/// Probes until it is dropped.
pub(super) struct Probing {
    reach: watch::Receiver<Reach>,
    prober: Arc<Prober>,
    _task: JoinSet<()>,
}

impl Probing {
    pub(super) fn start(prober: Prober) -> Probing {
        let (prober, (tell, reach)) = (Arc::new(prober), watch::channel(Reach::default()));
        let mut task = JoinSet::new();
        task.spawn(Arc::clone(&prober).keep_probing(tell));
        Probing {
            reach,
            prober,
            _task: task,
        }
    }

    /// Why this server must take no clients, and the remedy.
    pub(super) fn why_blocked(&self, farm: &FarmRecord) -> Option<String> {
        let Prober { member, ports, .. } = &*self.prober;
        self.reach.borrow().is_blocked(farm, member.id()).then(|| {
            let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
            format!(
                "takes no clients, because the other servers cannot reach it as they reach each other: let TCP port {} through the firewall of {}, for clients and servers",
                ports.join(", "),
                member.name()
            )
        })
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.resources.show_class(CLASS, &[]);
    }
}

impl Prober {
    async fn keep_probing(self: Arc<Self>, tell: watch::Sender<Reach>) {
        let (mut reach, mut probed) = (Reach::default(), Vec::new());
        let (mut pause, mut probe_at) = (LOOK_EVERY, Instant::now());
        loop {
            let running = self.running();
            if running != probed || Instant::now() >= probe_at {
                let found = self.probe(&running).await;
                let is_well = running == probed && found.values().all(|is| *is == Answer::Accepts);
                pause = if is_well {
                    (pause * 2).min(PROBE_EVERY_MAX)
                } else {
                    LOOK_EVERY
                };
                (reach.found, probed, probe_at) = (found, running, Instant::now() + pause);
            }
            self.listen(&mut reach).await;
            reach.on_looked(self.member.id());
            tell.send_replace(reach.clone());
            sleep(LOOK_EVERY).await;
        }
    }

    /// The servers on which the application runs, with what they offer.
    fn running(&self) -> Vec<(ServerId, Presence)> {
        let state = self.member.state();
        let servers = state
            .farm(&self.module)
            .into_iter()
            .flat_map(|farm| &farm.servers);
        let servers = servers.map(|(id, server)| (*id, server.presence));
        servers
            .filter(|(_, presence)| *presence != Presence::Absent)
            .collect()
    }

    /// Leaves out the servers that have no address on the LAN of the clients.
    async fn probe(&self, servers: &[(ServerId, Presence)]) -> BTreeMap<ServerId, Answer> {
        let (state, interface) = (self.member.state(), self.interface);
        let shared = state
            .farm(&self.module)
            .map(|farm| &farm.settings.addresses[..]);
        let is_of_clients = |ip: &IpAddr| {
            let mut shared = shared.unwrap_or_default().iter();
            shared.any(|each| each.is_ipv4() == ip.is_ipv4())
        };
        let members = servers.iter().filter_map(|(id, _)| state.members.get(id));
        let places = members.flat_map(|each| each.addresses.iter().map(|at| (each.id, at.ip())));
        let places: Vec<_> = places.filter(|(_, ip)| is_of_clients(ip)).collect();
        let places = blocking(move || on_link(interface, places)).await;
        let places: BTreeMap<ServerId, IpAddr> = places.into_iter().flatten().collect();
        let probes = places.iter().flat_map(|(server, ip)| {
            self.ports.iter().map(move |port| async move {
                Some((*server, answer_of(SocketAddr::new(*ip, *port)).await?))
            })
        });
        let (mut worst, mut shown) = (BTreeMap::new(), Vec::new());
        for (server, (answer, at)) in join_all(probes.collect::<Vec<_>>())
            .await
            .into_iter()
            .flatten()
        {
            let known = worst.entry(server).or_insert(answer);
            *known = answer.min(*known);
            let id = resource_id(&state.name_of(server), at.port());
            let how = SHOWN.iter().find(|(each, ..)| *each == answer);
            shown.extend(how.map(|(_, value, words)| (id, *value, format!("{at} {words}"))));
        }
        self.resources.show_class(CLASS, &shown);
        worst
    }

    /// Asks the servers that pass the probe what they have found of this one, until one has got through.
    async fn listen(&self, reach: &mut Reach) {
        let me = self.member.id();
        let name = self.member.name();
        // A server with another configuration may probe further ports.
        let own = self.ports.iter().map(|port| ResourceName {
            class: CLASS.to_owned(),
            id: resource_id(name.as_str(), *port),
        });
        let own: Vec<ResourceName> = own.collect();
        reach.given.clear();
        for server in reach.passing(me).collect::<Vec<_>>() {
            let word = (self.ask)(Arc::clone(&self.member), self.module.clone(), server).await;
            let answers = own.iter().filter_map(|port| {
                let said = word.as_ref()?.states.get(port)?;
                let (answer, ..) = SHOWN.iter().find(|(_, value, _)| value == said)?;
                Some(*answer)
            });
            let given = answers.min();
            reach.given.extend(given);
            if given.is_some() && !reach.is_unreached(me) {
                return;
            }
        }
    }
}

fn resource_id(server: &str, port: u16) -> String {
    format!("{server}_{port}")
}

/// Connects, and closes the connection at once. `None`: this server could not try.
async fn answer_of(at: SocketAddr) -> Option<(Answer, SocketAddr)> {
    let connected = timeout(ANSWER_WAIT, TcpStream::connect(at)).await;
    let answer = match connected.map(|ended| ended.map_err(|error| error.kind())) {
        Ok(Ok(_)) => Answer::Accepts,
        Ok(Err(ErrorKind::ConnectionRefused)) => Answer::Refuses,
        // The second is "prohibited" of IPv6.
        Ok(Err(ErrorKind::HostUnreachable | ErrorKind::PermissionDenied)) | Err(_) => {
            Answer::Silent
        }
        Ok(Err(_)) => return None,
    };
    Some((answer, at))
}
