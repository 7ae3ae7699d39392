//! Runs of bytes of one file in little memory: two or three bytes for a run of whole pages. They can only be read in their order.
//!
//! Each run is two numbers: its distance from the end of the run before, and its length. A number is a varint of twice its pages, or
//! else of twice its bytes and one.

use std::ops::Range;

use serde::{Deserialize, Serialize};

const PAGE_BYTES: u64 = 4096;

/// Runs that are not empty, in their order. They may touch. Stored.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Packed(pub(super) Box<[u8]>);

/// Reads the runs of a [`Packed`].
#[derive(Debug)]
pub(crate) struct Unpacking<B = Box<[u8]>> {
    bytes: B,
    read: usize,
    end: u64,
}

impl Packed {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The memory that the runs take, in bytes.
    pub(super) fn size(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn runs(&self) -> Unpacking<&[u8]> {
        Unpacking {
            bytes: &self.0[..],
            read: 0,
            end: 0,
        }
    }

    pub(super) fn add(&mut self, more: &Packed) {
        if !more.is_empty() {
            *self = closed(cut_at(more.runs(), self.runs()), 0).collect();
        }
    }
}

impl FromIterator<Range<u64>> for Packed {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(runs: I) -> Packed {
        let (mut bytes, mut end) = (Vec::new(), 0);
        for run in runs.into_iter().filter(|run| !run.is_empty()) {
            push_number(&mut bytes, run.start.wrapping_sub(end));
            push_number(&mut bytes, run.end - run.start);
            end = run.end;
        }
        Packed(bytes.into_boxed_slice())
    }
}

impl IntoIterator for Packed {
    type Item = Range<u64>;
    type IntoIter = Unpacking;

    fn into_iter(self) -> Unpacking {
        Unpacking {
            bytes: self.0,
            read: 0,
            end: 0,
        }
    }
}

fn push_number(bytes: &mut Vec<u8>, number: u64) {
    let mut rest = match number % PAGE_BYTES {
        0 => u128::from(number / PAGE_BYTES) * 2,
        _ => u128::from(number) * 2 + 1,
    };
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
}

impl<B: AsRef<[u8]>> Unpacking<B> {
    fn number(&mut self) -> Option<u64> {
        let mut coded = 0_u128;
        for shift in (0..u128::BITS).step_by(7) {
            let byte = *self.bytes.as_ref().get(self.read)?;
            self.read += 1;
            coded |= u128::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        let unit = if coded & 1 == 0 { PAGE_BYTES } else { 1 };
        Some(((coded >> 1) as u64).saturating_mul(unit))
    }
}

impl<B: AsRef<[u8]>> Iterator for Unpacking<B> {
    type Item = Range<u64>;

    fn next(&mut self) -> Option<Range<u64>> {
        let (distance, length) = (self.number()?, self.number()?);
        let start = self.end.wrapping_add(distance);
        self.end = start.saturating_add(length);
        Some(start..self.end)
    }
}

/// All bytes of both, in their order: each run of `kept` as it is, and what lies between them of `wide`.
pub(super) fn cut_at(
    wide: impl Iterator<Item = Range<u64>>,
    kept: impl Iterator<Item = Range<u64>>,
) -> impl Iterator<Item = Range<u64>> {
    let (mut wide, mut kept, mut at) = (wide.peekable(), kept.peekable(), 0_u64);
    std::iter::from_fn(move || {
        while wide.next_if(|run| run.end <= at).is_some() {}
        let rest = wide.peek().map(|run| run.start.max(at)..run.end);
        let limit = kept.peek().map_or(u64::MAX, |run| run.start);
        let run = match rest {
            Some(rest) if rest.start < limit => rest.start..rest.end.min(limit),
            Some(_) | None => kept.next()?,
        };
        at = run.end;
        Some(run)
    })
}

/// Joins the runs that are at most `gap` bytes apart.
pub(super) fn closed(
    runs: impl Iterator<Item = Range<u64>>,
    gap: u64,
) -> impl Iterator<Item = Range<u64>> {
    let mut runs = runs.peekable();
    std::iter::from_fn(move || {
        let mut run = runs.next()?;
        while let Some(next) = runs.next_if(|next| next.start.saturating_sub(run.end) <= gap) {
            run.end = next.end;
        }
        Some(run)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::journal::ranges::Ranges;

    fn any_runs() -> impl Strategy<Value = Vec<Range<u64>>> {
        let run = (
            0..200_u64,
            1..9_u64,
            proptest::sample::select(vec![1_u64, 2048, 1 << 56]),
        )
            .prop_map(|(start, length, unit)| start * unit..(start + length) * unit);
        proptest::collection::vec(run, 0..60)
    }

    fn joined(runs: impl IntoIterator<Item = Range<u64>>) -> Vec<Range<u64>> {
        let mut all = Ranges::default();
        runs.into_iter().for_each(|run| all.add(run));
        all.runs().collect()
    }

    proptest! {
        #[test]
        fn packed_runs_are_those_of_a_plain_set(first in any_runs(), second in any_runs()) {
            let (first, second) = (joined(first), joined(second));
            let both = joined(first.iter().chain(&second).cloned());
            let mut packed: Packed = first.iter().cloned().collect();
            let pieces: Vec<Range<u64>> = cut_at(second.iter().cloned(), packed.runs()).collect();
            prop_assert!(first.iter().all(|run| pieces.contains(run)));
            prop_assert!(pieces.windows(2).all(|pair| pair[0].end <= pair[1].start));
            prop_assert_eq!(joined(pieces), both.clone());
            packed.add(&second.into_iter().collect());
            prop_assert_eq!(packed.into_iter().collect::<Vec<_>>(), both);
        }
    }
}
