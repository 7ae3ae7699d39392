//! The farm's presence on its LAN: memberships, announcements and the self-test. All of it ends with the process.

use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use etherparse::EtherType;
use host_net::{PacketSocket, frames};
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};

use crate::host::links::Link;
use crate::{Delivery, Mac, Settings};

/// IEEE 802 keeps this type for local experiments.
pub(crate) const SELF_TEST: EtherType = EtherType(0x88b5);
/// A self-test asks so many times, because frames may be lost.
const ROUNDS: u32 = 8;
/// A round ends early after so many frames, so that a busy LAN cannot prolong the test.
const FRAMES_PER_ROUND_MAX: usize = 4096;

/// Whether frames for the virtual MAC reach this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SelfTest {
    /// They do.
    Floods,
    /// Another server reaches the real MAC, but not the virtual one. The farm needs directed delivery.
    DoesNotFlood,
    /// No other server answered, so nothing is known.
    NoPeer,
}

/// `enum self_test_step` in `bpf/answer.h`.
#[derive(Clone, Copy)]
pub(crate) enum Step {
    AskReal = 1,
    AskVirtual,
    Answer,
}

impl Step {
    /// `struct self_test`.
    pub(crate) fn payload(self, virtual_mac: Mac) -> Vec<u8> {
        let words = [virtual_mac.to_word(), self as u64];
        words.map(u64::to_le_bytes).concat()
    }
}

pub(crate) struct Lan {
    socket: PacketSocket,
    pub(crate) own_mac: Mac,
    virtual_mac: Mac,
    advertised_mac: Mac,
    /// Held by the one self-test that reads the socket.
    testing: Mutex<()>,
    /// An address on `lo` joins no group, so a switch that snoops would withhold the solicitations.
    _solicited_nodes: Vec<Socket>,
}

impl Lan {
    pub(crate) fn join(link: &Link, settings: &Settings) -> io::Result<Lan> {
        let socket = PacketSocket::open(link.index, Some(SELF_TEST))?;
        let advertised_mac = match settings.delivery {
            Delivery::Flooded => {
                socket.join(settings.virtual_mac)?;
                settings.virtual_mac
            }
            Delivery::Directed => link.mac,
        };
        let mut members = Vec::new();
        for address in &settings.rules.addresses {
            if let IpAddr::V6(v6) = address {
                let member = Socket::new(Domain::IPV6, Type::DGRAM, None)?;
                member.join_multicast_v6(&frames::solicited_node(*v6), link.index)?;
                members.push(member);
            }
        }
        Ok(Lan {
            socket,
            own_mac: link.mac,
            virtual_mac: settings.virtual_mac,
            advertised_mac,
            testing: Mutex::new(()),
            _solicited_nodes: members,
        })
    }

    pub(crate) fn announce(&self, address: IpAddr) -> io::Result<()> {
        let frames = frames::announcement(address, self.advertised_mac, self.own_mac);
        frames.iter().try_for_each(|frame| self.send(frame))
    }

    /// The socket lives as long as the farm, so it must work again after the link was down.
    fn send(&self, frame: &[u8]) -> io::Result<()> {
        self.socket.forget_error()?.send(frame)
    }

    fn receive(&self, deadline: Instant) -> io::Result<Option<Vec<u8>>> {
        self.socket.forget_error()?.receive(deadline)
    }

    pub(crate) fn self_test(&self, wait: Duration) -> io::Result<SelfTest> {
        let _testing = self.testing.lock();
        self.socket.join(self.virtual_mac)?;
        let result = self.ask_peers(wait / ROUNDS);
        self.socket.leave(self.virtual_mac)?;
        result
    }

    fn ask_peers(&self, round: Duration) -> io::Result<SelfTest> {
        // Answers to earlier tests, those of other servers too, say nothing about now.
        for _ in 0..FRAMES_PER_ROUND_MAX {
            if self.receive(Instant::now())?.is_none() {
                break;
            }
        }
        let mut unflooded_rounds = 0;
        for _ in 0..ROUNDS {
            match self.ask_once(round)? {
                SelfTest::Floods => return Ok(SelfTest::Floods),
                SelfTest::DoesNotFlood => unflooded_rounds += 1,
                SelfTest::NoPeer => {}
            }
        }
        // One round proves nothing, because a peer may stop between its two answers.
        Ok(if unflooded_rounds > 1 {
            SelfTest::DoesNotFlood
        } else {
            SelfTest::NoPeer
        })
    }

    fn ask_once(&self, wait: Duration) -> io::Result<SelfTest> {
        for step in [Step::AskReal, Step::AskVirtual] {
            let question = step.payload(self.virtual_mac);
            let frame = frames::ethernet(Mac::BROADCAST, self.own_mac, SELF_TEST, &question);
            self.send(&frame)?;
        }
        let answer = Step::Answer.payload(self.virtual_mac);
        let deadline = Instant::now() + wait;
        let mut result = SelfTest::NoPeer;
        for _ in 0..FRAMES_PER_ROUND_MAX {
            let Some(frame) = self.receive(deadline)? else {
                break;
            };
            let payload = frame
                .get(etherparse::Ethernet2Header::LEN..)
                .unwrap_or_default();
            if payload.starts_with(&answer) {
                if frame.starts_with(&self.virtual_mac.0) {
                    return Ok(SelfTest::Floods);
                }
                result = SelfTest::DoesNotFlood;
            }
        }
        Ok(result)
    }
}
