//! The links of update-alternatives(1), by which a name such as `java` or `php` stands for one of several installed programs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use program::Program;

use super::text_of;
use crate::error::{Error, Result};
use crate::tree;

const LINKS: &str = "/etc/alternatives";
/// Those of Debian and of the RHEL family. Each file has its mode on the first line, its link on the second, and each candidate on a line of its own.
const RECORDS: [&str; 2] = ["/var/lib/dpkg/alternatives", "/var/lib/alternatives"];
const ARROW: &str = " -> ";
/// People choose these for their own sessions, and for the firewall of each server.
const OF_SERVER: &str = "arptables ebtables editor ex ip6tables iptables pager vi view vim";

fn record(name: &str) -> String {
    String::from_iter(RECORDS.map(|directory| text_of(Path::new(directory).join(name))))
}

/// The names that an administrator has set, and those that lead to one of the running `programs`, or into the `copied` paths.
pub(super) fn chosen(
    programs: &BTreeSet<PathBuf>,
    copied: &BTreeSet<PathBuf>,
) -> impl Iterator<Item = String> {
    let records = RECORDS
        .into_iter()
        .flat_map(|directory| tree::children(directory.as_ref()));
    let names = records.map(|file| tree::name(&file).to_owned());
    names.filter(move |name| {
        let target = Path::new(LINKS).join(name).canonicalize();
        record(name).starts_with("manual") && OF_SERVER.split(' ').all(|other| other != name)
            || target
                .is_ok_and(|target| programs.contains(&target) || tree::is_below(&target, copied))
    })
}

/// Empty if the name is unknown.
pub(super) fn read(name: &str) -> String {
    let (record, target) = (record(name), Path::new(LINKS).join(name).read_link());
    let both = record.lines().nth(1).zip(target.ok());
    both.map_or_else(String::new, |(link, target)| {
        format!("{link}{ARROW}{}", target.display())
    })
}

pub(super) fn require_installed(value: &str) -> Result<()> {
    let (_, program) = value.split_once(ARROW).unwrap_or_default();
    match Path::new(program).exists() {
        true => Ok(()),
        false => Err(Error::new(
            format!("it lacks {program}"),
            "install that program there, and repeat the command",
        )),
    }
}

pub(super) fn choose(name: &str, value: &str) -> Result<()> {
    let (link, program) = value.split_once(ARROW).unwrap_or_default();
    if record(name).lines().all(|line| line != program) {
        Program::new(
            "update-alternatives",
            &["--install", link, name, program, "0"],
        )
        .run()?;
    }
    Program::new("update-alternatives", &["--set", name, program]).run()?;
    Ok(())
}

/// The parts of `value` without the patch level, which RHEL has in the directory of Java.
pub(super) fn release(value: &str) -> impl Iterator<Item = &str> {
    value
        .split(['/', '-'])
        .filter(|part| part.matches('.').count() < 2)
}

#[test]
fn only_another_release_is_another_alternative() {
    let java = |release: u8, patch: u8| {
        format!(
            "/usr/lib/jvm/java-{release}-openjdk-{release}.0.{patch}-{patch}.el9.x86_64/bin/java"
        )
    };
    assert!(release(&java(17, 8)).eq(release(&java(17, 9))));
    assert!(release(&java(17, 8)).ne(release(&java(21, 8))));
    assert!(release("/usr/bin/php8.2").ne(release("/usr/bin/php8.3")));
}
