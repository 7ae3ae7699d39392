//! The next step in each situation, for the example file: s1 and s2, a store, and the module db.

use super::{Goal, HEAD_START, Installed, Port, Seen, Step, plan};
use crate::verbs::apply::{file, wish};
use api::v1::{ClusterStateReply, MemberReply, ModuleState, ModuleStateReply, ServerModuleReply};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

fn goal(me: &str) -> Goal {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/examples/cluster.yaml");
    let description = file::read(&path).unwrap();
    Goal {
        wishes: wish::all_of(&description, &path).unwrap(),
        secrets: Default::default(),
        description,
        me: me.to_owned(),
        is_whole: true,
    }
}

fn next(me: &str, seen: &Seen) -> Option<Step> {
    plan(&goal(me), seen).steps.into_iter().next()
}

fn outside(other: &str, port: Port, fresh_for: Duration) -> Seen {
    Seen {
        absent: BTreeMap::from([(other.to_owned(), port)]),
        fresh_for,
        ..Seen::default()
    }
}

/// What s1 sees of a pair with its tie-breaker, where db is installed and was never started.
fn installed() -> Seen {
    let goal = goal("s1");
    let member = |(id, name): (u64, &str)| MemberReply {
        id,
        name: name.to_owned(),
        ..MemberReply::default()
    };
    let stopped = |name: &str| ServerModuleReply {
        server: name.to_owned(),
        wanted: "stopped".to_owned(),
        ..ServerModuleReply::default()
    };
    let db = Installed {
        state: ModuleStateReply {
            mode: "mirror".to_owned(),
            servers: ["s1", "s2"].map(stopped).to_vec(),
            ..ModuleStateReply::default()
        },
        files: goal.wishes[0].files.clone(),
        ..Installed::default()
    };
    let tiebreaker = goal.description.tiebreaker.as_ref();
    Seen {
        cluster: Some(ClusterStateReply {
            cluster: goal.description.cluster.clone(),
            answered_by: 1,
            has_quorum: true,
            members: [(1, "s1"), (2, "s2")].map(member).to_vec(),
            tiebreaker_settings: tiebreaker.map(|it| it.request(String::new())),
            ..ClusterStateReply::default()
        }),
        modules: BTreeMap::from([("db".to_owned(), db)]),
        ..Seen::default()
    }
}

fn running() -> Seen {
    let mut seen = installed();
    let state = &mut seen.modules.get_mut("db").unwrap().state;
    state.primary = "s1".to_owned();
    for (server, role) in state
        .servers
        .iter_mut()
        .zip([ModuleState::Prim, ModuleState::Second])
    {
        server.wanted = "started".to_owned();
        server.set_state(role);
    }
    seen
}

#[test]
fn a_cluster_is_made_only_when_every_other_machine_shows_that_it_has_none() {
    let (now, long) = (Duration::ZERO, Duration::MAX);
    assert_eq!(
        next("s1", &outside("s2", Port::Closed, now)),
        Some(Step::Found)
    );
    assert!(matches!(
        next("s1", &outside("s2", Port::Silent, long)),
        Some(Step::Wait(_))
    ));
    let living = outside("s2", Port::Open("10.0.1.2:9453".to_owned()), long);
    assert!(!plan(&goal("s1"), &living).steps.contains(&Step::Found));
    assert!(matches!(next("s1", &living), Some(Step::Join { .. })));
    assert!(matches!(
        next("s2", &outside("s1", Port::Closed, now)),
        Some(Step::Wait(_))
    ));
    assert_eq!(
        next("s2", &outside("s1", Port::Closed, HEAD_START)),
        Some(Step::Found)
    );
}

#[test]
fn the_first_machine_invites_the_second_and_does_not_wait_for_it() {
    let mut seen = outside("s2", Port::Closed, Duration::ZERO);
    seen.cluster = installed().cluster;
    assert_eq!(next("s1", &seen), Some(Step::Invite("s2".to_owned())));
    seen.invited.insert("s2".to_owned());
    assert_eq!(next("s1", &seen), Some(Step::LeaveTo("s2".to_owned())));
}

