//! The settings of a server that an application depends on, as they are in effect. No file of a module holds them, so they are compared
//! here, and copied only on request: they apply to everything on the other server.

mod alternatives;
mod authorities;
pub mod files;
mod kernel;
pub mod names;
mod sudo;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};

use program::Program;
use serde::{Deserialize, Serialize};
use store::StateFile;

use crate::accounts::{Account, Accounts, Kind};
use crate::coverage::Coverage;
use crate::discovery::left_behind;
use crate::error::{Context as _, Error, Result};
use crate::guard::Guard;
use crate::system::firewall::{self, Duty};
use crate::systemd::{Systemd, is_among};
use crate::{host_name, logins, processes, standby, tree};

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
    /// A digest of this file of the server, which the application has read.
    File(PathBuf),
    /// The rules by which this user runs `sudo` without a password, one on each line.
    Sudo(String),
    /// The link that update-alternatives(1) keeps for this name, and the program that it has chosen.
    Alternative(String),
    /// The home of a person whom the application may look up. Only the logins of a module create people.
    Person(String),
    /// The further groups of a user who logs in to work with the data, one on each line.
    Groups(String),
    /// Whether this unit runs, which works with the data outside the module.
    Service(String),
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
    /// Its users and paths.
    pub coverage: Coverage,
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
    /// From [`files::ReadHostFiles`], for [`Setting::File`].
    pub files: files::Contents,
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
            Setting::Kernel(path) => kernel::swap_separators(path),
            Setting::TimeZone | Setting::ZoneRule => "the time zone".to_owned(),
            Setting::Locale => "the locale".to_owned(),
            Setting::HostKeys => "the SSH host key".to_owned(),
            Setting::Name(name) => format!("{name} in {}", names::FILE),
            Setting::Authority(name) => format!("the certificate authority {name}"),
            Setting::Translation => "NAT in the firewall".to_owned(),
            Setting::File(path) => path.display().to_string(),
            Setting::Sudo(user) => format!("the sudo rules of {user}"),
            Setting::Alternative(name) => format!("the alternative {name}"),
            Setting::Person(name) => format!("the home of {name}"),
            Setting::Groups(user) => format!("the groups of {user}"),
            Setting::Service(unit) => format!("{unit}, which works with its data"),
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
            Setting::Alternative(_) => {
                alternatives::release(&ours).eq(alternatives::release(theirs))
            }
            Setting::Sudo(_) | Setting::Groups(_) => ours
                .lines()
                .all(|rule| theirs.lines().any(|other| other == rule)),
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
            Setting::Kernel(path) => kernel::read(path),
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
            Setting::File(path) => Some(or_none(files::digest(path)?)),
            Setting::Sudo(user) => Some(or_none(sudo::rules(user)?)),
            Setting::Alternative(name) => Some(or_none(alternatives::read(name))),
            Setting::Groups(name) => {
                let accounts = Accounts::read([name.clone()])?;
                let user = accounts.named(Kind::User, name);
                user.map(|user| or_none(user.groups.get(1..).unwrap_or_default().join("\n")))
            }
            Setting::Service(unit) => {
                let is_running = processes::all().iter().any(|process| process.unit == *unit);
                Some(if is_running { "running" } else { NONE }.to_owned())
            }
            Setting::Person(name) => {
                let accounts = Accounts::read([name.clone()])?;
                let person = accounts.named(Kind::User, name);
                Some(or_none(
                    person.and_then(Account::existing_home).unwrap_or_default(),
                ))
            }
        })
    }
}

