//! `<system>`: a whole server, which runs as a system container.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::reading::Reading;
use super::{Replication, VirtualAddress};
use crate::error::ConfigError;
use crate::xml::Element;

const INTERFACE_BYTES_MAX: usize = 15;

/// `<system>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct System {
    /// The name that its network interface has inside.
    pub interface: String,
    /// The virtual IP of the module.
    pub address: Ipv4Addr,
    /// The replicated directory that holds its root file system.
    pub directory: PathBuf,
}

impl System {
    /// On each file system of a converted server, this directory has one for each module.
    pub const PARENT: &str = "sidekick-systems";

    pub(super) fn read(
        element: &Element,
        rfs: &Replication,
        addresses: &[VirtualAddress],
        reading: &Reading,
    ) -> Result<System, ConfigError> {
        reading.attributes(element, &["interface"])?;
        reading.childless(element)?;
        let interface = reading.needed(element, "interface")?;
        let is_plain = |sign: char| sign.is_ascii_alphanumeric() || "-_.".contains(sign);
        if !(1..=INTERFACE_BYTES_MAX).contains(&interface.text.len())
            || !interface.text.chars().all(is_plain)
        {
            return Err(interface.wrong("the name of a network interface, such as eth0"));
        }
        let [
            VirtualAddress {
                addr: IpAddr::V4(address),
                ..
            },
        ] = addresses
        else {
            return Err(
                interface.wrong("an interface for which <vip> has exactly one IPv4 address")
            );
        };
        let is_root = |directory: &&PathBuf| System::mount_point(directory) == Some("/".as_ref());
        let directory = rfs.directories.iter().find(is_root).ok_or_else(|| {
            interface.wrong(
                "the interface of a system in a <replicated> directory /sidekick-systems/NAME",
            )
        })?;
        Ok(System {
            interface: interface.text.clone(),
            address: *address,
            directory: directory.clone(),
        })
    }

    /// The replicated directory of `module` for the file system at `mount_point`.
    #[must_use]
    pub fn directory_on(mount_point: &Path, module: &str) -> PathBuf {
        mount_point.join(System::PARENT).join(module)
    }

    /// The reverse of [`System::directory_on`]. `None` for any other directory.
    #[must_use]
    pub fn mount_point(directory: &Path) -> Option<&Path> {
        let parent = directory.parent()?;
        parent.parent().filter(|_| parent.ends_with(System::PARENT))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(address: &str, directory: &str, interface: &str) -> Option<System> {
        let text = format!(
            "<safe><service mode='mirror'><vip><interface_list><interface><real_interface><virtual_addr addr='{address}'/>
            </real_interface></interface></interface_list></vip><rfs><replicated dir='/srv/sidekick-systems/a'/>
            <replicated dir='{directory}'/></rfs><system interface='{interface}'/></service></safe>"
        );
        crate::Configuration::parse(&text).ok()?.0.system
    }

    #[test]
    fn a_system_needs_an_ipv4_address_a_root_and_an_interface() {
        let system = read("10.0.0.9", "/sidekick-systems/a", "eth0.7").unwrap();
        assert_eq!(system.directory, System::directory_on("/".as_ref(), "a"));
        assert_eq!(read("fd00::9", "/sidekick-systems/a", "eth0"), None);
        assert_eq!(read("10.0.0.9", "/data/a", "eth0"), None);
        assert_eq!(read("10.0.0.9", "/sidekick-systems/a", "a b"), None);
    }
}
