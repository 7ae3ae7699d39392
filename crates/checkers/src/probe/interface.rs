//! `<intf>`: a network interface has a carrier, if this server has it.

use crate::Programs;
use crate::blocking::Place;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use host_net::InterfaceEntry;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Mutex;

pub(super) struct Interface {
    wanted: Wanted,
    place: Place,
    programs: Arc<dyn Programs>,
}

struct Wanted {
    name: Option<String>,
    address: Option<IpAddr>,
}

impl Interface {
    pub(super) fn new(
        name: Option<String>,
        address: Option<IpAddr>,
        programs: Arc<dyn Programs>,
    ) -> Interface {
        Interface {
            wanted: Wanted { name, address },
            place: Place::new(),
            programs,
        }
    }
}

#[async_trait]
impl Look for Interface {
    async fn look(&self) -> Found {
        let entries = entries(&self.place).await?;
        let found = self.wanted.look_at(&entries)?;
        // An address may have a label such as `eth0:1`.
        let name = self
            .wanted
            .find(&entries)
            .ok()
            .and_then(|it| it.name.split(':').next());
        match name.filter(|name| self.programs.is_cut_off(name)) {
            Some(name) => Err(Fault::Down(format!(
                "{name} has a carrier, but only the other server reaches its network"
            ))),
            None => Ok(found),
        }
    }

    fn silence(&self) -> Fault {
        Fault::Unclear("the kernel does not list the interfaces".to_owned())
    }
}

impl Wanted {
    /// An interface that is not found speaks against nothing: the virtual address may be routed, or the interface has another name on this
    /// server. Whether the address works is not for this checker to say.
    fn look_at(&self, entries: &[InterfaceEntry]) -> Found {
        let entry = match self.find(entries) {
            Ok(entry) => entry,
            Err(missing) => return Ok(missing),
        };
        let name = &entry.name;
        if !entry.is_up {
            return Err(Fault::Down(format!("{name} is administratively down")));
        }
        if !entry.has_carrier {
            return Err(Fault::Down(format!("{name} has no carrier")));
        }
        Ok(format!("{name} has a carrier"))
    }

    /// `Err`: there is none; in words.
    fn find<'a>(&self, entries: &'a [InterfaceEntry]) -> Result<&'a InterfaceEntry, String> {
        if let Some(name) = &self.name {
            let found = entries.iter().find(|entry| entry.name == *name);
            return found.ok_or_else(|| format!("there is no interface {name}"));
        }
        let Some(address) = self.address else {
            return Err("neither an interface nor an address is named".to_owned());
        };
        entries
            .iter()
            .filter_map(|entry| Some((prefix_length_for(entry.subnet?, address)?, entry)))
            .max_by_key(|(prefix_length, _)| *prefix_length)
            .map(|(_, entry)| entry)
            .ok_or_else(|| format!("no interface has a subnet that contains {address}"))
    }
}

/// `None`: the subnet does not contain the address. A host address (/32, /128) has no subnet; the virtual address itself is one.
fn prefix_length_for((own, mask): (IpAddr, IpAddr), wanted: IpAddr) -> Option<u32> {
    let (own, mask, wanted, width) = match (own, mask, wanted) {
        (IpAddr::V4(own), IpAddr::V4(mask), IpAddr::V4(wanted)) => {
            let bits = |address: std::net::Ipv4Addr| u128::from(address.to_bits());
            (bits(own), bits(mask), bits(wanted), u32::BITS)
        }
        (IpAddr::V6(own), IpAddr::V6(mask), IpAddr::V6(wanted)) => {
            (own.to_bits(), mask.to_bits(), wanted.to_bits(), u128::BITS)
        }
        _ => return None,
    };
    let length = mask.count_ones();
    (length < width && own & mask == wanted & mask).then_some(length)
}

/// Simultaneous checks share one list, because its cost grows with the number of virtual IPs. It is never older than this call.
pub(super) async fn entries(place: &Place) -> Result<Arc<[InterfaceEntry]>, Fault> {
    static LAST: Mutex<Option<(Instant, Arc<[InterfaceEntry]>)>> = Mutex::const_new(None);
    let called_at = Instant::now();
    let mut last = LAST.lock().await;
    if let Some((_, entries)) = last.as_ref().filter(|(at, _)| *at > called_at) {
        return Ok(Arc::clone(entries));
    }
    let (at, listed) = place
        .run(|| (Instant::now(), host_net::interfaces()))
        .await?;
    let entries =
        listed.map_err(|error| Fault::Unclear(format!("the interfaces are unknown: {error}")))?;
    Ok(Arc::clone(&last.insert((at, entries.into())).1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Nobody;

    fn entry(
        name: &str,
        address: &str,
        mask: &str,
        [is_up, has_carrier]: [bool; 2],
    ) -> InterfaceEntry {
        let subnet = (address.parse().unwrap(), mask.parse().unwrap());
        InterfaceEntry {
            name: name.to_owned(),
            is_up,
            has_carrier,
            subnet: Some(subnet),
        }
    }

    #[test]
    fn the_interface_of_an_address_is_the_one_with_its_subnet() {
        let on = [true, true];
        let entries = [
            entry("wide", "10.0.0.1", "255.0.0.0", on),
            entry("lan", "10.1.2.1", "255.255.255.0", [true, false]),
            entry("lo", "10.1.2.9", "255.255.255.255", on),
            entry("six", "fd00::1", "ffff:ffff:ffff:ffff::", [false, false]),
        ];
        for (address, said) in [
            ("10.9.9.9", Ok("wide has a carrier")),
            ("10.1.2.9", Err("lan has no carrier")),
            ("fd00::9", Err("six is administratively down")),
            (
                "fd01::9",
                Ok("no interface has a subnet that contains fd01::9"),
            ),
        ] {
            let wanted = Wanted {
                name: None,
                address: Some(address.parse().unwrap()),
            };
            let said = said
                .map(str::to_owned)
                .map_err(|down: &str| Fault::Down(down.to_owned()));
            assert_eq!(wanted.look_at(&entries), said);
        }
    }

    #[tokio::test]
    async fn the_loopback_interface_has_a_carrier() {
        let address = Some("127.0.0.5".parse().unwrap());
        for interface in [
            Interface::new(Some("lo".to_owned()), None, Nobody::at_all()),
            Interface::new(None, address, Nobody::at_all()),
        ] {
            assert_eq!(interface.look().await, Ok("lo has a carrier".to_owned()));
        }
        let missing = Interface::new(Some("nothing0".to_owned()), None, Nobody::at_all())
            .look()
            .await;
        assert_eq!(missing, Ok("there is no interface nothing0".to_owned()));
    }
}
