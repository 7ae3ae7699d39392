//! Times and counts as people say them.

use std::time::Duration;

/// `500 ms`, `15 s`, `3 min`, `5 h`; always rounded down.
pub(crate) fn duration(time: Duration) -> String {
    match time.as_secs() {
        0 => format!("{} ms", time.as_millis()),
        seconds @ 1..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

/// At most `most` characters of `text`.
pub(crate) fn shortened(text: &str, most: usize) -> String {
    text.chars().take(most).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_in_the_unit_that_people_would_use() {
        for (milliseconds, text) in [
            (0, "0 ms"),
            (500, "500 ms"),
            (1_999, "1 s"),
            (119_000, "119 s"),
            (185_000, "3 min"),
            (7_200_000, "2 h"),
        ] {
            assert_eq!(duration(Duration::from_millis(milliseconds)), text);
        }
    }
}
