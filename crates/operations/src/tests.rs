//! Goal: whatever happens to a call, the application ends up protected, or runs as it did before. Method: the real runner and steps work on
//! a [`World`], which fails, repeats or interrupts each call in turn. Then the stored plan is resumed as the daemon would.

mod world;

use std::cell::RefCell;

use api::refusal::Refusal;
use futures_util::FutureExt as _;
use node_core::cluster::operation::{Operation, Step};
use protect::application::Application;
use protect::compose::Stack;

use self::world::{Fake, Fault, Kind, World, id};
use crate::{Preparation, Runner, Target, Workload};

const KINDS: [Kind; 5] = [
    Kind::Units,
    Kind::Containers,
    Kind::Guest,
    Kind::System,
    Kind::Farm,
];
const FAULTS: [Fault; 6] = [
    Fault::Refused,
    Fault::Unreachable,
    Fault::ResponseLost,
    Fault::Repeated,
    Fault::CrashBefore,
    Fault::CrashAfter,
];

/// What a command reports, with its lines or the cause of its undo. `None` after a crash.
type Report = Option<Result<String, Refusal>>;

impl World {
    fn preparation(&self) -> Preparation<()> {
        let (kind, configuration) = (self.kind, &self.configuration);
        let mut application = Application {
            units: configuration.units.names.clone(),
            compose: configuration.compose.clone(),
            ..Application::default()
        };
        application.matching.has_logins = kind == Kind::Units;
        let targets =
            (1..self.servers.len()).filter(|_| !matches!(kind, Kind::Guest | Kind::System));
        let target = |index| Target {
            server: id(index),
            data: Vec::new(),
            settings: (),
        };
        Preparation {
            installation: Default::default(),
            application,
            stack: Stack::of("shop", configuration),
            renumber: (kind == Kind::Units).then(Default::default),
            exceptions: Default::default(),
            targets: targets.map(target).collect(),
        }
    }

    fn run_plan(&mut self, plan: Operation, is_resumed: bool) -> Report {
        let needs_preparation = !is_resumed && plan.command == "protect";
        let shared = RefCell::new(self.clone());
        let mut runner = Runner::new(Fake(&shared), &"shop".parse().unwrap(), plan);
        runner.memory.preparation = needs_preparation.then(|| self.preparation());
        let result = runner.run(is_resumed).now_or_never();
        let cause = runner.memory.cause.map(|cause| cause.why().to_owned());
        let text = cause.unwrap_or(runner.memory.lines.printed().concat());
        *self = shared.into_inner();
        result.map(|result| result.map(|()| text))
    }

    fn command(&mut self, name: &str, steps: &[Step]) -> Report {
        let plan = Operation::new(name, "root", id(0), self.installation, steps);
        self.run_plan(plan, false)
    }

    fn protect(&mut self) -> Report {
        let steps = match self.kind {
            Kind::Units | Kind::Containers => Step::PROTECT,
            Kind::Guest | Kind::System => Step::PROTECT_BY_ADOPTION,
            Kind::Farm => Step::PROTECT_FARM,
        };
        self.command("protect", steps)
    }

    fn unprotect(&mut self) -> Report {
        self.command("unprotect", Step::removal(self.kind == Kind::Farm))
    }

    /// Each fault spoils at most one attempt.
    fn resume(&mut self) {
        for _ in 0..=self.faults.len() {
            if let Some(plan) = &self.stored {
                let stored = serde_json::to_string(plan).unwrap();
                self.run_plan(serde_json::from_str(&stored).unwrap(), true);
            }
        }
    }

    fn protected(kind: Kind) -> World {
        let mut world = World::new(kind);
        world.protect().unwrap().unwrap();
        assert!(world.is_protected());
        World { calls: 0, ..world }
    }

    fn is_protected(&self) -> bool {
        let mut servers = self.servers.iter();
        self.installation.is_some()
            && servers.all(|server| {
                server.is_started && !server.runs_without_module && !server.fails_as_module
            })
    }

    fn runs_as_before(&self) -> bool {
        self.runs_without_module() && !self.servers[0].has.contains("lost address")
    }

    /// A module that has never run may stay installed, and the standby of a mirror stays blocked.
    fn runs_without_module(&self) -> bool {
        let (own, others) = self.servers.split_first().unwrap();
        own.runs_without_module
            && !own.is_guarded
            && !own.is_in_sync
            && self.servers.iter().all(|server| !server.is_started)
            && (self.kind == Kind::Farm || !others[0].runs_without_module)
    }
}

/// Runs `command` with each fault at each call, and with each pair of `second` faults after it.
fn suffer(
    start: &World,
    command: fn(&mut World) -> Report,
    second: &[Fault],
    check: impl Fn(&World, &Report) -> bool,
) {
    let play = |faults: Vec<(usize, Fault)>| {
        let mut world = World {
            faults,
            ..start.clone()
        };
        let report = command(&mut world);
        world.resume();
        assert!(
            world.stored.is_none() && check(&world, &report),
            "{report:?}, {world:#?}"
        );
        world.calls
    };
    for call in 1..=play(Vec::new()) {
        for fault in FAULTS {
            for later in call + 1..=play(vec![(call, fault)]) {
                for later_fault in second {
                    play(vec![(call, fault), (later, *later_fault)]);
                }
            }
        }
    }
}

