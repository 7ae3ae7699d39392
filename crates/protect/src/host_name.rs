//! `<vhost>` for units and for `skcli module exec`: a UTS namespace with its own `/etc/hosts`.
//!
//! systemd can name the host of a service only from version 258. So a drop-in in `/run` repeats each command behind a wrapper, which starts
//! as root, and then changes to the user of the unit. A server that has the name itself needs none of this.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::error::{Context as _, Error, Result};
use crate::guard::Guard;
use crate::systemd::{Systemd, Unit};
use crate::tree;
use crate::unit_file::{self, Settings};

pub(crate) const DROP_IN: &str = "zz-sidekick-host.conf";
const COMMANDS: [&str; 6] = [
    "ExecStartPre",
    "ExecStart",
    "ExecStartPost",
    "ExecReload",
    "ExecStop",
    "ExecStopPost",
];
/// These forbid the wrapper, or would not survive its change of the user.
const OBSTACLES: [&str; 13] = [
    "AppArmorProfile",
    "PAMName",
    "RootImage",
    "SecureBits",
    "AmbientCapabilities",
    "CapabilityBoundingSet",
    "DynamicUser",
    "PrivateUsers",
    "ProtectHostname",
    "RestrictNamespaces",
    "RootDirectory",
    "SupplementaryGroups",
    "SystemCallFilter",
];
/// Its arguments are the name and the command. `$0.hosts` is beside it.
const SCRIPT: &str = "/bin/hostname \"$1\" && /bin/mount -n --bind \"$0.hosts\" /etc/hosts && shift && exec \"$@\"\n";
const SEARCH_DEPTH: usize = 3;
const SEARCHED_MAX: usize = 2000;
const TABLE_BYTES_MAX: u64 = 8 << 20;

pub(crate) fn own() -> String {
    fs::read_to_string("/proc/sys/kernel/hostname")
        .unwrap_or_default()
        .trim()
        .to_owned()
}

/// A directory near one of `tops` whose name has that of `host` as a word, as in `rabbit@HOST`.
pub(crate) fn find_in<'a>(tops: impl Iterator<Item = &'a PathBuf>, host: &str) -> Option<PathBuf> {
    let words = |text: &str| {
        format!(
            " {} ",
            text.to_lowercase()
                .replace(|it: char| !it.is_alphanumeric(), " ")
        )
    };
    let (host, mut level) = (
        words(host.split('.').next()?),
        Vec::from_iter(tops.cloned()),
    );
    for _ in 0..SEARCH_DEPTH {
        let entries = level.iter().flat_map(|it| {
            fs::read_dir(it)
                .into_iter()
                .flatten()
                .map_while(|it| it.ok())
                .take(SEARCHED_MAX)
        });
        level = entries
            .filter(|it| it.file_type().is_ok_and(|it| it.is_dir()))
            .map(|it| it.path())
            .take(SEARCHED_MAX)
            .collect();
        if let Some(found) = level
            .iter()
            .filter(|it| words(tree::name(it)).contains(&host))
            .min()
        {
            return Some(found.clone());
        }
    }
    None
}

/// Whether a binary table has `host` as a field, as a database of logins has its realm. A text file that names it needs no host name.
pub(crate) fn is_key_in(table: &Path, host: &str) -> bool {
    let is_small = table
        .metadata()
        .is_ok_and(|it| it.is_file() && it.len() < TABLE_BYTES_MAX);
    let bytes = is_small
        .then(|| fs::read(table).ok())
        .flatten()
        .unwrap_or_default();
    let is_host = |field: &[u8]| {
        field
            .strip_prefix(host.as_bytes())
            .is_some_and(|it| it.is_empty() || it.starts_with(b"."))
    };
    bytes.split(|it| *it == 0).skip(1).any(is_host)
}

/// The words before a command that give it the host name. `module` and `name` must be valid, and then need no quoting.
pub fn wrapper(root: &Path, module: &str, name: &str) -> Result<Vec<String>> {
    if name == own() {
        return Ok(Vec::new());
    }
    let script = root.join(format!("run/sidekick/units/{module}.host"));
    let hosts = fs::read("/etc/hosts").unwrap_or_default();
    let entry = format!(
        "127.0.1.1 {name} {}\n",
        name.split('.').next().unwrap_or(name)
    );
    write_if_changed(&script, SCRIPT.as_bytes())?;
    // Otherwise the name would lead to the server that has it.
    let others = String::from_utf8_lossy(&hosts)
        .lines()
        .map(|line| {
            Vec::from_iter(
                line.split_whitespace()
                    .filter(|word| !entry.split_whitespace().skip(1).any(|it| it == *word)),
            )
            .join(" ")
                + "\n"
        })
        .collect::<String>();
    write_if_changed(
        &script.with_extension("host.hosts"),
        (entry + &others).as_bytes(),
    )?;
    Ok([
        "/usr/bin/unshare",
        "--uts",
        "--mount",
        "--propagation=slave",
        "/bin/sh",
        &script.to_string_lossy(),
        name,
    ]
    .map(str::to_owned)
    .into())
}

fn write_if_changed(path: &Path, content: &[u8]) -> Result<bool> {
    let has_changed = fs::read(path).ok().as_deref() != Some(content);
    if has_changed {
        tree::replace(path, content)?;
    }
    Ok(has_changed)
}

/// Why `unit` cannot get another host name, if it cannot.
pub(crate) fn obstacle(unit: &Unit) -> Result<Option<String>> {
    let found = commands(&unit_file::read(unit)?, "").err();
    Ok(found.map(|it| {
        format!(
            "{} cannot keep its host name on another server, because it has {it}",
            unit.id()
        )
    }))
}

