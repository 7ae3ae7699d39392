//! Decides who may lead a module with `failover="off"`: the server that led it last, until an operator chooses another one.
//!
//! The cluster names a successor for every primary that is lost, and the record has no field that could forbid it: a member of the first
//! release would not read one. So the successor gives the role back without having led. That leaves both copies in the in-sync set, and the
//! former primary leads again when it returns.

use consensus::state::{EventKind, MirrorRecord, ServerId};

/// True when an operator has made `me` the primary of `record`. `cause` is the event of the last role change.
pub fn is_chosen(record: &MirrorRecord, me: ServerId, cause: Option<&EventKind>) -> bool {
    let was_meant = matches!(
        cause,
        Some(
            EventKind::PrimaryClaimed { .. }
                | EventKind::PrimaryForced { .. }
                | EventKind::SwitchedOver { .. }
        )
    );
    record.primary == Some(me) && was_meant
}

#[cfg(test)]
mod tests {
    use consensus::state::Who;

    use super::*;
    use crate::mirror::goal::tests::record;

    const ME: ServerId = ServerId(1);
    const PEER: ServerId = ServerId(2);

    /// Goal: the loss of a primary chooses nobody, the command of an operator does.
    #[test]
    fn only_an_operator_chooses_another_server() {
        let who = |id| Who {
            id,
            name: "s1".parse().expect("a valid name"),
        };
        let switched = EventKind::SwitchedOver {
            from: who(PEER),
            to: who(ME),
        };
        let claimed = EventKind::PrimaryClaimed { server: who(ME) };
        let lost = EventKind::FailedOver {
            from: who(PEER),
            to: who(ME),
        };
        let restarted = EventKind::HandedOver {
            from: who(PEER),
            to: who(ME),
        };
        let (mine, theirs) = (
            record(7, Some(ME), &[ME, PEER]),
            record(7, Some(PEER), &[ME, PEER]),
        );
        let table = [
            (&mine, Some(&switched), true),
            (&mine, Some(&claimed), true),
            (&mine, Some(&lost), false),
            (&mine, Some(&restarted), false),
            (&mine, None, false),
            (&theirs, Some(&switched), false),
        ];
        for (record, cause, expected) in table {
            assert_eq!(is_chosen(record, ME, cause), expected, "{cause:?}");
        }
    }
}
