//! Notes each TCP connection that a process opens to an address of this server, however short it is, and from any network namespace.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs::File;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::Path;

use aya::Ebpf;
use aya::maps::{HashMap, MapData};
use aya::programs::{CgroupAttachMode, CgroupSockAddr};

const IN_OBJECT: &str = "bpf/calls.c defines it";

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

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
        for name in ["note_ipv4", "note_ipv6"] {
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

    /// The calls since the last time, each with the ID of its control group.
    ///
    /// # Errors
    /// The kernel refuses the access.
    pub fn take(&mut self) -> Result<Vec<(u64, SocketAddr)>> {
        let map = self.programs.map_mut("calls").expect(IN_OBJECT);
        let mut map = HashMap::<&mut MapData, [u64; 4], u8>::try_from(map)?;
        let mut calls = Vec::new();
        for key in Vec::from_iter(map.keys()) {
            let key @ [control_group, first, second, port] = key?;
            map.remove(&key)?;
            let bits = u128::from(u64::from_be(first)) << 64 | u128::from(u64::from_be(second));
            let address = Ipv6Addr::from_bits(bits).to_canonical();
            calls.push((control_group, SocketAddr::new(address, port.try_into()?)));
        }
        Ok(calls)
    }
}
