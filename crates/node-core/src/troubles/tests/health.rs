//! Health needs evidence.

use api::peer::v1::ProbeOutcome::{Confirmed, Failed, NotChecked, Unknown};
use api::peer::v1::{GuestProbes, ModuleProbes, ServiceProbes};

use super::*;

fn probes(scene: &mut Scene, server: ServerId) -> &mut ModuleProbes {
    let report = scene.of(server).modules.get_mut("db").unwrap();
    Arc::make_mut(report).probes.get_or_insert_default()
}

#[test]
fn missing_or_old_evidence_is_never_green() {
    let cases: [(Change, &str); 5] = [
        (
            |it| probes(it, S1).application = Some(NotChecked.with("")),
            "ready: all is well | ready |",
        ),
        (
            |it| probes(it, S1).service = None,
            "under_way: db is being checked | under_way |",
        ),
        (
            |it| probes(it, S2).disk = Some(Unknown.with("old")),
            "unknown: the health of db is unknown: old | unknown |",
        ),
        (
            |it| probes(it, S1).is_secondary_slow = true,
            "at_risk: writes to db are delayed, because s2 is slow | at_risk | replication_slow:db:s2",
        ),
        (
            |it| probes(it, S1).application = Some(Failed.with("why")),
            "down: db does not respond on s1: why | down | unresponsive:db:s1",
        ),
    ];
    for (change, expected) in cases {
        let mut scene = Scene::well();
        change(&mut scene);
        assert_eq!(scene.look(0), expected);
    }
}

#[test]
fn each_finding_about_a_guest_raises_its_alert() {
    fn guest(scene: &mut Scene) -> &mut GuestProbes {
        probes(scene, S1).guest.as_mut().unwrap()
    }
    fn service(scene: &mut Scene) -> &mut ServiceProbes {
        probes(scene, S1).service.as_mut().unwrap()
    }
    let cases: [(Change, &str); 6] = [
        (|_| {}, "all is well"),
        (
            |it| guest(it).running = Some(Failed.with("")),
            "guest_halted:db",
        ),
        (
            |it| guest(it).storage = Some(Failed.with("")),
            "guest_unprotected:db",
        ),
        (
            |it| guest(it).block_job = Some(Failed.with("")),
            "guest_job_interrupted:db",
        ),
        (
            |it| service(it).guest_host = Some(Failed.with("")),
            "host_unfit:db:s2",
        ),
        (
            |it| service(it).is_guest_transient = true,
            "guest_transient:db",
        ),
    ];
    for (change, expected) in cases {
        let (mut scene, fine) = (Scene::well(), || Some(Confirmed.with("")));
        service(&mut scene).guest_host = fine();
        probes(&mut scene, S1).guest = Some(GuestProbes {
            running: fine(),
            storage: fine(),
            ..GuestProbes::default()
        });
        change(&mut scene);
        let seen = scene.look(0);
        assert!(seen.contains(expected), "{seen}");
    }
}

#[test]
fn evidence_that_stays_missing_raises_an_alert() {
    let mut scene = Scene::well();
    probes(&mut scene, S1).service = None;
    scene.look(0);
    assert!(
        scene
            .look(60_000)
            .ends_with("| unknown | evidence_missing:db!")
    );
}

#[test]
fn the_sample_of_test_results_version_1_raises_its_alerts() {
    let mut scene = Scene::well();
    let installation = u8::try_from(scene.story.record().installation).unwrap();
    let content = [
        b"\x0a\x11\x08",
        &[installation][..],
        b"\x10\x03\x1a\x02s1\x22\x07\x08\x02\x12\x03why",
    ]
    .concat();
    scene.story.state.documents.insert(
        TEST_RESULTS.to_owned(),
        Document {
            version: 1,
            content,
        },
    );
    assert!(
        scene
            .look(0)
            .ends_with("| at_risk | copies_differ:db! drill_failed:db:s2!")
    );
    probes(&mut scene, S1).differences = Some(0);
    assert!(scene.look(0).ends_with("| at_risk | drill_failed:db:s2!"));
}

#[test]
fn a_new_alert_does_not_open_while_a_server_runs_the_previous_release() {
    for (version, end) in [
        ("0.4.0", "witness_trusted:w"),
        ("0.5.0", "witness_trusted:w!"),
    ] {
        let mut scene = Scene::well();
        scene.restrict(None);
        scene.of(S1).member.version = version.to_owned();
        scene.look(0);
        let seen = scene.look(DAY_MS);
        assert!(seen.ends_with(end), "{seen}");
    }
}
