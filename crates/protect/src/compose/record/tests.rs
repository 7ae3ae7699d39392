//! The sample is the record of `testbed/tests/lab/long/protect/compose.sh` after a switchover, without empty settings.

use serde_json::json;

use super::*;
use crate::compose::verdict::{Judge, Verdict};

fn sample() -> Record {
    Record::parse(include_bytes!("sample.json")).unwrap()
}

/// It has started at time 0.
fn container(service: &str, status: &str) -> Container {
    Container::new(
        json!({ "Id": format!("id-{service}"), "Name": format!("/shop-{service}-1"), "State": { "Status": status },
        "Config": { "Labels": { "com.docker.compose.project": "shop", "com.docker.compose.service": service } } }),
    )
}

/// The verdict after the worker has had each of these states: time, status, health, exit code and restarts.
fn verdict_after(states: &[(i64, &str, &str, i64, u64)]) -> String {
    let (mut record, mut verdict) = (sample(), Verdict::Running(0));
    record.containers.get_mut("shop-worker-1").unwrap().history = History::new();
    for &(now_unix_s, status, health, code, restarts) in states {
        let mut worker = container("worker", status);
        worker.json["State"]["Health"] = json!({ "Status": health });
        worker.json["State"]["ExitCode"] = code.into();
        worker.json["RestartCount"] = restarts.into();
        worker.is_stopped_on_request = status == "stopped";
        worker.has_exited_with_engine = status == "dead";
        let all = [
            container("db", "running"),
            container("web", "running"),
            container("job", "exited"),
            worker,
        ];
        record.advance(&all, now_unix_s);
        verdict = Judge {
            client: Client(module::Engine::Docker),
            module: "shop",
            now_unix_s,
        }
        .all(&record, &all);
    }
    format!("{verdict:?}").split('(').next().unwrap().to_owned()
}

#[test]
fn a_stored_record_has_the_order_and_the_variables_of_its_containers() {
    let record = sample();
    assert_eq!(
        record.start_order(),
        [
            &["shop-db-1", "shop-job-1", "shop-worker-1"][..],
            &["shop-web-1"]
        ]
    );
    assert!(
        serde_json::to_string(&record)
            .unwrap()
            .contains("TOKEN=swordfish")
    );
    assert!(
        Record::parse(
            include_str!("sample.json")
                .replace("\"version\": 1", "\"version\": 2")
                .as_bytes()
        )
        .is_none()
    );
}

#[test]
fn only_the_failure_of_what_has_worked_restarts_the_module() {
    let (new, stable, healthy) = (
        (1, "running", "", 0, 0),
        (60, "running", "", 0, 0),
        (5, "running", "healthy", 0, 0),
    );
    for (states, expected) in [
        ([new, (9, "exited", "", 0, 0)], "Running"),
        ([new, (9, "exited", "", 1, 0)], "Broken"),
        ([new, (9, "dead", "", 0, 0)], "Failed"),
        ([new, (9, "stopped", "", 0, 0)], "Halted"),
        ([new, (9, "restarting", "", 1, 5)], "Broken"),
        ([stable, (70, "exited", "", 1, 0)], "Failed"),
        ([stable, (70, "exited", "", 0, 0)], "Broken"),
        ([stable, (70, "stopped", "", 137, 0)], "Halted"),
        ([stable, (1, "running", "", 0, 1)], "Running"),
        ([stable, (1, "running", "", 0, 3)], "Failed"),
        (
            [(60, "running", "", 0, 7), (1, "running", "", 0, 8)],
            "Running",
        ),
        ([stable, (90, "running", "unhealthy", 0, 0)], "Broken"),
        ([healthy, (9, "running", "unhealthy", 0, 0)], "Failed"),
    ] {
        assert_eq!(verdict_after(&states), expected, "{states:?}");
    }
}

