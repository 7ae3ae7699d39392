//! An application as discovery has found it, and the module that protects it. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use module::{CREATED_BY_PROTECT, Matching, define_literals, literal};
use serde::{Deserialize, Serialize};

use crate::accounts::Names;

/// Paths, each with the reason why it is listed.
pub type Places = BTreeMap<PathBuf, String>;

/// Everything that belongs to an application on one server.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Application {
    /// The units to start, in order.
    pub units: Vec<String>,
    /// Those, and the services that their timers and sockets start.
    pub guarded: Vec<String>,
    /// The units that start at boot.
    pub enabled: Vec<String>,
    /// Its Compose projects.
    pub compose: Option<module::Compose>,
    /// What their containers need.
    pub needs: crate::compose::standby::Needs,
    /// It is to run on all servers.
    pub is_farm: bool,
    /// The data directories, or the content of a farm.
    pub replicated: Places,
    /// The bytes in each of them.
    pub sizes: BTreeMap<PathBuf, u64>,
    /// The age of the oldest of them.
    pub age_s: Option<u64>,
    /// The symbolic links that lead to its directories.
    pub links: BTreeSet<PathBuf>,
    /// The accounts that own their files.
    pub owners: Names,
    /// Further accounts that the units name.
    pub other_accounts: Names,
    /// The files of `matching` that exist.
    pub compared: Places,
    /// What stays on each server.
    pub local: Places,
    /// The directories of those, which the standby needs too.
    pub local_directories: BTreeSet<PathBuf>,
    /// What must be the same on the standby.
    pub matching: Matching,
    /// Where it waits for clients. `true` means TCP.
    pub listeners: BTreeSet<(SocketAddr, bool)>,
    /// The protocol on each port of a known database.
    pub protocols: BTreeMap<u16, String>,
    /// The protocol at one address of each other unit.
    pub hang_probes: BTreeMap<SocketAddr, String>,
    /// All its data belongs to databases that sync their commits.
    pub is_write_behind: bool,
    /// The host name that it keeps on the standby, and why.
    pub host_name: Option<(String, String)>,
    /// The operator's test.
    pub test: Option<module::Test>,
    /// What a failover may cost.
    pub risks: Vec<String>,
}

/// How a port can be reached.
#[derive(Debug, PartialEq)]
pub enum Reach {
    /// At the virtual IP.
    Everywhere,
    /// Only from the server itself.
    Loopback(IpAddr),
    /// Only at this address, which does not move.
    Only(IpAddr),
}

impl Application {
    /// Whether it runs as processes of this server, whose ports can be seen.
    pub fn has_processes(&self) -> bool {
        !self.units.is_empty() || self.compose.is_some()
    }

    /// How each port can be reached once the server has the virtual IP `address`.
    pub fn ports(&self, address: Option<IpAddr>) -> BTreeMap<u16, Reach> {
        let reach = |port| {
            let bound = Vec::from_iter(
                self.listeners
                    .iter()
                    .filter(|it| it.0.port() == port)
                    .map(|it| it.0.ip()),
            );
            let serves = |ip: &IpAddr| {
                Some(*ip) == address
                    || ip.is_unspecified()
                        && (ip.is_ipv6() || address.is_none_or(|it| it.is_ipv4()))
            };
            match bound.iter().find(|it| !it.is_loopback()) {
                _ if bound.iter().any(serves) => Reach::Everywhere,
                Some(ip) => Reach::Only(*ip),
                None => Reach::Loopback(bound[0]),
            }
        };
        self.listeners
            .iter()
            .map(|it| (it.0.port(), reach(it.0.port())))
            .collect()
    }

    /// Whether another program that listens on `other` keeps this application from starting.
    pub(crate) fn needs_address(&self, (other, is_tcp): (SocketAddr, bool)) -> bool {
        let mut same_port = self
            .listeners
            .iter()
            .filter(|it| (it.0.port(), it.1) == (other.port(), is_tcp));
        same_port.any(|(own, _)| {
            own.ip() == other.ip() || own.ip().is_unspecified() || other.ip().is_unspecified()
        })
    }

    /// The protocol and the address of each probe.
    pub fn probes(&self, address: Option<IpAddr>) -> Vec<(&str, SocketAddr)> {
        let probe = |(port, reach)| {
            let ip = match reach {
                Reach::Everywhere => address.unwrap_or([127, 0, 0, 1].into()),
                Reach::Loopback(ip) => ip,
                Reach::Only(_) => return None,
            };
            Some((
                self.protocols.get(&port)?.as_str(),
                SocketAddr::new(ip, port),
            ))
        };
        self.ports(address)
            .into_iter()
            .filter_map(probe)
            .chain(self.hang_probes.iter().map(|it| (it.1.as_str(), *it.0)))
            .collect()
    }