impl FindHostSettings {
    pub(crate) fn run(mut self, root: &Path) -> Result<Values> {
        self.units.extend(Guard::new(root, &self.module).units());
        let mut wanted = BTreeSet::from_iter(kernel::chosen().map(Setting::Kernel));
        let Coverage {
            replicated,
            matching,
        } = &self.coverage;
        let processes = processes::all();
        let own = Vec::from_iter(
            (processes.iter()).filter(|process| is_among(&process.unit, &self.units)),
        );
        // A container has its own.
        if !self.units.is_empty() {
            wanted.extend([Setting::TimeZone, Setting::ZoneRule, Setting::Locale]);
            let listed = names::all(&text_of(names::FILE));
            wanted.extend(listed.into_iter().take(NAMES_MAX).map(Setting::Name));
            let added = authorities::all().into_iter().take(NAMES_MAX);
            wanted.extend(added.map(Setting::Authority));
            let programs =
                BTreeSet::from_iter(own.iter().filter_map(|process| process.link("exe")));
            wanted
                .extend(alternatives::chosen(&programs, &matching.files).map(Setting::Alternative));
            let read = files::noted(root, &self.module);
            wanted.extend(
                read.filter(|file| self.coverage.compares_on_hosts(file))
                    .map(Setting::File),
            );
            let unprivileged = matching.accounts.iter().filter(|name| *name != "root");
            wanted.extend(unprivileged.cloned().map(Setting::Sudo));
            let people = logins::looked_up(root, &self.coverage)?;
            wanted.extend(people.into_iter().take(NAMES_MAX).map(Setting::Person));
        }
        let accounts = Accounts::read(matching.accounts.iter().cloned())?;
        let mut users =
            (matching.accounts.iter()).filter_map(|name| accounts.named(Kind::User, name));
        let residents = accounts.residents(replicated);
        if users.any(|user| user.id != 0 && user.has_authorized_keys())
            || residents.iter().any(|user| user.serves_logins)
        {
            wanted.insert(Setting::HostKeys);
        }
        // The module gives its own accounts their groups, and the logins those of people.
        let mut others = residents;
        others.retain(|user| !matching.has_logins && !matching.accounts.contains(user.name));
        let at_work = others.iter().filter(|user| user.serves_logins);
        wanted.extend(at_work.map(|user| Setting::Groups(user.name.to_owned())));
        let sharing = left_behind::sharing(root, &self.units, &processes, replicated, &others)?;
        wanted.extend(sharing.into_iter().map(Setting::Service));
        let mut values = ReadHostSettings(Vec::from_iter(wanted)).run(root)?;
        // Other programs, such as Docker, turn these on for themselves.
        let mut used = own.iter().flat_map(|process| process.used());
        if used.any(|file| file == Path::new("/dev/net/tun")) {
            let forwarding = kernel::FORWARDING.map(|path| Setting::Kernel(path.to_owned()));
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
                Setting::Kernel(path) => kernel::set(path, value)?,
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
                Setting::File(path) => {
                    self.save(root, path)?;
                    files::write(path, &self.files)?;
                }
                Setting::Sudo(user) => {
                    self.save(root, &sudo::file(user))?;
                    sudo::grant(user, value)?;
                }
                Setting::Alternative(name) => alternatives::choose(name, value)?,
                Setting::Groups(user) => {
                    let groups = value.replace('\n', ",");
                    Program::new("usermod", &["--append", "--groups", &groups, "--", user])
                        .run()?;
                }
                Setting::ZoneRule
                | Setting::Translation
                | Setting::Person(_)
                | Setting::Service(_) => {}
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

fn require_groups(names: &str) -> Result<()> {
    let accounts = Accounts::read(names.lines().map(str::to_owned))?;
    match names
        .lines()
        .find(|name| accounts.named(Kind::Group, name).is_none())
    {
        Some(name) => Err(Error::new(
            format!("it lacks the group {name}"),
            module::shell_words(&["groupadd", name])
                + "    # there, unless a package brings it; then repeat the command",
        )),
        None => Ok(()),
    }
}

fn require_possible(setting: &Setting, value: &str) -> Result<()> {
    if *setting == Setting::HostKeys && key_files().is_empty() {
        return Err(Error::new(
            "it has no SSH server",
            "install openssh-server there, and repeat the command",
        ));
    }
    match setting {
        Setting::Authority(_) => return authorities::store().map(drop),
        Setting::Sudo(_) => return sudo::require_valid(value),
        Setting::Alternative(_) => return alternatives::require_installed(value),
        Setting::Groups(_) => return require_groups(value),
        Setting::Locale => {}
        _ => return Ok(()),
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

#[cfg(test)]
mod tests {
    use super::*;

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
