//! The headline: the most urgent thing, what led to it, and how many troubles there are besides.

use std::cmp::Reverse;

use api::alerts::Kind;
use api::console::v1::{Headline, Sentence, Trouble};
use consensus::state::{Outline, THIRD_VOTER, Wanted};

use super::past::{follows_failure, is_move, moved};
use super::readiness::listed;
use super::{Finding, Findings, HealthInput, Sign};

/// Sorts the most urgent trouble first, and accepted ones last.
pub(super) fn rank(finding: &Finding) -> (bool, Reverse<Sign>, Kind) {
    (
        finding.trouble.accepted.is_some(),
        Reverse(finding.sign),
        finding.kind,
    )
}

/// The troubles of `found` are sorted by [`rank`].
pub(super) fn of(input: &HealthInput<'_>, found: &Findings) -> Headline {
    let (sign, sentences) = match found.troubles.iter().find(|each| each.sets_signs()) {
        Some(worst) if input.has_majority => (worst.sign, story(input, &worst.trouble, found)),
        Some(worst) => without_majority(input, &worst.trouble, found),
        None => {
            let (sign, said) = without_trouble(found);
            (sign, vec![said])
        }
    };
    let module = sentences.iter().find_map(|said| said.fields.get("module"));
    Headline {
        sign: sign.word().to_owned(),
        module: module.cloned().unwrap_or_default(),
        sentences,
    }
}

fn story(input: &HealthInput<'_>, worst: &Trouble, found: &Findings) -> Vec<Sentence> {
    // A finding of the readiness check may stand for months, and must not hide what is wrong just now.
    let remark = found.remarks.iter().find(|(sign, _)| *sign == Sign::AtRisk);
    if let Some((_, said)) = remark.filter(|_| !worst.accept_command.is_empty()) {
        return [said.clone()].into_iter().chain(more(found, 0)).collect();
    }
    let cause = found
        .troubles
        .iter()
        .map(|each| &each.trouble)
        .find(|each| each.id == worst.cause);
    let told: Vec<Sentence> = [worst]
        .into_iter()
        .chain(cause)
        .filter_map(|each| each.what.clone())
        .collect();
    let more = more(found, told.len());
    takeover(input, worst)
        .into_iter()
        .chain(told)
        .chain(more)
        .collect()
}

fn more(found: &Findings, told: usize) -> Option<Sentence> {
    let counted = found
        .troubles
        .iter()
        .filter(|each| each.trouble.accepted.is_none());
    let untold = counted.count().saturating_sub(told);
    (untold > 0).then(|| Kind::More.sentence(&[("count", &untold.to_string())]))
}

/// This server knows nothing of the others, but it knows what it does not serve itself, and whom it needs.
fn without_majority(
    input: &HealthInput<'_>,
    worst: &Trouble,
    found: &Findings,
) -> (Sign, Vec<Sentence>) {
    let is_idle = |record: &Outline| {
        let report = input.report(&record.name, input.me);
        report.is_some_and(|report| !report.takes_clients)
            && record
                .hosts()
                .any(|host| record.wanted_on(host) == Wanted::Started)
    };
    let idle = input.state.outlines().filter(is_idle);
    let idle = listed(idle.map(|record| record.name.to_string()))
        .map(|names| Kind::NotRunning.sentence(&[("member", &input.name), ("names", &names)]));
    let voters = input.state.all_voters().into_iter();
    let silent = voters
        .filter(|voter| ![input.me, THIRD_VOTER].contains(voter) && input.live(*voter).is_none());
    let remedy = listed(silent.map(|voter| input.state.name_of(voter)))
        .map(|names| Kind::RegainMajority.sentence(&[("names", &names)]));
    let sign = if idle.is_some() {
        Sign::Down
    } else {
        Sign::Unknown
    };
    let mut troubles = found.troubles.iter();
    let why = troubles.find(|each| each.kind == Kind::TakeFailed);
    let why = why.and_then(|each| each.trouble.what.clone());
    let more = more(found, 1 + usize::from(why.is_some()));
    let sentences = [worst.what.clone(), why, idle, remedy, more];
    (sign, sentences.into_iter().flatten().collect())
}

/// The takeover from the server that has this trouble.
fn takeover(input: &HealthInput<'_>, trouble: &Trouble) -> Option<Sentence> {
    let module = trouble.module.parse().ok()?;
    let last = input
        .past
        .since_mirrored(&module)
        .find(|event| is_move(event, input.past.of_module(&module)))?;
    let (from, to) =
        moved(last).filter(|(from, _)| follows_failure(last) && *from == trouble.member)?;
    Some(Kind::TookOver.sentence(&[("module", &trouble.module), ("member", to), ("from", from)]))
}

fn without_trouble(found: &Findings) -> (Sign, Sentence) {
    if let Some(remark) = found.remarks.iter().min_by_key(|(sign, _)| Reverse(*sign)) {
        return remark.clone();
    }
    match found.modules.values().max() {
        None => (Sign::Off, Kind::NoModules.sentence(&[])),
        Some(Sign::Off) => (Sign::Off, Kind::AllOff.sentence(&[])),
        Some(_) => (Sign::Ready, Kind::AllWell.sentence(&[])),
    }
}
