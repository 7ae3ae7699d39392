//! The second factor of a user: TOTP (RFC 6238) with SHA-1, six digits and 30 seconds, which every authenticator app knows.
//!
//! A code works once. The cluster keeps the last step that each user has spent. A server without a quorum cannot note it there and must
//! still let people in, so each console also remembers the steps that it has seen.

use crate::clock::unix_ms;
use crate::crypto::{random, sha256};
use crate::daemon::{Daemon, answer_within};
use crate::problem::Problem;
use api::console::v1::{FactorRequest, User};
use data_encoding::BASE32_NOPAD;
use parking_lot::Mutex;
use ring::hmac;
use std::collections::BTreeMap;
use std::time::Duration;

const SECRET_BYTES: usize = 20;
const STEP_MS: u64 = 30_000;
/// The clock of the app may be so many steps ahead or behind.
const DRIFT_STEPS: u64 = 1;
/// A login waits no longer for a quorum.
const QUORUM_WAIT: Duration = Duration::from_secs(3);
const NOT_LOGGED_IN: &str = "you are not logged in";
const CODE_NEEDED: &str = "this user has a second factor, and the request has no code";

static SPENT: Mutex<Spent> = Mutex::new(Spent(BTreeMap::new()));

/// In Base32, as apps take it.
pub(crate) fn new_secret() -> String {
    BASE32_NOPAD.encode(&random::<SECRET_BYTES>())
}

/// The step of time that has this code, if it is near `now_ms`.
pub(crate) fn step_of(secret: &str, typed: &str, now_ms: u64) -> Option<u64> {
    let secret = BASE32_NOPAD.decode(secret.as_bytes()).ok()?;
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &secret);
    // The time that it takes to compare digests tells nothing about the code.
    let typed = sha256(typed.replace(' ', "").as_bytes());
    let now = now_ms / STEP_MS;
    (now.saturating_sub(DRIFT_STEPS)..=now + DRIFT_STEPS)
        .rfind(|step| sha256(code_at(&key, *step).as_bytes()) == typed)
}

fn code_at(key: &hmac::Key, step: u64) -> String {
    let tag = hmac::sign(key, &step.to_be_bytes());
    let tag = tag.as_ref();
    let at = usize::from(tag[tag.len() - 1] & 0xf);
    let number = u32::from_be_bytes([tag[at] & 0x7f, tag[at + 1], tag[at + 2], tag[at + 3]]);
    format!("{:06}", number % 1_000_000)
}

/// Checks and spends the code of a user whose password was right. A user without a second factor passes.
pub(crate) async fn check(daemon: &Daemon, user: &User, typed: &str) -> Result<(), Problem> {
    if user.factor_secret.is_empty() {
        return Ok(());
    }
    if typed.is_empty() {
        return Err(Problem::unauthenticated(NOT_LOGGED_IN, CODE_NEEDED)
            .kind("code-needed")
            .next("send the code that your authenticator app shows"));
    }
    let step = step_of(&user.factor_secret, typed, unix_ms())
        .filter(|step| *step > user.factor_step && SPENT.lock().spend(&user.factor_secret, *step))
        .ok_or_else(wrong)?;
    let request = FactorRequest {
        name: user.name.clone(),
        step,
        ..FactorRequest::default()
    };
    match answer_within(QUORUM_WAIT, daemon.access().spend_code(request)).await {
        Ok(_) => Ok(()),
        Err(problem) => judge_unspent(&problem),
    }
}

/// Decides on a right code that the cluster has not noted. A server that takes part in nothing refuses it: it never again hears of a
/// spent code, and its tickets are good on all servers.
fn judge_unspent(problem: &Problem) -> Result<(), Problem> {
    match problem.status {
        400 => Err(wrong()),
        503 => {
            tracing::warn!("the other servers may accept this code once more: {problem}");
            Ok(())
        }
        _ => {
            let why = format!("the code cannot be recorded as used: {}", problem.detail);
            Err(Problem::not_now(NOT_LOGGED_IN, why)
                .kind("code-not-noted")
                .next("log in on another server of the cluster; skcli status here shows the state of this one"))
        }
    }
}

/// The password was right, and the code is still to come. That is neither a wrong guess nor a refused login.
pub(crate) fn asks_for_code(problem: &Problem) -> bool {
    problem.detail == CODE_NEEDED
}

fn wrong() -> Problem {
    Problem::unauthenticated(NOT_LOGGED_IN, "the code is wrong, or was used before")
        .kind("wrong-code")
        .next("wait for the next code; an administrator can remove a lost second factor")
}

/// The last step that was spent here, by the hash of its secret. Only those of the last minutes are kept.
struct Spent(BTreeMap<String, u64>);

impl Spent {
    /// False when this step or a later one is spent.
    fn spend(&mut self, secret: &str, step: u64) -> bool {
        self.0.retain(|_, last| *last + 2 * DRIFT_STEPS >= step);
        let last = self.0.entry(sha256(secret.as_bytes())).or_default();
        let is_new = *last < step;
        *last = step.max(*last);
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key of the examples in RFC 6238, appendix B.
    const SECRET: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

    #[test]
    fn the_codes_are_those_of_the_standard() {
        for (time_s, code) in [
            (59, "287082"),
            (1_111_111_109, "081804"),
            (1_234_567_890, "005 924"),
            (20_000_000_000, "353130"),
        ] {
            assert_eq!(step_of(SECRET, code, time_s * 1000), Some(time_s / 30));
        }
    }

    #[test]
    fn a_code_is_good_one_step_before_and_after_its_own() {
        let step = 1_234_567_890 / 30;
        let is_good = |now: u64| step_of(SECRET, "005924", now * STEP_MS).is_some();
        assert_eq!(
            [step - 2, step - 1, step + 1, step + 2].map(is_good),
            [false, true, true, false]
        );
        for wrong in ["", "5924", "005925", "0059240"] {
            assert_eq!(step_of(SECRET, wrong, step * STEP_MS), None);
        }
    }

    #[test]
    fn a_server_without_a_quorum_lets_in_and_an_unfit_one_says_where_to_go() {
        assert!(judge_unspent(&Problem::unavailable("", "there is no leader")).is_ok());
        let used = judge_unspent(&Problem::invalid("", "")).unwrap_err();
        assert_eq!(used.status, 401);
        let unfit = Problem::not_now("", "this server takes part in nothing");
        let said = judge_unspent(&unfit).unwrap_err().to_string();
        assert!(
            said.contains("in nothing; next: log in on another server"),
            "{said}"
        );
    }

    #[test]
    fn a_step_is_spent_once_and_remembered_while_its_code_is_good() {
        let mut spent = Spent(BTreeMap::new());
        assert!(spent.spend("a", 10));
        assert!(spent.spend("b", 12));
        assert!(!spent.spend("a", 10) && !spent.spend("b", 11));
        assert!(spent.spend("b", 13));
        assert_eq!(spent.0.len(), 1);
    }
}
