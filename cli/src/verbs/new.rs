//! `skcli module new`: a module from a template. It needs no daemon.

use crate::args::module::New;
use crate::failure::Failure;
use crate::output::Output;
use crate::render::{cluster::planned, json, template as text};
use crate::safekit::{shell_words, typed};
use crate::template::{ALL, CONFIGURATION, Template, Word};
use module::Configuration;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

pub(super) fn new(args: &New, output: &Output) -> Result<u8, Failure> {
    if args.list {
        return output.answer(|| json::templates(ALL), || text::list(ALL));
    }
    let request = Request::read(args)?;
    let files = request.template.filled(|word| request.value(word));
    request.check(&files)?;
    let directory = &request.directory;
    if fs::symlink_metadata(directory).is_ok() {
        return Err(Failure::Usage {
            what: format!("{} exists, and is left as it is", directory.display()),
            next: format!("{} -o ANOTHER-DIRECTORY", request.command(&[])),
        });
    }
    let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
    if args.dry_run {
        let plan = text::plan(directory, &names);
        return output.answer(|| json::planned(&plan), || planned(&plan));
    }
    write(directory, &files).map_err(|source| Failure::Io {
        action: "write",
        path: directory.clone(),
        source,
    })?;
    let next = [request.preparation(), request.install()];
    output.answer(
        || json::made(directory, &names, &next),
        || text::made(directory, &names, &next),
    )
}

/// What was typed, with a template that exists and all the words that it needs.
struct Request<'a> {
    module: &'a str,
    template: &'static Template,
    set: Vec<(String, String)>,
    directory: PathBuf,
    /// As it was typed.
    output: Option<&'a Path>,
}

impl Request<'_> {
    fn read(args: &New) -> Result<Request<'_>, Failure> {
        let module = args.module.as_deref().unwrap_or_default();
        let output = args.output.as_deref();
        let short = [("UNIT", &args.unit), ("DIR", &args.dir)].into_iter();
        let short = short.filter_map(|(word, value)| Some((word.to_owned(), value.clone()?)));
        let request = Request {
            module,
            template: template(args.template.as_deref())?,
            set: args.set.iter().cloned().chain(short).collect(),
            directory: output.map_or_else(|| PathBuf::from(module), Path::to_owned),
            output,
        };
        request.verify_words()?;
        Ok(request)
    }

    /// Checks that the template knows every word that was typed, and that no needed one is missing.
    fn verify_words(&self) -> Result<(), Failure> {
        let (name, words) = (self.template.name, self.template.words());
        let is_known = |typed: &str| words.iter().any(|word| word.name == typed);
        if let Some((unknown, _)) = self.set.iter().find(|(typed, _)| !is_known(typed)) {
            let known: Vec<&str> = words.iter().map(|word| word.name).collect();
            return Err(Failure::Usage {
                what: format!(
                    "the template {name} has no word {unknown}; it has {}",
                    if known.is_empty() {
                        "none".to_owned()
                    } else {
                        known.join(", ")
                    }
                ),
                next: "skcli module new --list".to_owned(),
            });
        }
        let missing = words.iter().filter(|word| self.value(word).is_empty());
        let missing: Vec<Word> = missing.copied().collect();
        if missing.is_empty() {
            return Ok(());
        }
        let asked = missing
            .iter()
            .map(|word| format!("{}, the {}", word.name, word.meaning));
        Err(Failure::Usage {
            what: format!(
                "the template {name} needs {}",
                asked.collect::<Vec<_>>().join("; and ")
            ),
            next: self.command(&missing),
        })
    }

    /// The value that was typed last, or the default.
    fn value(&self, word: &Word) -> String {
        let mut typed = self.set.iter().rev();
        typed.find(|(name, _)| name == word.name).map_or_else(
            || word.default.replace("@NAME@", self.module),
            |(_, value)| value.clone(),
        )
    }

    /// Refuses values that make no good configuration, before anything is written.
    fn check(&self, files: &[(&str, String)]) -> Result<(), Failure> {
        let mut configuration = files.iter().filter(|(name, _)| *name == CONFIGURATION);
        let text = configuration.next().map_or("", |(_, text)| text);
        let Err(errors) = Configuration::read(text.as_bytes()) else {
            return Ok(());
        };
        let problems = errors.iter().map(|error| error.problem.to_string());
        Err(Failure::Usage {
            what: format!(
                "these words make no good module: {}",
                problems.collect::<Vec<_>>().join("; ")
            ),
            next: "skcli module new --list".to_owned(),
        })
    }

    /// The command that was typed, with an example for each missing word.
    fn command(&self, missing: &[Word]) -> String {
        let given = self.set.iter().filter(|(_, value)| !value.is_empty());
        let given = given.map(|(name, value)| format!("{name}={value}"));
        let examples = missing
            .iter()
            .map(|word| format!("{}={}", word.name, word.example()));
        let mut command = ["module", "new", self.module, "--template"]
            .map(str::to_owned)
            .to_vec();
        command.push(self.template.name.to_owned());
        let set: Vec<String> = given.chain(examples).collect();
        if !set.is_empty() {
            command.push("--set".to_owned());
            command.extend(set);
        }
        if let Some(output) = self.output.filter(|_| !missing.is_empty()) {
            command.extend(["-o".to_owned(), output.display().to_string()]);
        }
        typed(&command)
    }

    fn preparation(&self) -> String {
        self.template
            .preparation(|word| shell_words(&[self.value(word)]))
    }

    fn install(&self) -> String {
        let directory = self.directory.display().to_string();
        let mut command = ["module", "install", &directory]
            .map(str::to_owned)
            .to_vec();
        if self.directory != Path::new(self.module) {
            command.extend(["-m".to_owned(), self.module.to_owned()]);
        }
        typed(&command)
    }
}

fn template(name: Option<&str>) -> Result<&'static Template, Failure> {
    let names: Vec<&str> = ALL.iter().map(|template| template.name).collect();
    let names = names.join(", ");
    let what = match name {
        None => format!("--template is missing: one of {names}"),
        Some(name) => match Template::named(name) {
            Some(template) => return Ok(template),
            None => format!("there is no template {name}; there are {names}"),
        },
    };
    Err(Failure::Usage {
        what,
        next: "skcli module new --list".to_owned(),
    })
}

/// Writes the module into a new directory, whole or not at all.
fn write(directory: &Path, files: &[(&str, String)]) -> io::Result<()> {
    fs::create_dir(directory)?;
    let written = files
        .iter()
        .try_for_each(|(name, text)| write_file(&directory.join(name), text));
    if written.is_err() {
        // The caller reports the first error; a second one, of the removal, would not help.
        let _ = fs::remove_dir_all(directory);
    }
    written
}

fn write_file(path: &Path, text: &str) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mode = if text.starts_with("#!") { 0o777 } else { 0o666 };
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(text.as_bytes())
}
