//! Whether fencing reaches the application of a mirror without files, as far as the text of `bin/start_prim` tells.
//!
//! Fencing freezes the module's control group and aborts its mount. What runs outside that group and has no mount to lose goes on.

use super::entry::PackageEntry;
use crate::configuration::Configuration;

/// With one of [`VERBS`], these have another daemon start the application.
const MANAGERS: &str = "systemctl service invoke-rc.d supervisorctl machinectl snap docker compose docker-compose k3s podman podman-compose nerdctl virsh lxc incus";
const VERBS: [&str; 6] = ["start", "restart", "run", "up", "create", "server"];

/// What `bin/start_prim` of a mirror without files starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// The script has no command, or the module is no such mirror.
    Harmless,
    /// Only a run of the script shows it.
    Unknown,
    /// A unit, a container or a virtual machine.
    Outside,
}

pub(super) fn of(entries: &[PackageEntry], configuration: &Configuration) -> Start {
    let is_run = configuration.rfs.is_left_out && configuration.user.is_some();
    let script = entries.iter().find(|entry| entry.name == "bin/start_prim");
    match script.and_then(PackageEntry::unpacked) {
        Some(content) if is_run => start_of(&String::from_utf8_lossy(&content)),
        Some(_) | None => Start::Harmless,
    }
}

/// Classifies the text of a start script.
#[must_use]
pub fn start_of(script: &str) -> Start {
    let script = script.replace("\\\n", " ");
    let lines = script.lines().map(str::trim);
    let commands = Vec::from_iter(
        lines.filter(|line| !line.starts_with('#') && !["", "exit 0"].contains(line)),
    );
    if commands.is_empty() {
        Start::Harmless
    } else if commands.into_iter().any(starts_outside) {
        Start::Outside
    } else {
        Start::Unknown
    }
}

fn starts_outside(line: &str) -> bool {
    let line = line.split_once(" #").map_or(line, |(command, _)| command);
    line.split([';', '&', '|', '(', ')']).any(|command| {
        let mut words = command.split_whitespace();
        let program = words.find(|word| {
            !word.contains('=') && !["if", "then", "else", "do", "!", "exec", "sudo"].contains(word)
        });
        let program = program.unwrap_or_default();
        let name = program.rsplit_once('/').map_or(program, |(_, name)| name);
        let is_manager =
            program.starts_with("/etc/init.d/") || MANAGERS.split(' ').any(|each| each == name);
        name == "systemd-run" || (is_manager && words.any(|word| VERBS.contains(&word)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Package;

    #[test]
    fn a_start_by_another_daemon_is_seen() {
        for (script, expected) in [
            ("# systemctl start shop\n\nexit 0", Start::Harmless),
            ("/opt/shop/run & # not; docker run", Start::Unknown),
            ("echo service will start", Start::Unknown),
            ("systemctl reload haproxy; shop start", Start::Unknown),
            ("cd / && /bin/systemctl start shop", Start::Outside),
            ("if ! service shop start; then exit 1; fi", Start::Outside),
            ("A=1 docker compose \\\n up -d", Start::Outside),
            ("/etc/init.d/shop start\r", Start::Outside),
            ("compose up --detach", Start::Outside),
            ("k3s server --data-dir /srv &", Start::Outside),
            ("systemd-run /opt/shop/run", Start::Outside),
        ] {
            let start = start_of(&format!("#!/bin/sh\n{script}\n"));
            assert_eq!(start, expected, "{script}");
        }
    }

    #[test]
    fn only_a_mirror_without_files_is_warned() {
        let with_files = r#"<rfs><replicated dir="/srv/a"/></rfs>"#;
        for (rfs, expected) in [("", true), (with_files, false)] {
            let text = format!(r#"<safe><service mode="mirror">{rfs}<user/></service></safe>"#);
            let files = [
                ("conf/userconfig.xml", text.as_bytes()),
                ("bin/start_prim", b"#!/bin/sh\nvirsh start a\n".as_slice()),
                ("bin/stop_prim", b"#!/bin/sh\n".as_slice()),
            ];
            let package = Package::read(&Package::pack_files(&files.into()).unwrap()).unwrap();
            let mut notices = package.notices().iter();
            let is_warned =
                notices.any(|notice| notice.text.contains("both servers at the same time"));
            assert_eq!(is_warned, expected, "{text}");
        }
    }
}
