//! Decides what a primary proposes once nothing of the module runs on its server any more (R11, R16).

use consensus::state::{MirrorRecord, ServerId};

/// How the last tenure at the epoch of the record ended. All false when that tenure was fenced or never began.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Ending {
    /// The secondary has had a session in this tenure. Otherwise its copy is as the former tenure left it.
    pub was_attached: bool,
    /// After the last change, the secondary confirmed that it has applied everything and that it is on both disks.
    pub is_confirmed: bool,
    /// The mount came off in order, so this copy has no writes that the other one lacks.
    pub is_clean: bool,
}

/// The proposal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HandOver {
    /// Both copies are equal: the other server leads without reintegration.
    SwitchOver {
        /// The secondary.
        to: ServerId,
    },
    /// Both copies are whole: any server that may lead can.
    StepDown,
    /// The other copy may be damaged, or one of the copies may be complete in memory only, and a step-down would claim that both are whole.
    /// After this copy was synced to its disk, it is the only one that counts.
    Drop {
        /// The secondary.
        secondary: ServerId,
    },
}

/// The proposal of the primary `me` of `record`; `to` names the secondary when a switchover was asked for.
pub fn hand_over(
    record: &MirrorRecord,
    me: ServerId,
    to: Option<ServerId>,
    ending: Ending,
) -> HandOver {
    let must_drop = is_in_doubt(record, ending) || lacks_word(record, ending);
    if let Some(secondary) = record.peer_of(me).filter(|_| must_drop) {
        return HandOver::Drop { secondary };
    }
    match to.filter(|_| ending.is_confirmed && ending.is_clean) {
        Some(to) => HandOver::SwitchOver { to },
        None => HandOver::StepDown,
    }
}

/// True when the secondary counts, and its stream ended or stalled before it confirmed the end. It may have refused a change. A moment earlier
/// the same loss would have dropped it (R4).
pub fn is_in_doubt(record: &MirrorRecord, ending: Ending) -> bool {
    record.in_sync.len() > 1 && ending.was_attached && !ending.is_confirmed
}

/// True when one copy may be complete in memory only and no sync confirmed it. A stopping daemon that has nothing against the secondary then
/// proposes nothing, so that the record keeps this doubt.
pub fn lacks_word(record: &MirrorRecord, ending: Ending) -> bool {
    !record.received_only.is_empty() && !ending.is_confirmed
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::story::record;

    const ME: ServerId = ServerId(1);
    const PEER: ServerId = ServerId(2);
    const SWITCH_OVER: HandOver = HandOver::SwitchOver { to: PEER };
    const DROP: HandOver = HandOver::Drop { secondary: PEER };

    /// Goal: a primary was fenced in the middle of a switchover and got its right back. It claims neither that both copies are equal nor
    /// that both are whole.
    #[test]
    fn regression_a_fenced_primary_does_not_call_the_copies_the_same() {
        let both = |received: &[ServerId]| {
            let mut record = record(7, Some(ME), &[ME, PEER]);
            record.received_only = received.iter().copied().collect::<BTreeSet<_>>();
            record
        };
        // Columns: copies that may be complete in memory only, confirmed, clean, proposal with a switchover, proposal without.
        let table = [
            (both(&[]), true, true, SWITCH_OVER, HandOver::StepDown),
            (
                both(&[]),
                true,
                false,
                HandOver::StepDown,
                HandOver::StepDown,
            ),
            (
                both(&[]),
                false,
                true,
                HandOver::StepDown,
                HandOver::StepDown,
            ),
            (
                both(&[]),
                false,
                false,
                HandOver::StepDown,
                HandOver::StepDown,
            ),
            (both(&[PEER]), true, true, SWITCH_OVER, HandOver::StepDown),
            (
                both(&[PEER]),
                true,
                false,
                HandOver::StepDown,
                HandOver::StepDown,
            ),
            (both(&[PEER]), false, true, DROP, DROP),
            (both(&[ME]), false, true, DROP, DROP),
            (both(&[PEER]), false, false, DROP, DROP),
        ];
        for (record, is_confirmed, is_clean, asked, not_asked) in table {
            let ending = Ending {
                was_attached: is_confirmed,
                is_confirmed,
                is_clean,
            };
            assert_eq!(
                hand_over(&record, ME, Some(PEER), ending),
                asked,
                "{record:?} {ending:?}"
            );
            assert_eq!(
                hand_over(&record, ME, None, ending),
                not_asked,
                "{record:?} {ending:?}"
            );
        }
    }

    /// Goal: the stream ended after the drain. The secondary does not get the role, whether a switchover or a stop was asked for.
    #[test]
    fn regression_a_secondary_that_did_not_confirm_is_dropped() {
        let (both, alone) = (record(7, Some(ME), &[ME, PEER]), record(8, Some(ME), &[ME]));
        for is_clean in [true, false] {
            let ending = Ending {
                was_attached: true,
                is_confirmed: false,
                is_clean,
            };
            assert_eq!(hand_over(&both, ME, Some(PEER), ending), DROP);
            assert_eq!(hand_over(&both, ME, None, ending), DROP);
            assert_eq!(hand_over(&alone, ME, None, ending), HandOver::StepDown);
        }
    }

    #[test]
    fn a_primary_that_is_alone_steps_down() {
        let alone = record(7, Some(ME), &[ME]);
        let fenced = Ending::default();
        assert_eq!(hand_over(&alone, ME, None, fenced), HandOver::StepDown);
    }
}
