//! When the node learns of changes that the peer lacks.

use super::*;

/// A primary in lock-step that has shipped one change, and the epochs that it reports.
fn after_one_change() -> (Fixture, Peer, Reply, mpsc::Receiver<Epoch>) {
    let (fixture, peer) = Fixture::lock_step();
    let (report, reported) = mpsc::channel();
    let callback = Arc::new(move |epoch| report.send(epoch).unwrap());
    fixture.replicator.on_lone_write(callback);
    fixture.replicator.set_resynced(1);
    let reply = fixture.write();
    fixture.replicator.on_changed();
    (fixture, peer, reply, reported)
}

#[test]
fn an_idle_primary_reports_no_lone_write_until_its_next_change() {
    let (fixture, mut peer, reply, reported) = after_one_change();
    let (seq, _) = peer.next();
    peer.ack(&[seq]);
    assert_eq!(reply.verdict(), Verdict::Acknowledged);
    fixture.replicator.set_record(Epoch(6), false).unwrap();
    assert_eq!(reported.try_iter().count(), 0);
    fixture.replicator.on_changed();
    fixture.replicator.on_changed();
    assert_eq!(Vec::from_iter(reported.try_iter()), [Epoch(6)]);
}

#[test]
fn a_change_in_flight_becomes_a_lone_write_when_the_peer_is_dropped() {
    let (fixture, _peer, _reply, reported) = after_one_change();
    assert_eq!(reported.try_iter().count(), 0);
    fixture.replicator.set_record(Epoch(6), false).unwrap();
    assert_eq!(Vec::from_iter(reported.try_iter()), [Epoch(6)]);
}
