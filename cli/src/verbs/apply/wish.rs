//! A module of the file, made into a package, with what its servers need first.

use super::file::{Description, Module};
use crate::failure::Failure;
use crate::package;
use module::template::{Family, Filling, Template, vm};
use module::{Connection, Mode, Package};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The files of a package, by path. Two archives with the same files are the same module.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

#[derive(Debug)]
pub(super) struct Wish {
    pub(super) name: String,
    pub(super) servers: Vec<String>,
    pub(super) starts: bool,
    pub(super) package: Vec<u8>,
    pub(super) files: Files,
    pub(super) is_mirror: bool,
    pub(super) has_copies: bool,
    pub(super) ips: Vec<std::net::IpAddr>,
    pub(super) replicated: Vec<PathBuf>,
    /// Those that the template asks for and that are not replicated. The daemons make the replicated ones.
    pub(super) directories: Vec<PathBuf>,
    /// The units of systemd that would run the application beside the module.
    pub(super) units: Vec<String>,
    /// Those whose data the module does not serve.
    pub(super) replaced: Vec<String>,
    /// Where clients find it; empty without a virtual address.
    pub(super) addresses: Vec<String>,
    /// Where the template keeps the password, if it makes one.
    pub(super) password: Option<PathBuf>,
}

/// `file` is where the description comes from.
pub(super) fn all_of(description: &Description, file: &Path) -> Result<Vec<Wish>, Failure> {
    let one = |module: &Module| -> Result<Wish, Failure> {
        let servers = description.servers_of(&module.servers);
        let wish = match &module.package {
            Some(path) => {
                let bytes = package::read_checked(&file.with_file_name("").join(path))?;
                Wish::of_package(&module.name, bytes, servers)
            }
            None => filling(module).and_then(|filling| Wish::of_template(&filling, servers)),
        };
        let wish = wish.and_then(|it| it.with_drill(module.drill.as_deref()));
        let mut wish = wish.map_err(|why| {
            Failure::usage(
                format!("{}: module {}: {why}", file.display(), module.name),
                "skcli module new --list",
            )
        })?;
        wish.starts = module.start.unwrap_or(true);
        Ok(wish)
    };
    let mut wishes: Vec<Wish> = Vec::new();
    for module in description.modules.iter().filter(|it| it.protect.is_none()) {
        let wish = one(module)?;
        // The daemon would notice this only after it has installed one of the two.
        if let Some((other, shared)) = wishes
            .iter()
            .find_map(|it| Some((&it.name, it.conflict(&wish)?)))
        {
            return Err(Failure::usage(
                format!(
                    "{}: the modules {other} and {} both use {shared}",
                    file.display(),
                    wish.name
                ),
                "correct the file",
            ));
        }
        wishes.push(wish);
    }
    Ok(wishes)
}

fn filling(module: &Module) -> Result<Filling<'_>, String> {
    let name = module.template.as_deref().unwrap_or_default();
    let set = module.set.iter();
    Ok(Filling {
        template: Template::named(&name.to_lowercase()).map_err(|error| error.to_string())?,
        module: &module.name,
        set: set
            .map(|(word, value)| (word.to_uppercase(), value.text()))
            .collect(),
    })
}

pub(super) fn files_of(package: &Package) -> Files {
    let files = package.files();
    files
        .filter(|(name, _)| *name != module::hosts::FILE)
        .map(|(name, bytes)| (name.to_owned(), bytes.to_vec()))
        .collect()
}

/// The value of a word in a configuration that was made from a template.
pub(super) fn word_in(files: &Files, word: &str) -> Option<String> {
    let text = std::str::from_utf8(files.get(module::CONFIGURATION)?).ok()?;
    module::macro_value(text, word)
}

pub(super) fn drill_of(files: &Files) -> Option<String> {
    module::drill_of(&module::text_of(files.get(module::CONFIGURATION)?)?).map(str::to_owned)
}

/// The archive of `package` with this `drillat`.
pub(super) fn with_drill(package: &Package, schedule: Option<&str>) -> Result<Vec<u8>, String> {
    let mut files = BTreeMap::from_iter(package.files());
    let text = files
        .get(module::CONFIGURATION)
        .and_then(|it| module::text_of(it));
    let text = text
        .and_then(|it| module::with_drill(&it, schedule))
        .ok_or("its configuration has no <service>")?;
    let text = module::declared_as_utf8(&text);
    files.insert(module::CONFIGURATION, text.as_bytes());
    Package::pack_files(&files).map_err(|error| error.to_string())
}

