//! "Did you mean": the allowed word nearest to a misspelt one.

use strsim::osa_distance;

/// Longer words are not compared, because the cost is quadratic and no word of the language is that long.
const WORD_CHARACTERS_MAX: usize = 64;

/// The allowed word within a third of the length of `word`, at least one edit; the first of the nearest ones. A swap of
/// neighbours is one edit.
pub(crate) fn nearest<'a>(word: &str, allowed: &[&'a str]) -> Option<&'a str> {
    let length = word.chars().count();
    if length == 0 || length > WORD_CHARACTERS_MAX {
        return None;
    }
    let reach = (length / 3).max(1);
    let wanted = word.to_lowercase();
    allowed
        .iter()
        .map(|candidate| (osa_distance(&wanted, &candidate.to_lowercase()), *candidate))
        .filter(|(edits, _)| *edits <= reach)
        .min_by_key(|(edits, _)| *edits)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn finds_slips_and_leaves_strangers_alone() {
        let allowed = ["heart", "vip", "rfs", "user"];
        assert_eq!(nearest("hearth", &allowed), Some("heart"));
        assert_eq!(nearest("VIP", &allowed), Some("vip"));
        assert_eq!(nearest("rsf", &allowed), Some("rfs"));
        assert_eq!(nearest("banana", &allowed), None);
        assert_eq!(nearest("", &allowed), None);
    }
}
