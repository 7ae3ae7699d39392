//! How a running application looks from outside. One that lacks its data or settings often starts cleanly, so a drill compares this.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::guard::Guard;
use crate::processes::Process;
use crate::system::System;
use crate::systemd::is_among;
use crate::{Result, databases, processes};

const GREETING_WAIT: Duration = Duration::from_millis(500);
const RESPONSE_WAIT: Duration = Duration::from_secs(2);
const DRAIN_READS_MAX: usize = 8;
const PORTS_MAX: usize = 32;
const FILES_MAX: usize = 2000;

/// Connects to each TCP port of the units, and sends an HTTP request unless the port greets or belongs to a known database.
#[derive(Clone, Serialize, Deserialize)]
pub struct TakeProfile {
    /// The module.
    pub module: String,
    /// Its replicated directories.
    pub directories: Vec<PathBuf>,
    /// Its first virtual IP.
    pub address: Option<IpAddr>,
    /// Its system, whose ports are then taken instead.
    #[serde(default)]
    pub system: Option<System>,
}

/// The result of [`TakeProfile`].
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Profile {
    /// How each port responds, without what may differ between two good responses.
    pub ports: BTreeMap<u16, String>,
    /// The files that are open for writing, by replicated directory.
    pub files: BTreeMap<PathBuf, BTreeSet<PathBuf>>,
}

impl TakeProfile {
    pub(crate) fn run(self, root: &Path) -> Result<Profile> {
        if let Some(system) = &self.system {
            return system.profile();
        }
        let (units, mut own) = (Guard::new(root, &self.module).units(), processes::all());
        own.retain(|it| is_among(&it.unit, &units));
        // A database opens its files as its clients need them.
        let open = BTreeSet::from_iter(
            own.iter()
                .filter(|it| databases::of(it).is_none())
                .flat_map(|it| it.written())
                .map(|it| it.0)
                .filter(|it| it.to_str().is_some()),
        );
        let files = self.directories.into_iter().map(|top| {
            (
                top.clone(),
                open.iter()
                    .filter(|it| it.starts_with(&top))
                    .take(FILES_MAX)
                    .cloned()
                    .collect(),
            )
        });
        Ok(Profile {
            files: files.collect(),
            ..Profile::of_ports(&own, self.address, PORTS_MAX)
        })
    }
}

/// The `protocol` of `<tcp>` that detects a hang at `address`. Servers with other greetings, such as SSH and VNC, penalize probes.
pub(crate) fn probe_protocol(address: SocketAddr) -> Option<&'static str> {
    let bytes = response(address, "OPTIONS *").ok()?;
    let has_code = bytes
        .get(..3)
        .is_some_and(|it| it.iter().all(u8::is_ascii_digit));
    let greets = has_code
        || ["+OK", "* OK", "OK "]
            .iter()
            .any(|it| bytes.starts_with(it.as_bytes()));
    if bytes.starts_with(b"HTTP/") {
        Some("http")
    } else {
        greets.then_some("generic")
    }
}

/// Whether a server neither responds at `address` nor closes the connection.
pub(crate) fn is_silent(address: SocketAddr) -> bool {
    response(address, "OPTIONS *").is_err_and(|error| is_timeout(&error))
}

pub(crate) fn is_timeout(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock
    )
}

