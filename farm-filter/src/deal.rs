//! Which server owns which bucket: weighted rendezvous.
//!
//! Each slot has a fixed number `u` between 0 and 1 for each bucket, and the smallest `-log(u) / power` wins. A score does not
//! depend on the other servers, so a change moves buckets only to or from the server that changed. The numbers are the points of
//! a lattice, because those of a hash would leave two equal servers several percent apart.
//!
//! Every server computes the table for itself, so the arithmetic is integer and no version may change the result.

use crate::{BUCKETS, SERVERS_MAX, Slot};

/// Step and shift of each slot in a rank-1 lattice. Any odd steps give a valid table. These come from a search for the smallest
/// error of the shares over sampled subsets and weights, in favour of the low slots.
const LATTICE: [(usize, usize); SERVERS_MAX] = [
    (847, 777),
    (477, 730),
    (571, 293),
    (775, 934),
    (87, 437),
    (593, 891),
    (577, 367),
    (679, 344),
    (341, 73),
    (63, 379),
    (529, 785),
    (861, 20),
    (179, 66),
    (241, 693),
    (103, 429),
    (643, 414),
];

const FRACTION_BITS: u32 = 24;

/// `-log2((point + 0.5) / BUCKETS)` in fixed point.
static SCORES: [u32; BUCKETS] = {
    let mut scores = [0; BUCKETS];
    let mut point = 0;
    while point < BUCKETS {
        scores[point] = log2(2 * BUCKETS as u64) - log2(2 * point as u64 + 1);
        point += 1;
    }
    scores
};

/// Each squaring of the mantissa yields one more bit of the logarithm.
const fn log2(number: u64) -> u32 {
    let mut result = number.ilog2();
    let mut mantissa = number << (31 - result);
    let mut bits = 0;
    while bits < FRACTION_BITS {
        mantissa = (mantissa * mantissa) >> 31;
        let bit = (mantissa >> 32) as u32;
        mantissa >>= bit;
        result = result * 2 + bit;
        bits += 1;
    }
    result
}

/// The owner of each bucket, whatever the order of `powers`. A power of 0 and a slot beyond [`SERVERS_MAX`] get nothing.
pub fn deal(powers: &[(Slot, u32)]) -> [Option<Slot>; BUCKETS] {
    std::array::from_fn(|bucket| {
        let bids = powers.iter().filter_map(|&(slot, power)| {
            let (step, shift) = LATTICE.get(usize::from(slot))?;
            let score = u64::from(SCORES[(bucket * step + shift) % BUCKETS]) << 32;
            Some((score.checked_div(power.into())?, slot))
        });
        bids.min().map(|(_score, slot)| slot)
    })
}
