//! Which other services of its server an application needs, judged by their connections. Pure.
//!
//! A connection by a socket file or to the server's own address breaks when only one of its ends moves. One to a virtual IP follows.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::systemd::is_among;

/// Each server has its own relay for mail, resolver, clock and log.
const PORTS_OF_SERVER: [u16; 4] = [25, 53, 123, 514];
/// Libraries of the system ask these for accounts, names and IDs, and `sendmail` passes them its messages.
const SERVICES_OF_SERVER: [&str; 7] = [
    "avahi-daemon.service",
    "nscd.service",
    "nslcd.service",
    "opensmtpd.service",
    "unscd.service",
    "uuidd.service",
    "winbind.service",
];

const CONTAINER: &str = "container:";
const FIXED: &str = "fixed:";

/// The name of a container where that of a unit is expected.
pub fn of_container(id: &str) -> String {
    format!("{CONTAINER}{id}")
}

/// The ID in a name from [`of_container`].
pub(crate) fn container_id(name: &str) -> Option<&str> {
    name.strip_prefix(CONTAINER)
}

/// The address and the client, if `name` stands for a connection within the application that goes to an address of its server.
pub(crate) fn fixed_address(name: &str) -> Option<(&str, &str)> {
    let (address, rest) = name.strip_prefix(FIXED)?.split_once(' ')?;
    Some((address, rest.split_once(' ')?.1))
}

/// The name of whichever container publishes `port`. Its engine holds that port, so a connection shows no more.
pub(crate) fn of_port(port: u16) -> String {
    format!("port:{port}")
}

/// Whether `name` is that of a unit of systemd.
pub(crate) fn is_unit(name: &str) -> bool {
    module::unit_name(name).is_some_and(|unit| unit == name)
}

/// Whether `name` is from [`of_container`].
pub fn is_container(name: &str) -> bool {
    name.starts_with(CONTAINER)
}

/// A connection within one server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Connection {
    /// The unit or container that has opened it.
    pub client: String,
    /// `None` for a service of the server itself, or a port that a container publishes.
    pub server: Option<String>,
    /// The path of a socket, or an IP address with a port.
    pub address: String,
}

/// When a connection was met, by the numbers of the samples.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Seen {
    /// The last one in which it was new.
    pub opened: u64,
    /// The last one in which it existed.
    pub last: u64,
    /// It has lasted until a sample at least once.
    pub is_sampled: bool,
}

/// The units, containers and published ports that must move with an application, each with a sentence about its connection.
pub type Partners = BTreeMap<String, String>;

/// An application, as connections show it.
pub struct Ends<'a> {
    /// Its units and containers.
    pub units: &'a [String],
    /// The ports that its containers publish.
    pub published: &'a [u16],
    /// Those of all modules.
    pub virtual_ips: &'a [IpAddr],
    /// The addresses of this server in its cluster.
    pub server_ips: &'a [IpAddr],
}

