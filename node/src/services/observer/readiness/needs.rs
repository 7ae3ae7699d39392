//! The programs and units that a package names (`docs/reference/status.md`). Scripts are read, never run, so only what is sure counts.

use std::collections::BTreeSet;
use std::path::Path;

use api::peer::v1::Needs;
use module::{Package, Probe};

/// Most programs, and most units, that are looked for.
pub(super) const NAMES_MAX: usize = 256;
/// A script may make a program elsewhere before it runs it.
const INSTALLED: [&str; 4] = ["/usr/", "/opt/", "/bin/", "/sbin/"];

#[derive(Default, Debug)]
struct Named {
    programs: BTreeSet<String>,
    units: BTreeSet<String>,
    conflicts: BTreeSet<String>,
}

pub(super) fn of(package: &Package) -> Needs {
    let (configuration, mut named) = (package.configuration(), Named::default());
    let watching = &configuration.watching;
    named
        .units
        .extend(configuration.units.names.iter().cloned());
    for checker in &watching.checkers {
        if let Probe::Unit { name } = &checker.probe {
            named.units.insert(name.clone());
        }
    }
    for (script, text) in package.script_texts() {
        if configuration.user.is_some() || watching.programs().any(|(each, _)| each == script) {
            named.read(&text, script.starts_with("start_"));
        }
    }
    let directories = &configuration.rfs.directories;
    let is_replicated = |program: &String| {
        let mut all = directories.iter();
        all.any(|directory| Path::new(program).starts_with(directory))
    };
    named.programs.retain(|program| !is_replicated(program));
    Needs {
        directories: Vec::from_iter(directories.iter().map(|each| each.display().to_string())),
        programs: named.programs.into_iter().collect(),
        ignores_owners: configuration.has_own_accounts(),
        units: named.units.into_iter().collect(),
        conflicts: named.conflicts.into_iter().take(NAMES_MAX).collect(),
    }
}

impl Named {
    fn read(&mut self, script: &str, is_start: bool) {
        let declared = |label: &'static str| {
            let lines = script.lines().filter_map(move |it| it.strip_prefix(label));
            lines.flat_map(str::split_whitespace).map(str::to_owned)
        };
        // Only here `|` means that either program will do.
        self.programs
            .extend(declared("# needs:").filter(|word| word.split('|').all(is_literal)));
        self.conflicts
            .extend(declared("# conflicts:").filter(|word| is_literal(word)));
        let Some(first) = script
            .lines()
            .next()
            .and_then(|line| line.strip_prefix("#!"))
        else {
            return;
        };
        let mut words = first.split_whitespace();
        let mut interpreter = words.next();
        if interpreter.is_some_and(|program| program.ends_with("/env")) {
            interpreter = words.find(|word| !word.starts_with('-') && !word.contains('='));
        }
        self.add_programs(interpreter);
        if is_start && interpreter.is_some_and(|program| program.ends_with("sh")) {
            // An indented command may have a condition, and what follows `<<` may be no command at all.
            let script = script.replace("\\\n", " ");
            let lines = script.lines().take_while(|line| !line.contains("<<"));
            lines
                .filter(|line| !line.starts_with(char::is_whitespace))
                .for_each(|line| self.read_command(line));
        }
    }

    fn read_command(&mut self, line: &str) {
        let words = line.split_whitespace();
        let words = words.skip_while(|word| ["exec", "nohup", "setsid"].contains(word));
        match Vec::from_iter(words).as_slice() {
            ["need", program, ..] => self.add_programs([*program]),
            ["systemctl", "start" | "restart", rest @ ..] if !line.contains("||") => {
                let units = rest.iter().filter(|word| !word.starts_with('-'));
                let units = units.take_while(|word| is_literal(word));
                self.units.extend(units.map(|unit| (*unit).to_owned()));
            }
            [program, ..] if INSTALLED.iter().any(|top| program.starts_with(top)) => {
                self.add_programs((!line.contains("||")).then_some(*program));
            }
            _ => {}
        }
    }

    fn add_programs<'a>(&mut self, words: impl IntoIterator<Item = &'a str>) {
        let literal = words.into_iter().filter(|word| is_literal(word));
        self.programs.extend(literal.map(str::to_owned));
    }
}

fn is_literal(word: &str) -> bool {
    word.chars()
        .all(|sign| sign.is_ascii_alphanumeric() || "/._-+@*".contains(sign))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_package_names_interpreters_commands_of_its_start_and_units() {
        let configuration = r#"<safe><service mode="mirror"><rfs><replicated dir="/opt/db"/></rfs><user/>
            <errd><proc name="watched" service="yes" class="prim"/></errd></service></safe>"#;
        let start = "#!/bin/sh -e
# needs: /usr/lib/db/*/server docker|podman
need redis-server redis
exec /opt/shop/run \\
/opt/argument &
/opt/db/replicated
/opt/optional || true
/opt/$VERSION/run
if true; then
    /opt/sometimes
fi
systemctl start --no-block one two.service >/dev/null
cat <<X
/opt/text
X
";
        let files = [
            ("conf/userconfig.xml", configuration.as_bytes()),
            ("bin/start_prim", start.as_bytes()),
            (
                "bin/stop_prim",
                b"#!/usr/bin/env -S bash -e\n/opt/stop\n".as_slice(),
            ),
        ];
        let bytes = Package::pack_files(&files.into()).unwrap();
        let needs = of(&Package::read(&bytes).unwrap());
        assert_eq!(
            needs.programs,
            [
                "/bin/sh",
                "/opt/shop/run",
                "/usr/lib/db/*/server",
                "bash",
                "docker|podman",
                "redis-server"
            ]
        );
        assert_eq!(needs.units, ["one", "two.service", "watched"]);
    }
}
