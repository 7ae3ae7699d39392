//! Who sends, and what is committed.

use super::{Cluster, check};
use crate::notify::message::{Fact, Message, digest};
use crate::notify::progress::{PACKED_BYTES_MAX, Progress};

#[test]
fn the_next_server_goes_on() {
    check(&[
        (
            "the console of the first is dead",
            "0 s1 dead; 0 + disk_full:s2; 900",
            &["30 s2 new #1 disk_full"],
        ),
        (
            "and the trouble is over by then",
            "0 s1 dead; 0 + no_primary:shop; 7 - no_primary:shop; 900",
            &["30 s2 new #1 no_primary", "31 s2 over #1 no_primary"],
        ),
        (
            "the first cannot deliver",
            "0 s1 blocked; 0 + disk_full:s2; 900",
            &["70 s2 new #1 disk_full"],
        ),
        (
            "the first dies before it notes the delivery: twice, with one id",
            "0 s1 doomed; 0 + disk_full:s2; 900",
            &["10 s1 new #1 disk_full", "70 s2 new #1 disk_full"],
        ),
        (
            "a new start repeats nothing",
            "0 + disk_full:s2; 20 s1 dead; 30 s1 well; 900",
            &["10 s1 new #1 disk_full"],
        ),
        (
            "no console ran",
            "0 s1 dead; 0 s2 dead; 5 event member_removed; 100 s1 well; 900",
            &["103 s1 new #1 member_removed"],
        ),
    ]);
}

#[test]
fn an_isolated_server_speaks_for_itself() {
    check(&[
        (
            "no majority",
            "0 s2 cut; 100 s2 well; 900",
            &["60 s2 new #1 no_majority", "110 s2 over #1 no_majority"],
        ),
        (
            "no daemon",
            "0 s2 orphan; 900",
            &["60 s2 new #1 daemon_silent"],
        ),
        ("less than a minute", "0 s2 cut; 59 s2 well; 900", &[]),
        (
            "in a quiet time",
            "0 quiet 500; 0 s2 cut; 900",
            &["500 s2 new #1 no_majority"],
        ),
    ]);
}

#[test]
fn check_23_a_storm_is_two_messages_though_the_sender_dies() {
    let mut cluster = Cluster::new();
    for number in 0..500 {
        let module = ["shop", "web"][number % 2];
        cluster.play(&format!(
            "{} event switched_over {module}",
            number * 60 / 500
        ));
    }
    // The second console starts anew too, so it has nothing but the outbox and the history.
    cluster.play("60 s1 dead; 60 s2 dead; 70 s2 well; 1500");
    let arrived = cluster
        .arrived
        .iter()
        .map(|(at, server, message)| (*at, server.as_str(), message.count));
    assert_eq!(
        arrived.collect::<Vec<_>>(),
        [(10, "s1", 92), (330, "s2", 408)]
    );
    assert_eq!(cluster.commits, 5, "the channel, and two for each message");
}

#[test]
fn events_that_the_history_has_lost_are_counted() {
    let mut cluster = Cluster::after("0");
    (0..70).for_each(|_| cluster.record("declared", ""));
    cluster.history.clear();
    cluster.play("100");
    assert_eq!(cluster.told(), ["20 s1 new #1 20xunlisted"]);
}

#[test]
fn nothing_is_committed_at_rest_or_without_channels() {
    assert_eq!(Cluster::after("0 event declared; 200000").commits, 1);
    let mut cluster = Cluster::new();
    let channels = std::mem::take(&mut cluster.settings.channels);
    cluster.play("0 power_cut; 900");
    assert_eq!(cluster.commits, 0);
    cluster.settings.channels = channels;
    cluster.play("1000");
    assert_eq!(
        cluster.told(),
        ["900 s2 new #1 server_down one_copy"],
        "a new channel hears no old news"
    );
}

#[test]
fn a_failing_channel_is_tried_for_a_day_and_shown_everywhere() {
    let story = "0 s1 blocked; 0 s2 blocked; 0 event member_added; 86000";
    let shown = |cluster: &Cluster| {
        cluster.consoles.each_ref().map(|console| {
            let ledger = console.sender.ledgers("ops").next().unwrap();
            (ledger.queue.len(), ledger.failure.is_some())
        })
    };
    let mut cluster = Cluster::after(story);
    assert_eq!(shown(&cluster), [(1, true); 2]);
    assert_eq!(
        cluster.commits, 3,
        "the channel, the message, the first failure"
    );
    cluster.play("86000 s2 well; 86400");
    assert_eq!(
        (cluster.arrived.len(), shown(&cluster)),
        (1, [(0, false); 2])
    );

    let mut cluster = Cluster::after(&format!("{story}; 86500 s1 well; 87000"));
    assert_eq!(
        (cluster.arrived.len(), shown(&cluster)),
        (0, [(0, true); 2])
    );
    cluster.consoles[1].sender.on_tested("ops");
    cluster.play("87002");
    assert_eq!(shown(&cluster), [(0, false); 2]);
}

#[test]
fn a_full_queue_goes_on_counting() {
    let mut cluster = Cluster::after("0 s1 blocked; 0 s2 dead");
    (0..24).for_each(|number| cluster.play(&format!("{} event member_added", number * 301)));
    cluster.play("7000 s1 well; 7600");
    let counts: Vec<u64> = cluster
        .arrived
        .iter()
        .map(|(_, _, message)| message.count)
        .collect();
    assert_eq!((counts.len(), counts.iter().sum()), (17, 24_u64));
}

#[test]
fn an_outbox_that_is_too_large_loses_details_but_no_message() {
    let mut progress = Progress::default();
    for channel in 0..64 {
        let noise = |number| {
            (0..16)
                .map(|part| digest(&format!("{channel} {number} {part}")))
                .collect()
        };
        let facts = (0..24)
            .map(|number| Fact {
                text: noise(number),
                ..Fact::default()
            })
            .collect();
        let ledger = progress.ledgers.entry(channel.to_string()).or_default();
        ledger.queue.push_back(Message {
            facts,
            count: 24,
            ..Message::default()
        });
    }
    let packed = progress.pack().unwrap();
    assert!(packed.len() <= PACKED_BYTES_MAX);
    let ledgers = Progress::unpack(&packed).unwrap().ledgers;
    let kept: Vec<_> = ledgers
        .values()
        .map(|ledger| (ledger.queue[0].count, ledger.queue[0].facts.len()))
        .collect();
    assert_eq!(kept, [(24, 16); 64]);
}

#[test]
fn a_rejected_message_holds_no_other_thread_back() {
    let mut cluster = Cluster::after("0 s1 picky; 0 s2 picky; 0 + disk_full:s2");
    cluster.play("200 + no_primary:shop; 250 - no_primary:shop; 900");
    assert_eq!(
        cluster.told(),
        ["210 s1 new #1 no_primary", "260 s1 over #1 no_primary"]
    );
    let ledger = cluster.consoles[1].sender.ledgers("ops").next().unwrap();
    assert_eq!((ledger.queue.len(), ledger.failure.is_some()), (1, true));
}

#[test]
fn a_shortened_outbox_repeats_no_open_trouble() {
    let mut cluster = Cluster::after("0 + no_primary:shop; 0 + no_primary:web; 20");
    let mut progress = Progress::unpack(&cluster.outbox).unwrap();
    progress.ledgers.get_mut("ops").unwrap().shorten(1);
    cluster.outbox = progress.pack().unwrap();
    cluster.commits += 1;
    cluster.play("900");
    assert_eq!(cluster.told(), ["10 s1 new #1 no_primary no_primary"]);
}
