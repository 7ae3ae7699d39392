//! The settings of a server that an application depends on, as they are in effect. No file of a module holds them, so they are compared
//! here, and copied only on request: they apply to everything on the other server.

mod authorities;
pub mod names;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use program::Program;
use serde::{Deserialize, Serialize};
use store::StateFile;

use crate::accounts::{Accounts, Kind};
use crate::error::{Context as _, Error, Result};
use crate::guard::Guard;
use crate::system::firewall::{self, Duty};
use crate::systemd::{Systemd, is_among};
use crate::{host_name, processes, standby, tree};

const KERNEL: &str = "/proc/sys";
/// It sorts after `99-sysctl.conf`.
const KERNEL_FILE: &str = "/etc/sysctl.d/zz-sidekick.conf";
const FORWARDING: [&str; 2] = ["net/ipv4/ip_forward", "net/ipv6/conf/all/forwarding"];
const NAMES_OF_SERVER: [&str; 2] = ["kernel/domainname", "kernel/hostname"];
const LOCALE_FILES: [&str; 2] = ["/etc/locale.conf", "/etc/default/locale"];
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Of `/etc/hosts`, and of the files of authorities.
const NAMES_MAX: usize = 256;
const DIGEST_DIGITS: usize = 8;
const NONE: &str = "none";

/// What may differ.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Setting {
    /// By its path below `/proc/sys`.
    Kernel(String),
    /// Its name, which a copied `/etc/localtime` lacks.
    TimeZone,
    /// The variables that services get.
    Locale,
    /// A digest of the public keys of sshd.
    HostKeys,
    /// The addresses of this name in `/etc/hosts`. See [`names::Servers`].
    Name(String),
    /// The certificates in this file of added authorities.
    Authority(String),
    /// The present rule of the time zone, which is the last line of its file. It counts only if a server has no name for the zone.
    ZoneRule,
    /// Whether the firewall translates addresses. Its rules name interfaces and addresses of one server, so they are never copied.
    Translation,
}

/// Settings with their values.
pub type Values = Vec<(Setting, String)>;

/// Reads the settings that a running application depends on.
#[derive(Default, Serialize, Deserialize)]
pub struct FindHostSettings {
    /// Its module, if it has one.
    pub module: String,
    /// Further units.
    pub units: Vec<String>,
    /// Its users.
    pub accounts: BTreeSet<String>,
}

/// Reads those that this server has.
#[derive(Serialize, Deserialize)]
pub struct ReadHostSettings(pub Vec<Setting>);

/// Reads the public and private keys of sshd, by the names of their files.
#[derive(Serialize, Deserialize)]
pub struct ReadHostKeys;

/// Puts settings into effect, also for later boots. It can be repeated after an interruption.
#[derive(Serialize, Deserialize)]
pub struct ApplyHostSettings {
    /// Those of the other server.
    pub values: Values,
    /// From [`ReadHostKeys`], for [`Setting::HostKeys`].
    pub keys: BTreeMap<String, String>,
    /// Where the replaced files are saved, relative to the root directory.
    pub backup: PathBuf,
}

/// A setting of the primary that the standby has otherwise.
pub struct Difference {
    /// Which one.
    pub setting: Setting,
    /// On the primary.
    pub ours: String,
    /// On the standby.
    pub theirs: String,
    /// What the standby needs.
    pub wanted: String,
}

impl std::fmt::Display for Setting {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&match self {
            Setting::Kernel(path) => swap_separators(path),
            Setting::TimeZone | Setting::ZoneRule => "the time zone".to_owned(),
            Setting::Locale => "the locale".to_owned(),
            Setting::HostKeys => "the SSH host key".to_owned(),
            Setting::Name(name) => format!("{name} in {}", names::FILE),
            Setting::Authority(name) => format!("the certificate authority {name}"),
            Setting::Translation => "NAT in the firewall".to_owned(),
        })
    }
}

