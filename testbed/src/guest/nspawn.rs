//! Guests that are containers of `systemd-nspawn`. Each boots Debian with its own systemd, on the kernel of this machine.
//!
//! `testbed/guest/container` runs one. All its processes are in one control group, which is its power switch.

use super::machine::{Guest, Hardware};
use super::{DEADLINE, Fault, Guests, Platform, image, succeed};
use crate::lab::{self, LANS, cgroup};
use crate::topology::Topology;
use crate::wait;
use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::PathBuf;
use std::process::Command;

/// Where systemd puts the first process, below the control group of the guest.
const INIT_PROCESSES: &str = "boot/payload/init.scope/cgroup.procs";
/// A command is a unit of the guest, so it has that system's limits and needs no network. Debian 12 cannot reload a unit whose
/// description is a script of several lines.
const AS_UNIT: &str = "/usr/bin/systemd-run --quiet --collect --description=testbed --working-directory=/root \
    --property=After=multi-user.target --setenv=HOME=/root --setenv=LANG=C.UTF-8 --setenv=DEBIAN_FRONTEND=noninteractive";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Nspawn {
    image: PathBuf,
    /// Has a disk for each guest.
    prepared: Option<PathBuf>,
}

impl Nspawn {
    pub(super) fn new(image: image::Image) -> anyhow::Result<Nspawn> {
        let image = image::cached(image.part())?;
        Ok(Nspawn {
            image,
            prepared: None,
        })
    }

    /// Adds disks on which each member has run its script, one paragraph at a time.
    /// They are created at their first use, and stay in the directory of the image.
    pub(super) fn prepared(
        mut self,
        topology: &Topology,
        scripts: &[&str],
    ) -> anyhow::Result<Nspawn> {
        let names = topology.members.iter().map(|it| it.name.as_str());
        let scripts = BTreeMap::from_iter(names.zip(scripts));
        let creation = fs::read(image::source("testbed/guest/container")?)?;
        let key = BuildHasherDefault::<DefaultHasher>::new().hash_one((&scripts, creation));
        let disks = self.image.join(format!("prepared-{key:x}"));
        let lock = fs::File::create(disks.with_extension("lock"))?;
        lock.lock()?;
        if !disks.exists() {
            let new = disks.with_extension("new");
            // An interrupted run may have left it.
            let _ = fs::remove_dir_all(&new);
            fs::create_dir(&new)?;
            let (_lab, guests) =
                Guests::boot(topology.clone(), Platform::Nspawn(self.clone()), None)?;
            guests.on_all(|guest| {
                for paragraph in scripts[guest.name()].split("\n\n") {
                    guest.run(paragraph)?;
                }
                guest.suffer(Fault::Shutdown)?;
                guest.wait_off()?;
                succeed(
                    Command::new("mv")
                        .arg(guests.directory.join(guest.name()))
                        .arg(&new),
                )
                .map(drop)
            })?;
            fs::rename(new, &disks)?;
        }
        self.prepared = Some(disks);
        Ok(self)
    }

    fn script(&self, guest: Guest<'_>, verb: &str) -> anyhow::Result<Command> {
        let mut command = Command::new(lab::program("testbed")?);
        command.args(["__enter", "--pid", &guest.lab.switch_pid.to_string()]);
        command.arg("--cgroup").arg(group(guest)?).arg("--");
        command.arg(image::source("testbed/guest/container")?);
        command.arg(verb).arg(&self.image).arg(&guest.lab.directory);
        command.args([guest.name(), &guest.member.host.to_string()]);
        command.args(self.prepared.as_ref().map(|it| it.join(guest.name())));
        Ok(command)
    }
}

impl Hardware for Nspawn {
    fn assemble(&self, guest: Guest<'_>) -> anyhow::Result<()> {
        fs::create_dir_all(group(guest)?)?;
        succeed(&mut self.script(guest, "create")?).map(drop)
    }

