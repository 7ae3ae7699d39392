//! Calls Docker or Podman on this server.

use std::collections::BTreeSet;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use http_client::Connection;
use module::Engine;
use program::Program;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::container::{Container, PROJECT_LABEL, fields, items, text};
use crate::error::{Context as _, Error, Result};
use crate::systemd::Systemd;

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const DOCKER_PID_FILE: &str = "/run/docker.pid";
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// A stop lasts as long as the container allows, and a creation may copy files into a new volume.
const DEADLINE: Duration = Duration::from_secs(1800);

const UNMOUNTING_VERSIONS: [&str; 2] = ["23.0.6", "24.0.5"];

/// The default of both engines.
const STOP_TIMEOUT_S: i64 = 10;

/// The engine of root.
#[derive(Clone, Copy)]
pub struct Client(pub Engine);

/// What must be the same on both servers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Store {
    /// The directory of images and volumes.
    pub(super) directory: PathBuf,
    /// That store identifies an image by its manifest, and the classic one by its configuration.
    pub(super) is_containerd: bool,
    /// The runtimes and logging drivers of Docker.
    pub(super) plugins: BTreeSet<String>,
}

/// Names an image by its ID. The image store of containerd does not take the digits alone.
pub(super) fn reference(id: &str) -> String {
    format!("sha256:{id}")
}

/// Docker adds the default tag to the name of a plugin, and a container may omit it.
pub(super) fn plugin_name(name: &str) -> &str {
    name.trim_end_matches(":latest")
}

impl Client {
    /// A command that ignores the contexts and the environment of root.
    pub fn command(self, arguments: &[&str]) -> Program {
        let host = (self.0 == Engine::Docker)
            .then(|| ("DOCKER_HOST", format!("unix://{}", self.socket())));
        Program::new(self.0.name(), arguments)
            .within(DEADLINE)
            .with(|command| {
                command
                    .envs([("PATH", PATH), ("HOME", "/root")])
                    .envs(host)
                    .current_dir("/")
            })
    }

