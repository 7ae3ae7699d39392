//! A peer that lives, but does not keep up.

use super::*;
use crate::TuningValues;

const LIMIT: Duration = Duration::from_millis(100);

/// Ships so many changes of 1 MiB in session 1, without sending them.
fn ship_mebibytes(fixture: &Fixture, count: usize) {
    let data = vec![0; wire::DATA_BYTES_MAX];
    for _ in 0..count {
        fixture.replicator.ship(
            1,
            &Change::Write {
                file: FileId(2),
                offset: 0,
                data: &data,
            },
        );
    }
}

/// The peer neither reads nor acknowledges, and shows that it lives until the session ends.
fn loss_with(counts_peer: bool, tune: impl FnOnce(&mut TuningValues)) -> LossCause {
    let (fixture, mut peer) = Fixture::lock_step();
    fixture
        .replicator
        .set_record(Epoch(5), counts_peer)
        .unwrap();
    let mut values = TuningValues::default();
    tune(&mut values);
    fixture.replicator.shared.tuning.set(values);
    ship_mebibytes(&fixture, 32);
    let mut pong = Vec::new();
    wire::encode(&mut pong, peer.epoch, 0, &Message::Pong);
    eventually("the session ends", || {
        peer.sender.send(pong.clone()).is_err() || fixture.replicator.session() == 0
    });
    fixture.loss()
}

#[test]
fn each_time_limit_ends_the_session() {
    let locked = loss_with(true, |values| values.acknowledge_max = LIMIT);
    let resyncing = loss_with(false, |values| values.acknowledge_resync_max = LIMIT);
    for cause in [locked, resyncing] {
        assert!(
            matches!(cause, LossCause::TooSlow { seq: 1, .. }),
            "{cause}"
        );
    }
    let cause = loss_with(true, |values| values.send_max = Some(LIMIT));
    assert!(matches!(cause, LossCause::NotReading { .. }), "{cause}");
}

/// Goal: a thread that sends, such as that of a resync, gets back to its own work although writers never let the queue run empty.
/// Method: one more change is shipped for each that the peer reads, and the backlog is larger than the buffers of the sockets.
#[test]
fn regression_a_steady_writer_does_not_keep_another_thread_sending() {
    const BACKLOG: usize = 16;
    let fixture = Fixture::new(false);
    let mut peer = fixture.attach(1);
    ship_mebibytes(&fixture, BACKLOG);
    let replicator = Arc::clone(&fixture.replicator);
    let sending = std::thread::spawn(move || replicator.flush());
    for _ in 0..6 * BACKLOG {
        ship_mebibytes(&fixture, 1);
        let (seq, _) = peer.next();
        peer.ack(&[seq]);
    }
    assert!(sending.is_finished());
}

#[test]
fn regression_writers_keep_a_short_queue_in_front_of_a_resync() {
    let fixture = Fixture::new(false);
    let _peer = fixture.attach(1);
    ship_mebibytes(&fixture, 8);
    let has_room = || fixture.replicator.shared.state.lock().has_room_for(1);
    assert!(!has_room());
    fixture.replicator.set_resynced(1);
    assert!(has_room());
}
