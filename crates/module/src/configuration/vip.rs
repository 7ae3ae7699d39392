//! `<vip>`: the virtual addresses, and the checkers that watch them and their interfaces.

use super::gathering::{INTERVAL, TIMEOUT};
use super::names::resource_id;
use super::reading::Reading;
use super::routes::Routes;
use super::service::Mode;
use super::value::Value;
use super::watching::{Checker, Probe, ResourceName, When};
use crate::error::{ConfigError, Problem};
use crate::xml::Element;
use serde::Serialize;
use std::net::IpAddr;
use std::time::Duration;

/// One virtual address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct VirtualAddress {
    /// The address.
    pub addr: IpAddr,
    /// The network interface it goes on; `None`: the one whose subnet holds the address.
    pub interface: Option<String>,
    /// Its TCP connections are ended before it leaves a server.
    pub resets_connections: bool,
    /// It is announced for longer than a new owner always does.
    pub announcements: Option<Announcements>,
    /// The routes that come and go with it.
    pub routes: Routes,
}

/// Repeated announcements of an address, for neighbours that forget or ignore the first ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Announcements {
    /// The pause between two.
    pub every: Duration,
    /// For how long after a change of the owner.
    pub lasting: Duration,
}

/// Most virtual addresses of a module.
const ADDRESSES_MAX: usize = 64;
/// Longest interface name that Linux knows.
const INTERFACE_BYTES_MAX: usize = 15;

/// Reads all addresses of `<vip>`, and the checkers that they and their interfaces bring along.
pub(super) fn read(
    element: &Element,
    mode: Mode,
    reading: &mut Reading,
) -> Result<(Vec<VirtualAddress>, Vec<Checker>), ConfigError> {
    reading.attributes(element, &["tcpreset", "scriptcontrol"])?;
    reading.children(element, &["interface_list", "loadbalancing_list"], &[])?;
    let reset = reading.value(element, "tcpreset")?;
    let resets_connections = reset.map_or(Ok(true), |reset| reset.on_off())?;
    if let Some(control) = reading.value(element, "scriptcontrol")?
        && control.on_off()?
        && mode == Mode::Mirror
    {
        let because = "only farm modules have traffic that scripts open and close";
        reading.without_effect(element, "scriptcontrol", because);
    }
    let mut found = Found {
        resets_connections,
        is_farm: mode == Mode::Farm,
        ..Found::default()
    };
    for list in reading.all(element, "interface_list") {
        reading.attributes(list, &[])?;
        reading.children(list, &["interface"], &[])?;
        for interface in reading.all(list, "interface") {
            read_interface(interface, reading, &mut found)?;
        }
    }
    Ok((found.addresses, found.checkers))
}

/// The addresses so far, with their lines, and the checkers.
#[derive(Default)]
struct Found {
    addresses: Vec<VirtualAddress>,
    lines: Vec<u32>,
    /// The names of their resources.
    ids: Vec<String>,
    checkers: Vec<Checker>,
    resets_connections: bool,
    is_farm: bool,
}

impl Found {
    /// The values of `where`.
    fn places(&self) -> &'static [&'static str] {
        if self.is_farm {
            &["alias"]
        } else {
            &["one_side_alias", "one_side"]
        }
    }

    /// The states in which this server has the addresses.
    fn when(&self) -> When {
        if self.is_farm { When::Both } else { When::Prim }
    }

    fn add(&mut self, address: VirtualAddress, value: &Value) -> Result<(), ConfigError> {
        let fail = |problem: Problem| Err(problem.at(value.at));
        if let Some(index) = self
            .addresses
            .iter()
            .position(|known| known.addr == address.addr)
        {
            let first_line = self.lines.get(index).copied().unwrap_or(0);
            return fail(Problem::Duplicate {
                what: "virtual address",
                name: resource_id(value, address.addr),
                first_line,
            });
        }
        if self.addresses.len() == ADDRESSES_MAX {
            let limit = ADDRESSES_MAX.to_string();
            return fail(Problem::Limit {
                what: "the number of virtual addresses",
                limit,
            });
        }
        self.ids.push(resource_id(value, address.addr));
        self.addresses.push(address);
        self.lines.push(value.at.line);
        Ok(())
    }

    fn watch(&mut self, class: &str, id: String, when: When, probe: Probe) {
        let class = class.to_owned();
        self.checkers.push(Checker {
            resource: ResourceName { class, id },
            when,
            probe,
            interval: INTERVAL,
            timeout: TIMEOUT,
        });
    }
}

