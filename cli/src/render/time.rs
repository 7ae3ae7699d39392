//! Times and numbers of bytes, for people.

use chrono::{DateTime, Utc};

/// "0.3 s", "12 s", "5 min", "3 h", "2 d".
pub(super) fn duration(ms: u64) -> String {
    match ms {
        0..10_000 => format!("{}.{} s", ms / 1000, ms % 1000 / 100),
        10_000..120_000 => format!("{} s", ms / 1000),
        120_000..7_200_000 => format!("{} min", ms / 60_000),
        7_200_000..172_800_000 => format!("{} h", ms / 3_600_000),
        _ => format!("{} d", ms / 86_400_000),
    }
}

/// "0.3 s ago", or "never" for the largest number, as the daemon sends it.
pub(super) fn age(ms: u64) -> String {
    if ms == u64::MAX {
        "never".to_owned()
    } else {
        format!("{} ago", duration(ms))
    }
}

/// "0.3 s old", for the state that a server shows. The largest number means that it never had a majority.
pub(super) fn old(ms: u64) -> String {
    if ms == u64::MAX {
        "never had quorum".to_owned()
    } else {
        format!("{} old", duration(ms))
    }
}

/// "2026-03-01 12:00:00.250Z". The zone is UTC, because the servers of a cluster may have different ones.
pub(super) fn moment(unix_ms: u64) -> String {
    let at = i64::try_from(unix_ms)
        .ok()
        .and_then(DateTime::from_timestamp_millis)
        .unwrap_or(DateTime::<Utc>::MAX_UTC);
    at.format("%F %T%.3fZ").to_string()
}

/// "512 B", "1.5 MiB".
pub(super) fn bytes(count: u64) -> String {
    const UNITS: [(&str, u32); 4] = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match UNITS.iter().find(|(_, shift)| count >> shift > 0) {
        Some((unit, shift)) => {
            let tenths = (u128::from(count) * 10) >> shift;
            format!("{}.{} {unit}", tenths / 10, tenths % 10)
        }
        None => format!("{count} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::{age, bytes, moment};

    #[test]
    fn times_and_amounts() {
        assert_eq!(age(0), "0.0 s ago");
        assert_eq!(age(1_250), "1.2 s ago");
        assert_eq!(age(119_000), "119 s ago");
        assert_eq!(age(7_199_000), "119 min ago");
        assert_eq!(age(u64::MAX), "never");
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(bytes(u64::MAX), "16777215.9 TiB");
        assert_eq!(moment(0), "1970-01-01 00:00:00.000Z");
        assert_eq!(moment(951_782_400_000), "2000-02-29 00:00:00.000Z");
        assert_eq!(moment(1_772_366_399_250), "2026-03-01 11:59:59.250Z");
    }
}
