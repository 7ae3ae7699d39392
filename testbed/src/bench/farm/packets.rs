//! What one packet costs a server.
//!
//! A UDP socket at the other end of the server's veth sends small packets in batches, which the kernel cuts from one write. The
//! server's kernel handles them on the same core before the write returns, so the elapsed time is the cost of both.

use std::net::UdpSocket;
use std::os::fd::AsRawFd as _;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use aya::Ebpf;
use aya::programs::tc::{NlOptions, TcAttach, TcAttachType};
use aya::programs::{SchedClassifier, Xdp, XdpMode};
use farm_filter::{Filter, HookChoice, Mac};

use super::stand::{CLUSTER_MAC, FarmStand, PORT, table};
use super::{FarmLine, Goal, in_turns};
use crate::lab::SWITCH;
use crate::lab::topology::{CLIENT_HOST, address_v4, virtual_v4};

const PACKETS_PER_ROUND: u32 = 32_000;
/// As many as a driver hands over at once.
const BATCH: usize = 64;
/// This fills the shortest Ethernet frame.
const PAYLOAD_BYTES: usize = 18;
/// A node to which `-m cluster` does not hash the client. Each round checks that.
const FOREIGN_NODE: u8 = 1;
const PLAIN_MAC: Mac = Mac([2, 0, 0, 0, 0, 1]);

pub(super) fn measure(rounds: u32) -> anyhow::Result<Vec<FarmLine>> {
    let stand = FarmStand::new(7)?;
    for server in ["s1", "w"] {
        stand.sh(server, &format!("ip link set lan1 address {PLAIN_MAC}"))?;
        stand.hold_plainly(server)?;
    }
    stand.hold_with_iptables("s2", FOREIGN_NODE)?;
    let xdp_filter = stand.hold_with_filter("s3", 0, HookChoice::Xdp)?;
    let tc_filter = stand.hold_with_filter("s4", 0, HookChoice::Tc)?;
    let _floors = attach_floors(&stand, [("xdp_pass", "w"), ("xdp_drop", "s5")], "s6")?;
    let cable = |server, to| Cable::new(&stand, server, to);
    let farm = Mac::virtual_for(virtual_v4());
    let (plain, iptables) = (cable("s1", PLAIN_MAC)?, cable("s2", CLUSTER_MAC)?);
    let (xdp, tc) = (cable("s3", farm)?, cable("s4", farm)?);
    let (xdp_drop, tc_drop) = (cable("s5", farm)?, cable("s6", farm)?);
    let xdp_pass = cable("w", PLAIN_MAC)?;
    let [xdp_drop, xdp_left, iptables, tc_left, tc_drop] = in_turns(
        rounds,
        "ns",
        [
            ("empty program drops, XDP", &|| xdp_drop.cost_ns(Fate::Left)),
            ("farm leaves, XDP", &|| {
                xdp.cost_with(&xdp_filter, Fate::Left)
            }),
            ("-m cluster", &|| iptables.cost_ns(Fate::Left)),
            ("farm leaves, tc", &|| tc.cost_with(&tc_filter, Fate::Left)),
            ("empty program drops, tc", &|| tc_drop.cost_ns(Fate::Left)),
        ],
    )?;
    let [xdp_pass, xdp_taken, plain, tc_taken] = in_turns(
        rounds,
        "ns",
        [
            ("empty program passes, XDP", &|| {
                xdp_pass.cost_ns(Fate::Taken)
            }),
            ("farm takes, XDP", &|| {
                xdp.cost_with(&xdp_filter, Fate::Taken)
            }),
            ("no filter", &|| plain.cost_ns(Fate::Taken)),
            ("farm takes, tc", &|| tc.cost_with(&tc_filter, Fate::Taken)),
        ],
    )?;
    Ok(vec![
        xdp_left.against(&iptables, Some(Goal::AtMost(0.15))),
        xdp_drop.against(&iptables, None),
        tc_left.against(&iptables, Some(Goal::AtMost(0.35))),
        tc_drop.against(&iptables, None),
        xdp_taken.against(&plain, Some(Goal::AtMost(1.2))),
        xdp_pass.against(&plain, None),
        tc_taken.against(&plain, Some(Goal::AtMost(1.2))),
    ])
}

/// Attaches each program of `floors.c` on its server.
fn attach_floors(
    stand: &FarmStand,
    xdp_servers: [(&str, &str); 2],
    tc_server: &str,
) -> anyhow::Result<Ebpf> {
    let bytes = aya::include_bytes_aligned!(concat!(env!("OUT_DIR"), "/floors.o"));
    let mut object = Ebpf::load(bytes)?;
    for (name, server) in xdp_servers {
        let xdp: &mut Xdp = object.program_mut(name).context("no program")?.try_into()?;
        xdp.load()?;
        stand
            .network(server)?
            .within(|| Ok(xdp.attach(c"lan1", XdpMode::Driver)?))?;
    }
    let tc: &mut SchedClassifier = object
        .program_mut("tc_drop")
        .context("no program")?
        .try_into()?;
    tc.load()?;
    stand.sh(tc_server, "tc qdisc add dev lan1 clsact")?;
    let below_clsact = TcAttach::Netlink {
        parent: TcAttachType::Ingress.into(),
        options: NlOptions::default(),
    };
    let link = stand
        .network(tc_server)?
        .within(|| Ok(tc.attach(c"lan1", below_clsact)?))?;
    // The filter ends with the lab. aya would detach it by interface index in the namespace of this thread.
    std::mem::forget(tc.take_link(link)?);
    Ok(object)
}

