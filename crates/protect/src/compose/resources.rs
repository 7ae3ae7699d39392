//! The volumes and networks of containers.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::container::{Container, PROJECT_LABEL, fields, items, text};
use super::engine::Client;
use super::{Stack, sources};
use crate::error::{Context as _, Result};

/// By name.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Resources {
    pub(super) volumes: BTreeMap<String, Volume>,
    pub(super) networks: BTreeMap<String, Network>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Volume {
    pub(super) directory: PathBuf,
    pub(super) driver: String,
    pub(super) options: BTreeMap<String, String>,
    /// For `volume create`.
    arguments: BTreeSet<String>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Network {
    /// For `network create`.
    arguments: BTreeSet<String>,
    /// The further arguments for its subnets.
    addresses: Vec<String>,
    /// Something depends on those subnets. Otherwise the engine may choose others where they are taken.
    is_fixed: bool,
}

/// Podman describes a network in lower case.
fn field<'a>(json: &'a Value, name: &str) -> &'a Value {
    json.get(name).unwrap_or(&json[name.to_lowercase()])
}

fn common_arguments(json: &Value) -> BTreeSet<String> {
    let pairs = |option: &'static str, name| {
        fields(field(json, name))
            .map(move |(key, value)| format!("--{option}={key}={}", text(value)))
    };
    let driver = format!("--driver={}", text(field(json, "Driver")));
    pairs("label", "Labels")
        .chain(pairs("opt", "Options"))
        .chain([driver])
        .collect()
}

impl Network {
    fn of(json: &Value) -> Network {
        let (mut arguments, mut addresses) = (common_arguments(json), Vec::new());
        let is_bridge = field(json, "Driver") == "bridge";
        let flags = [
            ("--internal", field(json, "Internal") == true),
            (
                "--ipv6",
                json["EnableIPv6"] == true || json["ipv6_enabled"] == true,
            ),
            ("--ipv4=false", json["EnableIPv4"] == false),
            ("--disable-dns", is_bridge && json["dns_enabled"] == false),
        ];
        arguments.extend(flags.iter().filter(|it| it.1).map(|it| it.0.to_owned()));
        arguments.extend(
            json["network_interface"]
                .as_str()
                .filter(|_| !is_bridge)
                .map(|it| format!("--opt=parent={it}")),
        );
        let manager = json["IPAM"]["Driver"]
            .as_str()
            .or(json["ipam_options"]["driver"].as_str());
        let manager = manager.filter(|name| !["", "default", "host-local"].contains(name));
        arguments.extend(manager.map(|name| format!("--ipam-driver={name}")));
        arguments.extend(
            fields(&json["IPAM"]["Options"])
                .map(|(key, value)| format!("--ipam-opt={key}={}", text(value))),
        );
        let mut subnets =
            Vec::from_iter(items(&json["IPAM"]["Config"]).chain(items(&json["subnets"])));
        // Podman pairs the ranges with the first subnets.
        subnets.sort_by_key(|it| !it["lease_range"].is_object());
        for subnet in subnets {
            for (option, name) in [
                ("subnet", "Subnet"),
                ("gateway", "Gateway"),
                ("ip-range", "IPRange"),
            ] {
                addresses.extend(
                    field(subnet, name)
                        .as_str()
                        .filter(|it| !it.is_empty())
                        .map(|it| format!("--{option}={it}")),
                );
            }
            let range = &subnet["lease_range"];
            addresses.extend(range.is_object().then(|| {
                format!(
                    "--ip-range={}-{}",
                    text(&range["start_ip"]),
                    text(&range["end_ip"])
                )
            }));
            addresses.extend(
                fields(&subnet["AuxiliaryAddresses"])
                    .map(|it| format!("--aux-address={}={}", it.0, text(it.1))),
            );
        }
        Network {
            arguments,
            addresses,
            is_fixed: !is_bridge,
        }
    }

    fn subnets(&self) -> BTreeSet<&str> {
        let subnets = self.addresses.iter();
        subnets
            .filter_map(|it| it.strip_prefix("--subnet="))
            .collect()
    }

    /// Engines add labels and options of their own.
    fn serves_as(&self, wanted: &Network) -> bool {
        let is_flag = |it: &&String| !it.contains('=');
        self.arguments.is_superset(&wanted.arguments)
            && self
                .arguments
                .iter()
                .filter(is_flag)
                .all(|it| wanted.arguments.contains(it))
            && (!wanted.is_fixed || self.subnets() == wanted.subnets())
    }
}

fn create<'a>(
    client: Client,
    kind: &'a str,
    name: &'a str,
    arguments: impl IntoIterator<Item = &'a String>,
) -> Result<()> {
    let words = [kind, "create"]
        .into_iter()
        .chain(arguments.into_iter().map(String::as_str));
    let created = client.run(&Vec::from_iter(words.chain(["--", name])));
    created.map(drop).map_err(|it| {
        crate::Error::new(
            format!("could not create the {kind} {name}: {it}"),
            client.hint(&[kind, "ls"]),
        )
    })
}