impl Ends<'_> {
    /// A partner stays until it has connected to a virtual IP after its last local connection, because a sample cannot show that a rare
    /// connection has ended.
    pub fn update(&self, partners: &mut Partners, connections: &[(Connection, Seen)]) {
        let mut history = Vec::from_iter(connections.iter().filter_map(|(connection, seen)| {
            let (unit, why) = self.partner(connection, seen.is_sampled)?;
            let time = if why.is_some() {
                seen.last
            } else {
                seen.opened
            };
            Some((time, why, unit))
        }));
        history.sort();
        for (_, why, unit) in history {
            // A container that is created again gets another ID.
            let has_id =
                |name: &str| is_container(fixed_address(name).map_or(name, |(_, client)| client));
            partners.retain(|name, known| !has_id(name) || Some(&*known) != why.as_ref());
            match why {
                Some(why) => _ = partners.insert(unit, why),
                None => partners.retain(|name, _| {
                    *name != unit && !(unit.starts_with(' ') && name.ends_with(&unit))
                }),
            }
        }
        let own_ports = Vec::from_iter(self.published.iter().copied().map(of_port));
        partners.retain(|name, _| !is_among(name, self.units) && !own_ports.contains(name));
    }

    /// The unit at the other end, with a sentence unless the connection follows a failover. A unit that no sample has met as a client is
    /// probably a monitor. No sample sees into the network of a container. For a connection within the application that follows, it
    /// returns the end of the name that the same one to an address of the server has.
    fn partner(
        &self,
        connection: &Connection,
        is_sampled: bool,
    ) -> Option<(String, Option<String>)> {
        let Connection {
            client,
            server,
            address,
        } = connection;
        let tcp = address.parse::<SocketAddr>().ok();
        let is_own_server = match server {
            Some(server) => is_among(server, self.units),
            None => self.published.contains(&tcp?.port()),
        };
        let follows = tcp.is_some_and(|tcp| self.virtual_ips.contains(&tcp.ip()));
        let other = match (is_among(client, self.units), is_own_server, server) {
            (true, false, _) if tcp.is_some_and(|tcp| PORTS_OF_SERVER.contains(&tcp.port())) => {
                return None;
            }
            (true, false, Some(server)) if is_unit(server) || is_container(server) => {
                server.clone()
            }
            (true, false, None) => of_port(
                tcp.map(|tcp| tcp.port())
                    .filter(|port| module::is_fixed_port(*port))?,
            ),
            (true, true, _) => {
                let (ip, port) = tcp.map(|tcp| (tcp.ip(), tcp.port()))?;
                match self.server_ips.contains(&ip) && !ip.is_loopback() {
                    true => format!("{FIXED}{ip} {port} {client}"),
                    false => return Some((format!(" {port} {client}"), None)),
                }
            }
            (false, true, _)
                if is_unit(client) && (is_sampled || follows) || is_container(client) =>
            {
                client.clone()
            }
            _ => return None,
        };
        let [client, server] = [Some(client), server.as_ref()].map(|name| {
            name.filter(|name| !is_container(name))
                .map_or("a container", String::as_str)
        });
        let why = (!follows).then(|| format!("{client} connects to {server} at {address}"));
        (!SERVICES_OF_SERVER.contains(&other.as_str())).then_some((other, why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The partners of `shop.service` after each sample, which has a connection on each line.
    fn partners(samples: &[&str]) -> String {
        let ends = Ends {
            units: &["shop.service".to_owned()],
            published: &[8080],
            virtual_ips: &[[10, 0, 0, 9].into()],
            server_ips: &[[10, 0, 0, 1].into()],
        };
        let connection = |line: &str| {
            let [client, server, address] = Vec::from_iter(line.split(' '))[..] else {
                panic!("{line}");
            };
            Connection {
                client: format!("{client}.service"),
                server: (server != "-").then(|| format!("{server}.service")),
                address: address.to_owned(),
            }
        };
        let (mut partners, mut table) = (Partners::new(), BTreeMap::new());
        for (last, sample) in (1..).zip(samples) {
            for connection in sample.lines().map(connection) {
                let opened = last;
                table
                    .entry(connection)
                    .or_insert(Seen {
                        opened,
                        last,
                        is_sampled: true,
                    })
                    .last = last;
            }
            ends.update(&mut partners, &Vec::from_iter(table.clone()));
        }
        Vec::from_iter(partners.into_keys())
            .join(" ")
            .replace(".service", "")
    }

    #[test]
    fn a_partner_is_a_service_whose_connection_would_break() {
        for (connection, expected) in [
            ("shop db /run/db.sock", "db"),
            ("shop db 10.0.0.1:5432", "db"),
            ("proxy shop [::1]:81", "proxy"),
            ("proxy - 127.0.0.1:8080", "proxy"),
            ("mail shop 127.0.0.1:25", "mail"),
            ("shop mail 127.0.0.1:25", ""),
            ("shop db 10.0.0.9:5432", ""),
            ("shop shop /run/shop.sock", ""),
            ("shop - 127.0.0.1:5432", "port:5432"),
            ("shop - 127.0.0.1:8080", ""),
            ("shop - 10.0.0.1:8080", "fixed:10.0.0.1 8080 shop"),
            ("shop - 10.0.0.9:8080", ""),
            ("shop - 127.0.0.1:40000", ""),
            ("shop nscd /run/nscd/socket", ""),
            ("wiki db /run/db.sock", ""),
        ] {
            assert_eq!(partners(&[connection]), expected, "{connection}");
        }
    }

    #[test]
    fn regression_a_short_connection_counts_if_the_application_opens_it() {
        let own = [of_container("0f3a"), "shop.service".to_owned()];
        let ends = Ends {
            units: &own,
            published: &[],
            virtual_ips: &[],
            server_ips: &[],
        };
        let call = |client: &str, server: &str| {
            let (client, server) = (client.to_owned(), Some(server.to_owned()));
            (
                Connection {
                    client,
                    server,
                    address: "172.17.0.1:80".to_owned(),
                },
                Seen::default(),
            )
        };
        let mut partners = Partners::new();
        ends.update(
            &mut partners,
            &[
                call(&own[0], "db.service"),
                call("monitor.service", &own[1]),
            ],
        );
        assert_eq!(
            Vec::from_iter(partners.into_values()),
            ["a container connects to db.service at 172.17.0.1:80"]
        );
    }

    #[test]
    fn regression_a_container_outside_the_module_counts_as_a_client() {
        let ends = Ends {
            units: &["db.service".to_owned()],
            published: &[],
            virtual_ips: &[],
            server_ips: &[],
        };
        let call = Connection {
            client: of_container("0f3a"),
            server: Some("db.service".to_owned()),
            address: "172.17.0.1:5432".to_owned(),
        };
        let mut partners = Partners::new();
        ends.update(&mut partners, &[(call, Seen::default())]);
        assert_eq!(Vec::from_iter(partners.into_keys()), [of_container("0f3a")]);
    }

    #[test]
    fn a_partner_stays_until_it_uses_a_virtual_ip() {
        let (local, moving) = ("shop db /run/db.sock", "shop db 10.0.0.9:5432");
        assert_eq!(partners(&[local, ""]), "db");
        assert_eq!(partners(&[local, moving]), "");
        let fixed = "shop shop 10.0.0.1:81";
        assert_eq!(partners(&[fixed, "shop shop 127.0.0.1:81"]), "");
        assert_ne!(partners(&[fixed, "shop shop 127.0.0.1:82"]), "");
        assert_eq!(
            partners(&[local, &format!("{local}\n{moving}"), moving]),
            "db"
        );
        assert_eq!(
            partners(&["proxy - 127.0.0.1:8080", "proxy - 10.0.0.9:8080"]),
            ""
        );
    }
}
