use super::*;
use crate::States;
use crate::testing::name;
use ResourceState::{Down, Init, Up};
use async_trait::async_trait;
use module::{ProcessProbe, ResourceName};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use tempfile::TempDir;
use tokio::process::Command;

/// A daemon that runs shell scripts of a temporary directory, and whose answers about modules depend on their names.
struct Daemon {
    directory: TempDir,
    asked: AtomicUsize,
}

impl Daemon {
    fn new(scripts: &[(&str, &str)]) -> Arc<Daemon> {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in scripts {
            let path = directory.path().join(name);
            std::fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
        }
        Arc::new(Daemon {
            directory,
            asked: AtomicUsize::new(0),
        })
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

#[async_trait]
impl Programs for Daemon {
    async fn run(&self, program: &str, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new(self.file(program));
        command.args(arguments).current_dir(self.directory.path());
        let status = command.kill_on_drop(true).status().await;
        status.map(|s| s.to_string()).map_err(|e| e.to_string())
    }

    async fn is_module_up(&self, module: &str, _server: Option<&str>) -> Result<bool, String> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        match module {
            "hangs" => std::future::pending().await,
            _ => Ok(module == "up"),
        }
    }

    fn other_owner(&self, _: IpAddr) -> Option<String> {
        None
    }
}

fn checker(resource: &str, when: When, probe: Probe) -> Checker {
    Checker {
        resource: name(resource),
        when,
        probe,
        interval: Duration::from_millis(20),
        timeout: Duration::from_millis(100),
    }
}

fn module(id: &str, when: When) -> Checker {
    let probe = Probe::Module {
        name: id.to_owned(),
        host: None,
        addresses: Vec::new(),
        port: 9010,
        is_secure: false,
    };
    checker(&format!("module.{id}"), when, probe)
}

fn custom(program: &str) -> Checker {
    let probe = Probe::Custom {
        program: program.to_owned(),
        arguments: vec!["one".to_owned(), "two words".to_owned()],
        timeout: None,
    };
    checker("custom.a", When::Pre, probe)
}

fn runner(checkers: Vec<Checker>, daemon: &Arc<Daemon>) -> (Runner, Resources) {
    let names: Vec<ResourceName> = checkers.iter().map(|c| c.resource.clone()).collect();
    let resources = Resources::new(names);
    let runner = Runner::new(
        "app".to_owned(),
        checkers,
        resources.clone(),
        daemon.clone(),
    );
    (runner, resources)
}

/// Waits until the states are as expected.
async fn reaches(resources: &Resources, wanted: &[(&str, ResourceState)]) {
    let wanted: States = crate::testing::states(wanted);
    let mut changed = resources.changed();
    let until = async {
        while resources.states() != wanted {
            changed.changed().await.unwrap();
        }
    };
    let is_reached = tokio::time::timeout(Duration::from_secs(20), until).await;
    assert!(is_reached.is_ok(), "{:?}", resources.snapshot());
}

#[tokio::test]
async fn checkers_look_in_their_moments_only() {
    let all = [When::Pre, When::Prim, When::Second, When::Both, When::Sec];
    let table = [
        (Moment::Stopped, [false, false, false, false, false]),
        (Moment::Waiting, [true, false, false, false, false]),
        (Moment::Second, [true, false, true, true, true]),
        (Moment::Alone, [true, true, false, true, true]),
        (Moment::Prim, [true, true, false, true, false]),
    ];
    for (moment, expected) in table {
        assert_eq!(
            all.map(|when| moment.calls_for(when)),
            expected,
            "{moment:?}"
        );
    }
}

#[tokio::test]
async fn a_resource_goes_back_to_init_when_nobody_looks_any_more() {
    let daemon = Daemon::new(&[]);
    let checkers = vec![module("up", When::Pre), module("off", When::Prim)];
    let (mut runner, resources) = runner(checkers, &daemon);
    runner.arm(Moment::Waiting);
    reaches(&resources, &[("module.up", Up), ("module.off", Init)]).await;
    runner.arm(Moment::Prim);
    reaches(&resources, &[("module.up", Up), ("module.off", Down)]).await;
    runner.arm(Moment::Second);
    let states = [("module.up", Up), ("module.off", Init)];
    assert_eq!(resources.states(), crate::testing::states(&states));
    let history = &resources.snapshot()[&name("module.up")].history;
    assert_eq!(history.len(), 1, "it looked on all the while");
    drop(runner);
    assert_eq!(resources.states(), crate::testing::states(&states));
}

/// Waits until several looks in a row have left the state open, and returns what is said about them.
async fn detail_of_unclear(resources: &Resources, resource: &str) -> String {
    let until = async {
        loop {
            let detail = resources.snapshot()[&name(resource)].detail.clone();
            if detail.ends_with(" checks did not show whether it is up") {
                return detail;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let detail = tokio::time::timeout(Duration::from_secs(20), until).await;
    detail.unwrap_or_else(|_| panic!("{:?}", resources.snapshot()))
}

#[tokio::test]
async fn looks_that_hang_leave_the_state_and_disturb_nobody() {
    let daemon = Daemon::new(&[]);
    let address = Probe::Address {
        address: "::1".parse().unwrap(),
    };
    let checkers = vec![
        module("hangs", When::Pre),
        module("up", When::Pre),
        checker("ip.a", When::Pre, address),
    ];
    let (mut runner, resources) = runner(checkers, &daemon);
    resources
        .set(&name("module.hangs"), Up, "me", "words")
        .unwrap();
    runner.arm(Moment::Waiting);
    let said = "this server does not report whether module hangs serves within 100 ms; the last ";
    let detail = detail_of_unclear(&resources, "module.hangs").await;
    assert!(detail.starts_with(said), "{detail}");
    let states = [("module.hangs", Up), ("module.up", Up), ("ip.a", Up)];
    assert_eq!(resources.states(), crate::testing::states(&states));
    let asked = daemon.asked.load(Ordering::SeqCst);
    while daemon.asked.load(Ordering::SeqCst) < asked + 5 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[test]
fn the_third_look_that_says_nothing_is_told() {
    let said = |looks| unclear_for(looks, "no answer".to_owned());
    assert_eq!([said(1), said(2)], ["no answer", "no answer"]);
    let third = "no answer; the last 3 checks did not show whether it is up";
    assert_eq!(said(3), third);
}

fn process(id: &str, looks_skipped: u32) -> Probe {
    Probe::Process(ProcessProbe {
        name: id.to_owned(),
        name_regex: None,
        argument_regex: None,
        at_least: 1,
        at_most: None,
        looks_skipped,
    })
}

#[test]
fn each_kind_of_checker_has_its_own_rhythm() {
    let unit = Probe::Unit {
        name: "a".to_owned(),
    };
    let ping = Probe::Ping {
        host: "127.0.0.1".to_owned(),
    };
    let other = module("a", When::Pre).probe;
    for (probe, first, interval) in [
        (process("a", 0), 10, 10),
        (process("a", 2), 30, 10),
        (unit, 10, 10),
        (ping, 0, 10),
        // It must follow a failover of the other module.
        (other, 0, 1),
    ] {
        let checker = Checker {
            interval: Duration::from_secs(10),
            ..checker("any.a", When::Pre, probe)
        };
        let found = (delay_of(&checker), interval_of(&checker));
        let expected = (Duration::from_secs(first), Duration::from_secs(interval));
        assert_eq!(found, expected, "{checker:?}");
    }
}

/// Goal: a new configuration does not make the checkers blind for another interval. Method: what a former runner has left, and an interval
/// that is longer than the test.
#[tokio::test]
async fn an_application_that_has_started_is_looked_at_at_once() {
    let daemon = Daemon::new(&[]);
    let process = Checker {
        interval: Duration::from_secs(3600),
        timeout: Duration::from_secs(5),
        ..checker("proc.a", When::Pre, process("nothing-runs", 0))
    };
    let (mut runner, resources) = runner(vec![process], &daemon);
    resources.set(&name("proc.a"), Up, "checker", "").unwrap();
    runner.arm(Moment::Waiting);
    reaches(&resources, &[("proc.a", Down)]).await;
}

#[tokio::test]
async fn a_process_that_died_is_seen_within_one_interval() {
    let id = format!("cr{}", std::process::id());
    let daemon = Daemon::new(&[(&id, "read line")]);
    let interval = Duration::from_millis(500);
    let process = Checker {
        interval,
        timeout: Duration::from_secs(5),
        ..checker("proc.a", When::Pre, process(&id, 0))
    };
    let mut command = Command::new(daemon.file(&id));
    command.stdin(std::process::Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().unwrap();
    let (mut runner, resources) = runner(vec![process], &daemon);
    runner.arm(Moment::Waiting);
    tokio::time::sleep(interval / 2).await;
    let row = resources.snapshot()[&name("proc.a")].clone();
    let said = "the first check runs 500 ms after the start";
    assert_eq!((row.state, row.detail.as_str()), (Init, said));
    reaches(&resources, &[("proc.a", Up)]).await;
    child.kill().await.unwrap();
    let killed = Instant::now();
    reaches(&resources, &[("proc.a", Down)]).await;
    // The machine may be busy; a second interval would still be longer.
    assert!(
        killed.elapsed() < interval * 19 / 10,
        "{:?}",
        killed.elapsed()
    );
}

#[tokio::test]
async fn a_program_gets_its_names_and_starts_again_when_it_ends() {
    let script = "for word; do echo \"$word\"; done >> words; exit 3";
    let daemon = Daemon::new(&[("check.sh", script)]);
    let (mut runner, resources) = runner(vec![custom("check.sh")], &daemon);
    runner.arm(Moment::Waiting);
    reaches(&resources, &[("custom.a", Down)]).await;
    let detail = resources.snapshot()[&name("custom.a")].detail.clone();
    assert_eq!(
        detail,
        "check.sh exited: exit status: 3; it starts again in 1 s"
    );
    let words = || std::fs::read_to_string(daemon.file("words")).unwrap();
    let once = "app\ncustom.a\none\ntwo words\n";
    assert_eq!(words(), once);
    while words() != once.repeat(2) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_program_reports_by_itself_and_ends_with_its_checker() {
    let daemon = Daemon::new(&[("check.sh", "echo $$ > id; while :; do sleep 0.05; done")]);
    let (mut runner, resources) = runner(vec![custom("check.sh")], &daemon);
    runner.arm(Moment::Waiting);
    let id = loop {
        let text = std::fs::read_to_string(daemon.file("id")).unwrap_or_default();
        if let Ok(id) = text.trim().parse::<u32>() {
            break id;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    resources
        .set(&name("custom.a"), Up, "check.sh", "")
        .unwrap();
    runner.arm(Moment::Stopped);
    assert_eq!(resources.states()[&name("custom.a")], Init);
    let runs =
        || std::fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|s| !s.contains(") Z"));
    while runs() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_program_that_is_missing_is_named() {
    let daemon = Daemon::new(&[]);
    let (mut runner, resources) = runner(vec![custom("nothing.sh")], &daemon);
    runner.arm(Moment::Waiting);
    reaches(&resources, &[("custom.a", Down)]).await;
    let detail = resources.snapshot()[&name("custom.a")].detail.clone();
    assert!(
        detail.starts_with("nothing.sh cannot run: No such file"),
        "{detail}"
    );
}

/// Goal: an application that has just started and does not listen yet is not restarted for that.
#[test]
fn regression_the_first_look_at_a_port_gives_the_application_time_to_listen() {
    for (when, intervals) in [(When::Prim, 1), (When::Second, 1), (When::Pre, 0)] {
        let (host, port) = ("127.0.0.1".to_owned(), 1);
        let checker = checker(
            "tcp.a",
            when,
            Probe::Tcp {
                is_optional: false,
                follows: false,
                host,
                port,
                protocol: None,
            },
        );
        assert_eq!(delay_of(&checker), checker.interval * intervals, "{when:?}");
    }
}

/// Goal: a class looks only while it is enabled, and one of the application does not go on looking on a secondary.
#[tokio::test]
async fn a_class_looks_until_it_is_disabled_or_its_role_ends() {
    let checkers = vec![module("up", When::Pre), module("app", When::Pre)];
    let (mut runner, resources) = runner(checkers, &Daemon::new(&[]));
    let classes = [("early", "module.up"), ("late", "module.app")];
    resources.set_classes(
        &classes
            .map(|(class, one)| (class.to_owned(), vec![name(one)]))
            .into(),
    );
    let steps = [
        (None, Moment::Stopped, Init, Init),
        (Some(("early", true)), Moment::Waiting, Up, Init),
        (Some(("late", true)), Moment::Prim, Up, Down),
        (Some(("late", false)), Moment::Prim, Up, Init),
        (Some(("late", true)), Moment::Prim, Up, Down),
        (None, Moment::Alone, Up, Down),
        (None, Moment::Waiting, Up, Init),
        (None, Moment::Stopped, Init, Init),
        (None, Moment::Waiting, Init, Init),
    ];
    for (switch, moment, early, late) in steps {
        if let Some((class, is_enabled)) = switch {
            resources.switch_class(class, is_enabled);
        }
        runner.arm(moment);
        let looking: Vec<bool> = runner
            .checkers
            .iter()
            .map(|one| one.task.is_some())
            .collect();
        assert_eq!(looking, [early != Init, late != Init], "{moment:?}");
        reaches(&resources, &[("module.up", early), ("module.app", late)]).await;
    }
}

/// Goal: a server that has missed a check and then refuses clients is not restarted, also if its other address is closed. A module that depends
/// on it keeps waiting.
#[tokio::test]
async fn regression_a_refusal_ends_the_failure_of_the_application() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let tcp = |host: &str| Probe::Tcp {
        is_optional: false,
        follows: false,
        host: host.to_owned(),
        port: socket.local_addr().unwrap().port(),
        protocol: Some(module::ProbeProtocol::Redis),
    };
    let checkers = vec![
        checker("tcp.one", When::Prim, tcp("127.0.0.1")),
        checker("tcp.two", When::Prim, tcp("127.0.0.1,127.0.0.2")),
        checker("tcp.needed", When::Pre, tcp("127.0.0.1")),
    ];
    let (mut runner, resources) = runner(checkers, &Daemon::new(&[]));
    runner.arm(Moment::Prim);
    let states = |own| [("tcp.one", own), ("tcp.two", own), ("tcp.needed", Down)];
    reaches(&resources, &states(Down)).await;
    let listener = socket.listen(16).unwrap();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            _ = client.read(&mut [0; 64]).await;
            _ = client.write_all(b"-LOADING Redis is loading\r\n").await;
        }
    });
    detail_of_unclear(&resources, "tcp.needed").await;
    reaches(&resources, &states(Init)).await;
}

#[test]
fn checks_move_to_common_ticks_and_are_never_late() {
    let (origin, interval) = (Instant::now(), Duration::from_secs(10));
    let at = |ms| origin + Duration::from_millis(ms);
    for (last_ms, next_ms) in [
        (0, 10_000),
        (1_999, 10_000),
        (2_300, 12_000),
        (12_000, 22_000),
    ] {
        assert_eq!(next_common_tick(origin, at(last_ms), interval), at(next_ms));
    }
}