    /// Moves the directories of a farm into `matching`. The logs among them stay on each server.
    pub fn keep_content(&mut self) {
        let content = BTreeSet::from_iter(self.replicated.keys().cloned());
        let inside = self
            .local
            .keys()
            .filter(|it| crate::tree::is_below(it, &content));
        self.matching.ignored.extend(inside.cloned());
        (self.matching.content, self.matching.follows) = (content, true);
    }

    /// The servers of a farm check each other's firewalls at the ports of such checkers. Rules would close every later port.
    fn port_checkers(&self, address: Option<IpAddr>) -> Vec<String> {
        let ports = self.ports(address);
        let open = BTreeSet::from_iter(
            self.listeners
                .iter()
                .filter(|it| it.1)
                .map(|it| it.0.port()),
        );
        let open = open
            .into_iter()
            .filter(|it| module::is_fixed_port(*it) && ports[it] == Reach::Everywhere);
        let checker = |port| {
            let ip = address.filter(|_| self.is_farm)?;
            Some(format!(
                r#"<tcp ident="port_{port}" when="both" action="noaction"><to addr="{ip}" port="{port}"/></tcp>"#
            ))
        };
        open.filter_map(checker).collect()
    }

    /// The text of `conf/userconfig.xml`.
    pub fn configuration(&self, address: Option<IpAddr>) -> String {
        let (mode, interface, kind) = match self.is_farm {
            true => ("farm", "virtual_interface", r#" type="vmac_directed""#),
            false => ("mirror", "real_interface", ""),
        };
        let address_line = |it| {
            format!(
                r#"<interface_list><interface><{interface}{kind}><virtual_addr addr="{it}"/></{interface}></interface></interface_list>"#
            )
        };
        let cache = if self.is_write_behind {
            r#" cache="writebehind""#
        } else {
            ""
        };
        let mut sections = vec![section("vip", "", address.map(address_line))];
        for (name, elements) in self.elements(address) {
            let attributes = match name {
                "rfs" => format!(r#"{cache} verifyat="0 3 1 * *""#),
                "match" if self.matching.follows => r#" follow="on""#.to_owned(),
                _ => String::new(),
            };
            sections.push(section(name, &attributes, elements));
            let compose = self.compose_element().filter(|_| name == "systemd");
            sections.extend(compose.map(|element| format!("    {element}\n")));
        }
        define_literals(format!(
            "{CREATED_BY_PROTECT}\n<safe>\n  <service mode=\"{mode}\">\n{}  </service>\n</safe>\n",
            sections.concat()
        ))
    }

    /// `<compose>`, if it has containers.
    pub fn compose_element(&self) -> Option<String> {
        let compose = self.compose.as_ref()?;
        let (engine, projects) = (compose.engine.name(), literal(&compose.names()));
        let directory = literal(&compose.directory.to_string_lossy());
        Some(format!(
            r#"<compose engine="{engine}" projects="{projects}" dir="{directory}"/>"#
        ))
    }

    /// The elements of each section that `skcli module add` can extend.
    pub fn elements(&self, address: Option<IpAddr>) -> [(&'static str, Vec<String>); 5] {
        let directory_line = |directory: &PathBuf| {
            let inside = self
                .local
                .keys()
                .filter_map(|it| it.strip_prefix(directory).ok());
            let inside = elements("notreplicated path", inside.map(|it| it.display())).concat();
            format!(
                r#"<replicated dir="{}">{inside}</replicated>"#,
                literal(&directory.display().to_string())
            )
            .replace("\"></replicated>", "\"/>")
        };
        let probe_line = |(protocol, to): (&str, SocketAddr)| {
            let (ip, port) = (to.ip(), to.port());
            // An unknown application may start slowly, move its port, log each probe, or handle one long request at a time.
            let (optional, times) = match self.hang_probes.contains_key(&to) {
                true => (r#" optional="on""#, r#" interval="30" timeout="30""#),
                false => ("", ""),
            };
            format!(
                r#"<tcp ident="{protocol}_{port}" when="prim" action="restart" protocol="{protocol}"{optional}><to addr="{ip}" port="{port}"{times}/></tcp>"#
            )
        };
        let paths =
            |start, paths: &BTreeSet<PathBuf>| elements(start, paths.iter().map(|it| it.display()));
        let Matching {
            files,
            ignored,
            required,
            accounts,
            packages,
            follows: _,
            content,
            has_logins,
        } = &self.matching;
        let matching = [
            paths("file path", files),
            paths("content path", content),
            paths("ignore path", ignored),
            paths("require path", required),
            elements("account name", accounts),
            elements("package name", packages),
            Vec::from_iter(has_logins.then(|| "<logins/>".to_owned())),
        ];
        let directories = self.replicated.keys().filter(|_| !self.is_farm);
        let host_name = self.host_name.iter().map(|(name, _)| name);
        let probes = self.probes(address).into_iter().map(probe_line);
        let test = self.test.iter().map(module::Test::element);
        [
            ("rfs", directories.map(directory_line).collect()),
            ("systemd", elements("unit name", &self.units)),
            (
                "vhost",
                elements(r#"virtualhostname units="on" name"#, host_name),
            ),
            ("match", matching.concat()),
            (
                "check",
                probes
                    .chain(self.port_checkers(address))
                    .chain(test)
                    .collect(),
            ),
        ]
    }
}

/// `<START="VALUE"/>` for each value. The finished configuration needs [`define_literals`].
pub fn elements(start: &str, values: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    values
        .into_iter()
        .map(|it| format!(r#"<{start}="{}"/>"#, literal(&it.to_string())))
        .collect()
}

fn section(name: &str, attributes: &str, lines: impl IntoIterator<Item = String>) -> String {
    let body = String::from_iter(lines.into_iter().map(|it| format!("      {it}\n")));
    if body.is_empty() {
        body
    } else {
        format!("    <{name}{attributes}>\n{body}    </{name}>\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_text_in_the_configuration() {
        let odd = PathBuf::from("/srv/a \"b\" <c> & --> 5% %NAME%");
        let application = Application {
            units: vec!["shop.service".to_owned()],
            replicated: [(odd.clone(), String::new())].into(),
            local: [(odd.join("cache"), String::new())].into(),
            matching: Matching {
                files: ["/etc/a&b".into()].into(),
                ..Matching::default()
            },
            ..Application::default()
        };
        let (read, _) =
            module::Configuration::parse(&application.configuration("fd00::9".parse().ok()))
                .unwrap();
        assert_eq!(read.rfs.not_replicated[&odd].words(), ["cache"]);
        assert_eq!(
            (read.rfs.directories, read.matching),
            (vec![odd], application.matching)
        );
    }

    #[test]
    fn a_farm_has_content_and_checks_its_ports_without_closing_others() {
        let mut application = Application {
            is_farm: true,
            units: vec!["nginx.service".to_owned()],
            replicated: [("/srv/site".into(), String::new())].into(),
            local: [("/srv/site/logs".into(), String::new())].into(),
            listeners: ["0.0.0.0:443", "127.0.0.1:81"]
                .map(|it| (it.parse().unwrap(), true))
                .into(),
            ..Application::default()
        };
        application.keep_content();
        let text = application.configuration("10.0.0.9".parse().ok());
        let (read, notices) = module::Configuration::parse(&text).unwrap();
        assert!(notices.is_empty(), "{notices:?}");
        assert_eq!(
            (read.mode, &read.matching),
            (module::Mode::Farm, &application.matching)
        );
        assert!(
            read.matching
                .ignored
                .contains(std::path::Path::new("/srv/site/logs"))
        );
        assert!(text.contains("port_443") && !text.contains("port_81") && !text.contains("<rule"));
        let follows = |checker: &module::Checker| {
            matches!(checker.probe, module::Probe::Tcp { follows: true, .. })
        };
        assert!(read.watching.checkers.iter().any(follows));
        assert!(module::Configuration::parse(&application.configuration(None)).is_ok());
    }

    #[test]
    fn a_database_is_probed_only_where_it_listens_on_both_servers() {
        let probes = |listeners: &str, address: &str| {
            let application = Application {
                listeners: listeners
                    .split(' ')
                    .map(|it| (it.parse().unwrap(), true))
                    .collect(),
                protocols: [(1, "redis".to_owned())].into(),
                ..Application::default()
            };
            String::from_iter(
                application
                    .probes(address.parse().ok())
                    .iter()
                    .map(|it| it.1.to_string()),
            )
        };
        assert_eq!(probes("0.0.0.0:1 0.0.0.0:2", "10.0.0.9"), "10.0.0.9:1");
        assert_eq!(probes("127.0.0.1:1 [::1]:1", "10.0.0.9"), "127.0.0.1:1");
        assert_eq!(probes("10.0.0.1:1", "10.0.0.9"), "");
        assert_eq!(probes("0.0.0.0:1", "fd00::9"), "");
    }
}
