//! The troubles of a pair's tie-breaker and of its third vote.

use api::alerts::Kind;
use api::peer::v1::TiebreakerReport;
use consensus::state::ServerId;

use super::readiness::DAY_MS;
use super::{Course, Finding, Findings, HealthInput, Sign};
use crate::cluster::tiebreaker::{ABANDON_REJOIN, TAKE_OVER, partner};

/// A store that restarts wakes nobody.
const FAILED_DELAY_MS: u64 = 60_000;
/// The vote is returned, and a server is ready, within a few leases.
const UNDER_WAY_MS_MAX: u64 = 60_000;
const CREDENTIALS_MS_MIN: u64 = 14 * DAY_MS;
const STATE: &str = "skcli cluster tiebreaker status";
const TEST: &str = "skcli cluster tiebreaker test    # after fixing it";

pub(super) fn judge(input: &HealthInput<'_>, found: &mut Findings) {
    let Some(other) = partner(input.state, input.me) else {
        return;
    };
    // With a switch a server keeps its lease until it is switched off, also while it cannot take the vote.
    if !input.has_majority || !other.is_down && input.live(other.id).is_none() {
        found.troubles.extend(take_failed(input));
    }
    if !input.has_majority {
        return;
    }
    // `server_down` says all there is to say about the vote while a server is missing.
    let is_whole = input.live(other.id).is_some();
    let holder = input.state.vote_holder();
    if let Some(holder) = holder.filter(|_| is_whole) {
        let name = input.state.name_of(holder);
        let presences = input.state.members.keys();
        let back_at = presences.filter_map(|id| Some(input.past.presence_of(*id)?.at_unix_ms));
        under_way(Kind::VoteHeld, &name, back_at.max(), found);
    }
    for member in input.state.members.values() {
        let (name, Some(report)) = (member.name.as_str(), report_of(input, member.id)) else {
            continue;
        };
        if let Some(failure) = &report.failure {
            let fields = [("member", name), ("detail", failure)];
            let finding = Finding::new(Kind::TiebreakerFailed, name, &fields, TEST);
            found.troubles.push(finding.after(FAILED_DELAY_MS, None));
        } else if !report.is_ready && is_whole && holder.is_none() {
            under_way(
                Kind::VoteNotReady,
                name,
                report.unready_since_unix_ms,
                found,
            );
        }
    }
}

/// What will make the tie-breaker fail, although it works now.
pub(super) fn findings(input: &HealthInput<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for member in input.state.members.values() {
        let (name, Some(report)) = (member.name.as_str(), report_of(input, member.id)) else {
            continue;
        };
        if let Some(until) = report
            .expires_unix_ms
            .filter(|at| *at <= input.now_unix_ms + CREDENTIALS_MS_MIN)
        {
            let days = (until.saturating_sub(input.now_unix_ms) / DAY_MS).to_string();
            let fields = [
                ("member", name),
                ("days", &days),
                ("until_unix_ms", &until.to_string()),
            ];
            let next = format!(
                "skcli cluster check    # after writing a new token into the secret file on {name}"
            );
            findings.push(Finding::new(Kind::CredentialsExpire, name, &fields, &next));
        }
        if let Some(host) = &report.proxy_server
            && !findings
                .iter()
                .any(|it| it.trouble.id == Kind::ProxyOnServer.id(host))
        {
            let next = format!(
                "systemctl edit sidekick    # on {name}: set https_proxy to a third machine"
            );
            findings.push(Finding::new(
                Kind::ProxyOnServer,
                host,
                &[("member", host)],
                &next,
            ));
        }
    }
    findings
}

/// The command for a server of a pair that misses the other one.
pub(super) fn step_by_hand(input: &HealthInput<'_>) -> Option<String> {
    if input.is_rejoining {
        return Some(ABANDON_REJOIN.to_owned());
    }
    let other = partner(input.state, input.me).filter(|it| input.live(it.id).is_none())?;
    Some(format!(
        "{TAKE_OVER}    # only if {} is switched off",
        other.name
    ))
}

fn report_of<'a>(input: &'a HealthInput<'_>, server: ServerId) -> Option<&'a TiebreakerReport> {
    input.state.tiebreaker()?;
    input.live(server)?.member.tiebreaker.as_ref()
}

fn take_failed(input: &HealthInput<'_>) -> Option<Finding> {
    let obstacle = report_of(input, input.me)?.obstacle.as_ref()?;
    let fields = [("member", input.name.as_str()), ("detail", obstacle)];
    let next = step_by_hand(input).unwrap_or_else(|| STATE.to_owned());
    let mut finding = Finding::new(Kind::TakeFailed, &input.name, &fields, &next);
    if !input.has_majority {
        finding.trouble.cause = Kind::NoMajority.id(&input.name);
    }
    Some(finding.after(FAILED_DELAY_MS, None))
}

/// Not all is well from the first moment on, but only what lasts is a trouble.
fn under_way(kind: Kind, member: &str, since_unix_ms: Option<u64>, found: &mut Findings) {
    let fields = [("member", member)];
    found.remarks.push((Sign::UnderWay, kind.sentence(&fields)));
    let mut finding = Finding::new(kind, member, &fields, STATE);
    finding.course = Course::Planned;
    found
        .troubles
        .push(finding.after(UNDER_WAY_MS_MAX, since_unix_ms));
}
