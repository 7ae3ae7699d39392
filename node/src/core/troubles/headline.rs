//! The headline: the most urgent thing, what led to it, and how many troubles there are besides.

use std::cmp::Reverse;

use api::console::v1::{Headline, Sentence, Trouble};

use super::sentences::PATTERNS;
use super::{Finding, Findings, Sight, Sign, sentence};
use crate::core::past::{follows_failure, moved};

/// Sorts the most urgent trouble first.
pub(super) fn rank(finding: &Finding) -> (Reverse<Sign>, Option<usize>) {
    let position = PATTERNS
        .iter()
        .position(|(kind, _)| *kind == finding.trouble.kind);
    (Reverse(finding.sign), position)
}

/// The troubles of `found` are sorted by [`rank`].
pub(super) fn of(sight: &Sight<'_>, found: &Findings) -> Headline {
    let (sign, sentences) = match found.troubles.iter().find(|each| each.sets_signs()) {
        Some(worst) if sight.has_majority => (worst.sign, story(sight, &worst.trouble, found)),
        Some(worst) => (Sign::Unknown, story(sight, &worst.trouble, found)),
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

fn story(sight: &Sight<'_>, worst: &Trouble, found: &Findings) -> Vec<Sentence> {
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
    let untold = found.troubles.len() - told.len();
    let more = (untold > 0).then(|| sentence("more", &[("count", &untold.to_string())]));
    takeover(sight, worst)
        .into_iter()
        .chain(told)
        .chain(more)
        .collect()
}

/// The takeover from the server that has this trouble.
fn takeover(sight: &Sight<'_>, trouble: &Trouble) -> Option<Sentence> {
    let module = trouble.module.parse().ok()?;
    let last = sight
        .past
        .since_mirrored(&module)
        .find(|event| event.kind.moves_primary())?;
    let (from, to) =
        moved(last).filter(|(from, _)| follows_failure(last) && *from == trouble.member)?;
    Some(sentence(
        "took_over",
        &[("module", &trouble.module), ("member", to), ("from", from)],
    ))
}

fn without_trouble(found: &Findings) -> (Sign, Sentence) {
    if let Some(remark) = found.remarks.iter().min_by_key(|(sign, _)| Reverse(*sign)) {
        return remark.clone();
    }
    match found.modules.values().max() {
        None => (Sign::Off, sentence("no_modules", &[])),
        Some(Sign::Off) => (Sign::Off, sentence("all_off", &[])),
        Some(_) => (Sign::Ready, sentence("all_well", &[])),
    }
}
