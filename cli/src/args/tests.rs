//! Rules for all verbs, and for the commands that texts tell people to type.

use super::module::ModuleVerb;
use super::{Args, Verb};
use clap::{CommandFactory, Parser as _};
use std::path::{Path, PathBuf};

#[test]
fn the_command_line_is_consistent() {
    Args::command().debug_assert();
}

/// Goal: the operator need not remember which command wants `-m`. Only `list`, `check` and `pack` name no module.
#[test]
fn every_module_command_takes_the_name_with_and_without_a_flag() {
    let root = Args::command();
    for command in root.find_subcommand("module").unwrap().get_subcommands() {
        let line = match command.get_name() {
            "list" | "check" | "pack" => continue,
            "maintenance" | "checkers" => "off NAME",
            "install" => "NAME db.safe",
            "set" => "NAME -r custom.a -v up",
            "restore-files" => "NAME --set 20270105T140000.000Z@shop",
            "errd" => "enable batch NAME",
            "exec" => "NAME -- true",
            "note" => "NAME hello",
            "ask" => "state NAME",
            _ => "NAME",
        };
        for name in ["shop", "-m shop"] {
            let line = format!("{} {}", command.get_name(), line.replace("NAME", name));
            let parsed = format!("{:?}", module_command(&line));
            assert!(parsed.contains("\"shop\""), "{line}: {parsed}");
        }
    }
}

