//! Lets the standby create each container once, before a failover depends on that.
//!
//! Such a container has no volumes, networks or labels of its project. It is never started, and is removed at once.

use std::fs::File;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Stack;
use super::container::{Container, items, text};
use super::definition::{Definition, split_command};
use super::engine::{Client, reference};
use crate::error::{Context as _, Error, Result};
use crate::tree;

/// Its value is the module.
const LABEL: &str = "sidekick.trial-for";
/// The options of `podman create` that tie a container to its project. Each takes a value.
const OF_PROJECT: &str = "--dns --dns-opt --dns-option --dns-search --ip --ip6 --ipc --label --mac-address --name --net --network --network-alias \
    --pid --pod --publish --requires --restart --volume --volumes-from -l -p -v";
/// The same in `HostConfig` of the Docker API.
const FIELDS_OF_PROJECT: &str =
    "Binds Dns DnsOptions DnsSearch IpcMode Links PidMode PortBindings RestartPolicy VolumesFrom";

/// One recorded container, without its ties. It has the secrets of the record.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Trial {
    name: String,
    image: String,
    definition: Definition,
    /// What the container of the primary runs.
    command: Vec<String>,
}

/// Some versions of Podman repeat a program that has no arguments.
fn command_of(json: &Value) -> Vec<String> {
    let words = [&json["Path"]].into_iter().chain(items(&json["Args"]));
    let mut words = Vec::from_iter(words.map(|word| text(word).to_owned()));
    words.dedup();
    words
}

fn without_ties(mut body: Value, module: &str) -> Value {
    (body["Labels"], body["MacAddress"]) = (json!({ LABEL: module }), Value::Null);
    let host = &mut body["HostConfig"];
    for field in FIELDS_OF_PROJECT.split(' ') {
        host[field] = Value::Null;
    }
    let mounts = items(&host["Mounts"]).filter(|mount| !is_data(text(&mount["Type"])));
    host["Mounts"] = mounts.cloned().collect();
    host["NetworkMode"] = "none".into();
    body
}

fn is_data(type_of_mount: &str) -> bool {
    ["bind", "volume"].contains(&type_of_mount)
}

fn options_without_ties(options: &[String]) -> Vec<String> {
    let (mut words, mut kept) = (options.iter(), Vec::new());
    while let Some(word) = words.next() {
        let (option, attached) = word
            .split_once('=')
            .map_or((word.as_str(), None), |(option, value)| {
                (option, Some(value))
            });
        if option != "--mount" && !OF_PROJECT.split(' ').any(|tie| tie == option) {
            kept.push(word.clone());
            continue;
        }
        let value = attached.or_else(|| words.next().map(String::as_str));
        let mut settings = value.unwrap_or_default().split(',');
        if option == "--mount" && !settings.any(|pair| is_data(pair.trim_start_matches("type="))) {
            kept.extend(value.map(|value| format!("--mount={value}")));
        }
    }
    kept
}

impl Trial {
    pub(super) fn of(module: &str, definition: &Definition, container: &Container) -> Trial {
        let definition = match definition {
            Definition::Request { body, .. } => Definition::Request {
                body: without_ties(body.clone(), module),
                endpoints: [].into(),
            },
            Definition::Command {
                arguments,
                directory,
                ..
            } => {
                let (options, command) = split_command(arguments, container);
                let mut options = options_without_ties(options);
                // The image has no name on the standby.
                options.pop();
                let own = [
                    format!("--label={LABEL}={module}"),
                    "--network=none".to_owned(),
                    reference(container.image_id()),
                ];
                Definition::Command {
                    arguments: [&options, &own[..], command].concat(),
                    pod: None,
                    directory: directory.clone(),
                }
            }
        };
        Trial {
            name: container.name().to_owned(),
            image: container.image_id().to_owned(),
            definition,
            command: command_of(&container.json),
        }
    }

    /// Nothing holds an image that is only mounted, so a success does not last.
    fn mounts_image(&self) -> bool {
        match &self.definition {
            Definition::Request { body, .. } => {
                items(&body["HostConfig"]["Mounts"]).any(|mount| mount["Type"] == "image")
            }
            Definition::Command { arguments, .. } => arguments
                .iter()
                .any(|word| word.starts_with("--mount=") && word.contains("type=image")),
        }
    }

