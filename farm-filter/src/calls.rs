//! Notes each TCP connection and UDP datagram from a process to an address of this server, from any network namespace.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs::File;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::Path;

use aya::Ebpf;
use aya::maps::{HashMap, MapData};
use aya::programs::{CgroupAttachMode, CgroupSockAddr};

const IN_OBJECT: &str = "bpf/calls.c defines it";

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Whom a process has called.
pub struct Call {
    /// The ID of its control group.
    pub client: u64,
    /// The address of this server, and the port.
    pub address: SocketAddr,
    /// Otherwise it has used UDP.
    pub is_tcp: bool,
}

/// The kernel detaches the programs when this is dropped, or the process ends.
pub struct Calls {
    programs: Ebpf,
    addresses: BTreeSet<[u8; 16]>,
}

impl Calls {
    /// Applies to all processes below `hierarchy`, the mount point of cgroup v2.
    ///
    /// # Errors
    /// The kernel refuses the programs.
    pub fn attach(hierarchy: &Path) -> Result<Calls> {
        let bytes = aya::include_bytes_aligned!(concat!(env!("OUT_DIR"), "/calls.o"));
        let (mut programs, top) = (Ebpf::load(bytes)?, File::open(hierarchy)?);
        for name in ["on_connect4", "on_connect6", "on_sendmsg4", "on_sendmsg6"] {
            let program = programs.program_mut(name).expect(IN_OBJECT);
            let program = <&mut CgroupSockAddr>::try_from(program)?;
            program.load()?;
            program.attach(&top, CgroupAttachMode::default())?;
        }
        let addresses = BTreeSet::new();
        Ok(Calls {
            programs,
            addresses,
        })
    }

    /// From now on, notes the calls to these addresses.
    ///
    /// # Errors
    /// They are too many.
    pub fn watch(&mut self, addresses: impl IntoIterator<Item = IpAddr>) -> Result<()> {
        let wanted = BTreeSet::from_iter(addresses.into_iter().map(|address| match address {
            IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
            IpAddr::V6(address) => address.octets(),
        }));
        let map = self.programs.map_mut("own_addresses").expect(IN_OBJECT);
        let mut map = HashMap::<&mut MapData, [u8; 16], u8>::try_from(map)?;
        for address in &self.addresses ^ &wanted {
            match wanted.contains(&address) {
                true => map.insert(&address, &1, 0)?,
                false => map.remove(&address)?,
            }
        }
        self.addresses = wanted;
        Ok(())
    }

    /// The calls since the last time.
    ///
    /// # Errors
    /// The kernel refuses the access.
    pub fn take(&mut self) -> Result<Vec<Call>> {
        let map = self.programs.map_mut("calls").expect(IN_OBJECT);
        let mut map = HashMap::<&mut MapData, [u64; 4], u8>::try_from(map)?;
        let mut calls = Vec::new();
        for key in Vec::from_iter(map.keys()) {
            let key @ [client, first, second, service] = key?;
            map.remove(&key)?;
            let bits = u128::from(u64::from_be(first)) << 64 | u128::from(u64::from_be(second));
            let address = Ipv6Addr::from_bits(bits).to_canonical();
            // The programs are little-endian.
            let (port, protocol) = (service as u16, (service >> 32) as i32);
            calls.push(Call {
                client,
                address: SocketAddr::new(address, port),
                is_tcp: protocol == libc::IPPROTO_TCP,
            });
        }
        Ok(calls)
    }
}