fn module_command(line: &str) -> ModuleVerb {
    let words = ["skcli", "module"].into_iter().chain(line.split(' '));
    match Args::try_parse_from(words).map(|args| args.verb) {
        Ok(Verb::Module { verb }) => verb,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn a_word_is_the_name_only_if_the_module_is_not_known_otherwise() {
    let some = |text: &str| Some(text.to_owned());
    let ModuleVerb::Note(note) = module_command("note db is up") else {
        panic!("not a note");
    };
    assert_eq!(note.get(None), (some("db"), "is up".to_owned()));
    assert_eq!(note.get(some("web")), (some("web"), "db is up".to_owned()));
    let ModuleVerb::Errd(errd) = module_command("errd list db") else {
        panic!("not errd");
    };
    assert_eq!(errd.get(None), (some("db"), None));
    assert_eq!(errd.get(some("web")), (some("web"), some("db")));
}

#[test]
fn the_earlier_names_of_commands_still_work() {
    let parsed = |line: &str| format!("{:?}", Args::try_parse_from(line.split(' ')).unwrap());
    for (command, alias) in [
        ("skcli module switchover db", "skcli module swap db"),
        ("skcli module promote db", "skcli module prim db"),
        ("skcli module status", "skcli module state"),
        ("skcli cluster status", "skcli cluster state"),
        ("skcli farm status", "skcli farm state"),
        (
            "skcli cluster tiebreaker status",
            "skcli cluster tiebreaker state",
        ),
    ] {
        assert_eq!(parsed(alias), parsed(command));
    }
}

/// Verbs that change nothing in a cluster, or only add a line to a log. Every other verb needs `--dry-run`, and a case in `testbed/src/scenario/dry_runs.rs`.
const READ_ONLY: &[&str] = &[
    "status",
    "export",
    "cluster status",
    "cluster plan",
    "cluster check",
    "cluster events",
    "cluster tiebreaker status",
    "context add",
    "context use",
    "context list",
    "context remove",
    "support",
    "farm status",
    "farm explain",
    "module list",
    "module status",
    "module resources",
    "module rules",
    "module note",
    "module ask",
    "module log",
    "module explain",
    "module stats",
    "module check",
    "completions",
    "manual",
    "module coverage",
    "module saved",
    "module exec",
    "package-hook",
];

fn leaves(command: &clap::Command, path: &str) -> Vec<(String, bool)> {
    let is_leaf = !command.has_subcommands();
    let has_dry_run = command
        .get_arguments()
        .any(|argument| argument.get_long() == Some("dry-run") && !argument.is_hide_set());
    let own = is_leaf.then(|| (path.to_owned(), has_dry_run));
    let below = command.get_subcommands().flat_map(|verb| {
        let below = format!("{path} {}", verb.get_name());
        leaves(verb, below.trim_start())
    });
    own.into_iter().chain(below).collect()
}

#[test]
fn every_verb_that_changes_something_can_be_tried() {
    let verbs = leaves(&Args::command(), "");
    assert!(verbs.len() > READ_ONLY.len());
    for (verb, has_dry_run) in &verbs {
        assert_ne!(
            READ_ONLY.contains(&verb.as_str()),
            *has_dry_run,
            "{verb} needs either --dry-run or a line in READ_ONLY"
        );
    }
}

/// Sources and manuals that tell people what to type.
const TEXTS: &[&str] = &[
    "cli/src",
    "consensus/src",
    "console/src",
    "console/web",
    "crates/api",
    "crates/module/src",
    "crates/node-core/src",
    "crates/protect/src",
    "docs",
    "fs-mirror/src",
    "modules",
    "node/src",
    "packaging",
    "README.md",
    "testbed/README.md",
];

fn files_below(path: &Path, found: &mut Vec<PathBuf>) {
    if path.is_dir() {
        let entries = std::fs::read_dir(path).unwrap();
        entries.for_each(|entry| files_below(&entry.unwrap().path(), found));
    } else {
        found.push(path.to_owned());
    }
}

/// Returns the first word of a command that `skcli` does not know, or that is only an alias. The command begins at `at` in `line`.
fn unknown_word(line: &str, at: usize) -> Option<String> {
    let is_quoted = line[..at].ends_with('`');
    let command = &line[at + "skcli ".len()..];
    let end = command.find(['`', '"', ';', ',', '(', ')', '|', '&', '\\']);
    let command = &command[..end.unwrap_or(command.len())];
    // Code and the comment after it are separated by several blanks.
    let command = command.split("    ").next().unwrap_or_default();
    let mut words = command.split_whitespace();
    let mut verb = Args::command();
    for is_group in [true, false, false] {
        let word = words.next().unwrap_or_default();
        if let Some(found) = verb.find_subcommand(word) {
            if found.get_name() != word {
                return Some(word.to_owned());
            }
            verb = found.clone();
        } else if word.is_empty() || !word.bytes().all(|byte| byte.is_ascii_lowercase()) {
            // An option, a placeholder or the end: the text names skcli, or a group of verbs.
            return None;
        } else if is_group && !is_quoted && !resembles_a_group(word) {
            // A sentence about skcli, such as "skcli finds the daemon".
            return None;
        } else {
            return Some(word.to_owned());
        }
        if !verb.has_subcommands() {
            break;
        }
    }
    let is_known = |option: &str| {
        let is_global = option == "help"
            || Args::command()
                .get_arguments()
                .any(|each| each.get_long() == Some(option));
        is_global
            || verb
                .get_arguments()
                .any(|each| each.get_long() == Some(option))
    };
    words
        .take_while(|word| *word != "--")
        .filter_map(|word| word.strip_prefix("--"))
        .map(|option| option.trim_end_matches(|c: char| !c.is_ascii_lowercase()))
        .find(|option| !option.is_empty() && !is_known(option))
        .map(|option| format!("--{option}"))
}

/// True for a word that begins like a verb. Clap's own suggestions go too far: they take "that" for "status".
fn resembles_a_group(word: &str) -> bool {
    Args::command()
        .get_subcommands()
        .any(|verb| verb.get_name().get(..4) == word.get(..4))
}

#[test]
fn misspelt_commands_are_found_and_sentences_are_not() {
    let unknown = |line: &str| unknown_word(line, line.find("skcli ").unwrap());
    for good in [
        "type `skcli module stop app --all`",
        "    skcli cluster token    # on a member",
        "the verbs of `skcli module`",
        "skcli finds the daemon",
        "what skcli has to say",
        "the command of skcli that it stands for",
    ] {
        assert_eq!(unknown(good), None, "{good}");
    }
    for (bad, word) in [
        ("type `skcli modul stop app`", "modul"),
        ("next: skcli modul stop app", "modul"),
        ("    skcli clustr state", "clustr"),
        ("type `skcli app stop`", "app"),
        ("type `skcli module configure app`", "configure"),
        ("skcli module stop --every", "--every"),
        ("skcli module swap app", "swap"),
    ] {
        assert_eq!(unknown(bad).as_deref(), Some(word), "{bad}");
    }
}

/// A refusal once named `skcli module config` when that verb did not exist.
#[test]
fn regression_every_command_that_people_are_told_to_type_exists() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut files = Vec::new();
    for text in TEXTS {
        files_below(&workspace.join(text), &mut files);
    }
    // This file has misspelt commands on purpose, and the other one the replies of earlier releases.
    files.retain(|file| !file.ends_with("cli/src/args/tests.rs") && !file.ends_with("released.rs"));
    files.retain(|file| !file.starts_with(workspace.join("docs/pictures")));
    let mut commands = 0;
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        for (number, line) in text.lines().enumerate() {
            for (at, _) in line.match_indices("skcli ") {
                commands += 1;
                let place = format!("{}:{}: {line}", file.display(), number + 1);
                assert_eq!(unknown_word(line, at), None, "{place}");
            }
        }
    }
    assert!(commands > 50, "{commands}");
}

/// Unlike the test above, this also finds a missing argument, or prose outside the comment.
#[test]
fn regression_the_commands_of_alerts_parse_as_printed() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates");
    let mut files = vec![crates.join("api/src/alerts.rs")];
    files_below(&crates.join("node-core/src/troubles"), &mut files);
    files.retain(|it| !it.ends_with("tests.rs") && !it.parent().unwrap().ends_with("tests"));
    let source = String::from_iter(files.iter().map(|it| std::fs::read_to_string(it).unwrap()));
    let lines = Vec::from_iter(
        source
            .split("\"skcli ")
            .skip(1)
            .filter_map(|it| it.split(['"', '#', '&']).next()),
    );
    assert!(lines.len() > 40, "{lines:?}");
    for line in lines {
        let words = line.split_whitespace().map(|word| match word {
            "{options}" => "--dir=/srv",
            "{servers}" => "--all",
            "{noun}" => "node",
            // Only the operator can choose these.
            "NAME" | "SERVER" => "s1",
            _ if word.starts_with('{') => "name",
            _ => word,
        });
        let parsed = Args::try_parse_from(["skcli"].into_iter().chain(words));
        assert!(parsed.is_ok(), "{line}: {parsed:?}");
    }
}
