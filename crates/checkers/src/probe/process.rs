//! `<proc>`: processes run, as many as they should.

mod list;

pub(crate) use list::Processes;

use crate::blocking::Place;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use list::{Entry, arguments_of, name_in_kernel};
use module::{ProcessProbe, compile_expression};
use regex::Regex;
use std::ops::RangeInclusive;
use std::sync::Arc;

pub(super) struct Process {
    /// `java with arguments like "-jar app"`
    what: String,
    count: RangeInclusive<usize>,
    /// `Err`: an expression cannot be used.
    tests: Result<Tests, String>,
    processes: Arc<Processes>,
    place: Place,
}

struct Tests {
    name: NameTest,
    arguments: Option<Regex>,
}

enum NameTest {
    Equals(String),
    Matches(Regex),
}

impl Process {
    pub(super) fn new(wanted: &ProcessProbe, processes: Arc<Processes>) -> Process {
        let most = wanted.at_most.map_or(usize::MAX, |most| most as usize);
        Process {
            what: in_words(wanted),
            count: wanted.at_least as usize..=most,
            tests: Tests::new(wanted),
            processes,
            place: Place::new(),
        }
    }

    async fn count(&self) -> Result<usize, Fault> {
        let tests = self.tests.as_ref();
        let tests = tests.map_err(|why| Fault::Unclear(why.clone()))?;
        let mut found = self.processes.list().await?.to_vec();
        found.retain(|entry| tests.name.fits(&entry.name));
        let Some(wanted) = tests.arguments.clone() else {
            return Ok(found.len());
        };
        // To read the arguments of a process that hangs in the kernel can hang as well, so this is work of this checker alone.
        let count = move || found.iter().filter(|entry| fit(&wanted, entry)).count();
        self.place.run(count).await
    }
}

fn in_words(wanted: &ProcessProbe) -> String {
    let name = match &wanted.name_regex {
        Some(expression) => format!("like \"{expression}\""),
        None => wanted.name.clone(),
    };
    match &wanted.argument_regex {
        Some(expression) => format!("{name} with arguments like \"{expression}\""),
        None => name,
    }
}

fn fit(wanted: &Regex, entry: &Entry) -> bool {
    arguments_of(entry.id).is_some_and(|arguments| wanted.is_match(&arguments))
}

#[async_trait]
impl Look for Process {
    async fn look(&self) -> Found {
        let count = self.count().await?;
        let said = match count {
            0 => format!("no process {} runs", self.what),
            1 => format!("1 process {} runs", self.what),
            _ => format!("{count} processes {} run", self.what),
        };
        let (least, most) = (*self.count.start(), *self.count.end());
        match count {
            few if few < least && least > 1 => {
                Err(Fault::Down(format!("{said}, at least {least} should")))
            }
            few if few < least => Err(Fault::Down(said)),
            many if many > most => Err(Fault::Down(format!("{said}, at most {most} should"))),
            _ => Ok(said),
        }
    }

    fn silence(&self) -> Fault {
        Fault::Unclear("the kernel does not list the processes".to_owned())
    }
}

impl Tests {
    fn new(wanted: &ProcessProbe) -> Result<Tests, String> {
        let name = match &wanted.name_regex {
            Some(expression) => NameTest::Matches(compile(expression)?),
            None => NameTest::Equals(name_in_kernel(wanted.name.as_bytes())),
        };
        let arguments = wanted.argument_regex.as_deref().map(compile).transpose()?;
        Ok(Tests { name, arguments })
    }
}

/// The configuration was checked with the same function, so this fails only when another version of Sidekick has accepted it.
fn compile(text: &str) -> Result<Regex, String> {
    compile_expression(text)
        .map_err(|why| format!("the expression \"{text}\" cannot be used: {why}"))
}

impl NameTest {
    fn fits(&self, name: &str) -> bool {
        match self {
            // MariaDB has renamed its program, and still installs the unit `mysqld`.
            NameTest::Equals(wanted) => name == wanted || wanted == "mysqld" && name == "mariadbd",
            NameTest::Matches(wanted) => wanted.is_match(name),
        }
    }
}

#[cfg(test)]
mod tests;
