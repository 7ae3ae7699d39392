//! Which releases work together. A cluster upgrades one release at a time, so this one knows only its predecessor.

use crate::peer::v1::EnrolRequest;

/// The oldest release that may be in a cluster with this one.
pub const PREVIOUS: &str = "0.4";
/// The number of features that [`PREVIOUS`] announces.
const FEATURES_OF_PREVIOUS: u32 = 19;
/// From 0.5, each release announces one more than its predecessor, so that the number tells them apart.
const FEATURES: u32 = 20;

/// What this release announces. [`PREVIOUS`] looks for each number that it needs.
pub fn features() -> Vec<u32> {
    (1..=FEATURES).collect()
}

impl EnrolRequest {
    /// An empty request that announces this release.
    pub fn of_this_release() -> EnrolRequest {
        EnrolRequest {
            features: features(),
            ..EnrolRequest::default()
        }
    }

    /// Whether the joining member runs [`PREVIOUS`], this release or the next one.
    pub fn is_compatible(&self) -> bool {
        (FEATURES_OF_PREVIOUS..=FEATURES + 1).contains(self.features.last().unwrap_or(&0))
    }
}

/// The first release that lies between two versions, such as `0.4` between `0.3.1` and `0.5.0`. `None` if they work together.
pub fn skipped_between(one: &str, other: &str) -> Option<String> {
    let release = |version: &str| {
        let mut numbers = version.split('.').map(str::parse::<u32>);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
    };
    let (one, other) = (release(one)?, release(other)?);
    let ((major, minor), newer) = (one.min(other), one.max(other));
    (newer.0 == major && newer.1 - minor > 1).then(|| format!("{major}.{}", minor + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_neighbouring_release_may_join() {
        // The counts of 0.2, 0.3, 0.4, 0.6 and 0.7.
        for (count, expected) in [(0, false), (12, false), (19, true), (21, true), (22, false)] {
            let request = EnrolRequest {
                features: (1..=count).collect(),
                ..EnrolRequest::default()
            };
            assert_eq!(request.is_compatible(), expected, "{count}");
        }
        assert!(EnrolRequest::of_this_release().is_compatible());
    }

    #[test]
    fn the_release_to_install_first_is_named() {
        for (one, other, skipped) in [
            ("0.4.0", "0.5.0", None),
            ("0.5.2", "0.5.0", None),
            ("0.3.1", "0.5.0", Some("0.4")),
            ("0.12.0", "0.9.0", Some("0.10")),
            ("0.9.0", "1.0.0", None),
            ("", "0.5.0", None),
        ] {
            assert_eq!(skipped_between(one, other).as_deref(), skipped);
        }
    }

    #[test]
    fn previous_is_the_release_before_this_one() {
        let version = env!("CARGO_PKG_VERSION");
        assert!(!version.starts_with(PREVIOUS));
        assert_eq!(skipped_between(PREVIOUS, version), None);
    }
}
