//! The users in whose homes a module has data. No unit of the module need run as them, but their logins, jobs and services work with that data.

use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use super::{Accounts, Kind};
use crate::coverage::{Addition, Coverage};
use crate::discovery::{SHARED_USERS, is_shared, paths_in};
use crate::logins::{PEOPLE, Privileges};
use crate::{paths, tree};

/// Their members may keep a project in a home that has many other uses, as may the people whom sudoers(5) names.
const ADMINISTRATORS: [&str; 3] = ["admin", "sudo", "wheel"];
const KEYS_BYTES_MAX: u64 = 1 << 20;

/// A user whose home is in or around a replicated directory.
pub(crate) struct Resident<'a> {
    pub(crate) name: &'a str,
    home: &'a Path,
    /// Clients log in to it with SSH keys. The keys of a member of `docker` or a similar group are those of its administrators, unless they
    /// force a command.
    pub(crate) serves_logins: bool,
    /// The files that its keys name in `command="..."`.
    commands: Vec<PathBuf>,
}

impl Accounts {
    /// Those of the `replicated` directories.
    pub(crate) fn residents(&self, replicated: &[PathBuf]) -> Vec<Resident<'_>> {
        self.residents_by(replicated, &Privileges::read(), |home| {
            let (keys, mut text) = (home.join(".ssh/authorized_keys"), String::new());
            let file = tree::open(&keys, OFlags::NONBLOCK);
            let _ = file.and_then(|file| file.take(KEYS_BYTES_MAX).read_to_string(&mut text));
            text
        })
    }

    fn residents_by(
        &self,
        replicated: &[PathBuf],
        privileges: &Privileges,
        keys_in: impl Fn(&Path) -> String,
    ) -> Vec<Resident<'_>> {
        let users = self.0.iter().filter(|user| {
            let home = Path::new(&user.home);
            let is_own = home.is_absolute()
                && (!is_shared(home) || tree::parent(home) == Path::new("/home"));
            let is_administrator = PEOPLE.contains(&user.id) && privileges.names(&user.name)
                || (user.groups.iter()).any(|group| ADMINISTRATORS.contains(&group.as_str()));
            user.kind == Kind::User
                && user.id != 0
                && is_own
                && !is_administrator
                && !SHARED_USERS.contains(&user.name.as_str())
                && (replicated.iter()).any(|data| data.starts_with(home) || home.starts_with(data))
        });
        let residents = users.map(|user| {
            let (home, keys) = (Path::new(&user.home), keys_in(user.home.as_ref()));
            let is_privileged = user
                .groups
                .iter()
                .any(|group| privileges.groups.contains(group));
            let commands = commands_in(&keys);
            Resident {
                name: &user.name,
                home,
                serves_logins: !commands.is_empty() || !keys.is_empty() && !is_privileged,
                commands,
            }
        });
        residents.collect()
    }
}

impl Resident<'_> {
    /// The files that its logins run or read. It must not make root copy a file that it cannot read itself.
    pub(crate) fn forced_files(
        &self,
        mounts: &[mountinfo::Mount],
    ) -> impl Iterator<Item = PathBuf> {
        let named = self.commands.iter();
        let real = named.map(move |path| paths::real_as_far_as_local(path, &[], mounts));
        real.filter(move |path| {
            paths::is_on_local_disk(path, mounts)
                && path.metadata().is_ok_and(|file| file.mode() & 0o004 != 0)
        })
    }

    /// What would protect its keys. Behind a forced command, the rest of its home belongs to that program, apart from the files that
    /// useradd(8) has put there. The keys are copied, so that a login works without the mirror.
    pub(crate) fn rest_of_home(&self, coverage: &Coverage) -> Vec<Addition> {
        let mut entries = tree::children(self.home);
        entries.retain(|path| {
            (path.ends_with(".ssh") || !self.commands.is_empty())
                && coverage.is_open(path)
                && !coverage.has_part_of(path)
                && !paths::is_expendable(path)
                && !Path::new("/etc/skel").join(tree::name(path)).exists()
        });
        let addition = |path: PathBuf| Addition {
            is_data: !path.ends_with(".ssh")
                && path.symlink_metadata().is_ok_and(|file| file.is_dir()),
            path,
        };
        entries.into_iter().map(addition).collect()
    }
}

fn commands_in(keys: &str) -> Vec<PathBuf> {
    let active = keys.lines().filter(|line| !line.starts_with('#'));
    let commands = active.filter_map(|line| line.split_once("command=\"")?.1.split('"').next());
    commands.flat_map(paths_in).collect()
}

#[test]
fn regression_an_administrator_is_no_resident_and_serves_no_logins() {
    let names = ["git", "forge", "deploy", "boss", "cloud", "other"];
    let users = names
        .iter()
        .zip(1000..)
        .map(|(name, id)| format!("{name}:x:{id}:100::/home/{name}:/bin/sh\n"));
    let groups = "users:x:100:\nsudo:x:27:boss\ndocker:x:99:forge,deploy\n";
    let accounts = Accounts::parse(&String::from_iter(users), groups);
    let replicated = Vec::from_iter(
        names[..5]
            .iter()
            .map(|name| format!("/home/{name}/data").into()),
    );
    let keys_in = |home: &Path| match tree::name(home) {
        "forge" => "command=\"/opt/shim\" ssh-rsa A".to_owned(),
        _ => "ssh-rsa A".to_owned(),
    };
    let found = accounts.residents_by(
        &replicated,
        &Privileges::parse("cloud ALL = NOPASSWD: ALL"),
        keys_in,
    );
    assert_eq!(
        Vec::from_iter(found.iter().map(|user| (user.name, user.serves_logins))),
        [("git", true), ("forge", true), ("deploy", false)]
    );
}

#[test]
fn a_forced_command_names_its_files() {
    let keys = "# command=\"/old\" ssh-rsa A\nno-pty,command=\"/opt/shim --config=/etc/a key-1\",restrict ssh-rsa /B/C\nssh-rsa /D";
    assert_eq!(
        commands_in(keys),
        ["/opt/shim", "/etc/a"].map(PathBuf::from)
    );
}
