//! A container as `inspect` describes it, without the differences between Docker and Podman. Its environment may be secret, so it is not `Debug`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(super) const PROJECT_LABEL: &str = "com.docker.compose.project";
/// The ends by `SIGKILL` and `SIGTERM`.
const EXIT_CODES_OF_STOP: [i64; 2] = [137, 143];

#[derive(Clone)]
pub(crate) struct Container {
    pub(super) json: Value,
    /// A command has stopped it, or is stopping it.
    pub(crate) is_stopped_on_request: bool,
    /// Docker has started since it exited. A Docker that restarts stops all containers, and they exit successfully.
    pub(super) has_exited_with_engine: bool,
    /// The network namespace of its main process.
    pub(super) network: Option<PathBuf>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Mount {
    /// `None` for a bind mount.
    pub(crate) volume: Option<String>,
    pub(crate) source: PathBuf,
    pub(crate) target: PathBuf,
    pub(crate) is_writable: bool,
    /// The container sees what the server mounts below `source` later.
    pub(crate) is_propagated: bool,
}

/// What a container waits for at its start.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Dependency {
    Started,
    Healthy,
    Completed,
    /// The engine refers to the other container by its ID, so both are replaced together.
    Bound,
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(super) fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// An anonymous volume has such a name too.
pub(super) fn is_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Docker's own file about the container that `json` describes.
pub(super) fn stored_by_docker(json: &Value) -> Option<Value> {
    let file = Path::new(text(&json["HostnamePath"]))
        .parent()?
        .with_file_name(text(&json["Id"]))
        .join("config.v2.json");
    serde_json::from_slice(&std::fs::read(file).ok()?).ok()
}

fn unix_s(value: &Value) -> i64 {
    chrono::DateTime::parse_from_rfc3339(text(value)).map_or(0, |it| it.timestamp())
}

impl Container {
    pub(crate) fn new(json: Value) -> Container {
        // Docker does not show this fact, on which `unless-stopped` rests.
        let stored = || stored_by_docker(&json)?["HasBeenManuallyStopped"].as_bool();
        let state = &json["State"];
        // Podman omits a false value. Before version 5, whose signal is a name, it has none at all.
        let is_likely = json["Config"]["StopSignal"].is_number()
            && state["Status"] == "exited"
            && state["OOMKilled"] != true
            && EXIT_CODES_OF_STOP.iter().any(|it| state["ExitCode"] == *it);
        Container {
            is_stopped_on_request: state["StoppedByUser"]
                .as_bool()
                .or_else(stored)
                .unwrap_or(is_likely),
            has_exited_with_engine: false,
            network: std::fs::read_link(format!(
                "/proc/{}/ns/net",
                state["Pid"].as_u64().unwrap_or(0)
            ))
            .ok(),
            json,
        }
    }

    pub(crate) fn id(&self) -> &str {
        text(&self.json["Id"])
    }

    /// Without the prefix that it has while Compose replaces its predecessor.
    pub(crate) fn name(&self) -> &str {
        let name = text(&self.json["Name"]).trim_start_matches('/');
        match name.split_once('_') {
            Some((id, rest))
                if id.len() == 12
                    && id != self.project()
                    && id.bytes().all(|it| it.is_ascii_hexdigit()) =>
            {
                rest
            }
            _ => name,
        }
    }

    /// A label of Compose.
    pub(crate) fn label(&self, name: &str) -> &str {
        text(&self.json["Config"]["Labels"][format!("com.docker.compose.{name}")])
    }

    pub(crate) fn project(&self) -> &str {
        self.label("project")
    }

    pub(crate) fn directory(&self) -> &Path {
        Path::new(self.label("project.working_dir"))
    }

    /// Whether `compose up` has created it. An image that Compose has built passes the name of the project on to any container.
    pub(crate) fn is_of_compose(&self) -> bool {
        !self.label("container-number").is_empty() || !self.label("oneoff").is_empty()
    }

    /// Whether `compose run` has created it.
    pub(crate) fn is_one_off(&self) -> bool {
        let suffix = self.name().rsplit_once("_tmp").map(|it| it.1);
        self.label("oneoff") == "True"
            || self.json["HostConfig"]["AutoRemove"] == true
            || self.label("oneoff").is_empty() && suffix.is_some_and(|it| it.parse::<u16>().is_ok())
    }

    /// Whether a command may be waiting for its end.
    pub(crate) fn is_attached(&self) -> bool {
        // Podman keeps that only in the command that has created it.
        let words = items(&self.json["Config"]["CreateCommand"]).map(text);
        let words = Vec::from_iter(words.skip_while(|word| !["create", "run"].contains(word)));
        let detaches = |word: &&str| match word.strip_prefix('-') {
            Some("-detach" | "-detach=true") => true,
            Some(letters) => letters
                .trim_start_matches(['i', 'P', 'q', 't'])
                .starts_with('d'),
            None => false,
        };
        let options =
            words.strip_suffix(&Vec::from_iter(items(&self.json["Config"]["Cmd"]).map(text))[..]);
        self.json["Config"]["AttachStdout"] == true
            || words.first() == Some(&"run") && !options.unwrap_or(&words).iter().any(detaches)
    }

