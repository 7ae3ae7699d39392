//! How to create a container again. It keeps its labels, so Compose takes it for its own, and finds it up to date.

mod podman;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use module::Engine;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::container::{Container, fields, is_id, items, stored_by_docker, text};
use super::engine::Client;
use crate::Result;

/// The settings of a network endpoint. Its other fields are what the engine has assigned.
const ENDPOINT_FIELDS: [&str; 5] = ["IPAMConfig", "Links", "Aliases", "DriverOpts", "GwPriority"];
const NANOCPUS_PER_PROCESSOR: u64 = 1_000_000_000;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Definition {
    /// For the Docker API, which Compose also uses with Podman.
    Request {
        body: Value,
        endpoints: BTreeMap<String, Value>,
    },
    /// The arguments of `podman create`, as `podman-compose` has given them, and the name and arguments of its pod.
    Command {
        arguments: Vec<String>,
        pod: Option<(String, Vec<String>)>,
        /// The arguments may have paths that are relative to it.
        #[serde(default)]
        directory: PathBuf,
    },
}

/// The arguments that follow `run` or `create`.
fn arguments_of(command: &Value) -> Option<Vec<String>> {
    let mut words = items(command).map(text);
    words.find(|it| ["run", "create"].contains(it))?;
    Some(words.map(str::to_owned).collect())
}

impl Definition {
    pub(super) fn read(
        client: Client,
        container: &Container,
        others: &[Container],
    ) -> Result<Definition> {
        let json = &container.json;
        match (client.0, arguments_of(&json["Config"]["CreateCommand"])) {
            (Engine::Docker, _) => {
                let mut json = json.clone();
                // Compose names an external network by its ID. One that was pruned stays so.
                let mode = &mut json["HostConfig"]["NetworkMode"];
                if let Ok([network]) = client
                    .inspect("network", mode.as_str().filter(|it| is_id(it)))
                    .as_deref()
                {
                    *mode = network["Name"].clone();
                }
                // From the first start, Docker reports a MAC address whether or not it was requested.
                let (source, field) = match text(&json["HostnamePath"]) {
                    "" => (json.clone(), "MacAddress"),
                    _ => (
                        stored_by_docker(&json).unwrap_or_default(),
                        "DesiredMacAddress",
                    ),
                };
                for (name, endpoint) in fields(&source["NetworkSettings"]["Networks"]) {
                    json["NetworkSettings"]["Networks"][name]["DesiredMacAddress"] =
                        endpoint[field].clone();
                }
                Ok(request(&json, container, others))
            }
            (Engine::Podman, None) => {
                let id = container.id();
                let mut compatible =
                    client.request("GET", &format!("/containers/{id}/json"), b"")?;
                let spec =
                    client.parse(&client.run(&["generate", "spec", "--name=false", id])?)?;
                podman::correct(&mut compatible, json, &spec);
                Ok(request(&compatible, container, others))
            }
            (Engine::Podman, Some(arguments)) => {
                let pods =
                    client.inspect("pod", json["Pod"].as_str().filter(|it| !it.is_empty()))?;
                let pod = pods.first().and_then(|it| {
                    Some((
                        text(&it["Name"]).to_owned(),
                        arguments_of(&it["CreateCommand"])?,
                    ))
                });
                Ok(Definition::Command {
                    arguments: self_contained(arguments, container),
                    pod,
                    directory: container.directory().to_owned(),
                })
            }
        }
    }

    /// Adds the settings that Podman reveals only once `container` has started.
    pub(super) fn complete(&mut self, container: &Container) {
        if let Definition::Request { body, .. } = self
            && let Ok(bytes) = std::fs::read(text(&container.json["OCIConfigPath"]))
            && let Ok(runtime) = serde_json::from_slice(&bytes)
        {
            podman::add_runtime_settings(&mut body["HostConfig"], &runtime);
        }
    }

    /// Whether it asks for a particular IP address in `network`, which is one of its own.
    pub(super) fn has_fixed_address(&self, network: &str) -> bool {
        match self {
            Definition::Request { endpoints, .. } => endpoints
                .get(network)
                .is_some_and(|it| fields(&it["IPAMConfig"]).any(|it| !it.1.is_null())),
            Definition::Command { arguments, .. } => arguments
                .iter()
                .any(|it| it.starts_with("--") && it.contains("ip=")),
        }
    }

    /// The path of each device that a request names, on the server and in the container.
    pub(super) fn devices(&self) -> Option<Vec<[&Path; 2]>> {
        let Definition::Request { body, .. } = self else {
            return None;
        };
        let devices = items(&body["HostConfig"]["Devices"]);
        Some(Vec::from_iter(devices.map(|it| {
            ["PathOnHost", "PathInContainer"].map(|field| Path::new(text(&it[field])))
        })))
    }

