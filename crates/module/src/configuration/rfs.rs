//! `<rfs>`: the replicated directories, and when a write is acknowledged.

pub(super) mod mount_check;
mod not_replicated;
mod schedule;
mod tuning;

pub use not_replicated::NotReplicated;
pub use schedule::Schedule;
pub use tuning::ReplicationTuning;

use super::gathering::is_program_name;
use super::reading::Reading;
use super::value::{Value, not_yet};
use crate::error::{ConfigError, Problem};
use crate::position::Position;
use crate::xml::Element;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Most replicated directories of a module. Each has its own mount, threads and connection.
pub const DIRECTORIES_MAX: usize = 320;

/// Longest path of a replicated directory.
const PATH_BYTES_MAX: usize = 1024;
/// Directories of the kernel, which hold no real files.
const KERNEL_DIRECTORIES: &[&str] = &["/proc", "/sys", "/dev"];
/// Directories that the system itself runs from: a mount over them would take the server down.
const SYSTEM_DIRECTORIES: &[&str] = &[
    "/bin", "/boot", "/etc", "/lib", "/lib64", "/root", "/run", "/sbin", "/tmp", "/usr", "/var",
    "/var/lib",
];

/// When a write is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AckMode {
    /// Both servers have applied it, and synced it where the application asked for that (`async="none"`).
    #[default]
    Disk,
    /// The secondary has received it, and applies it after; synced as with `Disk` where the application asked for that
    /// (`async="second"`).
    Receipt,
    /// As `Receipt`, but a sync too is answered when the primary's disk has it and the secondary has received it (`async="semisync"`).
    Semisync,
}

/// `<rfs>`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Replication {
    /// The replicated directories; one may be inside another. A mirror has none while its only `dir` is empty.
    pub directories: Vec<PathBuf>,
    /// The module is a mirror without `<rfs>`: it fails over, and replicates nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_left_out: bool,
    /// When a write is answered.
    pub ack: AckMode,
    /// `scripts="on"`: scripts hear of the state of replication.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub calls_scripts: bool,
    /// The limits of replication, and its LAN.
    pub tuning: ReplicationTuning,
    /// The files that stay on their server, for each directory that has any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub not_replicated: BTreeMap<PathBuf, NotReplicated>,
}

/// `<tocheck>`: a path without which the module does not start as primary.
pub(super) struct Needed {
    /// As the file names it, below the replicated directory.
    pub(super) name: String,
    /// The whole path.
    pub(super) path: PathBuf,
}

