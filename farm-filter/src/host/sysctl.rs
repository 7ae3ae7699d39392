//! The two settings that keep the kernel's own ARP away from an address on `lo`.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// A setting below `net.ipv4.conf.all`. An interface follows the higher of this value and its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sysctl {
    /// Otherwise the interfaces without the filter answer for the address.
    ArpIgnore,
    /// Otherwise the server asks for a client in the name of the address, and the client learns its real MAC.
    ArpAnnounce,
}

impl Sysctl {
    pub(super) const ALL: [Sysctl; 2] = [Sysctl::ArpIgnore, Sysctl::ArpAnnounce];

    pub(super) fn name(self) -> &'static str {
        match self {
            Sysctl::ArpIgnore => "arp_ignore",
            Sysctl::ArpAnnounce => "arp_announce",
        }
    }

    /// The lowest value that will do.
    pub(super) fn needed(self) -> i32 {
        match self {
            Sysctl::ArpIgnore => 1,
            Sysctl::ArpAnnounce => 2,
        }
    }
}

/// The files of [`Sysctl::ALL`].
pub(super) struct Sysctls([File; 2]);

impl Sysctls {
    /// A container may only read them, which is enough when its maker has set them.
    pub(super) fn open() -> io::Result<Sysctls> {
        let [ignore, announce] = Sysctl::ALL.map(|which| {
            let path = format!("/proc/sys/net/ipv4/conf/all/{}", which.name());
            let writable = File::options().read(true).write(true).open(&path);
            writable.or_else(|_read_only| File::open(&path))
        });
        Ok(Sysctls([ignore?, announce?]))
    }

    pub(super) fn get(&self, which: Sysctl) -> io::Result<i32> {
        let mut bytes = [0; 16];
        let size = self.0[which as usize].read_at(&mut bytes, 0)?;
        String::from_utf8_lossy(&bytes[..size])
            .trim()
            .parse()
            .map_err(io::Error::other)
    }

    pub(super) fn set(&self, which: Sysctl, value: i32) -> io::Result<()> {
        self.0[which as usize].write_all_at(value.to_string().as_bytes(), 0)
    }

    /// Leaves a value alone that an operator has set in the meantime.
    pub(super) fn restore(&self, which: Sysctl, before: i32) -> io::Result<()> {
        if self.get(which)? == which.needed() {
            self.set(which, before)?;
        }
        Ok(())
    }
}