    /// A device of `container` that a new one may lack. Podman does not report which devices were requested through CDI.
    pub(super) fn missing_device<'a>(&self, container: &'a Container) -> Option<&'a Path> {
        let requested = self.devices()?;
        items(&container.json["HostConfig"]["Devices"])
            .map(|it| Path::new(text(&it["PathInContainer"])))
            .find(|device| !requested.iter().any(|[_, it]| device.starts_with(it)))
    }

    /// Returns the ID of the new container. `image` is the name of its image, or the ID if that name has a digest.
    pub(super) fn create(&self, client: Client, name: &str, image: &str) -> Result<String> {
        match self {
            Definition::Request { body, endpoints } => {
                let (mut body, mut further) = (body.clone(), endpoints.clone());
                let first = further
                    .remove_entry(text(&body["HostConfig"]["NetworkMode"]))
                    .or_else(|| further.pop_first());
                let mut initial = BTreeMap::from_iter(first);
                // Docker ignores the MAC address for a network that is connected later.
                if !further.is_empty() && accepts_several_networks(client)? {
                    initial.append(&mut further);
                }
                body["NetworkingConfig"] = json!({ "EndpointsConfig": initial });
                body["Image"] = image.into();
                // An engine reports an entry point that was cleared as null, which in a request means that of the image.
                if body["Entrypoint"].is_null() {
                    body["Entrypoint"] = json!([]);
                }
                // Docker refuses a limit above the processors of this server, which may have fewer than the other.
                if let Some(limit @ 1..) = body["HostConfig"]["NanoCpus"].as_u64()
                    && let Some(count) = client.request("GET", "/info", b"")?["NCPU"].as_u64()
                {
                    body["HostConfig"]["NanoCpus"] =
                        limit.min(count * NANOCPUS_PER_PROCESSOR).into();
                }
                let created = client.request(
                    "POST",
                    &format!("/containers/create?name={name}"),
                    body.to_string().as_bytes(),
                )?;
                for (network, endpoint) in further {
                    let body = json!({ "Container": created["Id"], "EndpointConfig": endpoint });
                    client.request(
                        "POST",
                        &format!("/networks/{network}/connect"),
                        body.to_string().as_bytes(),
                    )?;
                }
                Ok(text(&created["Id"]).to_owned())
            }
            Definition::Command {
                arguments,
                pod,
                directory,
            } => {
                if let Some((name, arguments)) = pod
                    && !client.names("pod")?.contains(name)
                {
                    client.run(&Vec::from_iter(
                        ["pod", "create"]
                            .into_iter()
                            .chain(arguments.iter().map(String::as_str)),
                    ))?;
                }
                let is_pinned_image = |it: &str| it.contains("@sha256:") && !it.contains('=');
                let arguments = arguments
                    .iter()
                    .map(|it| if is_pinned_image(it) { image } else { it });
                let directory = if directory.is_dir() {
                    directory
                } else {
                    Path::new("/")
                };
                client.run_in(
                    directory,
                    &Vec::from_iter(["create"].into_iter().chain(arguments)),
                )
            }
        }
    }
}

/// Before version 1.44 of its API, Docker creates a container with only one network.
fn accepts_several_networks(client: Client) -> Result<bool> {
    let version = client.request("GET", "/version", b"")?;
    let numbers = text(&version["ApiVersion"])
        .split('.')
        .filter_map(|it| it.parse::<u32>().ok());
    Ok(numbers.ge([1, 44]))
}

/// `NAME:TARGET` for each volume that `settings` do not name. A new container would get an empty one instead.
fn anonymous_volumes(container: &Container, settings: &str) -> Vec<String> {
    let named = container.mounts().into_iter().filter_map(|it| {
        let name = it.volume.filter(|name| !settings.contains(name))?;
        Some(format!(
            "{name}:{}{}",
            it.target.display(),
            if it.is_writable { "" } else { ":ro" }
        ))
    });
    named.collect()
}

fn request(json: &Value, container: &Container, others: &[Container]) -> Definition {
    let by_name = others
        .iter()
        .fold(json["HostConfig"].to_string(), |text, it| {
            text.replace(it.id(), it.name())
        });
    let (mut body, mut host) = (
        json["Config"].clone(),
        serde_json::from_str::<Value>(&by_name).unwrap_or_default(),
    );
    host["Mounts"] = items(&host["Mounts"])
        .filter(|it| it["Type"] != "volume" || !text(&it["Source"]).is_empty())
        .cloned()
        .collect();
    let binds = items(&host["Binds"])
        .map(|it| text(it).to_owned())
        .filter(|it| it.contains(':'));
    host["Binds"] = binds
        .chain(anonymous_volumes(container, &by_name))
        .collect();
    let mode = text(&host["NetworkMode"]);
    if mode.starts_with("container:") || mode == "host" || host["UTSMode"] == "host" {
        body["Hostname"] = Value::Null;
    }
    if mode.starts_with("container:") {
        body["ExposedPorts"] = Value::Null;
    }
    body["HostConfig"] = host;
    let endpoint = |all: &Value| {
        let mut settings = Value::from_iter(ENDPOINT_FIELDS.map(|it| (it, all[it].clone())));
        settings["MacAddress"] = all["DesiredMacAddress"].clone();
        settings
    };
    let networks = fields(&json["NetworkSettings"]["Networks"])
        .filter(|it| container.networks().contains_key(it.0.as_str()));
    Definition::Request {
        body,
        endpoints: networks.map(|it| (it.0.clone(), endpoint(it.1))).collect(),
    }
}