#[expect(unsafe_code, reason = "neither socket2 nor rustix has UDP_SEGMENT")]
fn cut_writes_into_packets(socket: &UdpSocket) -> anyhow::Result<()> {
    let bytes = PAYLOAD_BYTES as libc::c_int;
    let (fd, value) = (socket.as_raw_fd(), (&raw const bytes).cast());
    // SAFETY: `value` points to 4 bytes, which outlive the call.
    let status = unsafe { libc::setsockopt(fd, libc::SOL_UDP, libc::UDP_SEGMENT, value, 4) };
    ensure!(status == 0, std::io::Error::last_os_error());
    Ok(())
}

#[derive(Clone, Copy)]
enum Fate {
    Taken,
    Left,
}

/// The veth of one server, taken out of the bridge.
struct Cable {
    sender: UdpSocket,
    /// Nobody reads it, so a packet that is taken ends at its full queue.
    _receiver: UdpSocket,
    server_pid: u32,
}

impl Cable {
    fn new(stand: &FarmStand, server: &str, to: Mac) -> anyhow::Result<Cable> {
        let (port, client, service) = (
            crate::lab::port(server, 1),
            address_v4(1, CLIENT_HOST),
            virtual_v4(),
        );
        let script = format!(
            "ip link set {port} nomaster; ip address add {client}/24 dev {port}
            ip neigh replace {service} lladdr {to} dev {port}; ethtool -K {port} tx-udp-segmentation off sg off"
        );
        stand.sh(SWITCH, &script)?;
        let sender = stand
            .lab
            .switch_network()?
            .within(|| Ok(UdpSocket::bind((client, 0))?))?;
        socket2::SockRef::from(&sender).bind_device(Some(port.as_bytes()))?;
        sender.connect((service, PORT))?;
        cut_writes_into_packets(&sender)?;
        Ok(Cable {
            sender,
            _receiver: stand
                .network(server)?
                .within(|| Ok(UdpSocket::bind(("0.0.0.0", PORT))?))?,
            server_pid: stand
                .lab
                .server(server)?
                .init_pid()
                .context("the server has no power")?,
        })
    }

    fn cost_with(&self, filter: &Filter, fate: Fate) -> anyhow::Result<f64> {
        filter.set_table(&match fate {
            Fate::Taken => table(&[0]),
            Fate::Left => table(&[1, 2]),
        });
        self.cost_ns(fate)
    }

    /// Fails when the packets meet another fate. The ring of a veth may overflow before any hook sees them; such a round costs infinitely
    /// much, because a packet that is lost on the way is cheap.
    fn cost_ns(&self, fate: Fate) -> anyhow::Result<f64> {
        let before = self.arrived_and_taken()?;
        let start = Instant::now();
        for _ in (0..PACKETS_PER_ROUND).step_by(BATCH) {
            self.sender.send(&[0; BATCH * PAYLOAD_BYTES])?;
        }
        let elapsed = start.elapsed();
        let after = self.arrived_and_taken()?;
        let (arrived, taken) = (after.0 - before.0, after.1 - before.1);
        let most = u64::from(PACKETS_PER_ROUND) * 95 / 100;
        if arrived < most {
            return Ok(f64::INFINITY);
        }
        let is_as_meant = match fate {
            Fate::Taken => taken >= most,
            Fate::Left => taken == 0,
        };
        ensure!(
            is_as_meant,
            "of {PACKETS_PER_ROUND} packets {arrived} arrived and {taken} were taken"
        );
        Ok(elapsed.as_nanos() as f64 / f64::from(PACKETS_PER_ROUND))
    }

    fn arrived_and_taken(&self) -> anyhow::Result<(u64, u64)> {
        let number = |file: &str, line: &str, column| -> anyhow::Result<u64> {
            let text = std::fs::read_to_string(format!("/proc/{}/net/{file}", self.server_pid))?;
            let word = text
                .rsplit_once(line)
                .and_then(|(_, rest)| rest.split_whitespace().nth(column));
            Ok(word
                .with_context(|| format!("{file} has no line {line}"))?
                .parse()?)
        };
        // Received packets, and `RcvbufErrors`.
        Ok((number("dev", "lan1:", 1)?, number("snmp", "Udp:", 4)?))
    }
}