    /// Podman before version 5, whose signal is a number, does not show whether a stop was requested.
    pub(crate) fn hides_stops(&self) -> bool {
        self.json["Config"]["StopSignal"].is_number()
    }

    /// The process of Podman that watches it.
    pub(crate) fn monitor(&self) -> Option<u32> {
        self.json["State"]["ConmonPid"].as_u64()?.try_into().ok()
    }

    pub(crate) fn status(&self) -> &str {
        text(&self.json["State"]["Status"])
    }

    /// Whether it has processes, or the engine is about to restart it.
    pub(crate) fn is_active(&self) -> bool {
        matches!(
            self.status(),
            "running" | "paused" | "restarting" | "stopping"
        )
    }

    pub(crate) fn has_exited(&self) -> bool {
        matches!(self.status(), "exited" | "stopped" | "dead")
    }

    pub(crate) fn exit_code(&self) -> i64 {
        self.json["State"]["ExitCode"].as_i64().unwrap_or_default()
    }

    pub(crate) fn has_run_out_of_memory(&self) -> bool {
        self.json["State"]["OOMKilled"] == true
    }

    pub(crate) fn process(&self) -> Option<u64> {
        self.json["State"]["Pid"].as_u64().filter(|it| *it > 0)
    }

    /// Empty without a health check.
    pub(crate) fn health(&self) -> &str {
        text(&self.json["State"]["Health"]["Status"])
    }

    /// Whether its latest health check has failed, and ended at `since_unix_s` or later. `None` if none is logged.
    pub(super) fn has_failed_check(&self, since_unix_s: i64) -> Option<bool> {
        let latest = items(&self.json["State"]["Health"]["Log"]).last()?;
        Some(latest["ExitCode"] != 0 && unix_s(&latest["End"]) >= since_unix_s)
    }

    /// The program and arguments of that check.
    fn health_command(&self) -> Vec<&str> {
        match &Vec::from_iter(items(&self.json["Config"]["Healthcheck"]["Test"]).map(text))[..] {
            ["CMD-SHELL", script] => vec!["/bin/sh", "-c", script],
            ["CMD", words @ ..] | words => words.to_vec(),
        }
    }

    /// Runs that check now. An engine runs the first one only after its interval, which is 30 s by default.
    pub(super) fn passes_check(&self, client: super::Client) -> bool {
        let check = client
            .command(&["exec", self.id()])
            .args(self.health_command());
        check
            .within(std::time::Duration::from_secs(5))
            .run()
            .is_ok()
    }

    /// The restarts by its policy since its last requested start.
    pub(crate) fn restarts(&self) -> u64 {
        self.json["RestartCount"].as_u64().unwrap_or_default()
    }

    pub(super) fn created_unix_s(&self) -> i64 {
        unix_s(&self.json["Created"])
    }

    pub(crate) fn started_unix_s(&self) -> i64 {
        unix_s(&self.json["State"]["StartedAt"])
    }

    pub(super) fn has_started_after(&self, other: &Container) -> bool {
        let time = |it: &Container| {
            chrono::DateTime::parse_from_rfc3339(text(&it.json["State"]["StartedAt"])).ok()
        };
        time(self) > time(other)
    }

    pub(crate) fn finished_unix_s(&self) -> i64 {
        unix_s(&self.json["State"]["FinishedAt"])
    }

    /// As the value of `--restart`.
    pub(super) fn restart_policy(&self) -> String {
        let policy = &self.json["HostConfig"]["RestartPolicy"];
        match (text(&policy["Name"]), policy["MaximumRetryCount"].as_u64()) {
            ("", _) => "no".to_owned(),
            ("on-failure", Some(count @ 1..)) => format!("on-failure:{count}"),
            (name, _) => name.to_owned(),
        }
    }

    pub(crate) fn is_always_restarted(&self) -> bool {
        ["always", "unless-stopped"].contains(&&*self.restart_policy())
    }

    pub(super) fn image_id(&self) -> &str {
        text(&self.json["Image"]).trim_start_matches("sha256:")
    }

    pub(super) fn image_name(&self) -> &str {
        text(&self.json["Config"]["Image"])
    }

    pub(crate) fn mounts(&self) -> BTreeSet<Mount> {
        let stored =
            items(&self.json["Mounts"]).filter(|it| it["Type"] == "volume" || it["Type"] == "bind");
        let mount = |it: &Value| Mount {
            volume: (it["Type"] == "volume").then(|| text(&it["Name"]).to_owned()),
            source: text(&it["Source"]).into(),
            target: text(&it["Destination"]).into(),
            is_writable: it["RW"] == true,
            is_propagated: matches!(text(&it["Propagation"]), "rslave" | "rshared"),
        };
        stored.map(mount).collect()
    }

    /// Whether it has a mount with the option `Z`.
    pub(crate) fn has_private_label(&self) -> bool {
        items(&self.json["Mounts"])
            .any(|mount| text(&mount["Mode"]).split(',').any(|option| option == "Z"))
    }