/// A setting that the standby lacks belongs to an interface or a kernel module that it does not use, and cannot be set there.
pub fn differences(ours: Values, theirs: &Values) -> Vec<Difference> {
    let has_names = [&ours, theirs].iter().all(|values| {
        values
            .iter()
            .any(|(setting, _)| *setting == Setting::TimeZone)
    });
    let differs = |(setting, ours): (Setting, String)| {
        let (_, theirs) = theirs.iter().find(|(other, _)| *other == setting)?;
        let is_same = match setting {
            Setting::Locale => spelling(&ours) == spelling(theirs),
            Setting::ZoneRule if has_names => true,
            _ => ours == *theirs,
        };
        let theirs = theirs.clone();
        (!is_same).then_some(Difference {
            setting,
            wanted: ours.clone(),
            ours,
            theirs,
        })
    };
    ours.into_iter().filter_map(differs).collect()
}

/// `en_US.UTF-8` and `en_US.utf8` are the same locale.
fn spelling(locale: &str) -> String {
    locale.to_lowercase().replace('-', "")
}

/// Converts between a name such as `net.ipv4.conf.eth0/7.rp_filter` and its path.
fn swap_separators(name: &str) -> String {
    let swapped = name.chars().map(|sign| match sign {
        '.' => '/',
        '/' => '.',
        other => other,
    });
    swapped.collect()
}

/// The assignments in a file of sysctl.d(5) or locale.conf(5).
fn assignments(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with(['#', ';']));
    lines.filter_map(|line| {
        let (name, value) = line.split_once('=')?;
        Some((
            name.trim().trim_start_matches('-'),
            value.trim().trim_matches(['"', '\'']),
        ))
    })
}

/// The paths of the kernel settings that `text` sets.
fn kernel_paths(text: &str) -> impl Iterator<Item = String> {
    let paths =
        assignments(text).map(
            |(name, _)| match name.chars().find(|sign| "./".contains(*sign)) {
                Some('.') => swap_separators(name),
                _ => name.trim_start_matches('/').to_owned(),
            },
        );
    paths.filter(|path| module::is_program_name(path) && !NAMES_OF_SERVER.contains(&path.as_str()))
}

fn text_of(file: impl AsRef<Path>) -> String {
    tree::read_settings(file.as_ref(), FILE_BYTES_MAX)
}

fn or_none(value: String) -> String {
    match value.is_empty() {
        true => NONE.to_owned(),
        false => value,
    }
}

fn key_files() -> Vec<PathBuf> {
    let mut files = tree::children(Path::new("/etc/ssh"));
    files.retain(|file| is_key_name(tree::name(file)));
    files
}

/// Certificates name one server, so they stay.
fn is_key_name(name: &str) -> bool {
    let kind = name.trim_end_matches(".pub").strip_prefix("ssh_host_");
    let kind = kind.and_then(|rest| rest.strip_suffix("_key"));
    kind.is_some_and(|kind| kind.chars().all(|sign| sign.is_ascii_alphanumeric()))
}

fn locale_file() -> &'static str {
    let mut existing = LOCALE_FILES
        .into_iter()
        .filter(|file| Path::new(file).exists());
    existing.next().unwrap_or(LOCALE_FILES[0])
}

impl Setting {
    fn read(&self) -> Result<Option<String>> {
        Ok(match self {
            Setting::Kernel(path) => {
                let file = Path::new(KERNEL).join(path);
                // The others are secrets of one server, such as `tcp_fastopen_key`.
                let is_public = file.metadata().is_ok_and(|file| file.mode() & 0o004 != 0);
                let value = fs::read_to_string(file).ok().filter(|_| is_public);
                value.map(|value| Vec::from_iter(value.split_whitespace()).join(" "))
            }
            Setting::TimeZone => {
                let link = Path::new("/etc/localtime");
                let target = fs::read_link(link).unwrap_or_default();
                let target = target.to_string_lossy();
                match target.split_once("zoneinfo/") {
                    Some((_, "Etc/UTC")) => Some("UTC".to_owned()),
                    Some((_, zone)) => Some(zone.to_owned()),
                    None => (!link.exists()).then(|| "UTC".to_owned()),
                }
            }
            Setting::ZoneRule => {
                let content = fs::read("/etc/localtime").unwrap_or_default();
                let content = String::from_utf8_lossy(&content);
                Some(content.lines().last().unwrap_or("UTC0").to_owned())
            }
            Setting::Locale => {
                let text = text_of(locale_file());
                // The default of systemd.
                let mut variables = BTreeMap::from([("LANG", "C.UTF-8")]);
                variables.extend(
                    assignments(&text)
                        .filter(|(name, _)| *name == "LANG" || name.starts_with("LC_")),
                );
                Some(
                    Vec::from_iter(
                        variables
                            .iter()
                            .map(|(name, value)| format!("{name}={value}")),
                    )
                    .join(" "),
                )
            }
            Setting::HostKeys => {
                let public = key_files()
                    .into_iter()
                    .filter(|file| file.extension().is_some());
                // The comment after a key names the server that has made it.
                let keys =
                    String::from_iter(public.filter_map(|file| {
                        Some(text_of(file).split_whitespace().nth(1)?.to_owned())
                    }));
                let digest = blake3::hash(keys.as_bytes()).to_hex();
                Some(
                    if keys.is_empty() {
                        NONE
                    } else {
                        &digest[..DIGEST_DIGITS]
                    }
                    .to_owned(),
                )
            }
            Setting::Name(name) if names::is_of_server(name, &host_name::own()) => None,
            Setting::Name(name) => {
                let addresses = names::addresses(&text_of(names::FILE), name);
                let own = host_net::own_addresses().at("list the addresses for", names::FILE)?;
                Some(or_none(names::value(&addresses, &own)))
            }
            Setting::Authority(name) => Some(or_none(authorities::read(name))),
            Setting::Translation => {
                let is_on = firewall::duties()?.contains(&Duty::Nat);
                Some(if is_on { "on" } else { NONE }.to_owned())
            }
        })
    }
}

