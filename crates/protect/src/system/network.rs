//! The LAN of a module's address, as this server sees it.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use module::shell_words;
use program::Program;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{Context as _, Error, Result};
use crate::tree;

const SETTINGS_BYTES_MAX: u64 = 1 << 20;
/// Where ifupdown, Netplan, systemd-networkd, NetworkManager and the network scripts of RHEL keep addresses.
const SETTINGS: [&str; 6] = [
    "/etc/network/interfaces",
    "/etc/network/interfaces.d",
    "/etc/netplan",
    "/etc/systemd/network",
    "/etc/NetworkManager/system-connections",
    "/etc/sysconfig/network-scripts",
];

/// The interface of this server on which an address belongs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Lan {
    pub(super) interface: String,
    pub(super) prefix_length: u8,
    /// Another address of this server in that subnet.
    pub(crate) host: Option<Ipv4Addr>,
    /// Whether this server has the address itself, other than as a virtual IP.
    pub(super) is_configured: bool,
    /// The same, but only for a limited time, as from DHCP.
    is_leased: bool,
    /// The other interfaces that have an address.
    pub(super) others: Vec<String>,
}

/// An interface in the output of `ip -json address`.
#[derive(Deserialize)]
struct Link {
    #[serde(default)]
    ifname: String,
    #[serde(default)]
    flags: Vec<String>,
    #[serde(default)]
    addr_info: Vec<Address>,
}

#[derive(Deserialize)]
struct Address {
    local: Ipv4Addr,
    prefixlen: u8,
    #[serde(default)]
    dynamic: bool,
}

/// A route in the output of `ip -json route`.
#[derive(Deserialize)]
struct Route {
    dst: String,
    gateway: Option<String>,
    protocol: Option<String>,
    metric: Option<u32>,
    #[serde(default)]
    flags: Vec<String>,
}

fn ip<T: DeserializeOwned>(arguments: &[&str]) -> Result<T> {
    let output = Program::new("ip", &["-json", "-4"]).args(arguments).run()?;
    serde_json::from_str(&output).at("read the output of", "ip")
}

/// Whether an interface that is up and has a carrier has `address`.
pub(super) fn is_connected(address: Ipv4Addr) -> Result<bool> {
    Ok(ip::<Vec<Link>>(&["address"])?.iter().any(|link| {
        link.flags.iter().any(|flag| flag == "LOWER_UP")
            && link.addr_info.iter().any(|own| own.local == address)
    }))
}

/// An interface with the addresses of both families.
#[derive(Deserialize)]
struct AnyLink {
    ifname: String,
    addr_info: Vec<AnyAddress>,
}

#[derive(Deserialize)]
struct AnyAddress {
    local: IpAddr,
    scope: String,
}

fn any_links() -> Result<Vec<AnyLink>> {
    let output = Program::new("ip", &["-json", "address"]).run()?;
    serde_json::from_str(&output).at("read the output of", "ip")
}

/// The interfaces that have one of `addresses`.
pub(super) fn interfaces_with(addresses: &[IpAddr]) -> Result<Vec<String>> {
    let mut links = any_links()?;
    links.retain(|link| {
        link.addr_info
            .iter()
            .any(|own| addresses.contains(&own.local))
    });
    Ok(links.into_iter().map(|link| link.ifname).collect())
}

impl Lan {
    /// Those of the interface, apart from `address` and that of the host.
    pub(super) fn further_addresses(&self, address: Ipv4Addr) -> Result<Vec<String>> {
        let known = [Some(address), self.host].map(|known| known.map(IpAddr::from));
        let links = any_links()?
            .into_iter()
            .filter(|link| link.ifname == self.interface);
        let further = links
            .flat_map(|link| link.addr_info)
            .filter(|own| own.scope == "global" && !known.contains(&Some(own.local)));
        Ok(further.map(|own| own.local.to_string()).collect())
    }

    pub(super) fn of(address: Ipv4Addr) -> Result<Lan> {
        let why = match Lan::among(&ip::<Vec<Link>>(&["address"])?, address) {
            Some(lan) if lan.admits(address) => return Ok(lan),
            Some(_) => format!("{address} stands for its whole subnet, so no server can have it"),
            None => format!("no interface has an address in the subnet of {address}"),
        };
        Err(Error::new(why, "ip -brief address"))
    }

