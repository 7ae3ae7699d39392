//! A limit for each holder and one for all, so that one holder cannot take everything.

use parking_lot::Mutex;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

/// What limits count as one client: an IPv4 address, or a /64 of IPv6, because a host may choose any address in that.
pub(crate) fn client_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address => address,
    }
}

type Share = (String, usize);

pub(crate) struct Quota {
    each_max: usize,
    total_max: usize,
    /// The holder and the amount of each permit.
    holders: Arc<Mutex<Vec<Share>>>,
}

/// Counts until it is dropped.
pub(crate) struct Permit {
    share: Share,
    holders: Arc<Mutex<Vec<Share>>>,
}

/// The limit that is reached.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Full {
    Holder,
    Total,
}

impl Quota {
    pub(crate) fn new(each_max: usize, total_max: usize) -> Quota {
        Quota {
            each_max,
            total_max,
            holders: Arc::default(),
        }
    }

    pub(crate) fn take(&self, holder: String) -> Result<Permit, Full> {
        self.take_amount(holder, 1)
    }

    pub(crate) fn take_amount(&self, holder: String, amount: usize) -> Result<Permit, Full> {
        let mut holders = self.holders.lock();
        let own = holders.iter().filter(|(each, _)| *each == holder);
        if own.map(|(_, held)| held).sum::<usize>() + amount > self.each_max {
            return Err(Full::Holder);
        }
        if holders.iter().map(|(_, held)| held).sum::<usize>() + amount > self.total_max {
            return Err(Full::Total);
        }
        holders.push((holder.clone(), amount));
        Ok(Permit {
            share: (holder, amount),
            holders: Arc::clone(&self.holders),
        })
    }

    pub(crate) fn taken(&self) -> usize {
        self.holders.lock().len()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut holders = self.holders.lock();
        if let Some(index) = holders.iter().position(|each| *each == self.share) {
            holders.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_limits_hold_until_a_permit_is_dropped() {
        let quota = Quota::new(1, 2);
        let first = quota.take("a".into()).unwrap();
        assert_eq!(quota.take("a".into()).err(), Some(Full::Holder));
        let _second = quota.take("b".into()).unwrap();
        assert_eq!(quota.take("c".into()).err(), Some(Full::Total));
        drop(first);
        assert_eq!(quota.taken(), 1);
        assert!(quota.take("a".into()).is_ok());
    }

    #[test]
    fn a_network_of_ipv6_is_one_client() {
        let client = |address: &str| client_of(address.parse().unwrap()).to_string();
        assert_eq!(client("fd00:1:2:3:4:5:6:7"), "fd00:1:2:3::");
        assert_eq!(client("::ffff:10.0.0.1"), "10.0.0.1");
    }

    #[test]
    fn amounts_add_up() {
        let quota = Quota::new(5, 8);
        let _first = quota.take_amount("a".into(), 4).unwrap();
        assert_eq!(quota.take_amount("a".into(), 2).err(), Some(Full::Holder));
        assert_eq!(quota.take_amount("b".into(), 5).err(), Some(Full::Total));
        assert!(quota.take_amount("b".into(), 4).is_ok());
    }
}