impl FindHostSettings {
    pub(crate) fn run(mut self, root: &Path) -> Result<Values> {
        self.units.extend(Guard::new(root, &self.module).units());
        let mut files = tree::children(Path::new("/etc/sysctl.d"));
        files.retain(|file| {
            file.extension()
                .is_some_and(|extension| extension == "conf")
        });
        files.push("/etc/sysctl.conf".into());
        let texts = Vec::from_iter(files.iter().map(text_of));
        let configured = texts.iter().flat_map(|text| kernel_paths(text));
        let mut wanted = BTreeSet::from_iter(configured.map(Setting::Kernel));
        // A container has its own.
        if !self.units.is_empty() {
            wanted.extend([Setting::TimeZone, Setting::ZoneRule, Setting::Locale]);
            let listed = names::all(&text_of(names::FILE));
            wanted.extend(listed.into_iter().take(NAMES_MAX).map(Setting::Name));
            let added = authorities::all().into_iter().take(NAMES_MAX);
            wanted.extend(added.map(Setting::Authority));
        }
        let accounts = Accounts::read(self.accounts.iter().cloned())?;
        let mut users = self
            .accounts
            .iter()
            .filter_map(|name| accounts.named(Kind::User, name));
        if users.any(|user| user.id != 0 && user.has_authorized_keys()) {
            wanted.insert(Setting::HostKeys);
        }
        let mut values = ReadHostSettings(Vec::from_iter(wanted)).run(root)?;
        // Other programs, such as Docker, turn these on for themselves.
        let mut processes = processes::all().into_iter();
        if processes.any(|process| {
            is_among(&process.unit, &self.units)
                && process.used().any(|file| file == Path::new("/dev/net/tun"))
        }) {
            let forwarding = FORWARDING.map(|path| Setting::Kernel(path.to_owned()));
            let of_gateway = ReadHostSettings([&forwarding[..], &[Setting::Translation]].concat());
            values.extend(
                of_gateway
                    .run(root)?
                    .into_iter()
                    .filter(|(_, value)| value != "0"),
            );
        }
        values.retain(|(_, value)| value != NONE);
        Ok(Vec::from_iter(BTreeSet::from_iter(values)))
    }
}

impl ReadHostSettings {
    pub(crate) fn run(self, _root: &Path) -> Result<Values> {
        let mut values = Values::new();
        for setting in self.0 {
            let value = setting.read()?;
            values.extend(value.map(|value| (setting, value)));
        }
        Ok(values)
    }
}

impl ReadHostKeys {
    pub(crate) fn run(self, _root: &Path) -> Result<BTreeMap<String, String>> {
        let read = |file: PathBuf| {
            Ok((
                tree::name(&file).to_owned(),
                fs::read_to_string(&file).at("read", &file)?,
            ))
        };
        key_files().into_iter().map(read).collect()
    }
}

