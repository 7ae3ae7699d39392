use super::*;

/// A module that has just started on a server, and whose unit `web` had port 80 on the other one.
struct Watch {
    record: Record,
    histories: BTreeMap<String, History>,
    open: BTreeSet<u16>,
    may_repair: bool,
}

impl Watch {
    fn new() -> Watch {
        Watch {
            record: [(
                "web".to_owned(),
                Expectation {
                    ports: [80].into(),
                    ..Expectation::default()
                },
            )]
            .into(),
            histories: BTreeMap::new(),
            open: BTreeSet::new(),
            may_repair: true,
        }
    }

    /// The problems and repairs at `second`, as text.
    fn at<const N: usize>(&mut self, second: u64, units: [(&str, Seen); N]) -> String {
        let units = units.map(|(name, seen)| (name.to_owned(), seen)).into();
        let now = Duration::from_secs(1000 + second);
        let judgement = judge(
            &mut self.record,
            &mut self.histories,
            &units,
            &self.open,
            self.may_repair,
            now,
        );
        let problems = judgement
            .problems
            .iter()
            .map(|(name, problem)| format!("{name} {problem:?}"));
        let repairs = judgement
            .repairs
            .iter()
            .map(|name| format!("restart {name}"));
        Vec::from_iter(problems.chain(repairs)).join(", ")
    }

    fn web(&mut self, second: u64, seen: Seen) -> String {
        self.at(second, [("web", seen)])
    }
}

fn state(state: State) -> Seen {
    Seen {
        state,
        ..Seen::default()
    }
}

fn active(invocation: &str, ports: &[u16]) -> Seen {
    Seen {
        invocation: invocation.to_owned(),
        is_meant_to_stay: true,
        processes: [1].into(),
        ports: ports.iter().map(|port| (*port, [1].into())).collect(),
        ..state(State::Active)
    }
}

#[test]
fn a_unit_that_was_started_manually_comes_back_after_a_failover() {
    let mut watch = Watch::new();
    assert_eq!(
        watch.web(0, state(State::Stopped)),
        "web Starting, restart web"
    );
    assert_eq!(watch.web(1, state(State::Stopped)), "web Down");
    assert_eq!(watch.web(2, active("a", &[])), "web Starting");
    assert_eq!(watch.web(3, active("a", &[80])), "");
}

#[test]
fn a_unit_that_an_administrator_has_stopped_stays_stopped() {
    for last in [State::Stopped, State::Gone] {
        let mut watch = Watch::new();
        watch.web(0, active("a", &[80]));
        assert_eq!(watch.web(1, state(State::Changing)), "web Starting");
        assert_eq!(watch.web(2, state(last)), "");
        assert_eq!(watch.record, Record::new());
    }
}

#[test]
fn a_disabled_unit_stays_stopped_after_a_reboot() {
    let mut watch = Watch::new();
    watch.web(0, active("a", &[80]));
    on_reboot(&mut watch.histories);
    assert_eq!(watch.web(9, state(State::Stopped)), "");
}

#[test]
fn regression_an_enabled_unit_that_a_reboot_has_not_started_is_missed() {
    let stopped = |is_enabled| Seen {
        is_enabled,
        ..state(State::Stopped)
    };
    let mut watch = Watch::new();
    watch.web(0, active("a", &[80]));
    on_reboot(&mut watch.histories);
    assert_eq!(watch.web(8, Seen::default()), "web Starting");
    assert_eq!(watch.web(9, stopped(true)), "web Starting, restart web");
    assert_eq!(watch.web(10, stopped(true)), "web Down");
    assert_eq!(watch.web(11, stopped(false)), "");
}

#[test]
fn regression_a_condition_excuses_a_job_but_not_a_server() {
    let mut watch = Watch::new();
    watch.record.entry("job".to_owned()).or_default();
    let both = || {
        let skipped = Seen {
            is_skipped: true,
            ..state(State::Stopped)
        };
        [("job", skipped.clone()), ("web", skipped)]
    };
    assert_eq!(watch.at(0, both()), "web Starting, restart web");
    assert_eq!(watch.at(5, both()), "web Skipped, restart web");
}

#[test]
fn a_failed_unit_is_restarted_with_growing_pauses_until_its_failure_is_reset() {
    let mut watch = Watch::new();
    let restarts =
        (0..1000).filter(|second| watch.web(*second, state(State::Failed)).contains("restart"));
    assert_eq!(
        Vec::from_iter(restarts),
        [0, 5, 15, 35, 75, 155, 315, 615, 915]
    );
    assert_eq!(watch.web(1000, state(State::Stopped)), "");
}

