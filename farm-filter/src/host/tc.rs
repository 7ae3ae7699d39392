//! The qdisc `clsact` and the filters below it. A filter bears the name of its farm, so a later daemon can find it; aya would
//! give those of all farms the same name.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use super::netlink::{CREATE, Netlink, attribute, find, u32_at};

const TCMSG_BYTES: usize = 20;
const CLSACT_HANDLE: u32 = 0xffff_0000;
const CLSACT_PARENT: u32 = 0xffff_fff1;
const TCA_BPF_FD: u16 = 6;
const TCA_BPF_NAME: u16 = 7;
const TCA_BPF_FLAGS: u16 = 8;
const TCA_BPF_FLAG_ACT_DIRECT: u32 = 1;

/// The parent of a filter.
#[derive(Clone, Copy)]
#[repr(u32)]
pub(super) enum Side {
    Ingress = 0xffff_fff2,
    Egress = 0xffff_fff3,
}

/// An interface has at most one of these.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Qdisc {
    Clsact,
    Ingress,
}

/// `struct tcmsg`.
#[derive(Clone, Copy, Default)]
struct Header {
    interface: u32,
    handle: u32,
    parent: u32,
    /// The priority of a filter in the upper half, and its Ethernet type in the lower.
    info: u32,
}

impl Header {
    fn clsact(interface: u32) -> Header {
        Header {
            interface,
            handle: CLSACT_HANDLE,
            parent: CLSACT_PARENT,
            info: 0,
        }
    }

    fn filter(interface: u32, side: Side) -> Header {
        Header {
            interface,
            parent: side as u32,
            ..Header::default()
        }
    }

    fn read(message: &[u8]) -> Option<Header> {
        Some(Header {
            interface: u32_at(message, 4)?,
            handle: u32_at(message, 8)?,
            parent: u32_at(message, 12)?,
            info: u32_at(message, 16)?,
        })
    }

    fn with(self, attributes: &[Vec<u8>]) -> Vec<u8> {
        let words = [0, self.interface, self.handle, self.parent, self.info];
        [words.map(u32::to_ne_bytes).concat(), attributes.concat()].concat()
    }
}

/// Lists qdiscs or filters, each with the attribute at `path`.
fn list(
    route: &Netlink,
    kind: u16,
    of: Header,
    path: &[u16],
) -> io::Result<Vec<(Header, Vec<u8>)>> {
    let mut all = Vec::new();
    route.dump(kind, &of.with(&[]), |message| {
        if let Some(header) = Header::read(message).filter(|each| each.interface == of.interface) {
            let value = find(&message[TCMSG_BYTES..], path).unwrap_or_default();
            all.push((header, value.to_vec()));
        }
    })?;
    Ok(all)
}

pub(super) fn qdisc(route: &Netlink, interface: u32) -> io::Result<Option<Qdisc>> {
    let of = Header {
        interface,
        ..Header::default()
    };
    let all = list(route, libc::RTM_GETQDISC, of, &[libc::TCA_KIND])?;
    Ok(all.iter().find_map(|(_header, kind)| match &kind[..] {
        b"clsact\0" => Some(Qdisc::Clsact),
        b"ingress\0" => Some(Qdisc::Ingress),
        _other => None,
    }))
}

pub(super) fn add_clsact(route: &Netlink, interface: u32) -> io::Result<()> {
    let message = Header::clsact(interface).with(&[attribute(libc::TCA_KIND, b"clsact\0")]);
    route.change(libc::RTM_NEWQDISC, CREATE, &message)
}

/// The qdisc stays when somebody else has put a filter below it.
pub(super) fn remove_unused_clsact(route: &Netlink, interface: u32) -> io::Result<()> {
    if qdisc(route, interface)? != Some(Qdisc::Clsact) || !all_filters(route, interface)?.is_empty()
    {
        return Ok(());
    }
    route.change(libc::RTM_DELQDISC, 0, &Header::clsact(interface).with(&[]))
}

fn filters(route: &Netlink, of: Header) -> io::Result<Vec<(Header, Vec<u8>)>> {
    list(
        route,
        libc::RTM_GETTFILTER,
        of,
        &[libc::TCA_OPTIONS, TCA_BPF_NAME],
    )
}

fn all_filters(route: &Netlink, interface: u32) -> io::Result<Vec<(Header, Vec<u8>)>> {
    let on = |side| filters(route, Header::filter(interface, side));
    Ok([on(Side::Ingress)?, on(Side::Egress)?].concat())
}

fn filter_name(farm: &str) -> Vec<u8> {
    format!("sidekick:{farm}\0").into_bytes()
}

/// Takes the first free priority, because a filter that runs earlier can accept a frame unseen.
pub(super) fn add_filter(
    route: &Netlink,
    interface: u32,
    side: Side,
    farm: &str,
    program: BorrowedFd<'_>,
) -> io::Result<()> {
    let mut header = Header::filter(interface, side);
    let present = filters(route, header)?;
    let is_free = |priority: &u32| {
        present
            .iter()
            .all(|(each, _name)| each.info >> 16 != *priority)
    };
    let priority = (1..=0xffff)
        .find(is_free)
        .ok_or(io::ErrorKind::ResourceBusy)?;
    header.info = (priority << 16) | u32::from((libc::ETH_P_ALL as u16).to_be());
    let options = [
        attribute(TCA_BPF_FD, &program.as_raw_fd().to_ne_bytes()),
        attribute(TCA_BPF_NAME, &filter_name(farm)),
        attribute(TCA_BPF_FLAGS, &TCA_BPF_FLAG_ACT_DIRECT.to_ne_bytes()),
    ];
    let message = header.with(&[
        attribute(libc::TCA_KIND, b"bpf\0"),
        attribute(libc::TCA_OPTIONS, &options.concat()),
    ]);
    route.change(libc::RTM_NEWTFILTER, CREATE, &message)
}

/// True when the farm has its filter on both sides of the interface.
pub(super) fn has_filters(route: &Netlink, interface: u32, farm: &str) -> io::Result<bool> {
    let all = all_filters(route, interface)?;
    Ok(all
        .iter()
        .filter(|(_, name)| *name == filter_name(farm))
        .count()
        == 2)
}

pub(super) fn remove_filters(route: &Netlink, interface: u32, farm: &str) -> io::Result<()> {
    for (header, name) in all_filters(route, interface)? {
        if name == filter_name(farm) {
            route.change(libc::RTM_DELTFILTER, 0, &header.with(&[]))?;
        }
    }
    Ok(())
}
