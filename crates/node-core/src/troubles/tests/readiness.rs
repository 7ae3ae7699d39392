//! The findings of the readiness check.

use api::console::v1::{Acceptance, Acceptances};
use api::peer::v1::{CopySurvey, ModuleSurvey, Owner, ServerSurvey};
use consensus::state::Document;
use consensus::state::command::RemoveMember;
use prost::Message as _;

use super::*;

const WELL: &str = "ready: all is well | ready |";

fn whole(scene: &mut Scene, server: ServerId) -> &mut ServerSurvey {
    Arc::make_mut(scene.of(server).survey.get_or_insert_default())
}

fn survey(scene: &mut Scene, server: ServerId) -> &mut ModuleSurvey {
    let installation = scene.story.record().installation;
    let survey = whole(scene, server)
        .modules
        .entry("db".to_owned())
        .or_default();
    survey.installation = installation;
    survey
}

fn users(scene: &mut Scene, both: [&[(u32, &str)]; 2]) {
    for (server, users) in [S1, S2].into_iter().zip(both) {
        let owners = users.iter().map(|&(number, name)| Owner {
            is_group: false,
            number,
            name: name.to_owned(),
        });
        survey(scene, server).owners = owners.collect();
    }
}

/// For each server: the file system, and GiB of its size, its free room and the data.
fn disks(scene: &mut Scene, both: [(&str, u64, u64, u64); 2]) {
    for (server, (file_system, size, free, content)) in [S1, S2].into_iter().zip(both) {
        survey(scene, server).copies = vec![CopySurvey {
            directory: "/srv/db".to_owned(),
            file_system: file_system.to_owned(),
            size_bytes: size << 30,
            free_bytes: free << 30,
            content_bytes: content << 30,
            selinux_type: Some("mysqld_db_t".to_owned()),
        }];
    }
}

fn clocks(scene: &mut Scene, ahead_ms: [i64; 3]) {
    for (server, ahead_ms) in [S1, S2, W].into_iter().zip(ahead_ms) {
        scene.of(server).clock_ahead_ms = Some(ahead_ms);
    }
}

fn remove(scene: &mut Scene, server: ServerId) {
    scene
        .story
        .apply(Command::RemoveMember(RemoveMember { server }));
}

fn console_certificate(scene: &mut Scene, days: u64) {
    let until = scene.now_unix_ms + days * DAY_MS;
    whole(scene, S1).console_certificate_until_unix_ms = Some(until);
}

#[test]
fn what_would_spoil_a_takeover_is_a_trouble() {
    let table: [(Change, &str); 18] = [
        (
            |scene| survey(scene, S2).rpm_updaters = vec!["dnf-automatic.timer".to_owned()],
            "updates_fail:db:s2",
        ),
        (
            |scene| {
                survey(scene, S1).enforces_selinux = Some(false);
                survey(scene, S2).enforces_selinux = Some(true);
            },
            "selinux_differs:db",
        ),
        (
            |scene| {
                disks(scene, [("xfs", 9, 8, 1); 2]);
                survey(scene, S2).copies[0].selinux_type = Some("var_lib_t".to_owned());
            },
            "labels_differ:db",
        ),
        (|scene| remove(scene, W), "single_voter:s1"),
        (|scene| survey(scene, S2).is_unfenced = true, "unfenced:db"),
        (
            |scene| users(scene, [&[(101, "shop")], &[(102, "shop")]]),
            "owners_differ:db",
        ),
        (
            |scene| users(scene, [&[(101, "shop")], &[(101, "mail")]]),
            "owners_differ:db",
        ),
        (
            |scene| users(scene, [&[(101, "")], &[(101, "shop")]]),
            "owners_differ:db",
        ),
        (
            |scene| disks(scene, [("xfs", 9, 8, 1), ("ext4", 9, 8, 1)]),
            "file_systems_differ:db",
        ),
        (
            |scene| disks(scene, [("xfs", 99, 98, 1), ("xfs", 9, 8, 1)]),
            "disk_smaller:db:s2",
        ),
        (
            |scene| disks(scene, [("xfs", 80, 30, 50), ("xfs", 100, 50, 50)]),
            "disk_smaller:db:s1",
        ),
        (
            |scene| disks(scene, [("xfs", 100, 5, 95), ("xfs", 10, 10, 0)]),
            "disk_smaller:db:s2",
        ),
        (
            |scene| survey(scene, S2).missing = vec!["smbd".to_owned()],
            "program_missing:db:s2",
        ),
        (
            |scene| survey(scene, S1).exported = vec!["/srv/db".to_owned()],
            "nfs_export:db:s1",
        ),
        (
            |scene| survey(scene, S1).failure = Some("it hangs".to_owned()),
            "unchecked:db:s1",
        ),
        (|scene| clocks(scene, [9_000, 0, 9_100]), "clock_differs:s2"),
        (|scene| clocks(scene, [-5_001, 0, 0]), "clock_differs:s1"),
        (
            |scene| console_certificate(scene, 20),
            "console_certificate:cluster",
        ),
    ];
    for (change, id) in table {
        let mut scene = Scene::well();
        change(&mut scene);
        let seen = scene.look(0);
        let is_told = seen.starts_with("at_risk: ") && seen.ends_with(&format!("| {id}!"));
        assert!(is_told && !seen.contains('{'), "{id}: {seen}");
    }
}