    /// The first and the last address of a subnet are reserved, unless it has only these two.
    fn admits(&self, address: Ipv4Addr) -> bool {
        let mask = u32::MAX >> self.prefix_length;
        mask == 1 || ![0, mask].contains(&(address.to_bits() & mask))
    }

    /// `None` unless this server has `address` itself.
    pub(crate) fn with(address: Ipv4Addr) -> Result<Option<Lan>> {
        let lan = Lan::among(&ip::<Vec<Link>>(&["address"])?, address);
        Ok(lan.filter(|lan| lan.is_configured))
    }

    fn among(links: &[Link], address: Ipv4Addr) -> Option<Lan> {
        let contains = |own: &&Address| {
            own.prefixlen < 32
                && (own.local.to_bits() ^ address.to_bits()).leading_zeros() >= own.prefixlen.into()
        };
        let subnets = links.iter().flat_map(|link| {
            link.addr_info
                .iter()
                .filter(contains)
                .map(move |own| (link, own))
        });
        let (link, subnet) = subnets.max_by_key(|(_, own)| own.prefixlen)?;
        let mut addresses = link.addr_info.iter().filter(contains);
        let same = addresses.clone().find(|own| own.local == address);
        let others = links.iter().filter(|other| {
            !other.addr_info.is_empty() && !["lo", &link.ifname].contains(&other.ifname.as_str())
        });
        Some(Lan {
            interface: link.ifname.clone(),
            prefix_length: subnet.prefixlen,
            host: addresses
                .find(|own| own.local != address)
                .map(|own| own.local),
            is_configured: same.is_some(),
            is_leased: same.is_some_and(|own| own.dynamic),
            others: others.map(|other| other.ifname.clone()).collect(),
        })
    }

    /// The arguments of `ip` that add each route of the interface, except that of its subnet. Routes without a gateway come first.
    pub(super) fn routes(&self) -> Result<Vec<Vec<String>>> {
        let mut routes = ip::<Vec<Route>>(&["route", "show", "dev", &self.interface])?;
        routes.retain(|route| route.protocol.as_deref() != Some("kernel"));
        routes.sort_by_key(|route| route.gateway.is_some());
        let arguments = |route: Route| {
            let mut words =
                Vec::from(["route", "add", &route.dst, "dev", &self.interface].map(str::to_owned));
            words.extend(
                route
                    .gateway
                    .into_iter()
                    .flat_map(|gateway| ["via".to_owned(), gateway]),
            );
            words.extend(
                route
                    .metric
                    .into_iter()
                    .flat_map(|metric| ["metric".to_owned(), metric.to_string()]),
            );
            words.extend(route.flags.into_iter().filter(|flag| flag == "onlink"));
            words
        };
        Ok(routes.into_iter().map(arguments).collect())
    }

    /// Fails with the steps that remain before this server can give `address` to its `workload`. None of them drops an address.
    pub(crate) fn require_movable(
        &self,
        address: Ipv4Addr,
        workload: &str,
        server: &str,
        is_of_cluster: bool,
    ) -> Result<()> {
        let host = self.host.map_or("NEW".to_owned(), |host| host.to_string());
        let (length, interface) = (self.prefix_length, shell_words(&[&self.interface]));
        let mut steps = Vec::new();
        if self.host.is_none() {
            steps.push(format!(
                "choose a free address NEW, and run: ip address add NEW/{length} dev {interface}"
            ));
        }
        if is_of_cluster {
            steps.push(format!("run: skcli cluster set {server} --address {host}"));
        }
        if self.is_leased {
            steps.push(format!(
                "configure {interface} with the static address {host} instead of DHCP, apply that, and run: ip address add {address}/{length} dev {interface}"
            ));
        }
        steps.extend(settings_naming(address).iter().map(|file| {
            format!(
                "replace {address} by {host} in {}, without applying that",
                file.display()
            )
        }));
        if steps.is_empty() {
            return Ok(());
        }
        Err(Error::new(
            format!("the host needs another address before its {workload} can keep {address}"),
            format!("{}; then repeat the command", steps.join("; ")),
        ))
    }

