//! Durations as people write them, in a module file or on the command line.

use std::time::Duration;

/// Reads a whole number with the unit `d`, `h`, `m`, `s`, `ms` or `us`. Without a unit it has `default_unit`.
#[must_use]
pub fn duration(text: &str, default_unit: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let micros = match if unit.is_empty() { default_unit } else { unit } {
        "us" => 1,
        "ms" => 1_000,
        "s" => 1_000_000,
        "m" => 60_000_000,
        "h" => 3_600_000_000,
        "d" => 86_400_000_000,
        _ => return None,
    };
    Some(Duration::from_micros(
        number.parse::<u64>().ok()?.checked_mul(micros)?,
    ))
}