    fn run(&self, stack: &Stack) -> Result<()> {
        let (client, module) = (stack.client(), &stack.module);
        // Docker can keep the name of a container that it has failed to create.
        let name = format!("sidekick-{module}-trial-{:08x}", rand::random::<u32>());
        let created = (self.definition)
            .create(client, &name, &reference(&self.image))
            .and_then(|id| client.inspect("container", [id.as_str()]));
        let found = created.map_err(|error| {
            Error::new(
                format!("the container {} cannot be created: {}", self.name, error.why),
                client.hint(&["info"])
                    + "    # on both servers; provide what the standby lacks, or change the Compose file",
            )
        })?;
        // The arguments may be secret.
        match found.iter().map(command_of).eq([self.command.clone()]) {
            true => Ok(()),
            false => Err(Error::new(
                format!("the container {} would run another command", self.name),
                client.hint(&["version"]) + "    # on both servers; install the same version",
            )),
        }
    }
}

/// Removes the containers of all trials of `module`. One that stays is removed after the next trial.
pub(super) fn remove_all(module: &str, client: Client) -> Result<()> {
    let filter = format!("--filter=label={LABEL}={module}");
    let created = client.list(&["ps", "--all", "--quiet", &filter])?;
    let _ = client
        .command(&["rm", "--force", "--volumes"])
        .args(created)
        .run();
    Ok(())
}

/// Runs the `trials` that have not passed since the boot. `marks` is a directory in memory, whose `_lock` the caller has.
pub(super) fn run_new(stack: &Stack, trials: &[Trial], marks: &Path, _lock: &File) -> Result<()> {
    let (mut outdated, mut due) = (tree::children(marks), Vec::new());
    for trial in trials {
        let bytes = serde_json::to_vec(trial).at("describe", &trial.name)?;
        let mark = marks.join(blake3::hash(&bytes).to_string());
        outdated.retain(|other| *other != mark);
        if !mark.exists() || trial.mounts_image() {
            due.push((trial, mark));
        }
    }
    if due.is_empty() {
        return Ok(());
    }
    let result = due.iter().try_for_each(|(trial, _)| trial.run(stack));
    // This includes what an interrupted run has left.
    remove_all(&stack.module, stack.client())?;
    result?;
    for (_, mark) in due {
        File::create(&mark).at("create", &mark)?;
    }
    outdated.iter().try_for_each(|mark| tree::remove(mark))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trial_of(definition: &Definition) -> Trial {
        let container = Container::new(json!({
            "Name": "/web", "Image": "sha256:0f3a", "Path": "serve", "Args": ["-p", "80"], "Config": { "Cmd": ["serve", "-p", "80"] },
        }));
        Trial::of("shop", definition, &container)
    }

    #[test]
    fn a_request_keeps_its_settings_and_loses_its_data() {
        let trial = trial_of(&Definition::Request {
            body: json!({
                "Labels": { "com.docker.compose.project": "shop" },
                "HostConfig": {
                    "Binds": ["shop_db:/db"], "NetworkMode": "container:vpn", "RestartPolicy": { "Name": "always" }, "Runtime": "runsc",
                    "Mounts": [{ "Type": "bind" }, { "Type": "volume" }, { "Type": "image" }],
                },
            }),
            endpoints: [("back".to_owned(), Value::Null)].into(),
        });
        assert!(trial.mounts_image());
        let Definition::Request { body, endpoints } = trial.definition else {
            panic!()
        };
        let mut host = body["HostConfig"].as_object().unwrap().clone();
        host.retain(|_, value| !value.is_null());
        assert_eq!(
            Value::from(host),
            json!({ "NetworkMode": "none", "Runtime": "runsc", "Mounts": [{ "Type": "image" }] })
        );
        assert!(endpoints.is_empty() && body["Labels"] == json!({ LABEL: "shop" }));
    }

    #[test]
    fn a_command_keeps_its_settings_and_the_arguments_of_the_program() {
        let typed = "--name=web --pod=shop --label a=b --env=A=--name -v db:/db --mount type=bind,source=/a --mount type=tmpfs,destination=/t \
            --init -p 80:80 --restart always web:1 serve -p 80";
        let trial = trial_of(&Definition::Command {
            arguments: typed.split(' ').map(str::to_owned).collect(),
            pod: None,
            directory: "/".into(),
        });
        assert!(!trial.mounts_image());
        let Definition::Command { arguments, .. } = trial.definition else {
            panic!()
        };
        assert_eq!(
            arguments.join(" "),
            "--env=A=--name --mount=type=tmpfs,destination=/t --init --label=sidekick.trial-for=shop --network=none sha256:0f3a serve -p 80"
        );
    }
}