    /// Takes `address` from this server, which keeps its other addresses and its routes.
    pub(crate) fn remove(&self, address: Ipv4Addr) -> Result<()> {
        let setting = Path::new("/proc/sys/net/ipv4/conf")
            .join(&self.interface)
            .join("promote_secondaries");
        std::fs::write(&setting, "1").at("write", &setting)?;
        let routes = self.routes()?;
        self.change("delete", address)?;
        for route in routes {
            // Only a route with that source address is missing now.
            let _ = Program::new("ip", &[]).args(route).run();
        }
        Ok(())
    }

    /// The reverse of [`Lan::remove`], until the next boot.
    pub(crate) fn restore(&self, address: Ipv4Addr) -> Result<()> {
        self.change("replace", address)
    }

    fn change(&self, verb: &str, address: Ipv4Addr) -> Result<()> {
        let subnet = format!("{address}/{}", self.prefix_length);
        Program::new("ip", &["address", verb, &subnet, "dev", &self.interface]).run()?;
        Ok(())
    }
}

/// The files of network managers that name `address` outside comments.
fn settings_naming(address: Ipv4Addr) -> Vec<PathBuf> {
    let files = SETTINGS
        .iter()
        .map(PathBuf::from)
        .flat_map(|top| [tree::children(&top), vec![top]].concat());
    files
        .filter(|file| configures(&tree::read_settings(file, SETTINGS_BYTES_MAX), address))
        .collect()
}

/// A line about name servers does not count, because it gives the host no address.
fn configures(settings: &str, address: Ipv4Addr) -> bool {
    let lines = settings.lines().filter_map(|line| line.split('#').next());
    let lines = lines.filter(|line| !line.to_lowercase().contains("dns"));
    let mut words =
        lines.flat_map(|line| line.split(|sign: char| !sign.is_ascii_digit() && sign != '.'));
    words.any(|word| word.parse() == Ok(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESSES: &str = r#"[{"ifname":"lo","addr_info":[{"local":"127.0.0.1","prefixlen":8}]},{},
        {"ifname":"wide","addr_info":[{"local":"10.0.0.1","prefixlen":8,"dynamic":true}]},
        {"ifname":"eth0","addr_info":[{"local":"10.0.1.1","prefixlen":24},{"local":"10.0.1.11","prefixlen":24},
            {"local":"10.0.1.100","prefixlen":32,"dynamic":true}]}]"#;

    fn lan(address: &str) -> Option<Lan> {
        Lan::among(
            &serde_json::from_str::<Vec<Link>>(ADDRESSES).unwrap(),
            address.parse().unwrap(),
        )
    }

    #[test]
    fn regression_the_ends_of_a_subnet_are_reserved() {
        let admits = |address: &str| lan(address).unwrap().admits(address.parse().unwrap());
        let addresses = ["10.0.1.0", "10.0.1.255", "10.0.1.254", "10.0.2.255"];
        assert_eq!(addresses.map(admits), [false, false, true, true]);
    }

    #[test]
    fn an_address_belongs_to_the_smallest_subnet() {
        let facts = |address| {
            lan(address).map(|lan| {
                (
                    lan.interface,
                    lan.is_configured,
                    lan.host.map(|host| host.to_string()),
                )
            })
        };
        assert_eq!(
            facts("10.0.1.100"),
            Some(("eth0".into(), false, Some("10.0.1.1".into())))
        );
        assert_eq!(
            facts("10.0.1.1"),
            Some(("eth0".into(), true, Some("10.0.1.11".into())))
        );
        assert_eq!(facts("10.0.0.1"), Some(("wide".into(), true, None)));
        assert_eq!(facts("192.168.0.1"), None);
        assert!(lan("10.0.0.1").unwrap().is_leased);
        assert_eq!(lan("10.0.1.1").unwrap().others, ["wide"]);
    }

    #[test]
    fn only_the_whole_address_counts_as_configured() {
        let address = Ipv4Addr::new(10, 0, 1, 1);
        for text in [
            "address 10.0.1.1/24",
            "addresses: [10.0.1.1/24]",
            "address1=10.0.1.1/24,10.0.1.254",
            "IPADDR=\"10.0.1.1\"",
        ] {
            assert!(configures(text, address), "{text}");
        }
        for text in [
            "address 10.0.1.11/24",
            "# address 10.0.1.1",
            "dns-nameservers 10.0.1.1",
            "address 110.0.1.1",
        ] {
            assert!(!configures(text, address), "{text}");
        }
    }
}
