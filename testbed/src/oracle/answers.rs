//! Watches at the switch that no request to a farm is answered by two servers (R15), and that no frame leaves with the virtual MAC.

use super::wire::{newly_missed, open};
use crate::lab::namespaces::NetworkHandle;
use crate::lab::topology::{VIRTUAL_HOST, address_v4, address_v6};
use anyhow::ensure;
use etherparse::{ArpOperation, LaxNetSlice, LaxSlicedPacket, TransportSlice};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::io::Read as _;
use std::sync::Arc;

/// The first bytes of a virtual MAC.
const VIRTUAL: [u8; 2] = [0x5a, 0xfe];
const NEIGHBOUR_ADVERTISEMENT: u8 = 136;

/// A capture that runs until it is dropped.
pub struct AnswerCapture(Arc<Mutex<Answers>>);

#[derive(Default)]
struct Answers {
    /// The host that accepted a connection, by the client's port and first sequence number.
    accepted: HashMap<(u16, u32), u8>,
    /// The hosts that told a client where a virtual address is.
    resolvers: BTreeSet<u8>,
    fault: Option<String>,
}

impl AnswerCapture {
    /// # Errors
    /// The switch cannot capture.
    pub fn start(switch: &NetworkHandle) -> anyhow::Result<AnswerCapture> {
        let mut socket =
            switch.within(|| open(address_v4(1, VIRTUAL_HOST), address_v6(1, VIRTUAL_HOST)))?;
        let answers = Arc::new(Mutex::new(Answers::default()));
        let shared = Arc::downgrade(&answers);
        std::thread::spawn(move || {
            let mut frame = [0; 256];
            while let (read, Some(answers)) = (socket.read(&mut frame), shared.upgrade()) {
                let mut answers = answers.lock();
                answers.see(&frame[..read.unwrap_or(0)]);
                if newly_missed(&socket) > 0 {
                    answers.fault = Some("the capture missed frames".to_owned());
                }
            }
        });
        Ok(AnswerCapture(answers))
    }

    /// The number of hosts that have answered the client's ARP or neighbour discovery since the last call.
    pub fn take_resolvers(&self) -> usize {
        std::mem::take(&mut self.0.lock().resolvers).len()
    }

    /// # Errors
    /// The first fault; or the capture saw no connection, and so proves nothing.
    pub fn verify(&self) -> anyhow::Result<()> {
        let answers = self.0.lock();
        ensure!(
            !answers.accepted.is_empty(),
            "the capture saw no connection"
        );
        answers
            .fault
            .clone()
            .map_or(Ok(()), |fault| Err(anyhow::anyhow!(fault)))
    }
}

impl Answers {
    fn see(&mut self, frame: &[u8]) {
        let Ok(packet) = LaxSlicedPacket::from_ethernet(frame) else {
            return;
        };
        // The last byte of a hardware address in a lab is the number of its host.
        let (is_for_client, host) = (frame[5] == crate::lab::topology::CLIENT_HOST, frame[11]);
        if frame[6..8] == VIRTUAL {
            self.fault = Some("a frame left a server with the virtual MAC".to_owned());
        }
        if is_for_client && resolves_virtual_address(&packet) {
            self.resolvers.insert(host);
        }
        if let Some(TransportSlice::Tcp(tcp)) = packet.transport
            && tcp.syn()
        {
            let request = (tcp.destination_port(), tcp.acknowledgment_number());
            let first = *self.accepted.entry(request).or_insert(host);
            if first != host {
                self.fault = Some(format!(
                    "hosts {first} and {host} both answered port {}",
                    request.0
                ));
            }
        }
    }
}

fn resolves_virtual_address(packet: &LaxSlicedPacket<'_>) -> bool {
    match (&packet.net, &packet.transport) {
        (Some(LaxNetSlice::Arp(arp)), _) => {
            arp.operation() == ArpOperation::REPLY
                && arp.sender_protocol_addr() == address_v4(1, VIRTUAL_HOST).octets()
        }
        (_, Some(TransportSlice::Icmpv6(icmp))) => {
            icmp.type_u8() == NEIGHBOUR_ADVERTISEMENT
                && icmp
                    .payload()
                    .starts_with(&address_v6(1, VIRTUAL_HOST).octets())
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_server_that_accepts_a_connection_is_found() {
        let mut answers = Answers::default();
        for (host, is_fault) in [(1, false), (1, false), (2, true)] {
            let mut frame = Vec::new();
            let builder = etherparse::PacketBuilder::ethernet2([2, 0, 0, 0, 0, host], [2; 6])
                .ipv4([1; 4], [2; 4], 9);
            builder
                .tcp(80, 5000, 1, 1)
                .syn()
                .ack(7)
                .write(&mut frame, &[])
                .unwrap();
            answers.see(&frame);
            assert_eq!(answers.fault.is_some(), is_fault);
        }
    }
}
