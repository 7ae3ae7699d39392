use crate::primary::acknowledgement::*;

const NOW: AnswerTime = AnswerTime::Now;
const ACK: AnswerTime = AnswerTime::AfterAck;
const RECORD: AnswerTime = AnswerTime::AfterRecord;

fn attached(session: u64) -> AckEvent {
    AckEvent::Attached {
        session,
        in_sync: false,
    }
}

fn shipped(session: u64) -> Ticket {
    Ticket::Shipped { session, seq: 1 }
}

/// Answers for a ticket of the running session (2), of an older one (1), and for none.
fn answers(core: &Core) -> [AnswerTime; 3] {
    [
        core.answer(shipped(2)),
        core.answer(shipped(1)),
        core.answer(Ticket::NotShipped),
    ]
}

#[test]
fn every_state_has_its_answers() {
    use AckEvent::{AdditionAbandoned, AdditionHeld, Fenced, RecordSet, Resynced, SessionLost};
    let added = RecordSet { counts_peer: true };
    let dropped = RecordSet { counts_peer: false };
    let (lost, synced) = (SessionLost { session: 2 }, Resynced { session: 2 });
    let fenced = [AnswerTime::Fenced; 3];
    let cases: &[(&str, bool, &[AckEvent], [AnswerTime; 3])] = &[
        ("alone", false, &[], [NOW, NOW, NOW]),
        ("alone, resync", false, &[attached(2)], [NOW, NOW, NOW]),
        (
            "alone, resync done",
            false,
            &[attached(2), synced],
            [NOW, NOW, NOW],
        ),
        (
            "alone, session lost",
            false,
            &[attached(2), lost],
            [NOW, NOW, NOW],
        ),
        (
            "held",
            false,
            &[attached(2), synced, AdditionHeld],
            [ACK, NOW, NOW],
        ),
        (
            "held, lost",
            false,
            &[attached(2), synced, AdditionHeld, lost],
            [RECORD, RECORD, RECORD],
        ),
        (
            "held, lost, dropped",
            false,
            &[attached(2), synced, AdditionHeld, lost, dropped],
            [NOW, NOW, NOW],
        ),
        (
            "held, lost, next session",
            false,
            &[
                attached(1),
                AdditionHeld,
                SessionLost { session: 1 },
                attached(2),
            ],
            [ACK, RECORD, RECORD],
        ),
        (
            "held, abandoned",
            false,
            &[attached(2), synced, AdditionHeld, AdditionAbandoned],
            [NOW, NOW, NOW],
        ),
        (
            "held, rejected",
            false,
            &[attached(2), synced, AdditionHeld, dropped],
            [NOW, NOW, NOW],
        ),
        (
            "lock-step",
            false,
            &[attached(2), synced, AdditionHeld, added],
            [ACK, NOW, NOW],
        ),
        (
            "lock-step, late abandonment",
            false,
            &[attached(2), AdditionHeld, added, AdditionAbandoned],
            [ACK, NOW, NOW],
        ),
        (
            "lost",
            false,
            &[attached(2), synced, AdditionHeld, added, lost],
            [RECORD, RECORD, RECORD],
        ),
        (
            "lost, dropped",
            false,
            &[attached(2), synced, AdditionHeld, added, lost, dropped],
            [NOW, NOW, NOW],
        ),
        (
            "another session's loss",
            false,
            &[attached(2), AdditionHeld, added, SessionLost { session: 1 }],
            [ACK, NOW, NOW],
        ),
        (
            "another session's resync",
            true,
            &[attached(2), Resynced { session: 1 }],
            [ACK, RECORD, RECORD],
        ),
        ("started in sync", true, &[], [RECORD, RECORD, RECORD]),
        (
            "started in sync, resync",
            true,
            &[attached(2)],
            [ACK, RECORD, RECORD],
        ),
        (
            "started in sync, resync done",
            true,
            &[attached(2), synced],
            [ACK, NOW, NOW],
        ),
        (
            "switched over",
            true,
            &[AckEvent::Attached {
                session: 2,
                in_sync: true,
            }],
            [ACK, NOW, NOW],
        ),
        ("fenced alone", false, &[Fenced], fenced),
        (
            "fenced in lock-step",
            true,
            &[attached(2), synced, Fenced],
            fenced,
        ),
        (
            "fenced is final",
            true,
            &[attached(2), Fenced, dropped, lost],
            fenced,
        ),
    ];
    for (name, counts_peer, events, expected) in cases {
        let mut core = Core::new(*counts_peer);
        for event in *events {
            core.on(*event);
        }
        assert_eq!(answers(&core), *expected, "{name}");
    }
}

