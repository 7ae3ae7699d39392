//! Ethernet addresses.

use std::fmt;
use std::net::IpAddr;

/// An Ethernet address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mac(pub [u8; 6]);

impl Mac {
    /// All machines of a LAN.
    pub const BROADCAST: Mac = Mac([0xff; 6]);

    /// The default of a farm: `5a:fe` and the IPv4 address. The four words of an IPv6 address are folded into one.
    pub fn virtual_for(address: IpAddr) -> Mac {
        let word = match address {
            IpAddr::V4(v4) => v4.to_bits(),
            IpAddr::V6(v6) => (0..4).fold(0, |word, i| word ^ (v6.to_bits() >> (32 * i)) as u32),
        };
        let [a, b, c, d] = word.to_be_bytes();
        Mac([0x5a, 0xfe, a, b, c, d])
    }

    /// True when one machine can have it.
    pub fn is_unicast(self) -> bool {
        self.0[0] & 1 == 0 && self.0 != [0; 6]
    }

    /// The six bytes in a little-endian word: the `mac_t` of the farm's kernel programs.
    pub fn to_word(self) -> u64 {
        let [a, b, c, d, e, f] = self.0;
        u64::from_le_bytes([a, b, c, d, e, f, 0, 0])
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}
