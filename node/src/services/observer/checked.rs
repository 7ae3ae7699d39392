//! The contract of all checks: a result is passed, failed, not applicable or unknown, and counts for [`AGE_MAX`].

use std::fmt::Display;
use std::time::Duration;

/// A result is unknown once the next one is this late.
pub(super) const AGE_MAX: Duration = Duration::from_secs(60);

/// Runs `check` to its end. If that takes longer than `limit`, calls `expire` with the reason for which the previous result is unknown.
pub(super) async fn in_time<T>(
    what: &str,
    limit: Duration,
    check: impl Future<Output = T>,
    expire: impl FnOnce(String),
) -> T {
    let mut check = Box::pin(check);
    if let Ok(result) = tokio::time::timeout(limit, &mut check).await {
        return result;
    }
    expire(format!("could not check {what} within {limit:?}"));
    check.await
}

/// A check returns what it has found, which is nothing if it has passed or does not apply. Its error means that the result is unknown.
pub(super) trait Checked<T> {
    /// After an error, adds it to `unknown`, which keeps the module from being healthy. `what` completes "could not check".
    fn or_unknown(self, what: &str, unknown: &mut Vec<String>) -> T;
}

impl<T: Default, E: Display> Checked<T> for Result<T, E> {
    fn or_unknown(self, what: &str, unknown: &mut Vec<String>) -> T {
        self.unwrap_or_else(|error| {
            unknown.push(format!("could not check {what}: {error}"));
            T::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_late_check_expires_its_previous_result() {
        for (limit, is_late) in [(AGE_MAX, false), (Duration::ZERO, true)] {
            let mut has_expired = false;
            let (done, check) = tokio::sync::oneshot::channel::<()>();
            let done = is_late.then_some(done);
            let _ = in_time("", limit, check, |_| {
                has_expired = true;
                drop(done);
            })
            .await;
            assert_eq!(has_expired, is_late);
        }
    }
}