impl ApplyHostSettings {
    pub(crate) fn run(self, root: &Path) -> Result<()> {
        standby::require_machine(root)?;
        self.values
            .iter()
            .try_for_each(|(setting, value)| require_possible(setting, value))?;
        for (setting, value) in &self.values {
            match setting {
                Setting::Kernel(path) => set_kernel(path, value)?,
                Setting::TimeZone => {
                    drop(Program::new("timedatectl", &["set-timezone", "--", value]).run()?)
                }
                Setting::Locale => {
                    // Debian does not let `localectl` change it.
                    let file = Path::new(locale_file());
                    let file = file.canonicalize().unwrap_or_else(|_| file.to_owned());
                    self.save(root, &file)?;
                    tree::replace(&file, (value.replace(' ', "\n") + "\n").as_bytes())?;
                    Systemd::of(root).reload()?;
                }
                Setting::HostKeys => self.set_keys(root)?,
                Setting::Name(name) => {
                    let file = Path::new(names::FILE);
                    let text = fs::read_to_string(file).at("read", file)?;
                    let addresses = Vec::from_iter(value.split(' ').flat_map(str::parse));
                    self.save(root, file)?;
                    let text = names::with(&text, name, &addresses);
                    overwrite(file, &text).at("write", file)?;
                }
                Setting::Authority(name) => {
                    if let Some(file) = authorities::file(name) {
                        self.save(root, &file)?;
                        authorities::trust(&file, value)?;
                    }
                }
                Setting::ZoneRule | Setting::Translation => {}
            }
        }
        Ok(())
    }

    fn save(&self, root: &Path, file: &Path) -> Result<()> {
        let saved = root
            .join(&self.backup)
            .join(file.strip_prefix("/").unwrap_or(file));
        let content = tree::unless_missing(fs::read(file)).at("read", file)?;
        // Several settings may change one file.
        let Some(content) = content.filter(|_| !saved.exists()) else {
            return Ok(());
        };
        let created = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(tree::parent(&saved));
        created
            .and_then(|()| StateFile::new(&saved).with_mode(0o600).write(content))
            .at("write", &saved)
    }

    /// The public keys come last, so that the servers differ until all private ones are in place.
    fn set_keys(&self, root: &Path) -> Result<()> {
        let former = key_files();
        former.iter().try_for_each(|file| self.save(root, file))?;
        for (mode, is_public) in [(0o600, false), (0o644, true)] {
            let is_due = |name: &str| is_key_name(name) && name.ends_with(".pub") == is_public;
            for (name, content) in self.keys.iter().filter(|(name, _)| is_due(name)) {
                let file = Path::new("/etc/ssh").join(name);
                StateFile::new(&file)
                    .with_mode(mode)
                    .write(content)
                    .at("write", &file)?;
            }
            let others = former.iter().filter(|file| {
                is_due(tree::name(file)) && !self.keys.contains_key(tree::name(file))
            });
            others.into_iter().try_for_each(|file| tree::remove(file))?;
            if !is_public {
                // Debian has the first name, and RHEL the second.
                ["ssh.service", "sshd.service"]
                    .iter()
                    .try_for_each(|unit| Systemd::of(root).reload_if_active(unit))?;
            }
        }
        Ok(())
    }
}

/// A rename would detach the mounts on `file`, with which a module keeps its host name.
fn overwrite(file: &Path, text: &str) -> std::io::Result<()> {
    let opened = fs::OpenOptions::new().write(true).open(file)?;
    opened.write_all_at(text.as_bytes(), 0)?;
    opened.set_len(text.len() as u64)?;
    opened.sync_all()
}

fn require_possible(setting: &Setting, value: &str) -> Result<()> {
    if *setting == Setting::HostKeys && key_files().is_empty() {
        return Err(Error::new(
            "it has no SSH server",
            "install openssh-server there, and repeat the command",
        ));
    }
    if let Setting::Authority(_) = setting {
        return authorities::store().map(drop);
    }
    if *setting != Setting::Locale {
        return Ok(());
    }
    let installed = spelling(&Program::new("locale", &["--all-locales"]).run()?);
    let mut needed = value
        .split(' ')
        .filter_map(|variable| Some(variable.split_once('=')?.1));
    match needed
        .find(|name| !name.is_empty() && !installed.lines().any(|line| line == spelling(name)))
    {
        Some(name) => Err(Error::new(
            format!("it lacks the locale {name}"),
            "dpkg-reconfigure locales    # there, or install its glibc-langpack; then repeat the command",
        )),
        None => Ok(()),
    }
}

