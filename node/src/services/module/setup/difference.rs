//! Shows how two packages differ: file by file, line by line.

use std::collections::{BTreeMap, BTreeSet};

use module::Package;

use crate::core::replication::amounts::size;

/// Lines shown of one file.
const LINES_SHOWN_MAX: usize = 40;
/// Steps of a comparison line by line. A larger change is shown as one block: all old lines, then all new ones.
const STEPS_MAX: usize = 1 << 20;

/// Lists how the files of `new` differ from those of `old`; empty when they are the same.
pub(super) fn difference(old: &Package, new: &Package) -> Vec<String> {
    let (old, new): (BTreeMap<_, _>, BTreeMap<_, _>) =
        (old.files().collect(), new.files().collect());
    let names: BTreeSet<&str> = old.keys().chain(new.keys()).copied().collect();
    let mut lines = Vec::new();
    for name in names {
        match (old.get(name), new.get(name)) {
            (Some(old), Some(new)) if old == new => {}
            (Some(old), Some(new)) => {
                lines.push(format!("{name}: changed"));
                lines.extend(of_texts(old, new));
            }
            (None, Some(new)) => lines.push(format!("{name}: new, {}", size(new.len() as u64))),
            (Some(_), None) => lines.push(format!("{name}: removed")),
            (None, None) => {}
        }
    }
    lines
}

pub(crate) fn of_texts(old: &[u8], new: &[u8]) -> Vec<String> {
    let (Some(old), Some(new)) = (module::text_of(old), module::text_of(new)) else {
        return vec!["  (not text)".to_owned()];
    };
    let mut lines = of_lines(
        &old.lines().collect::<Vec<_>>(),
        &new.lines().collect::<Vec<_>>(),
    );
    if lines.is_empty() {
        // Only the line endings differ.
        lines.push("  (line endings)".to_owned());
    }
    let more = lines.len().saturating_sub(LINES_SHOWN_MAX);
    if more > 0 {
        lines.truncate(LINES_SHOWN_MAX);
        lines.push(format!("  ... and {more} more lines"));
    }
    lines
}

/// The removed and the added lines, in the order of the file.
fn of_lines(old: &[&str], new: &[&str]) -> Vec<String> {
    let same = |pairs: &mut dyn Iterator<Item = (&&str, &&str)>| {
        pairs.take_while(|(old, new)| old == new).count()
    };
    let begin = same(&mut old.iter().zip(new));
    let (old, new) = (&old[begin..], &new[begin..]);
    let end = same(&mut old.iter().rev().zip(new.iter().rev()));
    let (old, new) = (&old[..old.len() - end], &new[..new.len() - end]);
    let went = |line: &&str| format!("  - {line}");
    let came = |line: &&str| format!("  + {line}");
    if old.len().saturating_mul(new.len()) > STEPS_MAX {
        return old.iter().map(went).chain(new.iter().map(came)).collect();
    }
    let common = common_after(old, new);
    let (mut i, mut j) = (0, 0);
    let mut lines = Vec::new();
    while i < old.len() || j < new.len() {
        if i < old.len() && j < new.len() && old[i] == new[j] {
            (i, j) = (i + 1, j + 1);
        } else if j == new.len() || i < old.len() && common[i + 1][j] >= common[i][j + 1] {
            lines.push(went(&old[i]));
            i += 1;
        } else {
            lines.push(came(&new[j]));
            j += 1;
        }
    }
    lines
}

/// The number of lines that `old` from line `i` and `new` from line `j` have in common.
fn common_after(old: &[&str], new: &[&str]) -> Vec<Vec<u32>> {
    let mut common = vec![vec![0; new.len() + 1]; old.len() + 1];
    for i in (0..old.len()).rev() {
        for j in (0..new.len()).rev() {
            common[i][j] = if old[i] == new[j] {
                common[i + 1][j + 1] + 1
            } else {
                common[i + 1][j].max(common[i][j + 1])
            };
        }
    }
    common
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(old: &str, new: &str) -> String {
        of_texts(old.as_bytes(), new.as_bytes()).join("\n")
    }

    #[test]
    fn lines_that_went_and_came_are_shown_in_their_order() {
        assert_eq!(shown("a\nb\nc\n", "a\nx\nc\n"), "  - b\n  + x");
        assert_eq!(shown("a\nb\nc\nd\n", "b\nc\ne\nd\n"), "  - a\n  + e");
        assert_eq!(shown("a\n", ""), "  - a");
        assert_eq!(shown("", "a\n"), "  + a");
        assert_eq!(shown("a\r\n", "a\n"), "  (line endings)");
        assert_eq!(of_texts(b"\xff", b"\xfe"), ["  (not text)"]);
    }

    #[test]
    fn a_large_change_stays_short() {
        let text = |word: &str| {
            (0..2000)
                .map(|n| format!("{word} {n}\n"))
                .collect::<String>()
        };
        let lines = of_texts(text("old").as_bytes(), text("new").as_bytes());
        assert_eq!(lines.len(), LINES_SHOWN_MAX + 1);
        assert_eq!(lines.last().unwrap(), "  ... and 3960 more lines");
    }
}