#[test]
fn every_event_has_its_action() {
    let lock_step = || {
        let mut core = Core::new(false);
        for event in [
            attached(2),
            AckEvent::AdditionHeld,
            AckEvent::RecordSet { counts_peer: true },
        ] {
            core.on(event);
        }
        core
    };
    let cases = [
        (
            AckEvent::Resynced { session: 2 },
            Some(AckAction::AnswerStranded),
        ),
        (AckEvent::Resynced { session: 9 }, None),
        (AckEvent::AdditionHeld, Some(AckAction::AnswerStranded)),
        (AckEvent::AdditionAbandoned, None),
        (AckEvent::RecordSet { counts_peer: true }, None),
        (
            AckEvent::RecordSet { counts_peer: false },
            Some(AckAction::AnswerAll),
        ),
        (
            AckEvent::SessionLost { session: 2 },
            Some(AckAction::Strand),
        ),
        (AckEvent::SessionLost { session: 1 }, None),
        (AckEvent::Fenced, Some(AckAction::FenceAll)),
    ];
    for (event, action) in cases {
        assert_eq!(lock_step().on(event), action, "{event:?}");
    }
}

#[test]
fn only_untouched_copies_begin_in_sync() {
    assert!(Core::new(true).may_begin_in_sync());
    assert!(!Core::new(false).may_begin_in_sync());
    let mut changed = Core::new(true);
    changed.on_unshipped();
    assert!(!changed.may_begin_in_sync());
    let mut second = Core::new(true);
    second.on(AckEvent::Attached {
        session: 1,
        in_sync: true,
    });
    second.on(AckEvent::SessionLost { session: 1 });
    assert!(!second.may_begin_in_sync());
}

#[test]
fn changes_are_held_until_the_first_session_or_the_drop() {
    let started = Core::new(true);
    assert!(started.holds_changes());
    assert!(!Core::new(false).holds_changes());
    for event in [
        attached(1),
        AckEvent::RecordSet { counts_peer: false },
        AckEvent::Fenced,
    ] {
        let mut core = started;
        core.on(event);
        assert!(!core.holds_changes(), "{event:?}");
    }
    let mut lost = started;
    lost.on(attached(1));
    lost.on(AckEvent::SessionLost { session: 1 });
    assert!(!lost.holds_changes());
}

#[test]
fn a_queued_change_waits_unless_the_peer_is_in_sync_and_near() {
    let queued = |core: &mut Core, bytes, ms| {
        let age = Duration::from_millis(ms);
        core.answer_queued(shipped(2), Backlog { bytes, age })
    };
    let mut core = Core::new(true);
    core.on(attached(2));
    assert_eq!(queued(&mut core, 0, 0), ACK);
    core.on(AckEvent::Resynced { session: 2 });
    assert_eq!(queued(&mut core, 17 << 20, 0), ACK);
    assert_eq!(queued(&mut core, 0, 201), ACK);
    assert!(core.may_begin());
    assert_eq!(queued(&mut core, 16 << 20, 200), NOW);
    assert_eq!(core.answer(shipped(2)), ACK);
    core.on(AckEvent::SessionLost { session: 2 });
    assert_eq!(queued(&mut core, 0, 0), RECORD);
    assert!(
        !core.may_begin(),
        "its syncs would not cover what was queued"
    );
    core.on(AckEvent::RecordSet { counts_peer: false });
    assert!(core.may_begin());
    core.on(AckEvent::Fenced);
    assert_eq!(queued(&mut core, 0, 0), AnswerTime::Fenced);
}

#[test]
fn only_the_running_session_is_in_sync_and_only_after_its_resync() {
    let mut core = Core::new(false);
    let in_sync = |core: &Core| [1, 2].map(|session| core.is_in_sync(session));
    core.on(attached(2));
    assert_eq!(in_sync(&core), [false, false]);
    core.on(AckEvent::Resynced { session: 2 });
    assert_eq!(in_sync(&core), [false, true]);
    core.on(AckEvent::SessionLost { session: 2 });
    assert_eq!(in_sync(&core), [false, false]);
}

#[test]
fn a_lost_peer_may_hold_writes_in_memory_until_the_record_drops_it() {
    let mut core = Core::new(true);
    assert!(!core.counts_on_memory_of_peer(), "nothing was shipped");
    for (event, expected) in [
        (attached(1), false),
        (AckEvent::SessionLost { session: 1 }, true),
        (AckEvent::RecordSet { counts_peer: false }, false),
    ] {
        core.on(event);
        assert_eq!(core.counts_on_memory_of_peer(), expected, "{event:?}");
    }
}

#[test]
fn no_event_ends_fencing() {
    let mut core = Core::new(true);
    assert!(!core.is_fenced());
    for event in [
        AckEvent::Fenced,
        AckEvent::RecordSet { counts_peer: false },
        attached(1),
    ] {
        core.on(event);
        assert!(core.is_fenced(), "{event:?}");
    }
}
