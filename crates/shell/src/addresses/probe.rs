//! Asks the LAN once whether another machine has an address.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::lan::{Lan, LanMessage};
use super::{AddressError, Interface, Removed, VirtualAddress, find_interface};

/// How long a caller without haste waits for answers. RFC 5227 takes seconds, for networks of 2008 and unattended laptops; a LAN that
/// answers later than this has other problems.
pub const PROBE_WAIT: Duration = Duration::from_millis(200);
/// The question is repeated after this time, because a frame may be lost.
const PROBE_EVERY: Duration = Duration::from_millis(60);

/// Asks whether another machine on the LAN of `interface` has `address`. Blocks for at most `wait`
/// (see [`PROBE_WAIT`]).
///
/// # Errors
/// `InUse` with the hardware address that answered; `System`.
pub fn probe(interface: &Interface, address: IpAddr, wait: Duration) -> Result<(), AddressError> {
    probe_for_strangers(interface, address, wait, |_| true)
}

/// As [`probe`], for an address that several servers share.
///
/// # Errors
/// As [`probe`], but `InUse` only with a hardware address that `is_stranger`.
pub fn probe_for_strangers(
    interface: &Interface,
    address: IpAddr,
    wait: Duration,
    is_stranger: impl Fn([u8; 6]) -> bool,
) -> Result<(), AddressError> {
    let Some(lan) = Lan::open(interface, address)? else {
        return Ok(());
    };
    let end = Instant::now() + wait;
    let mut ask_at = Instant::now();
    loop {
        let now = Instant::now();
        if now >= end {
            return Ok(());
        }
        if now >= ask_at {
            lan.ask().map_err(AddressError::during("send a probe"))?;
            ask_at = now + PROBE_EVERY;
        }
        let heard = lan
            .hear(ask_at.min(end).saturating_duration_since(now))
            .map_err(AddressError::during("wait for a response to a probe"))?;
        if let Some(LanMessage::Claim(mac)) = heard
            && is_stranger(mac.0)
        {
            return Err(AddressError::InUse {
                address,
                interface: interface.name.clone(),
                mac,
            });
        }
    }
}

/// Asks the new owner of an address that was removed here to announce it to all its neighbours, because some of them may remember this
/// server.
///
/// # Errors
/// `System`, or the interface is gone or down.
pub fn ask_for_announcement(removed: &Removed) -> Result<(), AddressError> {
    let interface = find_interface(&VirtualAddress {
        ip: removed.ip,
        interface: Some(removed.interface.clone()),
    })?;
    if let Some(lan) = Lan::open(&interface, removed.ip)? {
        lan.ask_for_all()
            .map_err(AddressError::during("send a probe"))?;
    }
    Ok(())
}
