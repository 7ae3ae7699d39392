//! The words of SafeKit: turns a command line of `safekit` into one of `skcli`.
//!
//! Scripts and checkers of SafeKit's packages call `$SAFE/safekit`, and people type it by habit. `table` has every verb with its
//! answer, and `docs/reference/safekit.md` shows that table. What has no exact translation is refused, never guessed.

mod table;

use crate::args::values::{member_name, module_name};
use crate::failure::Failure;
use std::ffi::OsString;
use std::path::Path;
use table::{Answer, TABLE, Takes, Verb};

/// Puts the verb `safekit` into the command line of a program that was started under that name.
pub(crate) fn by_name(words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut words: Vec<OsString> = words.collect();
    let name = words.first().and_then(|path| Path::new(path).file_name());
    if name.is_some_and(|name| name == "safekit") {
        words.insert(1, "safekit".into());
    }
    words
}

/// Returns the words behind `skcli` that mean the same. `calling` is the module whose script calls, if one does.
pub(crate) fn translate(words: &[String], calling: Option<&str>) -> Result<Vec<String>, Failure> {
    let (hosts, words) = match words {
        [flag, hosts, words @ ..] if flag == "-H" => (Some(hosts.as_str()), words),
        words => (None, words),
    };
    let (verb, old, given) = find(words).ok_or_else(|| unknown_verb(words))?;
    let module = named(given).or(calling);
    if words == ["level"] && module.or(hosts).is_none() {
        return Ok(vec!["--version".to_owned()]);
    }
    match &verb.answer {
        Answer::Runs(new, takes) => {
            let line = Line { old, new, takes };
            let mut command: Vec<String> = new.split(' ').map(str::to_owned).collect();
            command.extend(line.hosts(hosts, given)?);
            command.extend(line.module(given, calling));
            command.extend(line.arguments(given)?);
            Ok(command)
        }
        Answer::Type(next, why) => Err(Failure::Untranslated {
            what: format!("SafeKit's \"{old}\" is another command here, and nothing was done"),
            why: (*why).to_owned(),
            next: with_module(next, module),
        }),
        Answer::Needless(why) => Err(Failure::Untranslated {
            what: format!("Sidekick needs no \"{old}\", and nothing was done"),
            why: (*why).to_owned(),
            next: String::new(),
        }),
    }
}

/// Finds the verb at the beginning of `words`. Returns it with its own words and its arguments.
fn find(words: &[String]) -> Option<(&'static Verb, &'static str, &[String])> {
    // "cluster state" comes before "state", and "boot webon" before "boot".
    (1..=words.len()).rev().find_map(|count| {
        let (own, given) = words.split_at_checked(count)?;
        let own = own.join(" ");
        let mut names = TABLE
            .iter()
            .flat_map(|verb| verb.old.iter().map(move |old| (verb, *old)));
        let (verb, old) = names.find(|(_, old)| *old == own)?;
        Some((verb, old, given))
    })
}

fn unknown_verb(words: &[String]) -> Failure {
    // The verbs of a group have two words, and all other words behind a verb are arguments.
    let is_group = words
        .first()
        .is_some_and(|first| ["module", "cluster", "errd"].contains(&first.as_str()));
    let own = words.iter().take(if is_group { 2 } else { 1 });
    let verb = own.cloned().collect::<Vec<_>>().join(" ");
    Failure::Untranslated {
        what: format!("Sidekick knows no verb \"{verb}\" of SafeKit, and nothing was done"),
        why: String::new(),
        next: "skcli --help".to_owned(),
    }
}

/// The module that `-m` names.
fn named(given: &[String]) -> Option<&str> {
    let at = given.iter().position(|word| word == "-m")?;
    given.get(at + 1).map(String::as_str)
}

/// Puts the name of the module into a command that a person shall type.
fn with_module(command: &str, module: Option<&str>) -> String {
    match module.filter(|name| module_name(name).is_ok()) {
        Some(name) => command.replace("NAME", name),
        None => command.to_owned(),
    }
}

/// A verb that runs, while its arguments are translated.
struct Line {
    old: &'static str,
    new: &'static str,
    takes: &'static [Takes],
}

impl Line {
    /// Translates `-H`, which names the servers on which SafeKit runs a verb.
    fn hosts(&self, hosts: Option<&str>, given: &[String]) -> Result<Vec<String>, Failure> {
        let Some(hosts) = hosts else {
            return Ok(Vec::new());
        };
        let is_placed = self.takes.contains(&Takes::Placed);
        // These verbs answer for all servers, unless an option asks for something of one server.
        let is_for_all = self.takes.contains(&Takes::Everywhere)
            && given
                .iter()
                .all(|word| word == "-m" || !word.starts_with('-'));
        match hosts {
            "*" if is_placed => Ok(vec!["--all".to_owned()]),
            "*" if is_for_all => Ok(Vec::new()),
            server if is_placed && member_name(server).is_ok() => {
                Ok(vec!["--server".to_owned(), server.to_owned()])
            }
            _ => Err(self.refuse(
                &format!("-H {hosts}"),
                "only \"start\" and \"stop\" act on other servers: on all with \"*\", or on one by its name",
            )),
        }
    }

    /// Names the module whose script calls, because SafeKit's scripts need not do it.
    fn module(&self, given: &[String], calling: Option<&str>) -> Vec<String> {
        let is_missing = self.takes.contains(&Takes::Module) && named(given).is_none();
        match calling.filter(|_| is_missing) {
            Some(module) => vec!["-m".to_owned(), module.to_owned()],
            None => Vec::new(),
        }
    }

    fn arguments(&self, given: &[String]) -> Result<Vec<String>, Failure> {
        let mut new = Vec::new();
        let mut rest = given.iter();
        while let Some(word) = rest.next() {
            let takes = self.takes.iter().find(|takes| takes.begins_with(word));
            match takes {
                Some(Takes::Module) => {
                    new.extend(["-m".to_owned(), self.value(word, rest.next())?])
                }
                Some(Takes::Value(_, option, _)) => {
                    new.extend([(*option).to_owned(), self.value(word, rest.next())?]);
                }
                Some(Takes::Flag(_, option)) => new.push((*option).to_owned()),
                Some(Takes::Always(_)) => {}
                Some(Takes::File | Takes::Class) => new.push(word.clone()),
                Some(Takes::Text) => {
                    new.extend(["--".to_owned(), word.clone()]);
                    new.extend(rest.by_ref().cloned());
                }
                Some(Takes::Not(_, why)) => return Err(self.refuse(word, why)),
                Some(Takes::Placed | Takes::Everywhere) | None => {
                    return Err(self.refuse(word, "Sidekick has nothing that it stands for"));
                }
            }
        }
        Ok(new)
    }

    fn value(&self, option: &str, value: Option<&String>) -> Result<String, Failure> {
        value
            .cloned()
            .ok_or_else(|| self.refuse(option, "its value is missing"))
    }

    fn refuse(&self, argument: &str, why: &str) -> Failure {
        Failure::Untranslated {
            what: format!(
                "\"{argument}\" of SafeKit's \"{}\" has no translation, and nothing was done",
                self.old
            ),
            why: why.to_owned(),
            next: format!("skcli {} --help", self.new),
        }
    }
}

/// The command as a shell reads it.
pub(crate) fn typed(command: &[String]) -> String {
    format!("skcli {}", crate::platform::shell_words(command))
}

#[cfg(test)]
mod page;
#[cfg(test)]
mod tests;
