//! The memory that the daemon shares with the kernel programs: `bpf/layout.h` in Rust.
#![expect(unsafe_code, reason = "aya does not map an array into memory")]

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use rustix::mm::{MapFlags, ProtFlags, mmap, munmap};

use crate::rules::{address_words, words};
use crate::table::BucketView;
use crate::{
    ADDRESSES_MAX, BUCKETS, Delivery, GROUPS_MAX, Mac, Protocol, RULES_MAX, Rule, Rules,
    SERVERS_MAX, Settings, Slot, Spread, Table,
};

const OWN: u8 = 1;
const SETTLED: u8 = 2;
const STRAGGLER: u8 = 4;

/// `struct settings`. aya compares the sizes when it loads the programs.
#[derive(Clone, Copy)]
#[repr(C)]
pub(crate) struct Constants {
    key: [u64; 2],
    own_mac: u64,
    virtual_mac: u64,
    is_directed: u32,
    address_count: u32,
    rule_count: u32,
    v6_addresses: u32,
    addresses: [[u64; 2]; ADDRESSES_MAX],
    rules: [[u32; 4]; RULES_MAX],
}

// SAFETY: the struct consists of integers and has no padding.
unsafe impl aya::Pod for Constants {}

impl Constants {
    /// A farm without addresses.
    pub(crate) const EMPTY: Constants = Constants {
        key: [0; 2],
        own_mac: 0,
        virtual_mac: 0,
        is_directed: 0,
        address_count: 0,
        rule_count: 0,
        v6_addresses: 0,
        addresses: [[0; 2]; ADDRESSES_MAX],
        rules: [[0; 4]; RULES_MAX],
    };

    /// The settings have passed their check.
    pub(crate) fn new(settings: &Settings, own_mac: Mac) -> Constants {
        let rules = &settings.rules;
        let mut constants = Constants {
            key: words(rules.key),
            own_mac: own_mac.to_word(),
            virtual_mac: settings.virtual_mac.to_word(),
            is_directed: (settings.delivery == Delivery::Directed).into(),
            address_count: rules.addresses.len() as u32,
            rule_count: rules.rules.len() as u32,
            ..Constants::EMPTY
        };
        for (index, address) in rules.addresses.iter().enumerate() {
            constants.addresses[index] = address_words(*address);
            constants.v6_addresses |= u32::from(address.is_ipv6()) << index;
        }
        for (index, rule) in rules.rules.iter().enumerate() {
            constants.rules[index] = encode_rule(rule, rules);
        }
        constants
    }
}

fn encode_rule(rule: &Rule, rules: &Rules) -> [u32; 4] {
    let address = rules
        .addresses
        .iter()
        .position(|each| Some(*each) == rule.address);
    let protocol = match rule.protocol {
        Protocol::Tcp => libc::IPPROTO_TCP as u32,
        Protocol::Udp => libc::IPPROTO_UDP as u32,
    };
    let spread = match rule.spread {
        Spread::OnAddr => 0,
        Spread::OnPort => 1,
        Spread::OnIpId => 2,
    };
    let mask = address.map_or(0, |_| 0xff00_0000) | 0x00ff_0000 | rule.port.map_or(0, |_| 0xffff);
    let value =
        ((address.unwrap_or(0) as u32) << 24) | (protocol << 16) | rule.port.map_or(0, u32::from);
    [mask, value, rule.group.into(), spread]
}

fn encode_bucket(view: BucketView) -> u32 {
    let flags = match (view.is_own, view.first_straggler) {
        (true, None) => OWN | SETTLED,
        (true, Some(_)) => OWN,
        (false, _) if view.is_straggler => STRAGGLER,
        (false, _) => 0,
    };
    let [owner, first, next] = [view.owner, view.first_straggler, view.next_straggler]
        .map(|slot| slot.unwrap_or(Slot::MAX));
    u32::from_le_bytes([flags, owner, first, next])
}

/// `struct bank`: one whole table. With all zeros a server takes nothing and knows nobody to forward to.
#[repr(C)]
pub(super) struct Bank {
    macs: [AtomicU64; SERVERS_MAX],
    buckets: [[AtomicU32; BUCKETS]; GROUPS_MAX],
}

impl Bank {
    pub(super) fn fill(&self, table: &Table, here: Slot) {
        for (slot, word) in (0..).zip(&self.macs) {
            let known = table.macs.iter().find(|(each, _mac)| *each == slot);
            word.store(known.map_or(0, |(_slot, mac)| mac.to_word()), Relaxed);
        }
        for (index, buckets) in self.buckets.iter().enumerate() {
            let group = table.groups.get(index);
            for (bucket, word) in buckets.iter().enumerate() {
                let view = group.map(|group| group.view(bucket, here));
                word.store(encode_bucket(view.unwrap_or_default()), Relaxed);
            }
        }
    }

    pub(super) fn owns_a_bucket(&self) -> bool {
        let mut buckets = self.buckets.iter().flatten();
        buckets.any(|word| word.load(Relaxed) & u32::from(OWN) != 0)
    }
}

/// `struct shared`.
#[repr(C)]
pub(super) struct Shared {
    pub(super) lease_until_ns: AtomicU64,
    pub(super) clock_ns: AtomicU64,
    pub(super) active_bank: AtomicU64,
    pub(super) banks: [Bank; 2],
}

/// The map `farm_shared` in the memory of this process.
pub(super) struct Mapping(*mut Shared);

// SAFETY: a mapping belongs to no thread, and `Shared` consists of atomics.
unsafe impl Send for Mapping {}
// SAFETY: as above.
unsafe impl Sync for Mapping {}

impl Mapping {
    pub(super) fn new(map: BorrowedFd<'_>) -> io::Result<Mapping> {
        let access = ProtFlags::READ | ProtFlags::WRITE;
        let size = size_of::<Shared>();
        // SAFETY: the kernel chooses a free address, and refuses a size beyond the map.
        let start = unsafe { mmap(std::ptr::null_mut(), size, access, MapFlags::SHARED, map, 0) }?;
        Ok(Mapping(start.cast()))
    }
}

impl std::ops::Deref for Mapping {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        // SAFETY: the memory begins at a page and is mapped until `drop`. Any bytes are a valid `Shared`.
        unsafe { &*self.0 }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: `new` mapped this range, and no reference outlives `self`.
        let _fails_only_for_a_wrong_range = unsafe { munmap(self.0.cast(), size_of::<Shared>()) };
    }
}