fn read_interface(
    element: &Element,
    reading: &mut Reading,
    found: &mut Found,
) -> Result<(), ConfigError> {
    reading.attributes(
        element,
        &["check", "arpreroute", "arpinterval", "arpelapse", "name"],
    )?;
    reading.children(element, &["real_interface", "virtual_interface"], &[])?;
    let is_checked = is_checked(element, reading)?;
    let announcements = read_announcements(element, reading)?;
    let interface = reading
        .value(element, "name")?
        .map(|name| interface_name(&name))
        .transpose()?;
    let known = found.addresses.len();
    let attributes: &[&str] = if found.is_farm {
        &["type", "addr"]
    } else {
        &[]
    };
    for inner in &element.children {
        reading.attributes(inner, attributes)?;
        reading.children(inner, &["virtual_addr"], &[])?;
        for address in reading.all(inner, "virtual_addr") {
            read_address(address, reading, interface.as_ref(), announcements, found)?;
        }
    }
    let address = found.addresses.get(known).map(|first| first.addr);
    let id = interface.clone().or(found.ids.get(known).cloned());
    if let Some(id) = id.filter(|_| is_checked) {
        let name = interface;
        found.watch("intf", id, When::Pre, Probe::Interface { name, address });
    }
    Ok(())
}

/// `check`, of an interface or an address.
fn is_checked(element: &Element, reading: &Reading) -> Result<bool, ConfigError> {
    let check = reading.value(element, "check")?;
    check.map_or(Ok(true), |check| check.on_off())
}

fn read_announcements(
    element: &Element,
    reading: &Reading,
) -> Result<Option<Announcements>, ConfigError> {
    let seconds = |name, default| {
        let value = reading.value(element, name)?;
        value.map_or(Ok(Duration::from_secs(default)), |value| {
            value.duration("s")
        })
    };
    let (every, lasting) = (seconds("arpinterval", 60)?, seconds("arpelapse", 1200)?);
    let is_on = reading.value(element, "arpreroute")?;
    let is_on = is_on.map_or(Ok(false), |value| value.on_off())?;
    Ok(is_on.then_some(Announcements { every, lasting }))
}

fn interface_name(value: &Value) -> Result<String, ConfigError> {
    let name = value.text.as_str();
    let fits = |byte: u8| byte.is_ascii_graphic() && byte != b'/' && byte != b':';
    let is_name = !name.is_empty()
        && name.len() <= INTERFACE_BYTES_MAX
        && name != "."
        && name != ".."
        && name.bytes().all(fits);
    if is_name {
        Ok(name.to_owned())
    } else {
        Err(value.wrong("the name of a network interface, at most 15 characters"))
    }
}

fn read_address(
    element: &Element,
    reading: &mut Reading,
    interface: Option<&String>,
    announcements: Option<Announcements>,
    found: &mut Found,
) -> Result<(), ConfigError> {
    reading.attributes(
        element,
        &["addr", "where", "check", "connections", "netmask"],
    )?;
    reading.childless(element)?;
    let value = reading.needed(element, "addr")?;
    let addr = if value.text.is_empty() {
        None
    } else {
        Some(ownable(&value, reading)?)
    };
    if let Some(place) = reading.value(element, "where")? {
        place.word(found.places())?;
    }
    let is_checked = is_checked(element, reading)?;
    let is_counted = reading.value(element, "connections")?;
    let is_counted = is_counted.map_or(Ok(false), |value| value.on_off())?;
    let routes = Routes::read(element, addr, reading)?;
    let Some(addr) = addr else {
        // The modules that SafeKit publishes are installed first, and get their address later.
        let text = if found.is_farm {
            NO_FARM_ADDRESS
        } else {
            NO_ADDRESS
        };
        reading.notice(value.at, text);
        return Ok(());
    };
    let address = VirtualAddress {
        addr,
        interface: interface.cloned(),
        resets_connections: found.resets_connections,
        announcements,
        routes,
    };
    found.add(address, &value)?;
    let id = resource_id(&value, addr);
    if is_counted {
        let probe = Probe::Connections { address: addr };
        found.watch("connections", id.clone(), found.when(), probe);
    }
    if is_checked {
        let probe = Probe::Address { address: addr };
        found.watch("ip", id, found.when(), probe);
    }
    Ok(())
}

const NO_FARM_ADDRESS: &str = "addr of <virtual_addr> is empty: the servers share no address; set an unused address, or put a load balancer in front of them";
const NO_ADDRESS: &str = "addr of <virtual_addr> is empty: no address follows the primary; set an unused address, or clients must know which server is primary";

fn ownable(value: &Value, reading: &mut Reading) -> Result<IpAddr, ConfigError> {
    let addr = reading.names.address(value)?;
    let is_broadcast = matches!(addr, IpAddr::V4(v4) if v4.is_broadcast());
    if addr.is_unspecified() || addr.is_loopback() || addr.is_multicast() || is_broadcast {
        return Err(value.wrong("an address that one server can own"));
    }
    if matches!(addr, IpAddr::V6(v6) if v6.is_unicast_link_local() || v6.to_ipv4_mapped().is_some())
    {
        return Err(value.wrong("a global or unique local IPv6 address"));
    }
    Ok(addr)
}
