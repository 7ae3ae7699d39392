//! Makes the zip archive. It first learns all passwords, because that of one module may stand in the log of another.

use std::collections::BTreeMap;
use std::io::{Cursor, Write};

use anyhow::{Context, anyhow, ensure};
use api::console::v1::Event;
use module::Package;
use serde_json::{Value, to_value};
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

use super::collect::Source;
use super::contents::{Contents, PartKind, SupportPart};
use super::learn;
use super::scrub::Scrubber;
use crate::text::visible;

/// No further part is begun once the archive has this size.
const ARCHIVE_BYTES_MAX: usize = 8 << 20;

struct Maker<'a> {
    source: &'a Source,
    scrubber: Scrubber,
    history: anyhow::Result<Vec<Event>>,
    /// The text of each module's settings.
    settings: BTreeMap<&'a str, anyhow::Result<String>>,
}

/// Returns the archive, and what is in it.
pub(super) fn make(
    source: &Source,
    wanted: Contents,
    hides_names: bool,
) -> anyhow::Result<(Vec<u8>, Contents)> {
    let mut maker = Maker::new(source, hides_names);
    let mut contents = Contents {
        parts: Vec::new(),
        missing: wanted.missing,
    };
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for part in wanted.parts {
        let bytes = archive
            .get_ref()
            .map_or(0, |written| written.get_ref().len());
        match maker.part(&part, bytes) {
            Ok(text) => {
                archive.start_file(
                    maker.scrubber.name(&part.path),
                    SimpleFileOptions::default(),
                )?;
                archive.write_all(text.as_bytes())?;
                contents.parts.push(part);
            }
            Err(error) => contents.missing.push(format!("{}: {error:#}", part.path)),
        }
    }
    let missing = contents
        .missing
        .iter()
        .map(|line| format!("missing: {line}"));
    let lines: Vec<String> = contents
        .parts
        .iter()
        .map(SupportPart::line)
        .chain(missing)
        .collect();
    archive.start_file("contents.txt", SimpleFileOptions::default())?;
    archive.write_all(maker.text(&lines.join("\n")).as_bytes())?;
    Ok((archive.finish()?.into_inner(), contents))
}

impl<'a> Maker<'a> {
    fn new(source: &'a Source, hides_names: bool) -> Maker<'a> {
        let (setup, history) = (&source.setup, source.history());
        let mut scrubber = Scrubber {
            secrets: learn::secrets(setup),
            names: hides_names.then(|| {
                learn::names(
                    setup,
                    &source.overview,
                    history.as_deref().unwrap_or_default(),
                )
            }),
        };
        let modules = source
            .overview
            .modules
            .iter()
            .map(|module| module.name.as_str());
        let settings = modules
            .map(|module| (module, read_settings(source, module, &mut scrubber)))
            .collect();
        Maker {
            source,
            scrubber,
            history,
            settings,
        }
    }

    fn part(&mut self, part: &SupportPart, archive_bytes: usize) -> anyhow::Result<String> {
        ensure!(
            archive_bytes < ARCHIVE_BYTES_MAX,
            "the file has reached its size limit"
        );
        let SupportPart { module, server, .. } = part;
        let settings = self
            .settings
            .get(module.as_str())
            .map(Result::as_ref)
            .transpose();
        let settings = settings
            .map_err(|error| anyhow!("the passwords of {module} are not known: {error:#}"))?
            .cloned();
        Ok(match part.kind {
            PartKind::Picture => self.json(to_value(&*self.source.overview)?),
            PartKind::History => {
                let events = self
                    .history
                    .as_ref()
                    .map_err(|error| anyhow!("{error:#}"))?;
                self.json(to_value(
                    events.iter().map(without_typed_name).collect::<Vec<_>>(),
                )?)
            }
            PartKind::DaemonLog => self.text(&self.source.daemon_log(server)?),
            PartKind::Explanation => self.json(to_value(self.source.explanation(module)?)?),
            PartKind::Settings => self.text(&settings.unwrap_or_default()),
            PartKind::ModuleLog => self.text(&self.source.module_log(module, server)?),
        })
    }

    fn text(&mut self, text: &str) -> String {
        readable(&mut self.scrubber, text)
    }

    fn json(&mut self, mut value: Value) -> String {
        self.scrubber.json(&mut value);
        format!("{value:#}\n")
    }
}

/// The text without passwords and control characters.
pub(super) fn readable(scrubber: &mut Scrubber, text: &str) -> String {
    scrubber
        .text(text)
        .lines()
        .map(|line| visible(&line.replace('\t', "    ")) + "\n")
        .collect()
}

/// People type their password into the field for the name.
fn without_typed_name(event: &Event) -> Event {
    let mut event = event.clone();
    if event.kind == "login_refused" {
        event.fields.remove("name");
        (event.text, event.author) = ("a login was refused".to_owned(), String::new());
    }
    event
}

/// Scripts are only listed, because they can hold a password in any form.
fn read_settings(source: &Source, module: &str, scrubber: &mut Scrubber) -> anyhow::Result<String> {
    let reply = source.package(module, 0)?;
    // Logs reach back to earlier versions, but a server that joined later does not have those.
    for earlier in reply
        .versions
        .iter()
        .skip(1)
        .flat_map(|earlier| source.package(module, earlier.version))
    {
        Package::read(&earlier.package)
            .iter()
            .for_each(|package| learn::package(scrubber, package));
    }
    // The error may quote the configuration.
    let package = Package::read(&reply.package)
        .ok()
        .context("this console cannot read its package")?;
    learn::package(scrubber, &package);
    let list = package
        .files()
        .map(|(path, bytes)| format!("{:>9} {path}\n", bytes.len()));
    let rules = package.configuration().watching.rules.iter();
    Ok(format!(
        "{}\n{}\n{}",
        list.collect::<String>(),
        learn::settings(&package).text,
        rules.map(|rule| format!("{rule}\n")).collect::<String>()
    ))
}