    /// The files that stand for the hardware that it asks for: devices, a GPU, and the processors of `cpuset`.
    pub(super) fn hardware(&self) -> Vec<PathBuf> {
        let host = &self.json["HostConfig"];
        let devices = items(&host["Devices"]).map(|it| text(&it["PathOnHost"]).into());
        let gpu = items(&host["DeviceRequests"])
            .map(|_| PathBuf::from("/dev/nvidiactl"))
            .filter(|it| it.exists());
        let processors = text(&host["CpusetCpus"])
            .split([',', '-'])
            .filter_map(|it| it.trim().parse::<u32>().ok())
            .map(|it| format!("/sys/devices/system/cpu/cpu{it}").into());
        devices.chain(gpu).chain(processors).collect()
    }

    /// The name and ID of each of its networks, without those that every engine has.
    pub(crate) fn networks(&self) -> BTreeMap<&str, &str> {
        fields(&self.json["NetworkSettings"]["Networks"])
            // Podman lists those of the owner, but refuses to create a sidecar with them.
            .filter(|_| self.network_owner().is_none())
            .map(|(name, it)| (name.as_str(), text(&it["NetworkID"])))
            .filter(|it| !["bridge", "host", "none", "podman"].contains(&it.0))
            .collect()
    }

    /// The fixed ports that it publishes. `true` means TCP.
    pub(crate) fn ports(&self) -> BTreeSet<(SocketAddr, bool)> {
        let mut all = BTreeSet::new();
        for (inside, bindings) in fields(&self.json["HostConfig"]["PortBindings"]) {
            for binding in items(bindings) {
                let ip = text(&binding["HostIp"])
                    .parse()
                    .unwrap_or(Ipv4Addr::UNSPECIFIED.into());
                let port = text(&binding["HostPort"]).parse().ok().filter(|it| *it > 0);
                all.extend(port.map(|it| (SocketAddr::new(ip, it), inside.ends_with("/tcp"))));
            }
        }
        all
    }

    pub(super) fn is_known_as(&self, id_or_name: &str) -> bool {
        [self.id(), self.name()].contains(&id_or_name)
    }

    /// Podman creates such a container with its pod.
    pub(crate) fn is_pod_infrastructure(&self) -> bool {
        self.json["IsInfra"] == true || self.json["IsService"] == true
    }

    /// The ID or name of the container whose network it uses.
    pub(super) fn network_owner(&self) -> Option<&str> {
        text(&self.json["HostConfig"]["NetworkMode"]).strip_prefix("container:")
    }

    /// The IDs or names of the containers whose namespaces it joins at a start.
    pub(super) fn namespace_owners(&self) -> impl Iterator<Item = &str> {
        ["NetworkMode", "PidMode", "IpcMode"]
            .into_iter()
            .filter_map(|it| text(&self.json["HostConfig"][it]).strip_prefix("container:"))
    }

    /// Those, and the containers of its `volumes_from` and its links in the default network.
    pub(super) fn owners(&self) -> impl Iterator<Item = &str> {
        let host = &self.json["HostConfig"];
        let named = items(&host["VolumesFrom"]).chain(items(&host["Links"]));
        self.namespace_owners()
            .chain(named.filter_map(|it| text(it).trim_start_matches('/').split(':').next()))
    }

    /// Its owners, and the other containers without which Podman does not start it.
    pub(super) fn references(&self) -> BTreeSet<&str> {
        self.owners()
            .chain(items(&self.json["Dependencies"]).map(text))
            .collect()
    }

    /// Those of `others` that it needs, by name.
    pub(super) fn dependencies(&self, others: &[Container]) -> BTreeMap<String, Dependency> {
        let references = self.references();
        let of = |other: &Container| {
            if references.iter().any(|it| other.is_known_as(it)) {
                return Some(Dependency::Bound);
            }
            let mut declared = self
                .label("depends_on")
                .split(',')
                .map(|it| Vec::from_iter(it.split(':')));
            let words = declared
                .find(|it| it[0] == other.label("service") && other.project() == self.project())?;
            Some(match words.get(1) {
                Some(&"service_healthy") => Dependency::Healthy,
                Some(&"service_completed_successfully") => Dependency::Completed,
                _ => Dependency::Started,
            })
        };
        others
            .iter()
            .filter(|it| !it.is_one_off())
            .filter_map(|it| Some((it.name().to_owned(), of(it)?)))
            .collect()
    }
}

/// Groups the names so that each group needs only earlier ones. The members of a cycle form the last group.
pub(super) fn start_order(
    mut rest: BTreeMap<String, BTreeMap<String, Dependency>>,
) -> Vec<Vec<String>> {
    let mut groups = Vec::new();
    while !rest.is_empty() {
        let free = rest
            .iter()
            .filter(|it| !it.1.keys().any(|needed| rest.contains_key(needed)));
        let mut group = Vec::from_iter(free.map(|it| it.0.clone()));
        if group.is_empty() {
            group.extend(rest.keys().cloned());
        }
        rest.retain(|name, _| !group.contains(name));
        groups.push(group);
    }
    groups
}
