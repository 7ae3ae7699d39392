//! Which other services of its server an application needs, judged by their connections. Pure.
//!
//! A connection by a socket file or to the server's own address breaks when only one of its ends moves. One to a virtual IP follows.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::systemd::is_among;

/// Each server has its own relay for mail, and its own resolver.
const PORTS_OF_SERVER: [u16; 2] = [25, 53];
/// The C library asks these for accounts and names.
const SERVICES_OF_SERVER: [&str; 3] = ["nscd.service", "nslcd.service", "unscd.service"];

const CONTAINER: &str = "container:";

/// The name of a container where that of a unit is expected.
pub fn of_container(id: &str) -> String {
    format!("{CONTAINER}{id}")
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
    /// `None` for a service of the server itself, or a container.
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

/// The units that must move with an application, each with a sentence about its connection.
pub type Partners = BTreeMap<String, String>;

/// An application, as connections show it.
pub struct Ends<'a> {
    /// Its units and containers.
    pub units: &'a [String],
    /// The ports that its containers publish.
    pub published: &'a [u16],
    /// Those of all modules.
    pub virtual_ips: &'a [IpAddr],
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
            match why {
                Some(why) => partners.insert(unit.clone(), why),
                None => partners.remove(unit),
            };
        }
        partners.retain(|unit, _| !is_among(unit, self.units));
    }

    /// The unit at the other end, with a sentence unless the connection follows a failover. A client that no sample has met is probably a
    /// monitor.
    fn partner<'c>(
        &self,
        connection: &'c Connection,
        is_sampled: bool,
    ) -> Option<(&'c String, Option<String>)> {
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
        let other = match (is_among(client, self.units), is_own_server) {
            (true, false) if tcp.is_none_or(|tcp| !PORTS_OF_SERVER.contains(&tcp.port())) => {
                server.as_ref()?
            }
            (false, true) if is_sampled || follows => client,
            _ => return None,
        };
        let is_service = module::unit_name(other).as_ref() == Some(other);
        let client = if is_container(client) {
            "a container"
        } else {
            client
        };
        let server = server.as_deref().unwrap_or("a container");
        let why = (!follows).then(|| format!("{client} connects to {server} at {address}"));
        (is_service && !SERVICES_OF_SERVER.contains(&other.as_str())).then_some((other, why))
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
            ("shop - 127.0.0.1:22", ""),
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
    fn a_partner_stays_until_it_uses_a_virtual_ip() {
        let (local, moving) = ("shop db /run/db.sock", "shop db 10.0.0.9:5432");
        assert_eq!(partners(&[local, ""]), "db");
        assert_eq!(partners(&[local, moving]), "");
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