#[test]
fn regression_only_a_current_failure_of_a_health_check_restarts_the_module() {
    let mut record = sample();
    for (name, entry) in &mut record.containers {
        entry.history.is_wanted = name != "shop-job-1";
        entry.history.was_healthy = true;
    }
    let time = |it: &str| format!("2027-01-05T{it}.5+01:00");
    // The exit code of web's check at 12:00:00, the start and restarts of db, and whether the module restarts.
    for case @ (code, started, restarts, expected) in [
        (1, "11:00:00", 0, true),
        (-1, "11:00:00", 0, true),
        (0, "11:00:00", 0, false),
        (1, "12:00:05", 0, false),
        (1, "11:59:50", 0, false),
        (1, "11:59:45", 0, true),
        (1, "12:00:05", 1, true),
    ] {
        let (mut db, mut web) = (container("db", "running"), container("web", "running"));
        db.json["State"]["StartedAt"] = time(started).into();
        db.json["RestartCount"] = json!(restarts);
        web.json["State"]["Health"] = json!({ "Status": "unhealthy", "Log": [
            { "ExitCode": 1, "End": time("11:59:30") }, { "ExitCode": code, "End": time("12:00:00") }] });
        let judge = Judge {
            client: Client(module::Engine::Docker),
            module: "shop",
            now_unix_s: db.started_unix_s() + 3600,
        };
        let verdict = judge.all(&record, &[db, web, container("worker", "running")]);
        assert!(
            matches!(verdict, Verdict::Failed(_, is_acute) if is_acute == expected),
            "{case:?}: {verdict:?}"
        );
    }
}

#[test]
fn regression_a_stopped_container_excuses_only_those_that_need_it() {
    let mut record = sample();
    for (name, entry) in &mut record.containers {
        entry.history.is_wanted = name != "shop-job-1";
        entry.history.has_worked = true;
    }
    // All have exited with an error at time 0, and web needs db.
    for (stopped, now_unix_s, expected) in [
        ("worker", 15, "shop-db-1 shop-web-1"),
        ("worker", 14, ""),
        ("db", 15, "shop-worker-1"),
        ("none", 15, ""),
    ] {
        let all = ["db", "web", "worker"].map(|service| {
            let mut container = container(service, "exited");
            container.json["State"]["ExitCode"] = 1.into();
            container.is_stopped_on_request = service == stopped;
            container
        });
        let judge = Judge {
            client: Client(module::Engine::Docker),
            module: "shop",
            now_unix_s,
        };
        let repairs = judge.repairs(&record, &all).into_iter();
        assert_eq!(
            Vec::from_iter(repairs.map(Container::name)).join(" "),
            expected
        );
        let verdict = format!("{:?}", judge.all(&record, &all));
        assert!(verdict.contains("has exited with status 1"), "{verdict}");
    }
}

#[test]
fn a_removed_service_is_forgotten_but_a_removed_project_is_not() {
    let mut stopping = container("db", "running");
    stopping.is_stopped_on_request = true;
    for (left, containers, volumes) in [
        (vec![], 4, 2),
        (vec![stopping, container("worker", "running")], 4, 2),
        (vec![container("db", "running")], 1, 1),
    ] {
        let mut record = sample();
        record.advance(&left, 100);
        assert_eq!(record.containers.len(), 4);
        record.advance(&left, 100 + FORGET_AFTER_S);
        assert_eq!(
            (record.containers.len(), record.resources.volumes.len()),
            (containers, volumes)
        );
    }
}

