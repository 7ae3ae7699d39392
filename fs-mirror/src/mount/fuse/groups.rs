//! The groups and capabilities of a caller, which a request does not carry.

use std::fs;

use fuser::Request;
use rustix::thread::CapabilitySet;

use super::convert::caller;

/// True when the caller may change the permissions of an object of `group` without clearing its setgid bit.
pub(super) fn may_keep_setgid(req: &Request, group: u32) -> bool {
    let (caller, thread) = (caller(req), req.pid());
    if caller.gid == group {
        return true;
    }
    // The thread waits for the answer, so the number is still its own. One of another PID namespace may have none here.
    let Ok(status) = fs::read(format!("/proc/{thread}/status")) else {
        return caller.uid == 0;
    };
    let status = String::from_utf8_lossy(&status);
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
    let mut groups = field("Groups:").unwrap_or_default().split_whitespace();
    let capabilities = field("CapEff:").and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok());
    // Capabilities count for the groups that the user namespace of the caller knows.
    let is_mapped = || {
        let map = fs::read_to_string(format!("/proc/{thread}/gid_map"));
        // A kernel without user namespaces has no such file.
        map.map_or(true, |map| map.lines().any(|range| maps(range, group)))
    };
    groups.any(|each| each.parse() == Ok(group))
        || capabilities.is_some_and(|bits| bits & CapabilitySet::FSETID.bits() != 0) && is_mapped()
}

/// A line of `gid_map` has the first group inside, the first one outside, and their number.
fn maps(range: &str, group: u32) -> bool {
    let numbers = range.split_whitespace().map(str::parse::<u64>);
    matches!(Vec::from_iter(numbers)[..], [_, Ok(first), Ok(count)] if (first..first + count).contains(&u64::from(group)))
}
