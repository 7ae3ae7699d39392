//! The qdisc `clsact` and the filters below it. A filter bears the name of its farm, so a later daemon can find it; aya would
//! give those of all farms the same name.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use host_net::Netlink;
use netlink_packet_route::RouteNetlinkMessage::{
    self, DelFilter, DelQdisc, GetFilter, GetQdisc, NewFilter, NewQdisc,
};
use netlink_packet_route::tc::{
    TcAttribute, TcBpfFlags, TcFilterBpfOption, TcHandle, TcMessage, TcOption,
};

use super::CREATE;

const CLSACT_HANDLE: u32 = 0xffff_0000;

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

fn message(interface: u32, handle: u32, parent: u32) -> TcMessage {
    let mut message = TcMessage::with_index(interface as i32);
    message.header.handle = handle.into();
    message.header.parent = parent.into();
    message
}

fn clsact(interface: u32) -> TcMessage {
    message(interface, CLSACT_HANDLE, TcHandle::CLSACT.into())
}

/// The qdiscs or the filters of one interface.
fn list(
    route: &Netlink,
    get: fn(TcMessage) -> RouteNetlinkMessage,
    of: TcMessage,
) -> io::Result<Vec<TcMessage>> {
    let interface = of.header.index;
    let answers = route.dump(get(of))?.into_iter();
    let all = answers.filter_map(|answer| match answer {
        NewQdisc(each) | NewFilter(each) => Some(each),
        _other => None,
    });
    Ok(all.filter(|each| each.header.index == interface).collect())
}

pub(super) fn qdisc(route: &Netlink, interface: u32) -> io::Result<Option<Qdisc>> {
    let all = list(route, GetQdisc, message(interface, 0, 0))?;
    let mut attributes = all.iter().flat_map(|each| &each.attributes);
    Ok(attributes.find_map(|each| match each {
        TcAttribute::Kind(kind) if kind == "clsact" => Some(Qdisc::Clsact),
        TcAttribute::Kind(kind) if kind == "ingress" => Some(Qdisc::Ingress),
        _other => None,
    }))
}

pub(super) fn add_clsact(route: &Netlink, interface: u32) -> io::Result<()> {
    let mut qdisc = clsact(interface);
    qdisc.attributes = vec![TcAttribute::Kind("clsact".to_owned())];
    route.change(NewQdisc(qdisc), CREATE)
}

/// The qdisc stays when somebody else has put a filter below it.
pub(super) fn remove_unused_clsact(route: &Netlink, interface: u32) -> io::Result<()> {
    if qdisc(route, interface)? != Some(Qdisc::Clsact) || !all_filters(route, interface)?.is_empty()
    {
        return Ok(());
    }
    route.change(DelQdisc(clsact(interface)), 0)
}

/// A filter whose options the library cannot read still shows, because the kernel first lists each priority without options.
fn filters(route: &Netlink, interface: u32, side: Side) -> io::Result<Vec<TcMessage>> {
    list(route, GetFilter, message(interface, 0, side as u32))
}

fn all_filters(route: &Netlink, interface: u32) -> io::Result<Vec<TcMessage>> {
    let on = |side| filters(route, interface, side);
    Ok([on(Side::Ingress)?, on(Side::Egress)?].concat())
}

fn filter_name(farm: &str) -> TcOption {
    TcOption::Bpf(TcFilterBpfOption::ProgName(format!("sidekick:{farm}")))
}

fn own_filters(route: &Netlink, interface: u32, farm: &str) -> io::Result<Vec<TcMessage>> {
    let name = filter_name(farm);
    let has_name =
        |each: &TcAttribute| matches!(each, TcAttribute::Options(all) if all.contains(&name));
    let mut filters = all_filters(route, interface)?;
    filters.retain(|filter| filter.attributes.iter().any(has_name));
    Ok(filters)
}

/// Takes the first free priority, because a filter that runs earlier can accept a frame unseen.
pub(super) fn add_filter(
    route: &Netlink,
    interface: u32,
    side: Side,
    farm: &str,
    program: BorrowedFd<'_>,
) -> io::Result<()> {
    let present = filters(route, interface, side)?;
    // `info` has the priority of a filter in its upper half, and the Ethernet type in the lower.
    let taken: Vec<u32> = present.iter().map(|each| each.header.info >> 16).collect();
    let priority: u32 = (1..=0xffff)
        .find(|priority| !taken.contains(priority))
        .ok_or(io::ErrorKind::ResourceBusy)?;
    let mut filter = message(interface, 0, side as u32);
    filter.header.info = (priority << 16) | u32::from((libc::ETH_P_ALL as u16).to_be());
    filter.attributes = vec![
        TcAttribute::Kind("bpf".to_owned()),
        TcAttribute::Options(vec![
            TcOption::Bpf(TcFilterBpfOption::ProgFd(program.as_raw_fd() as u32)),
            filter_name(farm),
            TcOption::Bpf(TcFilterBpfOption::Flags(TcBpfFlags::DirectAction)),
        ]),
    ];
    route.change(NewFilter(filter), CREATE)
}

/// True when the farm has its filter on both sides of the interface.
pub(super) fn has_filters(route: &Netlink, interface: u32, farm: &str) -> io::Result<bool> {
    Ok(own_filters(route, interface, farm)?.len() == 2)
}

pub(super) fn remove_filters(route: &Netlink, interface: u32, farm: &str) -> io::Result<()> {
    for mut filter in own_filters(route, interface, farm)? {
        filter.attributes.clear();
        route.change(DelFilter(filter), 0)?;
    }
    Ok(())
}
