//! What an account may run with `sudo`. Only the rules without a password count, because a service cannot type one.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use program::Program;
use store::StateFile;

use crate::error::{Context as _, Error, Result};
use crate::tree;

const SUDOERS: &str = "/etc/sudoers";
const TRIAL: &str = "/run/sidekick/sudoers";

/// cvtsudoers(1) follows includes, aliases and groups as `sudo --list` does, but logs nothing.
pub(super) fn rules(user: &str) -> Result<String> {
    if !Path::new(SUDOERS).exists() {
        return Ok(String::new());
    }
    let filter = format!("--match=user={user},host={}", crate::host_name::own());
    let options = [
        "--output-format=sudoers",
        "--suppress=defaults,aliases",
        "--expand-aliases",
        "--match-local",
        "--prune-matches",
    ];
    match Program::new("cvtsudoers", &options)
        .args([&filter, SUDOERS])
        .run()
    {
        Err(program::Error::NotRun(_, error)) if error.kind() == ErrorKind::NotFound => {
            Ok(String::new())
        }
        listed => Ok(without_password(user, &listed?)),
    }
}

/// One rule on each line, with the denials that narrow them. Each names only `user`, because a group may have other members on the other
/// server. A backslash continues a line of `listing`.
fn without_password(user: &str, listing: &str) -> String {
    let joined = listing.replace("\\\n", " ");
    let commands = joined
        .lines()
        .filter_map(|rule| Some(rule.split_once('=')?.1));
    let commands = commands.skip_while(|commands| !commands.contains("NOPASSWD:"));
    let rules =
        commands.filter(|commands| commands.contains("NOPASSWD:") || commands.contains('!'));
    let rules = rules.map(|commands| {
        format!(
            "{user} ALL = {}",
            Vec::from_iter(commands.split_whitespace()).join(" ")
        )
    });
    Vec::from_iter(rules).join("\n")
}

/// sudo skips a file with a dot in its name.
pub(super) fn file(user: &str) -> PathBuf {
    format!(
        "/etc/sudoers.d/zz-sidekick-{}",
        user.replace(['.', '/'], "_")
    )
    .into()
}

/// A file that sudo cannot parse may lock out the administrators.
pub(super) fn require_valid(rules: &str) -> Result<()> {
    tree::replace(TRIAL.as_ref(), format!("{rules}\n").as_bytes())?;
    let checked = Program::new("visudo", &["--check", "--file", TRIAL]).run();
    tree::remove(TRIAL.as_ref())?;
    match checked {
        Ok(_) => Ok(()),
        Err(error) => Err(Error::new(
            format!("it cannot check the rules for sudo: {error}"),
            "install the same version of sudo there, and repeat the command",
        )),
    }
}

pub(super) fn grant(user: &str, rules: &str) -> Result<()> {
    let text =
        format!("# From the other server, by `skcli module match --host-settings`.\n{rules}\n");
    let file = file(user);
    StateFile::new(&file)
        .with_mode(0o440)
        .write(text)
        .at("write", &file)
}

#[test]
fn regression_a_rule_grants_no_more_than_on_the_primary() {
    let listing = "%sudo ALL = (ALL : ALL) ALL\n\n%web s1 = (root) NOPASSWD: /usr/bin/lp,\\\n    /usr/bin/s*\n\nshop ALL = !/usr/bin/su\n";
    assert_eq!(
        without_password("shop", listing),
        "shop ALL = (root) NOPASSWD: /usr/bin/lp, /usr/bin/s*\nshop ALL = !/usr/bin/su"
    );
    assert_eq!(without_password("shop", "shop ALL = ALL, !/usr/bin/su"), "");
}
