//! Lets a guest start only on the primary of its module, whoever starts it, and fences it without libvirt.
//!
//! A hook of libvirt requires flags in `/run`. Like the drop-in of a unit, it needs no program of Sidekick, and outlasts the module.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use module::shell_words;
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, kill_process};
use store::StateFile;

use crate::error::{Context as _, Result};
use crate::systemd::Systemd;
use crate::tree;

const RUN_DIRECTORY: &str = "run/sidekick/guests";
const HOOK_DIRECTORY: &str = "/etc/libvirt/hooks/qemu.d";
const HOOK_PREFIX: &str = "sidekick-";
const NAME_PREFIX: &str = "# guest: ";

/// The files through which the daemon, its tasks and the hook communicate.
#[derive(Clone, Copy, Debug)]
pub enum Flag {
    /// The name of the guest that fencing must reach.
    Name,
    /// The agent permits the guest to run.
    Primary,
    /// The ticket is spent, libvirt has the current definition, and no move has begun.
    Ready,
    /// The server has lost its lease.
    Frozen,
    /// The ticket of the guest that is migrating to this server, or waits here paused.
    Arriving,
    /// The hook accepts one migration.
    Expected,
    /// The hook accepts the start that belongs to it.
    Admitted,
    /// The percentage of the memory that a switchover has transferred.
    Progress,
    /// The move must stop.
    Cancel,
    /// The socket that leads to the standby's libvirt.
    Tunnel,
}

/// The guard of one module. Only the methods for the hook access a disk.
#[derive(Clone, Debug)]
pub struct GuestGuard {
    directory: PathBuf,
    module: String,
}

impl GuestGuard {
    /// `module` must be a valid module name.
    pub fn new(root: &Path, module: &str) -> GuestGuard {
        GuestGuard {
            directory: root.join(RUN_DIRECTORY).join(module),
            module: module.to_owned(),
        }
    }

    /// The modules that have had a guest here since the boot.
    pub fn modules(root: &Path) -> Vec<String> {
        tree::children(&root.join(RUN_DIRECTORY))
            .iter()
            .map(|it| tree::name(it).to_owned())
            .collect()
    }

    /// The file of `flag`.
    pub fn path(&self, flag: Flag) -> PathBuf {
        self.directory.join(format!("{flag:?}").to_lowercase())
    }

    /// Its content, if it is set.
    pub fn get(&self, flag: Flag) -> Option<String> {
        fs::read_to_string(self.path(flag)).ok()
    }

    /// Whether it is set.
    pub fn has(&self, flag: Flag) -> bool {
        self.path(flag).exists()
    }

    /// Sets it atomically, or clears it.
    pub fn set(&self, flag: Flag, content: Option<&str>) -> io::Result<()> {
        let Some(content) = content else {
            return tree::unless_missing(fs::remove_file(self.path(flag))).map(drop);
        };
        self.create_directory()?;
        let new = self
            .directory
            .join(format!("new-{}", rand::random::<u64>()));
        fs::write(&new, content)?;
        fs::rename(new, self.path(flag))
    }