    fn socket(self) -> &'static str {
        match self.0 {
            Engine::Docker => "/run/docker.sock",
            Engine::Podman => "/run/podman/podman.sock",
        }
    }

    /// The same command for an operator.
    pub(crate) fn hint(self, arguments: &[&str]) -> String {
        module::shell_words(&[&[self.0.name()], arguments].concat())
    }

    pub(super) fn run(self, arguments: &[&str]) -> Result<String> {
        self.run_in(Path::new("/"), arguments)
    }

    pub(super) fn run_in(self, directory: &Path, arguments: &[&str]) -> Result<String> {
        let command = self.command(arguments);
        match command.with(|command| command.current_dir(directory)).run() {
            Ok(output) => Ok(output.trim().to_owned()),
            Err(program::Error::Failed(.., messages)) => {
                Err(Error::new(self.failure(&messages), self.hint(&["info"])))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// The error in the messages of a failed command. Warnings precede it.
    pub fn failure(self, messages: &str) -> String {
        let error = messages.lines().find(|it| it.starts_with("Error"));
        let error = error.or(messages.lines().last()).unwrap_or("was killed");
        format!("{}: {error}", self.0.name())
    }

    /// Does not connect, which would start a Docker that an operator has stopped.
    pub(crate) fn is_running(self) -> bool {
        match self.0 {
            Engine::Docker => std::fs::read_to_string(DOCKER_PID_FILE)
                .is_ok_and(|it| Path::new("/proc").join(it.trim()).exists()),
            Engine::Podman => PATH
                .split(':')
                .any(|it| Path::new(it).join("podman").exists()),
        }
    }

    pub(super) fn require_running(self) -> Result<()> {
        match self.0 {
            _ if self.is_running() => Ok(()),
            Engine::Docker => Err(Error::new(
                "Docker is not running, or not installed",
                "systemctl enable --now docker",
            )),
            Engine::Podman => Err(Error::new(
                "Podman is not installed",
                "install podman, as on the other server",
            )),
        }
    }

    pub(super) fn start(self, root: &Path) -> Result<()> {
        if self.0 == Engine::Docker && !self.is_running() {
            Systemd::of(root).start(&["docker.service".to_owned()])?;
        }
        self.require_running()
    }

    /// When its daemon started, if it has one.
    fn started_unix_s(self) -> Option<i64> {
        let file = std::fs::metadata(DOCKER_PID_FILE)
            .ok()
            .filter(|_| self.0 == Engine::Docker)?;
        file.modified()
            .ok()?
            .duration_since(UNIX_EPOCH)
            .ok()?
            .as_secs()
            .try_into()
            .ok()
    }

    pub(crate) fn parse(self, output: &str) -> Result<Value> {
        // The message of serde may quote a secret.
        serde_json::from_str(output).map_err(|_| {
            Error::new(
                format!("{} has not responded with JSON", self.0.name()),
                self.hint(&["info"]),
            )
        })
    }

    pub(crate) fn require_safe_version(self) -> Result<()> {
        let version = match self.0 {
            Engine::Docker => self.run(&["version", "--format={{.Server.Version}}"])?,
            Engine::Podman => return Ok(()),
        };
        if !UNMOUNTING_VERSIONS.contains(&version.as_str()) {
            return Ok(());
        }
        Err(Error::new(
            format!(
                "Docker {version} unmounts the directories of all volumes when it starts, and so would bypass the mirror"
            ),
            "upgrade Docker to 24.0.6 or later",
        ))
    }

    pub(super) fn store(self) -> Result<Store> {
        let info = self.parse(&self.run(&["info", "--format", "{{json .}}"])?)?;
        let directory = info["DockerRootDir"]
            .as_str()
            .unwrap_or(text(&info["store"]["graphRoot"]));
        // `info` lists only the logging drivers that are built in.
        let installed = match self.0 {
            Engine::Docker => self.list(&[
                "plugin",
                "ls",
                "--filter=enabled=true",
                "--format={{.Name}}",
            ])?,
            Engine::Podman => BTreeSet::new(),
        };
        Ok(Store {
            plugins: fields(&info["Runtimes"])
                .map(|it| it.0.clone())
                .chain(items(&info["Plugins"]["Log"]).map(|it| text(it).to_owned()))
                .chain(installed.iter().map(|name| plugin_name(name).to_owned()))
                .collect(),
            directory: Path::new(directory)
                .canonicalize()
                .at("resolve", directory)?,
            is_containerd: info["DriverStatus"]
                .to_string()
                .contains("io.containerd.snapshotter"),
        })
    }

    /// Fails unless all objects of this `kind` exist.
    pub(super) fn inspect<'a>(
        self,
        kind: &'a str,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Result<Vec<Value>> {
        let names = Vec::from_iter(names);
        if names.is_empty() {
            return Ok(Vec::new());
        }
        match self.parse(&self.run(&[&[kind, "inspect", "--"], &names[..]].concat())?)? {
            Value::Array(all) => Ok(all),
            one => Ok(vec![one]),
        }
    }

    pub(super) fn list(self, arguments: &[&str]) -> Result<BTreeSet<String>> {
        Ok(self
            .run(arguments)?
            .lines()
            .map(|it| it.trim_start_matches("sha256:").to_owned())
            .collect())
    }

    /// The names of its volumes, networks or pods.
    pub(super) fn names(self, kind: &str) -> Result<BTreeSet<String>> {
        self.list(&[kind, "ls", "--format", "{{.Name}}"])
    }

    pub(super) fn image_ids(self) -> Result<BTreeSet<String>> {
        self.list(&["images", "--all", "--quiet", "--no-trunc"])
    }

    /// Those of one project or all, including the stopped ones, oldest first.
    pub(crate) fn containers(self, project: Option<&str>) -> Result<Vec<Container>> {
        let filter = project.map(|it| format!("--filter=label={PROJECT_LABEL}={it}"));
        let list = Vec::from_iter(
            ["ps", "--all", "--quiet", "--no-trunc"]
                .into_iter()
                .chain(filter.as_deref()),
        );
        let mut ids = self.list(&list)?;
        let found = loop {
            let found = self.inspect("container", ids.iter().map(String::as_str));
            let count = ids.len();
            // One may have been removed since it was listed.
            if found.is_err() {
                ids = &ids & &self.list(&list)?;
            }
            if ids.len() == count {
                break found?;
            }
        };
        let mut all = Vec::from_iter(found.into_iter().map(Container::new));
        let started = self.started_unix_s();
        for container in &mut all {
            container.has_exited_with_engine = started >= Some(container.finished_unix_s());
        }
        all.sort_by_key(Container::created_unix_s);
        Ok(all)
    }

    /// The arguments that list the requests to stop or kill `container` within its stop timeout before its exit.
    pub(crate) fn stop_events(self, container: &Container) -> [String; 6] {
        let timeout_s = container.json["Config"]["StopTimeout"].as_i64();
        let since = container.finished_unix_s() - timeout_s.unwrap_or(STOP_TIMEOUT_S).max(1) - 1;
        [
            "events",
            &format!("--since={since}"),
            self.until_now(),
            &format!("--filter=container={}", container.id()),
            "--filter=event=kill",
            "--filter=event=stop",
        ]
        .map(str::to_owned)
    }

    /// The option with which `events` does not wait for later ones.
    pub(crate) fn until_now(self) -> &'static str {
        match self.0 {
            Engine::Docker => "--until=0s",
            Engine::Podman => "--stream=false",
        }
    }

    /// Calls the Docker API, for what no command offers.
    pub(super) fn request(self, method: &str, path: &str, body: &[u8]) -> Result<Value> {
        if self.0 == Engine::Podman && UnixStream::connect(self.socket()).is_err() {
            Systemd::of(Path::new("/")).start(&["podman.socket".to_owned()])?;
        }
        self.request_at(Path::new(self.socket()), method, path, body)
    }

    fn request_at(self, socket: &Path, method: &str, path: &str, body: &[u8]) -> Result<Value> {
        let request = http::Request::builder().method(method).uri(path);
        let request = request.header(http::header::CONTENT_TYPE, "application/json");
        let request = request.body(body.to_vec().into()).at("call", socket)?;
        let exchange = async {
            let answer = Connection::unix(socket).await?.send(request).await?;
            answer.read(RESPONSE_BYTES_MAX).await
        };
        let response = program::wait(async { tokio::time::timeout(DEADLINE, exchange).await });
        let response = response
            .at("call", socket)?
            .at("call", socket)?
            .at("call", socket)?;
        let body = self.parse(&String::from_utf8_lossy(response.body()));
        let kind = response.headers().get(http::header::CONTENT_TYPE);
        match response.status().is_success() {
            true if kind.is_some_and(|kind| kind == "application/json")
                && !response.body().is_empty() =>
            {
                body
            }
            // Podman confirms some calls with the text "OK".
            true => Ok(body.unwrap_or_default()),
            false => Err(Error::new(
                format!(
                    "{}: {}",
                    self.0.name(),
                    text(&body.unwrap_or_default()["message"])
                ),
                self.hint(&["info"]),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn regression_a_truncated_response_is_no_success() {
        for (response, expected) in [
            (
                "200 OK\r\nContent-Length: 7\r\n\r\n{\"a\":1}",
                Ok(r#"{"a":1}"#),
            ),
            (
                "200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n[]\r\n0\r\n\r\n",
                Ok("[]"),
            ),
            ("200 OK\r\nContent-Type: text/plain\r\n\r\nOK\n", Ok("null")),
            ("204 No Content\r\n\r\n", Ok("null")),
            (
                "200 OK\r\nContent-Length: 70\r\n\r\n{\"a\":1}",
                Err("could not call"),
            ),
            (
                "200 OK\r\nContent-Type: application/json\r\n\r\n{\"a\":",
                Err("docker has not responded with JSON"),
            ),
            (
                "409 Conflict\r\n\r\n{\"message\":\"in use\"}",
                Err("docker: in use"),
            ),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let socket = directory.path().join("engine");
            let listener = UnixListener::bind(&socket).unwrap();
            let engine = std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                assert!(stream.read(&mut [0; 1024]).unwrap() > 0);
                stream
                    .write_all(format!("HTTP/1.1 {response}").as_bytes())
                    .unwrap();
            });
            match (
                Client(Engine::Docker).request_at(&socket, "GET", "/info", b""),
                expected,
            ) {
                (Ok(body), Ok(expected)) => assert_eq!(body.to_string(), expected),
                (Err(error), Err(start)) => assert!(error.why.starts_with(start), "{error}"),
                (result, _) => panic!("{response}: {result:?}"),
            }
            engine.join().unwrap();
        }
    }
}