/// The name of an image without its registry, tag and digest.
fn last_name(image: &str) -> &str {
    let name = image.rsplit('/').next().unwrap_or(image);
    name.split([':', '@']).next().unwrap_or(name)
}

/// The options of `podman create` up to the image, and the command that follows it.
pub(super) fn split_command<'a>(
    arguments: &'a [String],
    container: &Container,
) -> (&'a [String], &'a [String]) {
    let command = items(&container.json["Config"]["Cmd"]).map(|word| text(word).to_owned());
    let command = Vec::from_iter(command);
    let names_image = |word: &str| last_name(word) == last_name(container.image_name());
    // The image `postgres` runs the command `postgres`, whether or not the arguments repeat that.
    let is_ambiguous = matches!(&command[..], [program] if names_image(program));
    let ends_with_image = |options: &&[String]| match options {
        [.., option, last] => {
            names_image(last)
                && !["--hostname", "--name", "--network-alias"].contains(&option.as_str())
        }
        _ => !options.is_empty(),
    };
    let options = arguments.strip_suffix(&command[..]);
    let options = options.filter(|options| !is_ambiguous || ends_with_image(options));
    arguments.split_at(options.unwrap_or(arguments).len())
}

/// Adds what the command has left to its environment, to files or to chance, and removes what only `run` accepts.
fn self_contained(original: Vec<String>, container: &Container) -> Vec<String> {
    let mut arguments = Vec::from_iter(
        anonymous_volumes(container, &original.concat())
            .iter()
            .map(|it| format!("--volume={it}")),
    );
    let environment = || items(&container.json["Config"]["Env"]).map(text);
    let (options, command) = split_command(&original, container);
    let mut words = options.iter();
    while let Some(word) = words.next() {
        match word.as_str() {
            "-d" | "--detach" => {}
            "-e" | "--env" => {
                let name = words.next().and_then(|it| it.split('=').next());
                arguments.extend(
                    environment()
                        .find(|it| it.split('=').next() == name)
                        .map(|it| format!("--env={it}")),
                );
            }
            // A failover must neither need the registry nor start a newer image.
            "--pull" => _ = words.next(),
            option if option.starts_with("--pull=") => {}
            "--env-file" => {
                words.next();
                arguments.extend(environment().map(|it| format!("--env={it}")));
            }
            _ => arguments.push(word.clone()),
        }
    }
    [&arguments, command].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_volumes(mut json: Value) -> Container {
        json["Mounts"] = json!([
            { "Type": "volume", "Name": "shop_db", "Destination": "/db", "RW": true },
            { "Type": "volume", "Name": "0f3a", "Destination": "/queue", "RW": true },
        ]);
        Container::new(json)
    }

    #[test]
    fn a_request_names_anonymous_volumes_and_other_containers() {
        let vpn = Container::new(json!({ "Id": "77aa", "Name": "/vpn" }));
        let web = with_volumes(json!({
            "Config": { "Hostname": "77aa" },
            "HostConfig": { "NetworkMode": "container:77aa", "Binds": ["shop_db:/db"], "Mounts": [{ "Type": "volume", "Target": "/queue" }] },
        }));
        let Definition::Request { body, .. } = request(&web.json, &web, &[vpn]) else {
            panic!()
        };
        assert_eq!(
            body["HostConfig"],
            json!({ "NetworkMode": "container:vpn", "Binds": ["shop_db:/db", "0f3a:/queue"], "Mounts": [] })
        );
        assert!(body["Hostname"].is_null());
    }

    #[test]
    fn regression_an_image_is_not_taken_for_its_command() {
        let db = Container::new(
            json!({ "Config": { "Image": "docker.io/library/postgres:latest", "Cmd": ["postgres"] } }),
        );
        for (typed, words_of_command) in [
            ("--healthcheck-retries 3 postgres", 0),
            ("--network-alias postgres postgres", 0),
            ("--init postgres:latest", 0),
            ("--init postgres postgres", 1),
        ] {
            let arguments = Vec::from_iter(typed.split(' ').map(str::to_owned));
            assert_eq!(
                split_command(&arguments, &db).1.len(),
                words_of_command,
                "{typed}"
            );
        }
    }

    #[test]
    fn a_command_keeps_the_variables_of_the_shell_and_the_arguments_of_the_program() {
        let web = with_volumes(
            json!({ "Config": { "Env": ["PATH=/bin", "KEY=a=b"], "Cmd": ["serve", "-d", "-e", "KEY"] } }),
        );
        let typed =
            "-d --pull always --pull=newer -e KEY -e UNSET -v shop_db:/db web serve -d -e KEY"
                .split(' ');
        let once = self_contained(typed.map(str::to_owned).collect(), &web);
        assert_eq!(
            once.join(" "),
            "--volume=0f3a:/queue --env=KEY=a=b -v shop_db:/db web serve -d -e KEY"
        );
        assert_eq!(self_contained(once.clone(), &web), once);
    }
}