    /// Only root may reach the tunnel.
    fn create_directory(&self) -> io::Result<()> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)
    }

    pub(super) fn lock(&self) -> Result<File> {
        let file = self
            .create_directory()
            .and_then(|()| File::open(&self.directory))
            .at("create", &self.directory)?;
        flock(&file, FlockOperation::LockExclusive).at("lock", &self.directory)?;
        Ok(file)
    }

    /// The QEMU of the guest, if it has one.
    pub fn process(&self) -> Option<Pid> {
        process_of(&self.get(Flag::Name)?)
    }

    /// False if there is no process. Signals also reach a QEMU that libvirt has left in its own control group.
    pub fn signal(&self, signal: Signal) -> bool {
        self.process()
            .is_some_and(|it| kill_process(it, signal).is_ok())
    }

    /// The path of the hook.
    pub fn hook(&self) -> PathBuf {
        Path::new(HOOK_DIRECTORY).join(format!("{HOOK_PREFIX}{}", self.module))
    }

    /// The modules of the daemon in `root` that have a hook on this server.
    pub fn blocking_modules(root: &Path) -> Vec<String> {
        let module = |hook: &Path| Some(tree::name(hook).strip_prefix(HOOK_PREFIX)?.to_owned());
        let all = hooks().into_iter().filter_map(|it| module(&it.0));
        all.filter(|it| GuestGuard::new(root, it).blocked().is_some())
            .collect()
    }

    /// The guest that the hook blocks. All daemons of a server share the directory of the hooks, so it may be another's.
    pub fn blocked(&self) -> Option<String> {
        let (hook, flags) = (self.hook(), self.flags_line());
        let is_ours = fs::read_to_string(&hook)
            .ok()?
            .lines()
            .any(|it| it == flags);
        guest_of_hook(&hook).filter(|_| is_ours)
    }

    /// Lets the guest run without the module. The flag goes first, because the next daemon would kill the guest that it names.
    pub fn remove(&self) -> io::Result<()> {
        self.set(Flag::Name, None)?;
        StateFile::new(self.hook()).remove()
    }

    fn flags_line(&self) -> String {
        format!("flags={}", shell_words(&[self.directory.to_string_lossy()]))
    }

    /// Installs the hook for the guest `name`, unless it is intact.
    pub fn install(&self, name: &str) -> Result<()> {
        let (hook, text) = (self.hook(), self.hook_text(name));
        if fs::read_to_string(&hook).is_ok_and(|it| it == text) {
            return Ok(());
        }
        // libvirt would run an unfinished file in the directory of the hooks.
        let new = tree::parent(HOOK_DIRECTORY.as_ref())
            .join(format!(".{HOOK_PREFIX}{}", rand::random::<u64>()));
        fs::create_dir_all(HOOK_DIRECTORY)
            .and_then(|()| StateFile::new(&new).with_mode(0o755).write(text))
            .and_then(|()| fs::rename(&new, &hook))
            .at("write", &hook)?;
        tree::sync_parent(&hook)?;
        // The hook of an uninstalled module would keep refusing the same guest.
        for (other, _) in hooks()
            .into_iter()
            .filter(|it| it.0 != hook && it.1 == name)
        {
            tree::remove(&other)?;
        }
        // libvirt searches for hooks only when it starts or reloads.
        ["libvirtd.service", "virtqemud.service"]
            .iter()
            .try_for_each(|it| Systemd::of("/".as_ref()).reload_if_active(it))
    }

    /// `started` catches a start that fencing has overtaken.
    fn hook_text(&self, name: &str) -> String {
        let (module, quoted, flags) = (&self.module, shell_words(&[name]), self.flags_line());
        format!(
            r#"#!/bin/sh
# Sidekick lets this guest start only on the primary of module {module}. To undo that: skcli unprotect {module}
{NAME_PREFIX}{name}
cat >/dev/null
[ "$1" = {quoted} ] || exit 0
{flags}
case "$2" in
migrate) mv "$flags/expected" "$flags/admitted" 2>/dev/null && exit 0 ;;
prepare) rm "$flags/admitted" 2>/dev/null && exit 0 ;;
started) [ -e "$flags/arriving" ] && exit 0 ;;
*) exit 0 ;;
esac
[ "$2" != migrate ] && [ -e "$flags/primary" ] && [ -e "$flags/ready" ] && [ ! -e "$flags/frozen" ] && exit 0
echo "this guest starts only on the primary of module {module}; see: skcli status" >&2
exit 1
"#
        )
    }
}

fn guest_of_hook(path: &Path) -> Option<String> {
    fs::read_to_string(path)
        .ok()?
        .lines()
        .find_map(|it| it.strip_prefix(NAME_PREFIX))
        .map(str::to_owned)
}

/// Our hooks, each with its guest.
pub(super) fn hooks() -> Vec<(PathBuf, String)> {
    let ours = tree::children(HOOK_DIRECTORY.as_ref())
        .into_iter()
        .filter(|it| tree::name(it).starts_with(HOOK_PREFIX));
    ours.filter_map(|it| Some((it.clone(), guest_of_hook(&it)?)))
        .collect()
}

/// The PID file outlasts QEMU while libvirt is down, so the command line must match too.
pub(super) fn process_of(name: &str) -> Option<Pid> {
    let pid = fs::read_to_string(format!("/run/libvirt/qemu/{name}.pid"))
        .ok()?
        .trim()
        .parse::<u32>()
        .ok()?;
    let option = format!("guest={},", name.replace(',', ",,"));
    let is_qemu = fs::read(format!("/proc/{pid}/cmdline"))
        .ok()?
        .split(|it| *it == 0)
        .any(|it| [it, b","].concat().starts_with(option.as_bytes()));
    Pid::from_raw(pid.try_into().ok()?).filter(|_| is_qemu)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hook_admits_a_ready_primary_and_one_expected_migration() {
        let (root, name) = (tempfile::tempdir().unwrap(), "it's $(a) *");
        let guard = GuestGuard::new(root.path(), "erp");
        let admits = |guest, operation| {
            program::Program::new(
                "sh",
                &["-c", &guard.hook_text(name), "hook", guest, operation],
            )
            .run()
            .is_ok()
        };
        let set = |flag| guard.set(flag, Some("")).unwrap();
        assert!(admits("other", "prepare") && admits(name, "release") && !admits(name, "migrate"));
        set(Flag::Expected);
        assert_eq!(
            ["prepare", "migrate", "prepare", "prepare", "migrate"].map(|it| admits(name, it)),
            [false, true, true, false, false]
        );
        for (flag, is_admitted) in [
            (Flag::Primary, false),
            (Flag::Ready, true),
            (Flag::Frozen, false),
        ] {
            set(flag);
            assert_eq!(
                [admits(name, "prepare"), admits(name, "started")],
                [is_admitted; 2],
                "{flag:?}"
            );
        }
    }
}