/// The lines of the drop-in. The error names a setting.
fn commands(settings: &Settings, wrapper: &str) -> std::result::Result<String, String> {
    let last = |name: &str| {
        settings
            .get(name)?
            .last()
            .filter(|it| !["no", "false", "off", "0"].contains(&it.as_str()))
    };
    if let Some(name) = OBSTACLES.into_iter().find(|it| last(it).is_some()) {
        return Err(format!("{name}="));
    }
    let (user, mut text) = (last("User").map_or("root", String::as_str), String::new());
    let group = last("Group").map_or("", String::as_str);
    // `$$` is a dollar sign for systemd.
    let as_user = format!(
        r#" /bin/sh -c 'u=$$0 g=$${{1:-$$(/usr/bin/id -g "$$0")}}; shift; exec /usr/bin/setpriv --reuid "$$u" --regid "$$g" --init-groups -- "$$@"' "{user}" "{group}""#
    );
    for (name, lines) in COMMANDS
        .into_iter()
        .filter_map(|it| Some((it, settings.get(it)?)))
    {
        text += &format!("{name}=\n");
        for line in lines {
            let command = line.trim_start_matches(['-', '+', '!']);
            let prefix = &line[..line.len() - command.len()];
            if command.starts_with(['@', ':', '|'])
                || prefix.contains("!!")
                || command.contains(" ; ")
            {
                return Err(format!("a special prefix or several commands in {name}="));
            }
            let is_root = prefix.contains(['+', '!'])
                || user == "root" && group.is_empty()
                || name != "ExecStart" && last("PermissionsStartOnly").is_some();
            let (privilege, change) = if is_root {
                ("", "")
            } else {
                ("!", as_user.as_str())
            };
            text += &format!("{name}={prefix}{privilege}{wrapper}{change} {command}\n");
        }
    }
    Ok(text)
}

/// Writes or removes the drop-ins of a module. Repeat it after each change of a unit. Returns why units could not get the name on
/// another server, and fails if this is such a server.
#[derive(Serialize, Deserialize)]
pub struct SetHostName {
    /// The module, whose guard knows the units.
    pub module: String,
    /// `None` for that of the server.
    pub name: Option<String>,
}

impl SetHostName {
    /// Accesses only unit files, as the guard does.
    pub fn run(self, root: &Path) -> Result<Vec<String>> {
        let (systemd, directory) = (Systemd::of(root), root.join("run/systemd/system"));
        let header = format!("# The host name of module {}.\n[Service]\n", self.module);
        let (mut obstacles, mut wanted, mut needs_reload) = (Vec::new(), Vec::new(), false);
        if let Some(name) = &self.name {
            let wrapper = wrapper(root, &self.module, name)?.join(" ");
            for service in Guard::new(root, &self.module)
                .units()
                .iter()
                .filter(|it| it.ends_with(".service"))
            {
                let unit = systemd
                    .show(&[service.replace("@.", "@0.")])?
                    .pop()
                    .ok_or_else(|| Error::new(format!("{service} does not exist"), ""))?;
                match obstacle(&unit)? {
                    // It would start without its data.
                    Some(why) if !wrapper.is_empty() => return Err(Error::new(why, "")),
                    why => obstacles.extend(why),
                }
                if let Ok(text) = commands(&unit_file::read(&unit)?, &wrapper)
                    && !wrapper.is_empty()
                {
                    let path = directory.join(format!("{service}.d")).join(DROP_IN);
                    needs_reload |= write_if_changed(&path, (header.clone() + &text).as_bytes())?
                        || unit.is_loaded() && !unit.get("DropInPaths").contains(DROP_IN);
                    wanted.push(path);
                }
            }
        }
        for path in tree::children(&directory).iter().map(|it| it.join(DROP_IN)) {
            if !wanted.contains(&path)
                && fs::read_to_string(&path).is_ok_and(|it| it.starts_with(&header))
            {
                fs::remove_file(&path).at("remove", &path)?;
                needs_reload = true;
            }
        }
        if needs_reload {
            systemd.reload()?;
        }
        Ok(obstacles)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_keep_their_text_and_their_privileges() {
        let wrapped = |text| commands(&unit_file::parse(&format!("[Service]\n{text}")), "W");
        assert_eq!(
            wrapped("ExecStart=-/a 'b c' $D %i").unwrap(),
            "ExecStart=\nExecStart=-W /a 'b c' $D %i\n"
        );
        let text = wrapped("User=shop\nExecStartPre=+/a\nExecStart=/b").unwrap();
        assert!(
            text.contains("ExecStartPre=+W /a\n")
                && text.contains("ExecStart=!W /bin/sh")
                && text.ends_with("\"shop\" \"\" /b\n"),
            "{text}"
        );
        assert_eq!(
            wrapped("ProtectHostname=yes").unwrap_err(),
            "ProtectHostname="
        );
        assert!(wrapped("CapabilityBoundingSet=").is_err());
        assert!(wrapped("ExecStart=@/a b").is_err());
    }

    #[test]
    fn only_a_whole_word_is_the_host_name() {
        let top = tempfile::tempdir().unwrap();
        for name in ["a/queue@db-1", "a/db-22"] {
            fs::create_dir_all(top.path().join(name)).unwrap();
        }
        let find = |host| find_in([top.path().to_owned()].iter(), host);
        assert_eq!(
            (find("DB-1.example.org"), find("db-2")),
            (Some(top.path().join("a/queue@db-1")), None)
        );
    }
}