const SECOND: [Fault; 2] = [Fault::Refused, Fault::CrashAfter];

#[test]
fn protect_ends_protected_or_as_before() {
    for kind in KINDS {
        suffer(
            &World::new(kind),
            World::protect,
            &SECOND,
            |world, report| match report {
                Some(Ok(cause)) if cause.is_empty() => world.is_protected(),
                Some(Ok(_)) => world.runs_as_before(),
                Some(Err(_)) | None => world.is_protected() || world.runs_as_before(),
            },
        );
    }
}

#[test]
fn the_address_of_a_server_ends_with_the_module_or_with_that_server() {
    for fails_as_module in [false, true] {
        let mut start = World::new(Kind::Containers);
        start.servers[0].fails_as_module = fails_as_module;
        let protect = |world: &mut World| world.command("protect", Step::PROTECT_BY_ADOPTION);
        suffer(&start, protect, &SECOND, |world, _| {
            world.is_protected() && world.servers[0].has.contains("lost address")
                || world.runs_as_before()
        });
    }
}

#[test]
fn an_application_that_fails_as_a_module_runs_as_before() {
    for (kind, failing) in KINDS
        .map(|kind| (kind, 0))
        .into_iter()
        .chain([(Kind::Farm, 2)])
    {
        let mut start = World::new(kind);
        start.servers[failing].fails_as_module = true;
        start.servers[failing].fails_without_module = failing != 0;
        suffer(&start, World::protect, &[], |world, _| {
            world.runs_as_before()
        });
        assert_eq!(start.protect().unwrap().unwrap(), "it exits");
        assert_eq!((start.installation, start.notes.len()), (None, 0));
    }
}

#[test]
fn regression_the_advice_after_an_undone_farm_needs_no_module() {
    let mut world = World::new(Kind::Farm);
    world.servers[2].fails_as_module = true;
    let (preparation, shared) = (world.preparation(), RefCell::new(world));
    let plan = Operation::new("protect", "root", id(0), None, Step::PROTECT_FARM);
    let mut runner = Runner::new(Fake(&shared), &"shop".parse().unwrap(), plan);
    runner.memory.preparation = Some(preparation);
    runner.run(false).now_or_never().unwrap().unwrap();
    let cause = runner.memory.cause.unwrap();
    assert_eq!(
        cause.next_command(),
        "journalctl -e '--unit=shop*'    # on s3"
    );
}

#[test]
fn unprotect_ends_released_or_protected() {
    for kind in KINDS {
        suffer(
            &World::protected(kind),
            World::unprotect,
            &SECOND,
            |world, report| {
                world.runs_without_module() && world.installation.is_none()
                    || world.is_protected() && !matches!(report, Some(Ok(_)))
            },
        );
    }
}

/// Interrupts `command` at each call that leaves a stored plan.
fn interruptions(start: &World, command: fn(&mut World) -> Report) -> Vec<World> {
    let interrupted = (1..).map_while(|call| {
        let mut world = World {
            faults: vec![(call, Fault::CrashAfter)],
            ..start.clone()
        };
        command(&mut world).is_none().then_some(world)
    });
    interrupted.filter(|world| world.stored.is_some()).collect()
}

#[test]
fn an_interrupted_protect_is_completed_if_and_only_if_it_has_stopped_the_application() {
    for kind in [Kind::Units, Kind::Containers, Kind::Farm] {
        for mut world in interruptions(&World::new(kind), World::protect) {
            let has_stopped = !world.servers[0].runs_without_module;
            world.resume();
            assert_eq!(world.is_protected(), has_stopped, "{world:#?}");
            let [note] = &world.notes[..] else {
                panic!("{world:#?}")
            };
            assert!(note.starts_with("the interrupted `skcli protect` of shop was "));
            assert_eq!(note.ends_with("completed"), has_stopped, "{note}");
        }
    }
}

#[test]
fn an_old_plan_changes_nothing_after_an_operator_has_intervened() {
    let interventions: [fn(&mut World); 3] = [
        |world| world.installation = Some(9),
        |world| world.servers = World::protected(world.kind).servers,
        |world| {
            (
                world.servers[0].is_in_sync,
                world.servers[1].is_in_sync,
                world.servers[1].is_started,
            ) = (false, true, true)
        },
    ];
    let mut worlds = interruptions(&World::new(Kind::Units), World::protect);
    worlds.extend(interruptions(
        &World::protected(Kind::Units),
        World::unprotect,
    ));
    for interrupted in worlds {
        for intervene in interventions {
            let mut world = interrupted.clone();
            intervene(&mut world);
            let before = (world.servers.clone(), world.installation);
            world.resume();
            assert_eq!(
                (world.servers, world.installation),
                before,
                "{interrupted:#?}"
            );
            assert_eq!(world.stored, None);
        }
    }
}