#[test]
fn regression_a_founder_that_finds_another_one_gives_its_empty_cluster_up() {
    let founded = |port: Port| {
        let mut seen = outside("s2", port, Duration::ZERO);
        seen.cluster = installed().cluster;
        seen.cluster.as_mut().unwrap().members.truncate(1);
        seen.has_just_founded = true;
        seen
    };
    let open = || Port::Open("10.0.1.2:9453".to_owned());
    for port in [open(), Port::Silent] {
        assert_eq!(next("s1", &founded(port)), Some(Step::Dissolve));
    }
    let invite = Step::Invite("s2".to_owned());
    assert_eq!(next("s1", &founded(Port::Closed)), Some(invite));

    // A cluster stays if it is older than this run, is open to others, or has anything in it.
    let changes: [fn(&mut Seen); 4] = [
        |seen| seen.has_just_founded = false,
        |seen| seen.invited = ["s2".to_owned()].into(),
        |seen| seen.cluster = installed().cluster,
        |seen| seen.modules = installed().modules,
    ];
    for change in changes {
        let mut seen = founded(open());
        change(&mut seen);
        assert!(matches!(next("s1", &seen), Some(Step::Wait(_))));
    }
}

#[test]
fn a_cluster_as_described_needs_no_step_and_a_difference_needs_one() {
    assert_eq!(next("s1", &running()), None);
    assert!(matches!(next("s2", &running()), Some(Step::Refuse { .. })));
    let mut seen = running();
    seen.modules
        .get_mut("db")
        .unwrap()
        .files
        .remove("bin/start_prim");
    let step = next("s1", &seen).unwrap();
    assert_eq!(step.to_string(), "change bin/start_prim of db");
    let mut seen = running();
    seen.modules.get_mut("db").unwrap().state.servers[1].wanted = "stopped".to_owned();
    assert_eq!(next("s1", &seen).unwrap().to_string(), "start db");
    seen.cluster.as_mut().unwrap().tiebreaker_settings = None;
    assert_eq!(next("s1", &seen), Some(Step::SetTiebreaker));
}

#[test]
fn regression_no_unit_is_stopped_before_the_start_of_its_module() {
    let with_unit = |mut seen: Seen| {
        seen.enabled_units.insert("postgresql".to_owned());
        next("s1", &seen).unwrap()
    };
    let disable = |stops| Step::Disable {
        unit: "postgresql".to_owned(),
        stops,
    };
    assert_eq!(with_unit(Seen::default()), Step::Found);
    assert_eq!(
        with_unit(installed()).to_string(),
        "start db in place of the units: postgresql"
    );
    assert_eq!(with_unit(running()), disable(false));
    let mut standby = running();
    let state = &mut standby.modules.get_mut("db").unwrap().state;
    state.primary = "s2".to_owned();
    state.servers[0].set_state(ModuleState::Second);
    assert_eq!(with_unit(standby), disable(true));
}

#[test]
fn regression_only_a_copy_that_will_be_filled_gets_a_new_directory() {
    for (holder, expected) in [
        ("s1", None),
        ("s2", Some(Step::MakeDirectory("/srv/db".into()))),
    ] {
        let mut seen = running();
        let db = seen.modules.get_mut("db").unwrap();
        db.missing_directories = vec!["/srv/db".into()];
        db.state.in_sync = vec![holder.to_owned()];
        assert_eq!(next("s1", &seen), expected);
    }
}

#[test]
fn a_module_that_inherits_an_address_is_checked_after_its_release() {
    let (mut both, mut seen) = (goal("s1"), running());
    let mut heir = goal("s1").wishes.remove(0);
    heir.name = "heir".to_owned();
    both.wishes.push(heir);
    let step = Step::Install("heir".to_owned());
    assert!(seen.can_check(&both, &step));
    seen.modules.get_mut("db").unwrap().ips = both.wishes[1].ips.clone();
    assert!(!seen.can_check(&both, &step));
}