impl Wish {
    /// `None` leaves the schedule of the package as it is.
    fn with_drill(mut self, schedule: Option<&str>) -> Result<Wish, String> {
        let read = |bytes: &[u8]| Package::read(bytes).map_err(|error| error.to_string());
        if schedule.is_some() && drill_of(&self.files).as_deref() != schedule {
            self.package = with_drill(&read(&self.package)?, schedule)?;
            self.files = files_of(&read(&self.package)?);
        }
        Ok(self)
    }

    pub(super) fn of_template(filling: &Filling<'_>, servers: Vec<String>) -> Result<Wish, String> {
        let files = filling.files().map_err(|error| error.to_string())?;
        let files: BTreeMap<&str, &[u8]> = files
            .iter()
            .map(|(name, text)| (*name, text.as_bytes()))
            .collect();
        let bytes = Package::pack_files(&files).map_err(|error| error.to_string())?;
        let mut wish = Wish::of_package(filling.module, bytes, servers)?;
        // The new scripts could neither check nor stop a guest that those of 0.4 have started.
        let definitions = wish
            .replicated
            .iter()
            .map(|directory| directory.join(vm::DEFINITION));
        if let Some(path) = definitions
            .filter(|_| filling.template.name == "vm")
            .find(|path| path.try_exists().unwrap_or(true))
        {
            return Err(format!(
                "the template vm does not start {}; convert an installed module with `skcli protect --vm {name}`, and write `protect: {{vm: {name}}}` in a cluster file; create a new one with `skcli module new`, without --install",
                path.display(),
                name = filling.module
            ));
        }
        let preparation = filling.preparation(Family::local());
        wish.units = arguments(&preparation, "systemctl disable ");
        if !wish.has_copies {
            let made = arguments(&preparation, "mkdir ");
            let made = made.into_iter().map(PathBuf::from);
            wish.directories = made.filter(|path| path.has_root()).collect();
        }
        Ok(wish)
    }

    /// An address or a directory that both modules claim.
    fn conflict(&self, other: &Wish) -> Option<String> {
        if let Some(ip) = self.ips.iter().find(|ip| other.ips.contains(ip)) {
            return Some(ip.to_string());
        }
        self.servers.iter().find(|it| other.servers.contains(it))?;
        let overlaps = |ours: &&PathBuf| {
            other
                .replicated
                .iter()
                .any(|it| it.starts_with(ours) || ours.starts_with(it))
        };
        Some(self.replicated.iter().find(overlaps)?.display().to_string())
    }

    fn of_package(name: &str, bytes: Vec<u8>, servers: Vec<String>) -> Result<Wish, String> {
        let package = Package::read(&bytes).map_err(|error| error.to_string())?;
        let (configuration, files) = (package.configuration(), files_of(&package));
        let is_mirror = configuration.mode == Mode::Mirror;
        if is_mirror && servers.len() != 2 {
            let all = servers.join(", ");
            return Err(format!(
                "a mirror needs exactly two servers: name them (found {all})"
            ));
        }
        let connection = Connection::of(&package);
        let port = connection.port.map(|port| format!(" port {port}"));
        let port = port.unwrap_or_default();
        let addresses = connection.addresses.iter();
        Ok(Wish {
            name: name.to_owned(),
            servers,
            starts: true,
            package: bytes,
            files,
            is_mirror,
            has_copies: !configuration.rfs.directories.is_empty(),
            ips: configuration.addresses(),
            replicated: configuration.rfs.directories.clone(),
            directories: Vec::new(),
            units: Vec::new(),
            replaced: package.declared("replaces"),
            addresses: addresses.map(|it| format!("{it}{port}")).collect(),
            password: connection.password_file,
        })
    }
}

/// What follows `command` in the preparation of a template, without options. A command with quotes is left to the operator.
fn arguments(preparation: &str, command: &str) -> Vec<String> {
    let commands = preparation.split(';');
    commands
        .filter_map(|each| each.trim().strip_prefix(command))
        .filter(|words| !words.contains(['\'', '"', '\\']))
        .flat_map(str::split_whitespace)
        .filter(|word| !word.starts_with('-'))
        .map(str::to_owned)
        .collect()
}

#[test]
fn the_template_vm_is_refused_for_a_domain_of_libvirt() {
    let directory = tempfile::tempdir().unwrap();
    let set = [
        ("BRIDGE", "none"),
        ("DIR", directory.path().to_str().unwrap()),
    ];
    let filling = Filling {
        template: Template::named("vm").unwrap(),
        module: "erp",
        set: set
            .map(|(word, value)| (word.to_owned(), value.to_owned()))
            .into(),
    };
    let wish = || Wish::of_template(&filling, vec!["s1".to_owned(), "s2".to_owned()]);
    wish().unwrap();
    std::fs::write(directory.path().join(vm::DEFINITION), "<domain/>").unwrap();
    assert!(wish().unwrap_err().contains("skcli protect --vm erp"));
}
