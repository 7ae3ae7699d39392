//! The appliance: one more machine on LAN 1, which is no member. It is the router, the bucket and the power switches of a pair.
//!
//! The share is a directory of the lab that each server mounts with a FUSE client of its own, without caches. It uses no LAN, so
//! no cut reaches it.

mod bucket;
mod proxy;
mod switches;

pub use bucket::{BUCKET, Bucket};
pub use proxy::StoreFault;
pub use switches::Switches;

use super::holder::{Holder, HolderPlan};
use super::topology::{APPLIANCE_HOST, address_v4};
use super::{APPLIANCE, Lab};
use anyhow::{Context as _, ensure};
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

/// A command that prepares something ends within this time.
const TOOL_DEADLINE: Duration = Duration::from_secs(20);
/// Each server must see at once what the other has written.
const UNCACHED: &str = "attr_timeout=0,entry_timeout=0,negative_timeout=0";

/// The machine, and the services that were started on it.
pub(super) struct Appliance {
    bucket: Option<Bucket>,
    switches: Option<Switches>,
    services: Vec<Child>,
    holder: Holder,
}

impl Appliance {
    pub(super) fn pid(&self) -> u32 {
        self.holder.pid()
    }
}

impl Drop for Appliance {
    fn drop(&mut self) {
        self.holder.end();
        for service in &mut self.services {
            if let Err(error) = crate::wait::end_of(service, TOOL_DEADLINE) {
                tracing::warn!(%error, "a service of the appliance was not reaped");
            }
        }
    }
}

/// The address of the appliance.
pub fn address() -> Ipv4Addr {
    address_v4(1, APPLIANCE_HOST)
}

impl Lab {
    /// Plugs the appliance in, unless it is there.
    fn appliance(&mut self) -> anyhow::Result<&mut Appliance> {
        if self.appliance.is_none() {
            let holder = Holder::start(&HolderPlan::bare(APPLIANCE))?;
            self.network
                .connect(APPLIANCE, APPLIANCE_HOST, holder.pid(), &[1])?;
            self.appliance = Some(Appliance {
                bucket: None,
                switches: None,
                services: Vec::new(),
                holder,
            });
            fs::create_dir_all(self.appliance_directory())?;
            self.describe()?;
        }
        self.appliance.as_mut().context("no appliance")
    }

    fn appliance_directory(&self) -> PathBuf {
        self.site.directory().join(APPLIANCE)
    }

    /// Starts a program on the appliance. It ends with the lab.
    fn start_service(&mut self, name: &str, command: &[&str]) -> anyhow::Result<()> {
        self.appliance()?;
        let log = fs::File::create(self.appliance_directory().join(format!("{name}.log")))?;
        let mut command = self.command(APPLIANCE, command)?;
        command.stdin(Stdio::null());
        let service = command.stdout(log.try_clone()?).stderr(log).spawn()?;
        self.appliance()?.services.push(service);
        Ok(())
    }

    fn must(&self, place: &str, command: &[&str]) -> anyhow::Result<()> {
        let done = self.exec(place, command, TOOL_DEADLINE)?;
        let command = command.join(" ");
        ensure!(done.is_success(), "{command}: {}", done.summary());
        Ok(())
    }

    /// The address of a router that answers pings.
    ///
    /// # Errors
    /// The kernel refuses a namespace.
    pub fn router(&mut self) -> anyhow::Result<Ipv4Addr> {
        self.appliance().map(|_| address())
    }

    /// The directory in which all servers see the same files, from now on and after each power cut.
    ///
    /// # Errors
    /// `bindfs` is missing or fails.
    pub fn share(&mut self) -> anyhow::Result<PathBuf> {
        let (files, mount) = self.share_directories();
        if !mount.exists() {
            fs::create_dir_all(files)?;
            fs::create_dir(&mount)?;
            for server in self.servers.iter().filter(|s| s.init_pid().is_some()) {
                self.mount_share(server.name())?;
            }
        }
        Ok(mount)
    }

    /// Mounts the share in a server, if the lab has one.
    pub(super) fn mount_share(&self, server: &str) -> anyhow::Result<()> {
        let (files, mount) = self.share_directories();
        if !mount.exists() {
            return Ok(());
        }
        let (files, mount) = (files.to_string_lossy(), mount.to_string_lossy());
        self.must(server, &["bindfs", "-o", UNCACHED, &files, &mount])
    }

    /// Where the files of the share are, and where the servers see them.
    fn share_directories(&self) -> (PathBuf, PathBuf) {
        let mount = self.site.directory().join("share.mount");
        (self.appliance_directory().join("share"), mount)
    }
}

/// Writes a file that only root may read.
fn write_private(path: &Path, mode: u32, text: &str) -> anyhow::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(mode);
    Ok(options.open(path)?.write_all(text.as_bytes())?)
}