#[test]
fn regression_a_sidecar_that_has_lost_its_network_restarts_the_module() {
    // The owner's ID, network namespace and start, and whether the sidecar in namespace 1, started at 12:00, has failed.
    for case @ (id, namespace, started, expected) in [
        ("id-db", "1", "11:00", false),
        ("id-db", "1", "13:00", false),
        ("id-db", "2", "11:00", false),
        ("id-db", "2", "13:00", true),
        ("successor", "2", "13:00", true),
    ] {
        let (mut db, mut worker) = (container("db", "running"), container("worker", "running"));
        worker.json["HostConfig"] = json!({ "NetworkMode": "container:id-db" });
        worker.json["Config"]["Labels"]["com.docker.compose.depends_on"] = "db".into();
        worker.json["State"]["StartedAt"] = "2027-01-05T12:00:00Z".into();
        worker.network = Some("1".into());
        db.json["State"]["StartedAt"] = format!("2027-01-05T{started}:00Z").into();
        db.network = Some(namespace.into());
        let now_unix_s = db.started_unix_s() + 7200;
        let (mut record, mut all) = (sample(), [db, worker, container("web", "running")]);
        record.containers.remove("shop-job-1");
        record.advance(&all, now_unix_s);
        all[0].json["Id"] = id.into();
        record.advance(&all, now_unix_s);
        let judge = Judge {
            client: Client(module::Engine::Docker),
            module: "shop",
            now_unix_s,
        };
        let verdict = judge.all(&record, &all);
        match expected {
            true => assert!(
                matches!(verdict, Verdict::Failed(_, true)),
                "{case:?}: {verdict:?}"
            ),
            false => assert_eq!(verdict, Verdict::Running(0), "{case:?}"),
        }
    }
}

#[test]
fn a_container_names_the_hardware_and_the_containers_that_the_standby_needs() {
    let mut web = container("web", "running");
    web.json["HostConfig"] = json!({ "CpusetCpus": "0,4-7", "Devices": [{ "PathOnHost": "/dev/ttyUSB0" }],
        "PidMode": "container:77aa", "VolumesFrom": ["store:ro"], "Links": ["/cache:/shop-web-1/redis"] });
    let processor = |it| PathBuf::from(format!("/sys/devices/system/cpu/cpu{it}"));
    assert_eq!(
        web.hardware(),
        [
            "/dev/ttyUSB0".into(),
            processor(0),
            processor(4),
            processor(7)
        ]
    );
    assert_eq!(Vec::from_iter(web.owners()), ["77aa", "store", "cache"]);
}

#[test]
fn regression_a_container_between_two_restarts_is_adopted() {
    for case @ (policy, restarts, is_stopped_on_request, expected) in [
        ("unless-stopped", 160, false, true),
        ("always", 1, false, true),
        ("unless-stopped", 160, true, false),
        ("always", 0, false, false),
        ("no", 0, false, false),
    ] {
        let (mut db, mut history) = (container("db", "exited"), History::new());
        db.json["HostConfig"] = json!({ "RestartPolicy": { "Name": policy } });
        db.json["RestartCount"] = restarts.into();
        db.is_stopped_on_request = is_stopped_on_request;
        history.adopt(&db);
        assert_eq!(history.is_wanted, expected, "{case:?}");
    }
}

#[test]
fn the_recorded_states_of_both_engines_get_the_same_verdicts() {
    for (engine, output) in [
        (
            module::Engine::Docker,
            include_str!("../../../testdata/outputs/docker-inspect.json"),
        ),
        (
            module::Engine::Podman,
            include_str!("../../../testdata/outputs/podman-inspect.json"),
        ),
    ] {
        let recorded: Vec<serde_json::Value> = serde_json::from_str(output).unwrap();
        let verdicts = recorded.into_iter().map(|mut json| {
            json["Name"] = "shop-worker-1".into();
            let (worker, mut record) = (Container::new(json), sample());
            record.containers.retain(|name, _| name == worker.name());
            let history = &mut record.containers.get_mut(worker.name()).unwrap().history;
            *history = History::new();
            history.has_worked = true;
            let judge = Judge {
                client: Client(engine),
                module: "shop",
                now_unix_s: worker.started_unix_s() + 1,
            };
            match judge.all(&record, &[worker]) {
                Verdict::Failed(finding, true) => format!("failed: {finding}"),
                Verdict::Broken(finding) | Verdict::Halted(finding) => finding.why,
                other => format!("{other:?}"),
            }
        });
        let expected = [
            "Running(0)",
            "shop-worker-1 is paused",
            "shop-worker-1 has exited with status 0",
            "failed: shop-worker-1 has exited with status 1",
            "failed: shop-worker-1 keeps restarting",
        ];
        assert_eq!(Vec::from_iter(verdicts), expected, "{engine:?}");
    }
}