#[test]
fn a_resumed_protect_is_not_undone_because_an_operator_stops_the_module() {
    let mut worlds = interruptions(&World::new(Kind::Units), World::protect);
    worlds.retain(|world| world.stored.as_ref().unwrap().is_at(Step::AwaitStart));
    assert!(!worlds.is_empty());
    for mut world in worlds {
        world.servers[0].is_stopped_meanwhile = true;
        world.resume();
        assert!(world.installation.is_some() && !world.servers[0].runs_without_module);
        assert!(world.notes[0].ends_with("cancelled: the module is stopped"));
    }
}

#[test]
fn a_resumed_release_waits_for_the_data() {
    let mut worlds = interruptions(&World::protected(Kind::Units), World::unprotect);
    worlds.retain(|world| !world.servers[0].is_started && world.servers[0].is_guarded);
    assert!(!worlds.is_empty());
    for mut world in worlds {
        world.servers[0].lacks_copy = true;
        world.resume();
        let failure = world.stored.clone().unwrap().failure.unwrap();
        assert_eq!(failure.why, "its disk is missing");
        world.servers[0].lacks_copy = false;
        world.resume();
        assert!(world.runs_without_module());
    }
}

#[test]
fn a_standby_that_has_never_started_is_blocked_unless_it_is_down() {
    for is_down in [false, true] {
        let mut world = World::protected(Kind::Units);
        world.servers[1] = Default::default();
        world.servers[1].is_down = is_down;
        world.unprotect().unwrap().unwrap();
        assert_eq!(world.servers[1].is_guarded, !is_down);
    }
}

#[test]
fn a_closed_port_is_a_risk_in_a_mirror_and_undoes_a_farm() {
    for (kind, text) in [
        (
            Kind::Units,
            "risk: it has not opened these ports again yet: 80",
        ),
        (
            Kind::Containers,
            "risk: it has not opened these ports again yet: 80",
        ),
        (Kind::Guest, ""),
        (
            Kind::Farm,
            "on s1, the application has not opened these ports: 80",
        ),
    ] {
        let mut world = World::new(kind);
        world.servers[0].has_closed_port = true;
        assert_eq!(world.protect().unwrap().unwrap(), text);
        assert_eq!(world.is_protected(), kind != Kind::Farm);
    }
}

#[test]
fn a_system_that_lacks_a_port_in_its_container_is_converted_back() {
    let mut start = World::new(Kind::System);
    start.servers[0].has_closed_port = true;
    suffer(&start, World::protect, &SECOND, |world, _| {
        world.runs_without_module() && !world.servers[0].has.contains("moved disks")
    });
    assert_eq!(start.protect().unwrap().unwrap(), "port 80 is closed");
}

#[test]
fn an_application_that_does_not_start_after_its_release_is_reported() {
    for kind in KINDS {
        let mut world = World::protected(kind);
        let last = if kind == Kind::Farm { 2 } else { 0 };
        world.servers[last].fails_without_module = true;
        let refusal = world.unprotect().unwrap().unwrap_err();
        assert!(refusal.why().ends_with("it exits"), "{refusal}");
        assert_eq!(world.installation, None);
    }
}

#[test]
fn regression_a_farm_keeps_serving_while_its_units_do_not_start_without_it() {
    let mut world = World::protected(Kind::Farm);
    for server in &mut world.servers {
        server.fails_without_module = true;
    }
    for mut interrupted in interruptions(&world, World::unprotect) {
        interrupted.resume();
        assert!(interrupted.stored.is_none() && interrupted.servers[1].is_started);
    }
    world.unprotect().unwrap().unwrap_err();
    assert!(world.stored.is_none() && world.servers[1].is_started && world.servers[2].is_started);
    for server in &mut world.servers {
        server.fails_without_module = false;
    }
    world.servers[2].is_down = true;
    world.unprotect().unwrap().unwrap();
    assert!(world.runs_without_module() && world.servers[1].runs_without_module);
}

#[test]
fn the_sample_opens_and_a_replacement_is_matched_unless_it_serves() {
    let sample = r#"{"command":"module match","author":"root","runner":2,"had_peer":false,"server":2,"installation":7,"steps":["match","later"],"undoes":null}"#;
    for primary in [0, 1] {
        let mut world = World::protected(Kind::Units);
        (world.primary, world.stored) = (Some(primary), serde_json::from_str(sample).unwrap());
        world.resume();
        assert_eq!(world.servers[1].has.contains("match"), primary == 0);
        assert!(world.stored.is_none() && world.notes[0].contains("cancelled"));
    }
}

#[test]
fn each_kind_says_what_its_release_leaves() {
    for (kind, word) in [
        (Kind::Units, "units"),
        (Kind::Containers, "containers"),
        (Kind::Guest, "guest"),
    ] {
        let workload = Workload::of("shop", &World::new(kind).configuration);
        let remains = Vec::from_iter(workload.when_uninstalled());
        assert!(workload.when_released().unwrap().contains(word));
        assert!(workload.guards().0.contains(word));
        assert!(remains.len() == 1 && remains[0].contains(word));
    }
}