#[test]
fn nothing_is_restarted_during_maintenance() {
    let mut watch = Watch {
        may_repair: false,
        ..Watch::new()
    };
    assert_eq!(watch.web(0, state(State::Failed)), "web Down");
}

#[test]
fn a_unit_that_has_never_run_is_not_expected() {
    assert_eq!(
        Watch::new().at(
            0,
            [("web", active("a", &[80])), ("new", state(State::Failed))]
        ),
        ""
    );
}

#[test]
fn a_unit_that_has_started_and_failed_between_two_looks_is_expected() {
    let crashed = Seen {
        has_run: true,
        ..state(State::Failed)
    };
    assert_eq!(
        Watch::new().at(0, [("web", active("a", &[80])), ("new", crashed)]),
        "new Down, restart new"
    );
}

#[test]
fn a_unit_that_stops_with_a_failed_one_is_started_with_it() {
    let mut watch = Watch::new();
    watch.at(0, [("db", active("a", &[])), ("web", active("b", &[80]))]);
    assert_eq!(
        watch.at(
            10,
            [("db", state(State::Failed)), ("web", state(State::Stopped))]
        ),
        "db Down, web Starting, restart db, restart web"
    );
}

#[test]
fn a_port_that_does_not_come_back_is_reported_until_a_restart() {
    let mut watch = Watch::new();
    assert_eq!(watch.web(0, active("a", &[443])), "web Starting");
    assert_eq!(watch.web(60, active("a", &[443])), "web Closed([80])");
    assert_eq!(watch.web(70, active("b", &[443])), "");
}

#[test]
fn random_and_late_ports_are_not_expected_after_a_failover() {
    let mut watch = Watch::new();
    watch.web(0, active("a", &[80, 62708]));
    watch.web(10, active("a", &[80, 443, 62708]));
    watch.web(100, active("a", &[80, 443, 10002, 62708]));
    assert_eq!(watch.record["web"].ports, [80, 443].into());
}

#[test]
fn a_reload_may_move_a_port_but_not_close_the_last_one() {
    let mut watch = Watch::new();
    watch.web(0, active("a", &[80]));
    assert_eq!(watch.web(10, active("a", &[8080])), "");
    assert_eq!(watch.web(20, active("a", &[])), "web Starting");
    assert_eq!(watch.web(80, active("a", &[])), "web Closed([8080])");
}

#[test]
fn a_service_is_restarted_only_when_all_its_ports_hang() {
    let silent = |seconds: [u64; 2]| Seen {
        silences: [80, 81]
            .into_iter()
            .zip(seconds.map(Duration::from_secs))
            .collect(),
        ..active("a", &[80, 81])
    };
    let mut watch = Watch::new();
    assert_eq!(watch.web(0, silent([59, 59])), "");
    assert_eq!(watch.web(1, silent([500, 0])), "web Silent([80])");
    assert_eq!(
        watch.web(2, silent([500, 180])),
        "web Silent([80, 81]), restart web"
    );
}

#[test]
fn regression_a_port_that_closes_with_its_process_is_lost() {
    for (reload, expected) in [(0, "web Closed([81])"), (1, "")] {
        let (mut watch, mut both) = (Watch::new(), active("a", &[80]));
        both.processes.insert(2);
        both.ports.insert(81, [2].into());
        watch.web(0, both);
        let one = Seen {
            reload,
            ..active("a", &[80])
        };
        watch.web(10, one.clone());
        assert_eq!(watch.web(70, one), expected);
    }
}

#[test]
fn a_daemon_that_was_restarted_from_a_login_still_has_its_port() {
    let mut watch = Watch::new();
    watch.web(0, active("a", &[80]));
    watch.web(100, active("a", &[80]));
    watch.open.insert(80);
    let empty = Seen {
        is_vacant: true,
        processes: BTreeSet::new(),
        ..active("a", &[])
    };
    assert_eq!(watch.web(110, empty), "");
}