/// The file is written only once the kernel has accepted the value. The value is withdrawn if it would not last.
fn set_kernel(path: &str, value: &str) -> Result<()> {
    let (file, name) = (Path::new(KERNEL).join(path), swap_separators(path));
    let before = fs::read(&file).at("read", &file)?;
    fs::write(&file, format!("{value}\n")).at("write", &file)?;
    let text = text_of(KERNEL_FILE);
    let mut all = BTreeMap::from_iter(assignments(&text));
    all.insert(&name, value);
    let lines = String::from_iter(
        all.iter()
            .map(|(name, value)| format!("{name} = {value}\n")),
    );
    let text = format!(
        "# From the other server, by `skcli module match --host-settings`. These override all other files.\n{lines}"
    );
    tree::replace(Path::new(KERNEL_FILE), text.as_bytes())
        .inspect_err(|_| drop(fs::write(&file, before)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_sysctl_names_paths_below_proc() {
        let text = "# vm.swappiness = 1\r\n vm.max_map_count=1\r\n-net.ipv4.conf.eth0/7.rp_filter = 2\nnet/ipv4/conf/eth0.8/forwarding = 1\n\
            ; a = b\nkernel.hostname = s1\nnet/../../../etc/shadow = 1";
        let expected = [
            "vm/max_map_count",
            "net/ipv4/conf/eth0.7/rp_filter",
            "net/ipv4/conf/eth0.8/forwarding",
        ];
        assert_eq!(Vec::from_iter(kernel_paths(text)), expected);
        let setting = Setting::Kernel(expected[1].to_owned());
        assert_eq!(setting.to_string(), "net.ipv4.conf.eth0/7.rp_filter");
    }

    #[test]
    fn another_spelling_or_a_missing_setting_is_no_difference() {
        let values = |locale: &str, zone: &str| {
            vec![
                (Setting::Locale, locale.to_owned()),
                (Setting::TimeZone, zone.to_owned()),
            ]
        };
        let mut ours = values("LANG=fr_FR.UTF-8", "Europe/Paris");
        ours.push((
            Setting::Kernel("net/ipv4/conf/eth7/rp_filter".to_owned()),
            "2".to_owned(),
        ));
        let found = differences(ours, &values("LANG=fr_FR.utf8", "UTC"));
        assert_eq!(
            Vec::from_iter(found.into_iter().map(|found| found.setting)),
            [Setting::TimeZone]
        );
    }

    #[test]
    fn a_secret_of_the_kernel_is_not_read() {
        let is_read = |path: &str| Setting::Kernel(path.to_owned()).read().unwrap().is_some();
        assert!(is_read("net/ipv4/tcp_fastopen") && !is_read("net/ipv4/tcp_fastopen_key"));
    }

    #[test]
    fn regression_a_time_zone_without_a_name_is_compared_by_its_rule() {
        let zone = |name: Option<&str>, rule: &str| {
            let name = name.map(|name| (Setting::TimeZone, name.to_owned()));
            Vec::from_iter(
                name.into_iter()
                    .chain([(Setting::ZoneRule, rule.to_owned())]),
            )
        };
        let paris = zone(Some("Europe/Paris"), "CET-1");
        for (other, expected) in [
            (zone(None, "CET-1"), None),
            (zone(None, "UTC0"), Some(Setting::ZoneRule)),
            (zone(Some("UTC"), "UTC0"), Some(Setting::TimeZone)),
        ] {
            for (ours, theirs) in [(&paris, &other), (&other, &paris)] {
                let found = differences(ours.clone(), theirs)
                    .into_iter()
                    .map(|found| found.setting);
                assert_eq!(Vec::from_iter(found), Vec::from_iter(expected.clone()));
            }
        }
    }

    #[test]
    fn only_keys_are_copied() {
        for (name, expected) in [
            ("ssh_host_ed25519_key", true),
            ("ssh_host_rsa_key.pub", true),
            ("ssh_host_rsa_key-cert.pub", false),
            ("ssh_host_/../../shadow_key", false),
            ("sshd_config", false),
        ] {
            assert_eq!(is_key_name(name), expected, "{name}");
        }
    }
}