#[test]
fn regression_other_directories_and_maintenance_are_left_pending() {
    let (mut changed, mut stopped) = (running(), installed());
    changed.modules.get_mut("db").unwrap().files.clear();
    assert!(matches!(next("s1", &changed), Some(Step::Configure { .. })));
    assert!(next("s1", &stopped).is_some());
    changed.modules.get_mut("db").unwrap().has_other_directories = true;
    stopped.modules.get_mut("db").unwrap().state.has_maintenance = true;
    for (seen, reason) in [(changed, "directories"), (stopped, "maintenance")] {
        let plan = plan(&goal("s1"), &seen);
        assert_eq!(plan.steps, []);
        assert!(plan.pending.iter().any(|it| it.contains(reason)));
    }
}

/// The example site without its modules, whose files of secrets all exist.
fn new_site(me: &str) -> (Goal, Seen) {
    use std::os::unix::fs::PermissionsExt as _;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cluster.yaml");
    std::fs::write(
        &path,
        include_str!("../../../../../docs/examples/site.yaml"),
    )
    .unwrap();
    std::fs::create_dir(directory.path().join("secrets")).unwrap();
    for name in ["admin", "night", "mail", "slack"] {
        let file = directory.path().join("secrets").join(name);
        std::fs::write(&file, "https://long.enough\n").unwrap();
        std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o600)).unwrap();
    }
    let description = file::read(&path).unwrap();
    let mut seen = installed();
    seen.modules.clear();
    let cluster = seen.cluster.as_mut().unwrap();
    (cluster.tiebreaker_settings, cluster.answered_by) = (None, if me == "s2" { 2 } else { 1 });
    let goal = Goal {
        wishes: Vec::new(),
        secrets: crate::verbs::apply::access::Secrets::read(&description, &path).unwrap(),
        description,
        me: me.to_owned(),
        is_whole: true,
    };
    (goal, seen)
}

#[test]
fn each_server_protects_its_own_applications_before_anything_names_them() {
    let steps = |me| {
        let (goal, seen) = new_site(me);
        let plan = plan(&goal, &seen);
        (
            Vec::from_iter(plan.steps.iter().map(Step::to_string)).join(", "),
            plan.pending.join("\n"),
        )
    };
    let (first, left) = steps("s1");
    assert_eq!(
        first,
        "protect shop, protect web, schedule the backup of shop, set the user admin, set the user night, set the channel ops, set the channel chat"
    );
    assert!(
        left.contains("erp is not protected yet; next: the same command on s2"),
        "{left}"
    );
    let (second, left) = steps("s2");
    assert_eq!(
        second,
        "protect erp, set the user admin, set the channel ops, set the channel chat"
    );
    assert!(
        left.contains("set the user night, once the module shop exists"),
        "{left}"
    );
}

#[test]
fn a_missing_secret_stops_the_run_before_its_first_change() {
    let (mut goal, seen) = new_site("s1");
    goal.secrets = Default::default();
    assert!(
        matches!(&plan(&goal, &seen).steps[..], [Step::Refuse { why, .. }] if why.contains("secrets/admin"))
    );
}

#[test]
fn a_restricted_witness_gets_no_invitation_from_the_shared_secret() {
    let (mut goal, mut seen) = new_site("s1");
    seen.absent.insert("w".to_owned(), Port::Closed);
    for (restricted, is_invited) in [(None, false), (Some(true), false), (Some(false), true)] {
        goal.description.witness.as_mut().unwrap().restricted = restricted;
        let steps = plan(&goal, &seen).steps;
        assert_eq!(
            steps.contains(&Step::Invite("w".to_owned())),
            is_invited,
            "{restricted:?}"
        );
    }
    let outside = outside("s1", Port::Open("10.0.1.1:9453".to_owned()), Duration::ZERO);
    assert!(matches!(
        plan(&new_site("w").0, &outside).steps[..],
        [Step::Refuse { .. }]
    ));
}
