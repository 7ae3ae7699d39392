//! The TCP connections that this machine forwards to another address or port, as it does for containers (`linux/netfilter/nfnetlink_conntrack.h`).
//!
//! No socket of this machine shows the address that their clients use.

use std::net::{IpAddr, SocketAddr};
use std::{fs, io};

use netlink_packet_core::{NLM_F_DUMP, NlasIterator};

use super::{Client, bytes_at};

/// `IPCTNL_MSG_CT_GET` of the subsystem `NFNL_SUBSYS_CTNETLINK`.
const GET: u16 = 1 << 8 | 1;
/// The size of `struct nfgenmsg`, which the attributes follow.
const HEADER_BYTES: usize = 4;
const CTA_TUPLE_ORIG: u16 = 1;
const CTA_STATUS: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
/// The attribute of the source. That of the destination follows it.
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V6_SRC: u16 = 3;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const TCP_CONNTRACK_ESTABLISHED: u8 = 3;
const IPS_DST_NAT: u32 = 1 << 5;

/// Passes each established connection to `each`: the address that its client has connected to, and that of the client.
///
/// # Errors
/// The kernel tracks connections, but lacks `nf_conntrack_netlink`.
pub fn scan_forwarded(mut each: impl FnMut(SocketAddr, SocketAddr)) -> io::Result<()> {
    // Without this check, the request would load the kernel modules.
    let count = fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_count");
    if !count.is_ok_and(|it| it.trim() != "0") {
        return Ok(());
    }
    // All families. Linux filters by status since 5.15.
    let filter = [
        &8_u16.to_ne_bytes()[..],
        &CTA_STATUS.to_ne_bytes(),
        &IPS_DST_NAT.to_be_bytes(),
    ];
    let body = [&[0; HEADER_BYTES][..], &filter.concat()].concat();
    Client::open(libc::NETLINK_NETFILTER)?.ask(GET, NLM_F_DUMP, &body, |_, entry| {
        if let Some([client, server]) = read_entry(entry) {
            each(server, client);
        }
    })
}

/// The source and destination of an established connection whose destination is translated.
fn read_entry(entry: &[u8]) -> Option<[SocketAddr; 2]> {
    let entry = entry.get(HEADER_BYTES..)?;
    let status = u32::from_be_bytes(find(entry, &[CTA_STATUS])?);
    let [state] = find(
        entry,
        &[CTA_PROTOINFO, CTA_PROTOINFO_TCP, CTA_PROTOINFO_TCP_STATE],
    )?;
    if status & IPS_DST_NAT == 0 || state != TCP_CONNTRACK_ESTABLISHED {
        return None;
    }
    let end = |offset: u16| {
        let v4 = find::<4>(
            entry,
            &[CTA_TUPLE_ORIG, CTA_TUPLE_IP, CTA_IP_V4_SRC + offset],
        );
        let v6 = || {
            find::<16>(
                entry,
                &[CTA_TUPLE_ORIG, CTA_TUPLE_IP, CTA_IP_V6_SRC + offset],
            )
        };
        let ip = v4.map(IpAddr::from).or_else(|| v6().map(IpAddr::from))?;
        let port = find(
            entry,
            &[CTA_TUPLE_ORIG, CTA_TUPLE_PROTO, CTA_PROTO_SRC_PORT + offset],
        )?;
        Some(SocketAddr::new(ip, u16::from_be_bytes(port)))
    };
    Some([end(0)?, end(1)?])
}

/// The value of the nested attribute at `path`.
fn find<const N: usize>(attributes: &[u8], path: &[u16]) -> Option<[u8; N]> {
    let Some((kind, rest)) = path.split_first() else {
        return bytes_at(attributes, 0);
    };
    let mut all = NlasIterator::new(attributes).ok()?;
    find(all.find(|it| it.kind_bare() == *kind)?.value(), rest)
}