#[test]
fn harmless_differences_are_no_finding() {
    check(&[
        (
            |scene| {
                users(
                    scene,
                    [
                        &[(101, "shop"), (7, "")],
                        &[(101, "shop"), (7, ""), (8, "")],
                    ],
                )
            },
            WELL,
        ),
        (
            |scene| disks(scene, [("xfs", 100, 99, 1), ("xfs", 250, 249, 1)]),
            WELL,
        ),
        (
            |scene| disks(scene, [("xfs", 80, 79, 1), ("xfs", 100, 99, 1)]),
            WELL,
        ),
        (
            |scene| disks(scene, [("xfs", 99, 9, 90), ("xfs", 100, 100, 0)]),
            WELL,
        ),
        (|scene| clocks(scene, [-5_000, 0, 5_000]), WELL),
        (|scene| console_certificate(scene, 21), WELL),
        (
            |scene| {
                let of_former_module = survey(scene, S2);
                of_former_module.missing = vec!["smbd".to_owned()];
                of_former_module.installation += 1;
            },
            WELL,
        ),
    ]);
}

#[test]
fn a_farm_on_one_server_is_a_finding() {
    let mut scene = Scene::well();
    scene.make_farm(false);
    scene.says(S2, Up, Ready);
    let farm = scene.story.state.farms.records.get_mut(&db()).unwrap();
    farm.servers.remove(&S1);
    assert_eq!(
        scene.look(0),
        "at_risk: db has only one server, s2 | at_risk | single_server:db!"
    );
}

#[test]
fn a_finding_hides_nothing_that_is_wrong_just_now() {
    let mut scene = Scene::well();
    remove(&mut scene, W);
    scene.says(S2, Wait, NotReady);
    assert_eq!(
        scene.look(0),
        "at_risk: db is not ready on s2: why. other alerts: 1 | at_risk | single_voter:s1!"
    );
}

#[test]
fn a_check_waits_for_no_delay_and_trusts_no_server_without_a_survey() {
    let mut scene = Scene::well();
    scene.troubles = Troubles::of_check();
    scene.says(S2, Wait, NotReady);
    survey(&mut scene, S2);
    let seen = scene.look(0);
    assert!(
        seen.ends_with("| not_ready:db:s2 unchecked:db:s1!"),
        "{seen}"
    );
}

#[test]
fn a_database_has_one_version_on_both_servers() {
    let mut scene = Scene::well();
    let mut install = |server, version: &str| {
        let versions = &mut survey(&mut scene, server).versions;
        versions.insert("postgres".to_owned(), version.to_owned());
        scene.look(0)
    };
    let well = install(S1, "15");
    assert!(well.starts_with(WELL), "{well}");
    let unlike = install(S2, "17");
    let end = "postgres (15, 17) | at_risk | versions_differ:db!";
    assert!(unlike.ends_with(end), "{unlike}");
    assert_eq!(install(S2, "15"), well);
}

