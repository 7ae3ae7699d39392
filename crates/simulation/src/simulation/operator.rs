//! Draws what an operator does to a pair, one step after the other. Nothing is undone unless a later step does it.

use super::clock::{MS, SECOND};
use super::faults::{Deed, EVERY_CHANNEL, Plan};
use super::network::Link;
use super::random::Random;

/// Longer than a server counts as just booted.
pub(super) const LONG_ABSENCE: u64 = 620 * SECOND;

/// Returns the steps and the time of their end.
pub(super) fn draw_sequence(random: &mut Random, lans: usize) -> (Plan, u64) {
    let both_ways = |lan| [(0, 1), (1, 0)].map(|(from, to)| Link { from, to, lan });
    let (mut plan, mut at) = (Plan::default(), 8 * SECOND);
    let (mut is_up, mut is_cut, mut are_idle) = ([true; 2], false, [false; 2]);
    for _ in 0..random.between(4, 12) {
        let place = random.pick(&[0, 1]);
        let deed = match random.between(0, 9) {
            0 | 1 => {
                let links = (0..lans).flat_map(both_ways).collect();
                let channels = EVERY_CHANNEL.to_vec();
                is_cut = !is_cut;
                match is_cut {
                    true => Deed::Cut { links, channels },
                    false => Deed::Mend { links, channels },
                }
            }
            2 => {
                are_idle[place] = !are_idle[place];
                let are_idle = are_idle[place];
                Deed::Clients { place, are_idle }
            }
            _ if !is_up[place] => {
                is_up[place] = true;
                Deed::Boot { place }
            }
            3..=6 if is_cut || !is_up[1 - place] => Deed::Seize { place },
            _ => {
                is_up[place] = false;
                match random.chance(50) {
                    true => Deed::Stop { place },
                    false => Deed::Crash { place, power: true },
                }
            }
        };
        plan.deeds.push((at, deed));
        at += match is_up[0] != is_up[1] && random.chance(1) {
            true => LONG_ABSENCE,
            false => random.between(3000, 9000) * MS,
        };
    }
    (plan, at)
}