impl Resources {
    /// Adds or renews those of `containers`.
    pub(super) fn read(
        &mut self,
        client: Client,
        containers: &[Container],
        has_fixed_address: impl Fn(&str) -> bool,
    ) -> Result<()> {
        let volumes = BTreeSet::from_iter(
            containers
                .iter()
                .flat_map(Container::mounts)
                .filter_map(|it| it.volume),
        );
        for json in client.inspect("volume", volumes.iter().map(String::as_str))? {
            let volume = Volume {
                directory: text(&json["Mountpoint"]).into(),
                driver: text(&json["Driver"]).to_owned(),
                options: fields(&json["Options"])
                    .map(|it| (it.0.clone(), text(it.1).to_owned()))
                    .collect(),
                arguments: common_arguments(&json),
            };
            self.volumes.insert(text(&json["Name"]).to_owned(), volume);
        }
        // The network of a stopped container may have been pruned.
        let mut networks = client.names("network")?;
        networks.retain(|name| {
            containers
                .iter()
                .any(|it| it.networks().contains_key(name.as_str()))
        });
        let texts = sources::contents(containers);
        for json in client.inspect("network", networks.iter().map(String::as_str))? {
            let (name, mut network) = (text(field(&json, "Name")), Network::of(&json));
            // The engines do not record whether they have chosen a subnet themselves.
            let is_named = |subnet| texts.iter().any(|it| sources::names_subnet(it, subnet));
            network.is_fixed |=
                has_fixed_address(name) || network.subnets().into_iter().any(is_named);
            self.networks.insert(name.to_owned(), network);
        }
        Ok(())
    }

    /// Creates the missing volumes, except those in `skipped` directories.
    pub(super) fn create_volumes(&self, client: Client, skipped: &[PathBuf]) -> Result<()> {
        let present = client.names("volume")?;
        for (name, volume) in self
            .volumes
            .iter()
            .filter(|it| !present.contains(it.0) && !skipped.contains(&it.1.directory))
        {
            let (path, before) = (&volume.directory, fs::metadata(&volume.directory));
            create(client, "volume", name, &volume.arguments)?;
            // The engine gives an existing directory to root.
            if let Ok(before) = before {
                std::os::unix::fs::chown(path, Some(before.uid()), Some(before.gid()))
                    .and_then(|()| fs::set_permissions(path, before.permissions()))
                    .at("restore the owner of", path)?;
            }
        }
        Ok(())
    }

    /// Creates the missing networks. Returns the IDs of the others, and the names of those of the projects that have changed.
    pub(super) fn create_networks(&self, stack: &Stack) -> Result<Networks> {
        let (client, mut found) = (stack.client(), Networks::default());
        let present = client.names("network")?;
        for json in client.inspect(
            "network",
            self.networks
                .keys()
                .filter(|it| present.contains(*it))
                .map(String::as_str),
        )? {
            let name = text(field(&json, "Name"));
            let is_own = stack
                .settings
                .projects
                .contains(text(&field(&json, "Labels")[PROJECT_LABEL]));
            if is_own
                && self
                    .networks
                    .get(name)
                    .is_some_and(|it| !Network::of(&json).serves_as(it))
            {
                found.outdated.push(name.to_owned());
            } else {
                let (here, recorded) = (Network::of(&json), self.networks.get(name));
                if recorded.is_some_and(|recorded| recorded.subnets() != here.subnets()) {
                    found.renumbered.push(name.to_owned());
                }
                found
                    .current
                    .insert(name.to_owned(), text(field(&json, "Id")).to_owned());
            }
        }
        for (name, network) in self.networks.iter().filter(|it| !present.contains(it.0)) {
            match create(
                client,
                "network",
                name,
                network.arguments.iter().chain(&network.addresses),
            ) {
                Err(_) if !network.is_fixed => {
                    create(client, "network", name, &network.arguments)?;
                    found.renumbered.push(name.clone());
                }
                created => created?,
            }
        }
        Ok(found)
    }
}

/// The networks that a server already had.
#[derive(Default)]
pub(super) struct Networks {
    current: BTreeMap<String, String>,
    pub(super) outdated: Vec<String>,
    /// Those that have other subnets here than in the record.
    pub(super) renumbered: Vec<String>,
}

impl Networks {
    /// Whether `container` can start in them. It has no ID for a network until it has run.
    pub(super) fn suit(&self, container: &Container) -> bool {
        container.networks().into_iter().all(|(name, id)| {
            self.current
                .get(name)
                .is_some_and(|it| [it, name, ""].contains(&id))
        })
    }
}

#[test]
fn regression_a_network_keeps_its_families_and_its_address_manager() {
    let arguments = |json| Vec::from_iter(Network::of(&json).arguments).join(" ");
    let usual = serde_json::json!({ "Driver": "bridge", "EnableIPv4": true, "IPAM": { "Driver": "default", "Options": null } });
    assert_eq!(arguments(usual), "--driver=bridge");
    let special = serde_json::json!({ "Driver": "bridge", "EnableIPv4": false, "IPAM": { "Driver": "infoblox", "Options": { "view": "a" } } });
    assert_eq!(
        arguments(special),
        "--driver=bridge --ipam-driver=infoblox --ipam-opt=view=a --ipv4=false"
    );
}