#[test]
fn regression_a_script_that_has_lost_its_daemon_is_reported() {
    let empty = |invocation| Seen {
        is_vacant: true,
        ..active(invocation, &[])
    };
    let mut watch = Watch::new();
    watch.at(0, [("worker", active("a", &[]))]);
    assert_eq!(watch.at(10, [("worker", empty("a"))]), "");
    // A reload runs a process for a moment.
    watch.at(70, [("worker", active("a", &[]))]);
    assert_eq!(watch.at(80, [("worker", empty("a"))]), "");
    for second in [90, 150] {
        watch.at(second, [("worker", active("a", &[]))]);
    }
    assert_eq!(watch.at(160, [("worker", empty("a"))]), "worker Vacant");
    assert_eq!(watch.at(170, [("worker", empty("b"))]), "worker Vacant");
    // A failover keeps only the record.
    watch.histories.clear();
    assert_eq!(watch.at(180, [("worker", active("c", &[]))]), "");
    assert_eq!(watch.at(190, [("worker", empty("c"))]), "worker Vacant");
    assert_eq!(watch.at(200, [("worker", state(State::Stopped))]), "");
}

#[test]
fn a_guessed_daemon_is_expected_only_until_the_next_start() {
    let mut watch = Watch::new();
    for second in [0, 60] {
        let guessed = Seen {
            is_uncertain: true,
            ..active("a", &[])
        };
        watch.at(second, [("vendor", guessed)]);
    }
    for (second, invocation, expected) in [(70, "a", "vendor Vacant"), (80, "b", "")] {
        let vacant = Seen {
            is_vacant: true,
            ..active(invocation, &[])
        };
        assert_eq!(watch.at(second, [("vendor", vacant)]), expected);
    }
}

#[test]
fn a_known_daemon_is_missed_only_if_no_session_may_hold_it() {
    for (is_uncertain, expected) in [(true, ""), (false, "vendor Vacant")] {
        let mut watch = Watch::new();
        for second in [0, 60] {
            watch.at(second, [("vendor", active("a", &[]))]);
        }
        watch.histories.clear();
        let vacant = Seen {
            is_vacant: true,
            is_uncertain,
            ..active("b", &[])
        };
        assert_eq!(watch.at(70, [("vendor", vacant)]), expected);
    }
}

#[test]
fn regression_a_daemon_without_a_port_is_reported_when_it_exits_successfully() {
    for (is_meant_to_stay, seconds, is_cyclic, expected) in [
        (true, 59, false, ""),
        (true, 60, false, "worker Ended"),
        (true, 60, true, ""),
        (false, 86_399, false, ""),
        (false, 86_400, false, "worker Ended"),
    ] {
        let mut watch = Watch::new();
        for second in [0, seconds] {
            let running = Seen {
                is_meant_to_stay,
                ..active("a", &[])
            };
            watch.at(second, [("worker", running)]);
        }
        let ended = Seen {
            is_cyclic,
            ..state(State::Ended)
        };
        assert_eq!(
            watch.at(seconds + 1, [("worker", ended)]),
            expected,
            "{seconds}"
        );
    }
}

#[test]
fn regression_only_a_known_server_is_restarted_after_a_false_start() {
    let ended = |is_enabled| Seen {
        is_enabled,
        was_brief: true,
        ..state(State::Ended)
    };
    let mut watch = Watch::new();
    watch
        .record
        .entry("worker".to_owned())
        .or_default()
        .is_daemon = true;
    watch.record.entry("job".to_owned()).or_default();
    let all = |is_enabled| ["job", "web", "worker"].map(|name| (name, ended(is_enabled)));
    assert_eq!(
        watch.at(0, all(true)),
        "web Down, worker Down, restart web, restart worker"
    );
    assert_eq!(watch.at(10, all(false)), "");
}

#[test]
fn a_job_starts_after_a_failover_but_is_not_repeated_after_a_failure() {
    let job = |its| Seen {
        is_left_failed: true,
        ..state(its)
    };
    let mut watch = Watch::new();
    assert_eq!(
        watch.web(0, job(State::Stopped)),
        "web Starting, restart web"
    );
    assert_eq!(watch.web(100, job(State::Failed)), "web Down");
}

#[test]
fn waiting_clients_and_a_failed_health_check_are_only_reported() {
    let (mut watch, mut seen) = (Watch::new(), active("a", &[80]));
    seen.is_unhealthy = true;
    assert_eq!(watch.web(0, seen.clone()), "web Unhealthy");
    seen.stalled.insert(80);
    assert_eq!(watch.web(1000, seen), "web Silent([80])");
}

