//! Makes UDP services reply from the virtual IP that their client has called.
//!
//! A socket that is bound to all addresses sends from the server's own one, and most clients ignore such a reply. So one program notes the
//! address of each request, and two others give it to the replies. A route would change the source for clients of the server's own address
//! too, and NAT would hide the virtual IP from the application and track every connection of the server.

use std::error::Error;
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Weak};

use aya::Ebpf;
use aya::maps::{HashMap, MapData, MapError};
use aya::programs::{CgroupAttachMode, CgroupSkb, CgroupSkbAttachType, CgroupSockAddr};
use parking_lot::Mutex;

const IN_OBJECT: &str = "bpf/replies.c defines it";

/// All virtual IPs share the programs, because a control group takes at most 64.
static PROGRAMS: Mutex<Weak<Mutex<Ebpf>>> = Mutex::new(Weak::new());

/// While this exists, replies to requests for one virtual IP come from that address.
pub struct ReplySource {
    programs: Arc<Mutex<Ebpf>>,
    address: [u8; 16],
}

impl ReplySource {
    /// Applies to all sockets below `hierarchy`, the mount point of cgroup v2. Blocks for some milliseconds.
    ///
    /// # Errors
    /// The kernel refuses the programs.
    pub fn new(hierarchy: &Path, address: IpAddr) -> io::Result<ReplySource> {
        let mut shared = PROGRAMS.lock();
        let programs = match shared.upgrade() {
            Some(programs) => programs,
            None => Arc::new(Mutex::new(attach(hierarchy).map_err(io::Error::other)?)),
        };
        *shared = Arc::downgrade(&programs);
        let address = match address {
            IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
            IpAddr::V6(address) => address.octets(),
        };
        count(&mut programs.lock(), address, 1).map_err(io::Error::other)?;
        Ok(ReplySource { programs, address })
    }
}

impl Drop for ReplySource {
    fn drop(&mut self) {
        // Lowering a count needs no memory, so it cannot fail.
        let _ = count(&mut self.programs.lock(), self.address, -1);
    }
}

/// Changes the number of holders of `address`. The next one may begin before the last one has ended.
fn count(programs: &mut Ebpf, address: [u8; 16], change: i8) -> Result<(), MapError> {
    let map = programs.map_mut("virtual_ips").expect(IN_OBJECT);
    let mut holders = HashMap::<&mut MapData, [u8; 16], u8>::try_from(map)?;
    let before = holders.get(&address, 0).unwrap_or(0);
    match before.saturating_add_signed(change) {
        0 => holders.remove(&address),
        after => holders.insert(&address, &after, 0),
    }
}

/// The kernel detaches the programs when the result is dropped, or the process ends.
fn attach(hierarchy: &Path) -> Result<Ebpf, Box<dyn Error + Send + Sync>> {
    let bytes = aya::include_bytes_aligned!(concat!(env!("OUT_DIR"), "/replies.o"));
    let (mut object, top) = (Ebpf::load(bytes)?, File::open(hierarchy)?);
    // A link takes no flags, and always runs beside other programs.
    let mode = CgroupAttachMode::default();
    let program = <&mut CgroupSkb>::try_from(object.program_mut("note_request").expect(IN_OBJECT))?;
    program.load()?;
    program.attach(&top, CgroupSkbAttachType::Ingress, mode)?;
    for name in ["reply_ipv4", "reply_ipv6"] {
        let program = <&mut CgroupSockAddr>::try_from(object.program_mut(name).expect(IN_OBJECT))?;
        program.load()?;
        program.attach(&top, mode)?;
    }
    Ok(object)
}