    fn power_on(&self, guest: Guest<'_>) -> anyhow::Result<()> {
        // It may have lost power while it was frozen.
        self.set_frozen(guest, false)?;
        succeed(&mut self.script(guest, "start")?).map(drop)
    }

    fn has_power(&self, guest: Guest<'_>) -> bool {
        let events = group(guest).and_then(|it| Ok(fs::read_to_string(it.join("cgroup.events"))?));
        events.is_ok_and(|events| events.lines().any(|line| line == "populated 1"))
    }

    fn power_cut(&self, lab: &Guests, guests: &[Guest<'_>]) -> anyhow::Result<()> {
        // Frozen first, so that no guest notices the end of another one. Unplugged before the kill, which closes the sockets.
        for guest in guests {
            self.set_frozen(*guest, true)?;
        }
        for guest in guests {
            for lan in LANS {
                let port = lab::port(guest.name(), lan);
                // A guest has no ports between two boots.
                let _ = succeed(lab.in_switch("ip")?.args(["link", "set", &port, "down"]));
            }
            control(*guest, "cgroup.kill", true)?;
        }
        Ok(())
    }

    fn set_frozen(&self, guest: Guest<'_>, is_frozen: bool) -> anyhow::Result<()> {
        control(guest, "cgroup.freeze", is_frozen)
    }

    fn exec(&self, guest: Guest<'_>, script: &str) -> anyhow::Result<(u8, Vec<u8>)> {
        let script = format!("exec 2>&1\n{script}");
        let mut command = as_unit(guest, &["--pipe", "--wait"], &script)?;
        let finished = wait::run(&mut command, DEADLINE)?;
        // The script writes nothing to standard error.
        let status = finished.status.filter(|_| finished.stderr.is_empty());
        let code = status.and_then(|status| status.code()).with_context(|| {
            format!("{} does not respond: {}", guest.name(), finished.summary())
        })?;
        Ok((u8::try_from(code)?, finished.stdout.into_bytes()))
    }

    fn spawn(&self, guest: Guest<'_>, script: &str) -> anyhow::Result<()> {
        // The delay lets systemd-run end before a shutdown takes its bus away.
        let delayed = ["--on-active=200ms", "--timer-property=AccuracySec=1ms"];
        succeed(&mut as_unit(guest, &delayed, script)?).map(drop)
    }
}

fn group(guest: Guest<'_>) -> anyhow::Result<PathBuf> {
    cgroup::of(&guest.lab.id, guest.name())
}

fn control(guest: Guest<'_>, file: &str, is_on: bool) -> anyhow::Result<()> {
    let path = group(guest)?.join(file);
    fs::write(&path, if is_on { "1" } else { "0" })
        .with_context(|| format!("write {}", path.display()))
}

fn as_unit(guest: Guest<'_>, options: &[&str], script: &str) -> anyhow::Result<Command> {
    let processes = fs::read_to_string(group(guest)?.join(INIT_PROCESSES)).unwrap_or_default();
    // A child of systemd is there too until it has entered its unit. It has the same namespaces.
    let init = processes.lines().next();
    let init = init.with_context(|| {
        format!(
            "{} is booting: repeat the command in a few seconds",
            guest.name()
        )
    })?;
    let mut command = Command::new(lab::files::tool("nsenter").context("nsenter is missing")?);
    // A shutdown stops all processes for a moment. An nsenter that forks would stop itself for good, and its unreaped child would block the reboot.
    command.env_clear().args([
        "--all",
        "--no-fork",
        "--target",
        init,
        "/bin/sh",
        "-c",
        r#""$@"; exit"#,
        "sh",
    ]);
    command.args(AS_UNIT.split_whitespace()).args(options);
    // systemd would expand variables, and Debian 12 has no option against that.
    command.args(["/bin/bash", "-c", &script.replace('$', "$$")]);
    Ok(command)
}