fn response(address: SocketAddr, request: &str) -> io::Result<Vec<u8>> {
    let (mut stream, mut bytes) = (
        TcpStream::connect_timeout(&address, RESPONSE_WAIT)?,
        [0; 64],
    );
    stream.set_read_timeout(Some(GREETING_WAIT))?;
    let length = stream.read(&mut bytes).or_else(|_| {
        stream.set_read_timeout(Some(RESPONSE_WAIT))?;
        stream.write_all(format!("{request} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
        // Another protocol may reject the request in a different way each time.
        stream.read(&mut bytes).map(|length| {
            if bytes.starts_with(b"HTTP/") {
                length
            } else {
                0
            }
        })
    })?;
    // Unread data would reset the connection, which many servers log as an error.
    stream.set_read_timeout(Some(GREETING_WAIT))?;
    for _ in 0..DRAIN_READS_MAX {
        if !stream.read(&mut [0; 16 << 10]).is_ok_and(|it| it > 0) {
            break;
        }
    }
    Ok(bytes[..length].to_vec())
}

fn describe(response: &[u8]) -> String {
    let text = String::from_utf8_lossy(response);
    let is_code = |word: &str| word.len() == 3 && word.bytes().all(|it| it.is_ascii_digit());
    match Vec::from_iter(text.split([' ', '-', '\r', '\n']))[..] {
        [""] => "open".to_owned(),
        [protocol, status, ..] if protocol.starts_with("HTTP/") && is_code(status) => {
            format!("HTTP {status}")
        }
        [code, ..] if is_code(code) => format!("greeting {code}"),
        [word @ "+OK", ..] | ["" | "*", word @ ("OK" | "ERR" | "BYE"), ..] => {
            format!("greeting {word}")
        }
        _ => "a response".to_owned(),
    }
}

impl Profile {
    /// How the first `ports_max` ports of the processes `own` respond, at `address` if they listen on all.
    pub(crate) fn of_ports(own: &[Process], address: Option<IpAddr>, ports_max: usize) -> Profile {
        // Their checkers speak their protocols, and they count other connections as attacks.
        let spared = processes::listeners(own.iter().filter(|it| databases::of(it).is_some()));
        let mut listeners = Vec::from_iter(processes::listeners(own));
        listeners.sort_by_key(|it| (it.0.port(), !it.1));
        listeners.dedup_by_key(|it| it.0.port());
        let respond = |(bound, is_tcp): (SocketAddr, bool)| {
            let ip = address
                .filter(|it| bound.ip().is_unspecified() && it.is_ipv4() == bound.is_ipv4())
                .unwrap_or(bound.ip());
            let bytes = (is_tcp && !spared.contains(&(bound, true)))
                .then(|| response(SocketAddr::new(ip, bound.port()), "GET /").ok());
            (bound.port(), describe(&bytes.flatten().unwrap_or_default()))
        };
        let ports = std::thread::scope(|scope| {
            let threads = Vec::from_iter(
                listeners
                    .into_iter()
                    .take(ports_max)
                    .map(|it| scope.spawn(move || respond(it))),
            );
            threads
                .into_iter()
                .filter_map(|it| it.join().ok())
                .collect()
        });
        Profile {
            ports,
            files: BTreeMap::new(),
        }
    }

    /// The ports and files that two profiles of one server have in common. The rest changes with each start, or with the clients.
    #[must_use]
    pub fn common(mut self, other: &Profile) -> Profile {
        self.ports.retain(|port, _| other.ports.contains_key(port));
        for (top, files) in &mut self.files {
            files.retain(|it| other.files.get(top).is_some_and(|all| all.contains(it)));
        }
        self
    }

    /// Whether a port of `standby` is open but does not respond yet, as while a server loads its applications.
    pub fn is_awaited_on(&self, standby: &Profile) -> bool {
        self.ports.iter().any(|(port, ours)| {
            ours != "open" && standby.ports.get(port).is_some_and(|it| it == "open")
        })
    }

    /// A sentence for each way in which `standby` falls short of this profile.
    pub fn differences(&self, standby: &Profile) -> Vec<String> {
        let ports = self
            .ports
            .iter()
            .filter_map(|(port, ours)| match standby.ports.get(port) {
                None => Some(format!("port {port} is closed")),
                Some(theirs) => (theirs != ours && ours != "open").then(|| {
                    format!(
                        "port {port} gives {} instead of {ours}",
                        theirs.replace("open", "no response")
                    )
                }),
            });
        let files = self.files.iter().filter_map(|(top, ours)| {
            let example = ours.first().filter(|_| {
                standby
                    .files
                    .get(top)
                    .is_some_and(|it| !it.is_empty() && it.is_disjoint(ours))
            })?;
            Some(format!(
                "the application uses none of its usual files in {}, such as {}",
                top.display(),
                example.display()
            ))
        });
        ports.chain(files).collect()
    }
}

#[test]
fn only_what_is_stable_on_the_primary_must_be_equal() {
    let profile = |responses: &[&str], files: &[&str]| Profile {
        ports: (1..)
            .zip(responses.iter().map(|it| describe(it.as_bytes())))
            .collect(),
        files: [("/d".into(), files.iter().map(PathBuf::from).collect())].into(),
    };
    let before = profile(
        &["220 s1 ready", "HTTP/1.1 200 OK", "HTTP/1.1 200 OK"],
        &["/d/s1/index", "/d/1.wal"],
    );
    let usual = before.common(&profile(
        &["220 s1 ready", "HTTP/1.1 200 OK"],
        &["/d/s1/index", "/d/3.wal"],
    ));
    assert!(
        usual
            .differences(&profile(&["220-s2", "HTTP/1.0 200 Fine"], &["/d/s1/index"]))
            .is_empty()
    );
    assert!(usual.is_awaited_on(&profile(&["220 s2", ""], &[])));
    assert!(!usual.is_awaited_on(&profile(&["421 s2"], &[])));
    assert_eq!(
        usual.differences(&profile(&["421 s2"], &["/d/s2/index"])),
        [
            "port 1 gives greeting 421 instead of greeting 220",
            "port 2 is closed",
            "the application uses none of its usual files in /d, such as /d/s1/index",
        ]
    );
}

#[test]
fn only_http_and_harmless_greetings_get_a_probe() {
    for (greeting, reply, expected) in [
        ("220 mail", "", Some("generic")),
        ("* OK", "", Some("generic")),
        ("", "HTTP/1.1 405 No", Some("http")),
        ("SSH-2.0-x", "", None),
        ("", "500 what?", None),
    ] {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let mut stream = listener.accept()?.0;
            stream.write_all(greeting.as_bytes())?;
            if stream.read(&mut [0; 256])? > 0 {
                stream.write_all(reply.as_bytes())?;
            }
            io::Result::Ok(())
        });
        assert_eq!(probe_protocol(address), expected, "{greeting}{reply}");
    }
}