#[test]
fn a_name_that_has_changed_is_one_finding_however_many_see_it() {
    let mut scene = Scene::well();
    for server in [S1, S2] {
        whole(&mut scene, server).changed_names = vec![api::peer::v1::ChangedName {
            module: "db".to_owned(),
            name: "shop".to_owned(),
            kept: "10.0.0.7".to_owned(),
            now: "10.0.0.8".to_owned(),
        }];
    }
    let seen = scene.look(0);
    let end = "shop to 10.0.0.8, but 10.0.0.7 stays in use | at_risk | name_changed:db:shop!";
    assert!(seen.ends_with(end), "{seen}");
}

#[test]
fn an_accepted_finding_stays_visible_and_counts_again_when_it_grows() {
    let mut scene = Scene::well();
    survey(&mut scene, S2).missing = vec!["smbd".to_owned()];
    let all = vec![Acceptance {
        id: "program_missing:db:s2".to_owned(),
        names: "smbd".to_owned(),
        installation: scene.story.record().installation,
        ..Acceptance::default()
    }];
    let content = Acceptances { all }.encode_to_vec();
    let document = Document {
        version: 1,
        content,
    };
    scene
        .story
        .state
        .documents
        .insert(ACCEPTANCES.to_owned(), document);
    assert_eq!(scene.look(0), format!("{WELL} program_missing:db:s2"));
    survey(&mut scene, S2).missing.push("nginx".to_owned());
    assert_eq!(
        scene.look(0),
        "at_risk: s2 is missing what db needs: nginx, smbd | at_risk | program_missing:db:s2!"
    );
}

#[test]
fn the_stored_acceptances_open() {
    let content = hex::decode("0a100a01691201721a016120052a016e3009").unwrap();
    let mut state = Story::mirrored().state;
    state.documents.insert(
        ACCEPTANCES.to_owned(),
        Document {
            version: 1,
            content,
        },
    );
    let stored = Acceptance {
        id: "i".to_owned(),
        reason: "r".to_owned(),
        author: "a".to_owned(),
        at_unix_ms: 5,
        names: "n".to_owned(),
        installation: 9,
    };
    assert_eq!(acceptances(&state), [stored]);
}

#[test]
fn settings_and_packages_are_compared_with_the_other_server() {
    let full = ModuleSurvey {
        settings: [("/etc/a".to_owned(), 1)].into(),
        versions: [("redis".to_owned(), "8.0".to_owned())].into(),
        missing_packages: vec!["obsolete".to_owned()],
        ..ModuleSurvey::default()
    };
    let found = |other: &ModuleSurvey| {
        let findings =
            crate::troubles::readiness::foreseen("shop", &[("s1", &full), ("s2", other)]);
        Vec::from_iter(
            findings
                .into_iter()
                .map(|it| format!("{}: {}", it.id, it.next_command.split("  ").next().unwrap())),
        )
    };
    assert!(found(&full).is_empty());
    let bare = ModuleSurvey {
        missing_packages: vec!["obsolete".to_owned(), "redis".to_owned()],
        install_command: "dnf install".to_owned(),
        ..ModuleSurvey::default()
    };
    assert_eq!(
        found(&bare),
        [
            "program_missing:shop:s2: dnf install redis",
            "settings_differ:shop: skcli module match shop"
        ]
    );
    let failed = ModuleSurvey {
        failure: Some("a disk hangs".to_owned()),
        ..ModuleSurvey::default()
    };
    assert_eq!(
        found(&failed),
        ["unchecked:shop:s2: skcli module status shop"]
    );
}

#[test]
fn a_witness_that_is_not_restricted_is_a_finding() {
    let mut scene = Scene::well();
    // The restriction of an earlier witness does not cover this one.
    for recorded in [None, Some(ServerId(9))] {
        scene.restrict(recorded);
        let said = scene.look(0);
        assert!(
            said.starts_with("at_risk: the witness w is not restricted"),
            "{said}"
        );
    }
    scene.restrict(Some(W));
    assert_eq!(scene.look(0), WELL);
}