#[test]
fn regression_a_crash_loop_is_reported_and_keeps_its_ports() {
    let run = |restarts: u64, ports| Seen {
        restarts,
        ..active(&restarts.to_string(), ports)
    };
    let mut watch = Watch::new();
    watch.web(0, run(0, &[80]));
    assert_eq!(watch.web(20, run(1, &[])), "web Starting");
    assert_eq!(watch.web(40, run(2, &[80])), "");
    assert_eq!(watch.web(60, run(3, &[80])), "web Looping");
    assert_eq!(watch.web(120, run(3, &[80])), "");
    let cyclic = Seen {
        is_cyclic: true,
        ..run(9, &[80])
    };
    assert_eq!(watch.web(130, cyclic), "");
}

#[test]
fn regression_a_server_that_exits_successfully_is_reported_but_a_job_is_not() {
    let mut watch = Watch::new();
    watch.at(0, [("job", active("a", &[])), ("web", active("b", &[80]))]);
    let ended = [("job", state(State::Ended)), ("web", state(State::Ended))];
    assert_eq!(watch.at(10, ended), "web Ended");
    assert_eq!(watch.web(20, state(State::Stopped)), "");
}

#[test]
fn a_server_that_has_exited_is_given_up_when_it_is_disabled() {
    let ended = |is_enabled| Seen {
        is_enabled,
        ..state(State::Ended)
    };
    let mut watch = Watch::new();
    assert_eq!(watch.web(0, ended(false)), "web Ended");
    assert_eq!(watch.web(10, ended(true)), "web Ended");
    assert_eq!(watch.web(20, ended(false)), "");
}

#[test]
fn a_container_starts_again_after_a_restart_of_its_engine() {
    let mut watch = Watch::new();
    watch.web(0, active("a", &[80]));
    assert_eq!(
        watch.web(10, state(State::Interrupted)),
        "web Starting, restart web"
    );
}

#[test]
fn regression_what_may_be_a_job_is_not_repeated() {
    let brief = || Seen {
        is_enabled: true,
        was_brief: true,
        ..state(State::Ended)
    };
    let marked = || {
        let mut watch = Watch::new();
        for second in [0, 60] {
            watch.at(second, [("import", active("a", &[]))]);
        }
        watch
    };
    let mut watch = marked();
    watch.at(70, [("import", state(State::Ended))]);
    watch.histories.clear();
    assert_eq!(
        watch.at(80, [("import", state(State::Stopped))]),
        "import Ended"
    );
    assert_eq!(watch.at(90, [("import", brief())]), "import Ended");
    for second in [100, 110] {
        watch.at(second, [("import", active("b", &[]))]);
    }
    watch.histories.clear();
    assert_eq!(
        watch.at(120, [("import", state(State::Stopped))]),
        "import Starting, restart import"
    );

    let mut watch = marked();
    let restarts =
        (70..2000).filter(|second| watch.at(*second, [("import", brief())]).contains("restart"));
    assert_eq!(restarts.count(), 5);
}

#[test]
fn regression_a_false_start_does_not_keep_a_server_down_after_the_next_failover() {
    let mut watch = Watch::new();
    watch.web(0, state(State::Stopped));
    assert_eq!(watch.web(10, state(State::Ended)), "web Ended");
    watch.histories.clear();
    assert_eq!(
        watch.web(20, state(State::Stopped)),
        "web Starting, restart web"
    );
}

#[test]
fn regression_a_script_that_has_lost_one_of_its_daemons_is_reported() {
    let without = |invocation| Seen {
        lost_programs: vec!["mailer".to_owned()],
        ..active(invocation, &[80])
    };
    let (mut watch, mut complete) = (Watch::new(), active("a", &[80]));
    complete.lasting_programs.insert("mailer".to_owned(), 1);
    assert_eq!(watch.web(0, complete), "");
    assert_eq!(watch.web(100, without("a")), "web Starting");
    assert_eq!(watch.web(160, without("a")), r#"web Lost(["mailer"])"#);
    assert_eq!(watch.web(170, without("b")), r#"web Lost(["mailer"])"#);
    assert_eq!(watch.record["web"].programs["mailer"], 1);

    let mut hung = without("b");
    hung.silences.insert(80, HANG);
    assert_eq!(watch.web(400, hung), "web Silent([80]), restart web");
    assert_eq!(watch.web(410, active("c", &[80])), "");
}