/// How an attribute is checked.
#[derive(Clone, Copy)]
enum Form {
    Any,
    OnOff,
    Number,
    Duration(&'static str),
    DurationOrZero(&'static str),
}

const CHOSEN: &str = "sizes and parallelism are chosen automatically";
const WINDOWS: &str = "it is for Windows only";

/// Attributes that are checked and have no effect, with the reason that the notice gives.
const WITHOUT_EFFECT: &[(&str, Form, &str)] = &[
    (
        "mountoversuffix",
        Form::Any,
        "the directory itself is mounted over, nothing is renamed",
    ),
    (
        "mountover",
        Form::OnOff,
        "the directory itself is mounted over, nothing is renamed",
    ),
    ("packetsize", Form::Number, CHOSEN),
    ("nbremconn", Form::Number, CHOSEN),
    ("iotimeout", Form::Duration("s"), WINDOWS),
    ("roflags", Form::Any, WINDOWS),
    ("allocthreshold", Form::Any, WINDOWS),
    ("nfsbox_options", Form::Any, WINDOWS),
];

/// As `WITHOUT_EFFECT`, but a value that matches Sidekick's behaviour gives no notice.
const WITHOUT_EFFECT_UNLESS: &[(&str, Form, &[&str], &str)] = &[
    (
        "acl",
        Form::OnOff,
        &["on"],
        "access control lists are always replicated",
    ),
    (
        "syncdelta",
        Form::DurationOrZero("m"),
        &["0", "0m", "1", "1m"],
        "a stale copy is never promoted based on its age, because the cluster knows which copy is in sync",
    ),
];

impl Replication {
    /// True if a directory is inside another one.
    pub fn has_nested(&self) -> bool {
        let all = &self.directories;
        all.iter().any(|inner| {
            all.iter()
                .any(|outer| inner != outer && inner.starts_with(outer))
        })
    }

    pub(super) fn read(
        element: &Element,
        reading: &mut Reading,
    ) -> Result<(Replication, Vec<Needed>), ConfigError> {
        let known: Vec<&'static str> = ["async", "scripts"]
            .into_iter()
            .chain(tuning::ATTRIBUTES)
            .chain(mount_check::ATTRIBUTES)
            .chain(WITHOUT_EFFECT.iter().map(|(name, _, _)| *name))
            .chain(WITHOUT_EFFECT_UNLESS.iter().map(|(name, _, _, _)| *name))
            .collect();
        reading.attributes(element, &known)?;
        reading.children(element, &["replicated", "flow"], &[])?;
        let ack = read_ack(element, reading)?;
        let scripts = reading.value(element, "scripts")?;
        let calls_scripts = scripts.map_or(Ok(false), |value| value.on_off())?;
        read_others(element, reading)?;
        let tuning = ReplicationTuning::read(element, reading)?;
        let (mut needed, mut not_replicated) = (Vec::new(), BTreeMap::new());
        let directories = read_directories(element, reading, &mut needed, &mut not_replicated)?;
        Ok((
            Replication {
                directories,
                is_left_out: false,
                ack,
                calls_scripts,
                tuning,
                not_replicated,
            },
            needed,
        ))
    }
}

fn read_ack(element: &Element, reading: &mut Reading) -> Result<AckMode, ConfigError> {
    let Some(value) = reading.value(element, "async")? else {
        return Ok(AckMode::Disk);
    };
    Ok(match value.word(&["none", "second", "semisync"])? {
        "second" => AckMode::Receipt,
        "semisync" => AckMode::Semisync,
        _ => AckMode::Disk,
    })
}

fn read_others(element: &Element, reading: &mut Reading) -> Result<(), ConfigError> {
    for (name, form, because) in WITHOUT_EFFECT {
        if let Some(value) = reading.value(element, name)? {
            check_form(&value, *form)?;
            reading.without_effect(element, name, because);
        }
    }
    for (name, form, harmless, because) in WITHOUT_EFFECT_UNLESS {
        if let Some(value) = reading.value(element, name)?
            && !harmless.contains(&value.text.as_str())
        {
            check_form(&value, *form)?;
            reading.without_effect(element, name, because);
        }
    }
    Ok(())
}

fn check_form(value: &Value, form: Form) -> Result<(), ConfigError> {
    match form {
        Form::Any => Ok(()),
        Form::OnOff => value.on_off().map(|_| ()),
        Form::Number => value.number(0..=u64::from(u32::MAX)).map(|_| ()),
        Form::Duration(native) => value.duration(native).map(|_| ()),
        Form::DurationOrZero(native) => value.duration_or_zero(native).map(|_| ()),
    }
}

fn read_directories(
    element: &Element,
    reading: &mut Reading,
    needed: &mut Vec<Needed>,
    not_replicated: &mut BTreeMap<PathBuf, NotReplicated>,
) -> Result<Vec<PathBuf>, ConfigError> {
    if is_unfinished(element, reading)? {
        return Ok(Vec::new());
    }
    let mut found: Vec<(PathBuf, Position)> = Vec::new();
    for replicated in reading.all(element, "replicated") {
        let (path, at) = read_directory(replicated, reading, needed, not_replicated)?;
        if let Some((other, first)) = found.iter().find(|(other, _)| *other == path) {
            let problem = Problem::Overlap {
                one: path.display().to_string(),
                other: other.display().to_string(),
                first_line: first.line,
            };
            return Err(ConfigError { at, problem });
        }
        found.push((path, at));
    }
    let depth = |path: &Path| found.iter().filter(|(it, _)| path.starts_with(it)).count();
    if let Some((path, at)) = found.iter().find(|(path, _)| depth(path) > 2) {
        let what = format!("<replicated dir=\"{}\"> inside two others", path.display());
        return Err(not_yet(
            *at,
            what,
            "mount its file system elsewhere, replicate that directory, and leave a symbolic link",
        ));
    }
    if let Some((path, at)) = found.get(DIRECTORIES_MAX) {
        let what = format!("one more <replicated dir=\"{}\">", path.display());
        return Err(not_yet(
            *at,
            what,
            "a module has at most 320 directories: name one that holds several of them",
        ));
    }
    if found.is_empty() {
        let problem = Problem::MissingElement {
            name: "replicated",
            within: element.name.clone(),
        };
        return Err(problem.at(element.at));
    }
    Ok(found.into_iter().map(|(path, _)| path).collect())
}

/// True for the bare `<replicated dir=""/>` of a published module. Beside others it is a mistake, because the module could start
/// without a part of its data.
fn is_unfinished(rfs: &Element, reading: &mut Reading) -> Result<bool, ConfigError> {
    let [only] = reading.all(rfs, "replicated")[..] else {
        return Ok(false);
    };
    let is_bare = only.attributes.len() == 1 && reading.childless(only).is_ok();
    let Some(value) = reading
        .value(only, "dir")?
        .filter(|value| is_bare && value.text.is_empty())
    else {
        return Ok(false);
    };
    reading.notice(value.at, "dir of <replicated> is empty: the module can be installed, but does not start before skcli module config gives it the directory of the application's data");
    Ok(true)
}

fn read_directory(
    element: &Element,
    reading: &mut Reading,
    needed: &mut Vec<Needed>,
    not_replicated: &mut BTreeMap<PathBuf, NotReplicated>,
) -> Result<(PathBuf, Position), ConfigError> {
    reading.attributes(element, &["dir", "mode"])?;
    reading.children(element, &["notreplicated", "tocheck"], &[])?;
    let exceptions = NotReplicated::read(element, reading)?;
    if let Some(mode) = reading.value(element, "mode")? {
        // The attribute changes nothing, because the secondary is always read-only.
        mode.word(&["read_only"])?;
    }
    let value = reading.needed(element, "dir")?;
    let directory = directory(&value)?;
    not_replicated.extend(exceptions.map(|each| (directory.clone(), each)));
    for path in reading.all(element, "tocheck") {
        reading.attributes(path, &["path"])?;
        reading.childless(path)?;
        let value = reading.needed(path, "path")?;
        let mut new = path_below(&directory, &value)?;
        if needed
            .iter()
            .any(|other| other.name == new.name && other.path != new.path)
        {
            // Two directories must not share a resource.
            new.name = new.path.display().to_string();
        }
        needed.push(new);
    }
    Ok((directory, value.at))
}

fn path_below(directory: &Path, value: &Value) -> Result<Needed, ConfigError> {
    let name = value.text.trim_matches('/');
    if !is_program_name(name) || name.len() > PATH_BYTES_MAX {
        return Err(value.wrong("a path below the replicated directory, such as data/base"));
    }
    Ok(Needed {
        name: name.to_owned(),
        path: directory.join(name),
    })
}

fn directory(value: &Value) -> Result<PathBuf, ConfigError> {
    let text = value.text.as_str();
    if text == "/" {
        return Err(value.wrong("a directory below /: the root of a server cannot be replicated"));
    }
    let path = text.strip_suffix('/').unwrap_or(text);
    let Some(relative) = path.strip_prefix('/') else {
        return Err(value.wrong("an absolute path such as /srv/data"));
    };
    if path.len() > PATH_BYTES_MAX || path.contains(char::is_control) {
        return Err(value.wrong("a path of at most 1024 bytes without control characters"));
    }
    if relative
        .split('/')
        .any(|part| part.is_empty() || part == "." || part == "..")
    {
        return Err(value.wrong("a path without empty parts, \".\" and \"..\""));
    }
    let path = Path::new(path);
    if KERNEL_DIRECTORIES
        .iter()
        .any(|kernel| path.starts_with(kernel))
    {
        return Err(value.wrong("a directory on a disk, not in a kernel file system"));
    }
    if SYSTEM_DIRECTORIES
        .iter()
        .any(|system| path == Path::new(system))
    {
        return Err(value.wrong("a directory that the system does not run from"));
    }
    Ok(path.to_owned())
}
