//! The network of this machine: its interfaces, ICMP echo, single TCP segments, netlink, packet sockets, and the frames of ARP and neighbour discovery. It decides nothing.
//!
//! All calls but [`ping`] and [`probe_port`] are synchronous, because the thread that renews an address must not depend on a runtime that may be busy. A socket stays
//! in the network namespace where it was opened, whichever thread uses it.

mod echo;
pub mod frames;
mod interfaces;
mod mac;
mod netlink;
mod packet_socket;
mod segments;

pub use echo::ping;
pub use interfaces::{InterfaceEntry, interfaces, own_addresses};
pub use mac::Mac;
pub use netlink::conntrack::scan_forwarded;
pub use netlink::route::{LocalAddress, Netlink, address_message};
pub use netlink::socket_table::{SocketTable, TcpSocket};
pub use netlink::unix_sockets::{UnixConnection, UnixListener, unix_connections, unix_listeners};
pub use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
pub use packet_socket::PacketSocket;
pub use segments::{PortState, probe_port, send_tickle};
