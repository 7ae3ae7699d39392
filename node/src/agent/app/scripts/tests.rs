//! The application against the real kernel: when it counts as started, stopped and dead.

use std::collections::BTreeMap;
use std::fs;
use std::time::Instant;

use module::Position;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::timeout;

use self::test_module::{LOG_BYTES, LONG, Module, eventually};
use super::*;
use crate::shell::cgroup::Cgroup;
use crate::shell::scripts::{ScriptEnvironment, ScriptOutcome, Scripts};

#[path = "../../../../../crates/shell/src/scripts/test_module.rs"]
mod test_module;

const APPLICATION: &str = "(while :; do sleep 1; done) & exit 0";
/// Leaves a process that ends when the test makes the file `end`.
const HELPER: &str = "(until rm $SAFE/end 2>/dev/null; do sleep 0.01; done) & exit 0";

fn user() -> User {
    User {
        at: Position { line: 1, column: 1 },
        log_kib_max: 2048,
        start_timeout: LONG,
        nice_stop_timeout: LONG,
        force_stop_timeout: LONG,
        logging: true,
        variables: BTreeMap::new(),
    }
}

fn application(start: &str, stop: &str) -> (Module, Application) {
    let module = Module::new(LOG_BYTES);
    module.script("start_prim", start);
    module.script("stop_prim", &format!("echo $1 >>$SAFE/stops\n{stop}"));
    let application = Application::with(Arc::clone(&module.scripts), Some(user()));
    (module, application)
}

async fn end_of(application: &mut Application) -> ScriptEnd {
    timeout(LONG, application.ended()).await.expect("no end")
}

/// Goal: the agent notices that an application died, whoever killed it.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn what_the_start_script_left_running_is_missed_when_it_has_ended() {
    let (module, mut application) = application(APPLICATION, "");
    application.start(ScriptState::Prim);
    assert_eq!(end_of(&mut application).await, ScriptEnd::Started);
    let early = timeout(Duration::from_millis(200), application.ended()).await;
    assert!(early.is_err(), "it lives: {early:?}");
    for process in module.members() {
        kill_process(Pid::from_raw(process).unwrap(), Signal::KILL).unwrap();
    }
    assert_eq!(end_of(&mut application).await, ScriptEnd::Died);
}

/// Goal: an unresponsive application is killed in time although its stop scripts are delayed, as on a server that is out of memory.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_a_late_stop_script_does_not_delay_the_kill() {
    let module = Module::new(LOG_BYTES);
    module.script("start_prim", "sleep 999 & echo $! >$SAFE/pid");
    module.script("stop_prim", "");
    let until_dead = "while grep -qs sleep /proc/$(cat $SAFE/pid)/cmdline; do sleep 0.01; done";
    let transition = format!("[ $2 = WAIT ] || exit 0; {until_dead}; touch $SAFE/killed");
    module.script("transition", &transition);
    let mut application = Application::with(Arc::clone(&module.scripts), Some(user()));
    application.start(ScriptState::Prim);
    assert_eq!(end_of(&mut application).await, ScriptEnd::Started);
    application.stop_limit = Some(Duration::from_millis(100));
    application.stop();
    assert_eq!(end_of(&mut application).await, ScriptEnd::Stopped);
    assert!(module.folder().join("killed").exists());
}

/// A directory, and a service in another control group that writes there.
async fn service_beside(module: &Module) -> (PathBuf, Module) {
    let data = module.folder().join("data");
    fs::create_dir(&data).unwrap();
    let service = Module::new(LOG_BYTES);
    let body = format!(
        "exec 3>{}/file; (while :; do sleep 1; done) & exit 0",
        data.display()
    );
    service.script("start_prim", &body);
    service.run("start_prim", &[], LONG).await;
    (data, service)
}

/// Goal: an application that its start script has started elsewhere does not count as dead when a short helper of that script ends, but one
/// that runs nowhere does. Method: a process of another control group that has a file of the directory open.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_the_end_of_a_helper_is_not_the_death_of_a_service() {
    let (module, mut application) = application(HELPER, "");
    let (data, service) = service_beside(&module).await;
    application.directories = vec![data];
    for lives in [true, false] {
        if !lives {
            service.scripts.cgroup().kill(LONG).await.unwrap();
        }
        application.start(ScriptState::Prim);
        // The start script would have started the service.
        application.started_at -= LONG;
        assert_eq!(end_of(&mut application).await, ScriptEnd::Started);
        fs::write(module.folder().join("end"), "").unwrap();
        match end_of(&mut application).await {
            ScriptEnd::Elsewhere(said) => {
                assert!(lives && said.contains("start_prim (process"), "{said}")
            }
            end => assert!(!lives && end == ScriptEnd::Died, "{end:?}"),
        }
    }
}

/// Goal: the death of an application that runs elsewhere is noticed. Method: as above.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_a_service_that_runs_elsewhere_is_missed_when_it_has_ended() {
    let (module, mut application) = application(HELPER, "");
    let (data, service) = service_beside(&module).await;
    application.directories = vec![data];
    application.start(ScriptState::Prim);
    // The start script would have started the service.
    application.started_at -= LONG;
    assert_eq!(end_of(&mut application).await, ScriptEnd::Started);
    fs::write(module.folder().join("end"), "").unwrap();
    let end = end_of(&mut application).await;
    assert!(matches!(end, ScriptEnd::Elsewhere(_)), "{end:?}");
    service.scripts.cgroup().kill(LONG).await.unwrap();
    assert_eq!(end_of(&mut application).await, ScriptEnd::Died);
}

/// Goal: a program of a rule that ends the application and starts it again has done its work: that is no death, and what it has started is
/// the application from then on. When it starts nothing, the application is dead.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_a_program_that_restarts_the_application_is_not_its_death() {
    let start = "sleep 1000 & echo $! >$SAFE/pid";
    for (mend, lives) in [("sleep 1000 & echo $! >$SAFE/pid", true), ("exit 0", false)] {
        let (module, mut application) = application(start, "");
        application.start(ScriptState::Prim);
        assert_eq!(end_of(&mut application).await, ScriptEnd::Started);
        module.script("mend", &format!("kill $(cat $SAFE/pid); sleep 1\n{mend}"));
        let program = application.handle("mend", "proc.db".to_owned());
        if lives {
            let early = timeout(Duration::from_secs(2), application.ended()).await;
            assert!(early.is_err(), "{early:?}");
            for process in module.members() {
                kill_process(Pid::from_raw(process).unwrap(), Signal::KILL).unwrap();
            }
        }
        assert_eq!(end_of(&mut application).await, ScriptEnd::Died);
        assert_eq!(program.await.unwrap(), Ok(()));
    }
}

/// Goal: what a program of a rule starts sees the same host name as what `start_prim` starts.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_a_program_of_a_rule_sees_the_virtual_host_name() {
    let (module, mut application) = application("exit 0", "");
    module.script("mend", "uname -n >$SAFE/host");
    let seen = || fs::read_to_string(module.folder().join("host")).unwrap();
    application.start(ScriptState::Prim);
    assert_eq!(end_of(&mut application).await, ScriptEnd::Started);
    let program = application.handle("mend", "proc.db".to_owned());
    assert_eq!(program.await.unwrap(), Ok(()));
    assert_eq!(seen(), "shop-db\n");
}

/// Goal: an application that runs elsewhere, for example as a unit of systemd, does not count as dead. A process that only reads the
/// script's output does not count as the application.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn a_start_that_leaves_nothing_running_is_not_taken_for_dead() {
    for start in [
        "exit 0",
        "mkfifo $SAFE/f; sh -c 'read line; >$SAFE/reads; cat' <$SAFE/f >/dev/null &
         exec >$SAFE/f; echo started; until [ -e $SAFE/reads ]; do sleep 0.01; done",
        // A reader between closing its input and exiting.
        "sh -c 'exec <&-; kill -STOP $$' & reader=$!
         until grep -q stopped /proc/$reader/status; do sleep 0.01; done
         mkfifo $SAFE/f; sh -c \"read line; sleep 0.1; kill -CONT $reader\" <$SAFE/f & exec >$SAFE/f
         until [ -p /proc/$!/fd/0 ]; do sleep 0.01; done",
    ] {
        let (_module, mut application) = application(start, "");
        application.start(ScriptState::Prim);
        assert_eq!(end_of(&mut application).await, ScriptEnd::Started);
        let end = timeout(Duration::from_millis(300), application.ended()).await;
        assert!(end.is_err(), "{start}: {end:?}");
    }
}

/// Goal: an application that dies within its next start is not shown as running.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn after_a_death_a_start_that_leaves_nothing_is_another_death() {
    let (_module, mut application) = application("exit 0", "");
    application.expect_life(true);
    application.start(ScriptState::Prim);
    assert_eq!(end_of(&mut application).await, ScriptEnd::Died);
    application.start(ScriptState::Prim);
    assert_eq!(end_of(&mut application).await, ScriptEnd::Started);
}

/// Goal: a stop script whose last test fails has worked when no process is left, and has failed when one is.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn a_stop_is_judged_by_what_is_left_running() {
    let table = [
        ("kill $(cat $SAFE/pid); [ 1 = 2 ]", "PRIM\n"),
        ("[ 1 = 2 ]", "PRIM\nforce\n"),
    ];
    for (stop, stops) in table {
        let start = "sleep 1000 & echo $! >$SAFE/pid";
        let (module, mut application) = application(start, stop);
        application.start(ScriptState::Prim);
        assert_eq!(end_of(&mut application).await, ScriptEnd::Started);
        application.stop();
        assert_eq!(end_of(&mut application).await, ScriptEnd::Stopped);
        let found = fs::read_to_string(module.folder().join("stops")).unwrap();
        assert_eq!(found, stops, "{stop}");
        assert_eq!(module.members(), Vec::<i32>::new());
    }
}

/// Goal: the state names a start script that stays in the foreground, from the tenth second on and only while it runs.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn a_start_that_does_not_return_is_named() {
    let (_module, mut application) = application("sleep 1000", "");
    let at = |seconds| Instant::now() + Duration::from_secs(seconds);
    assert_eq!(application.slow_start(at(60)), None, "nothing was begun");
    application.start(ScriptState::Prim);
    eventually("start_prim begins", async || {
        application.slow_start(at(11)).is_some()
    })
    .await;
    let warning = application.slow_start(at(11)).unwrap();
    assert!(
        warning.starts_with("start_prim has been running for 1"),
        "{warning}"
    );
    assert_eq!(application.slow_start(at(5)), None);
    application.stop();
    assert_eq!(application.slow_start(at(60)), None);
}

/// Goal: a stop does not wait for a start script that stays in the foreground.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn a_stop_ends_a_start_that_does_not_return() {
    let (module, mut application) = application("sleep 1000", "");
    application.start(ScriptState::Prim);
    assert_eq!(application.scripts_under_way(), ScriptActivity::Starting);
    let early = timeout(Duration::from_millis(200), application.ended()).await;
    assert!(early.is_err(), "{early:?}");
    let begun = Instant::now();
    application.stop();
    assert_eq!(end_of(&mut application).await, ScriptEnd::Stopped);
    assert!(begun.elapsed() < LONG / 2);
    assert_eq!(module.members(), Vec::<i32>::new());
}

/// Goal: every script of the module's states runs, in order, with its arguments. A module without such scripts waits for nothing.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn the_scripts_of_each_state_run() {
    let (module, mut application) = application(APPLICATION, "");
    assert!(!application.prestart() && !application.poststop());
    for name in [
        "prestart",
        "poststop",
        "transition",
        "start_both",
        "stop_both",
        "start_sec",
        "stop_sec",
        "start_second",
        "stop_second",
        "start_prim",
        "stop_prim",
    ] {
        module.script(
            name,
            &format!("echo {name} $* >>$SAFE/ran; [ {name} != start_prim ] || sleep 1000 &"),
        );
    }
    let mut application = Application::with(Arc::clone(&module.scripts), Some(user()));
    let ran = || fs::read_to_string(module.folder().join("ran")).unwrap_or_default();
    assert!(application.prestart());
    assert_eq!(end_of(&mut application).await, ScriptEnd::Changed);
    application.change_beside(ScriptState::Second);
    eventually("secondary", async || ran().contains("start_second")).await;
    assert!(application.leave_second(true));
    assert_eq!(end_of(&mut application).await, ScriptEnd::Changed);
    application.start(ScriptState::Alone);
    assert_eq!(end_of(&mut application).await, ScriptEnd::Started);
    application.change_beside(ScriptState::Prim);
    eventually("no longer alone", async || {
        ran().contains("stop_sec ALONE PRIM stop")
    })
    .await;
    application.stop();
    assert_eq!(end_of(&mut application).await, ScriptEnd::Stopped);
    assert!(application.poststop());
    assert_eq!(end_of(&mut application).await, ScriptEnd::Changed);
    let expected = "\
        prestart STOP WAIT start\ntransition STOP WAIT start\n\
        transition WAIT SECOND start\nstart_both WAIT SECOND start\nstart_sec WAIT SECOND start\nstart_second WAIT SECOND start\n\
        transition SECOND WAIT stop\nstop_second SECOND WAIT stop\nstop_sec SECOND WAIT stop\nstop_both SECOND WAIT stop\n\
        transition WAIT ALONE start\nstart_both WAIT ALONE start\nstart_sec WAIT ALONE start\nstart_prim WAIT PRIM start\n\
        transition ALONE PRIM start\nstop_sec ALONE PRIM stop\n\
        transition PRIM WAIT stop\nstop_prim PRIM STOP stop\nstop_both PRIM WAIT stop\n\
        transition WAIT STOP stop\npoststop WAIT STOP stop\n";
    assert_eq!(ran(), expected);
}

/// Goal: `postconfig` prepares a server once for each package, and tries again until it has succeeded.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn a_server_is_prepared_once() {
    let module = Module::new(LOG_BYTES);
    module.script("start_prim", "");
    module.script(
        "postconfig",
        "echo x >>$SAFE/prepared-runs; [ $(wc -l <$SAFE/prepared-runs) = 2 ]",
    );
    let runs = module.folder().join("prepared-runs");
    for expected in [1, 2, 2] {
        let mut application = Application::with(Arc::clone(&module.scripts), Some(user()));
        if application.prestart() {
            assert_eq!(end_of(&mut application).await, ScriptEnd::Changed);
        }
        // A role does not try again.
        application.start(ScriptState::Prim);
        assert_eq!(end_of(&mut application).await, ScriptEnd::Started);
        assert_eq!(fs::read_to_string(&runs).unwrap().lines().count(), expected);
    }
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn scripts_hear_of_a_first_a_changed_and_a_removed_configuration() {
    let module = Module::new(LOG_BYTES);
    for name in ["config", "postconfig", "update", "deconfig"] {
        module.script(name, "echo $SK_SCRIPT $1 >>$SAFE/ran");
    }
    let configured = || Application::with(Arc::clone(&module.scripts), Some(user()));
    let mut application = configured();
    application.take_scripts(configured());
    assert!(application.prestart());
    end_of(&mut application).await;
    application.start(ScriptState::Prim);
    end_of(&mut application).await;
    application.take_scripts(configured());
    application.updating.tasks.join_next().await;
    application.deconfigure().await;
    let ran = fs::read_to_string(module.folder().join("ran")).unwrap();
    assert_eq!(
        ran,
        "config STOP\npostconfig STOP\nupdate PRIM\ndeconfig STOP\n"
    );
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_an_update_waits_for_the_one_before() {
    let (module, mut application) = application("", "");
    module.script("update", "echo begins >>$SAFE/ran; until [ -e $SAFE/go ]; do sleep 0.01; done; echo ends >>$SAFE/ran");
    let configured = || Application::with(Arc::clone(&module.scripts), Some(user()));
    let ran = || fs::read_to_string(module.folder().join("ran")).unwrap_or_default();
    application.start(ScriptState::Prim);
    end_of(&mut application).await;
    application.take_scripts(configured());
    eventually("update begins", async || !ran().is_empty()).await;
    application.take_scripts(configured());
    application.take_scripts(configured());
    fs::write(module.folder().join("go"), "").unwrap();
    while application.updating.tasks.join_next().await.is_some() {}
    assert_eq!(ran(), "begins\nends\nbegins\nends\n");
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_what_an_earlier_program_started_stays_watched() {
    let (module, mut application) = application("sleep 1000 & echo $! >$SAFE/pid", "");
    application.start(ScriptState::Prim);
    end_of(&mut application).await;
    for (name, body) in [
        ("starts", "sleep 1000 &"),
        ("ends", "kill $(cat $SAFE/pid)"),
    ] {
        module.script(name, body);
        assert_eq!(
            application.handle(name, String::new()).await.unwrap(),
            Ok(())
        );
    }
    let early = timeout(Duration::from_millis(500), application.ended()).await;
    assert!(early.is_err(), "{early:?}");
    for process in module.members() {
        kill_process(Pid::from_raw(process).unwrap(), Signal::KILL).unwrap();
    }
    assert_eq!(end_of(&mut application).await, ScriptEnd::Died);
}

/// Goal: a unit of systemd does not outlive a daemon that was killed, and one that the module has not started is left alone. Method: a
/// second `Application` with the same mark is the next daemon.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_the_next_daemon_stops_what_the_last_one_has_not() {
    let (module, mut last) = application("exit 0", "");
    let mut next = Application::with(Arc::clone(&module.scripts), Some(user()));
    last.mark = StartedMark::new(module.folder(), module.folder(), "db");
    next.mark = last.mark.clone();
    let stops = || fs::read_to_string(module.folder().join("stops")).unwrap_or_default();
    last.start(ScriptState::Prim);
    end_of(&mut last).await;
    last.stop();
    end_of(&mut last).await;
    next.end_leftovers().await.unwrap();
    assert_eq!(stops(), "PRIM\n");
    last.start(ScriptState::Prim);
    end_of(&mut last).await;
    for _ in 0..2 {
        next.end_leftovers().await.unwrap();
        assert_eq!(stops(), "PRIM\nforce\n");
    }
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_a_stop_that_outlasts_the_fencing_is_completed() {
    let (module, mut application) = application("exit 0", "sleep 4; touch $SAFE/stopped");
    assert!(application.kill().await);
    application.kill_rest(LONG).await.unwrap();
    assert!(!module.folder().join("stopped").exists());
    application.repeat_stop();
    assert_eq!(application.scripts_under_way(), ScriptActivity::Stopping);
    assert_eq!(end_of(&mut application).await, ScriptEnd::Changed);
    assert!(module.folder().join("stopped").exists());
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_a_stop_is_not_forced_when_nothing_was_started() {
    for (start, expected) in [("exit 0", "PRIM\n"), ("true", "PRIM\nforce\n")] {
        let (module, mut application) = application(start, "exit 1");
        application.start(ScriptState::Prim);
        end_of(&mut application).await;
        application.stop();
        end_of(&mut application).await;
        let stops = fs::read_to_string(module.folder().join("stops")).unwrap();
        assert_eq!(stops, expected);
    }
}

/// Goal: a stop that was cut off or has failed is still due, and the next daemon gives it the module's own time.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_a_stop_that_has_not_succeeded_is_still_due() {
    let (module, mut last) = application("exit 0", "exit 1");
    last.mark = StartedMark::new(module.folder(), module.folder(), "db");
    last.mark.set();
    assert!(!last.kill().await);
    assert!(last.mark.is_set());

    // Longer than a fenced server allows.
    module.script("stop_prim", "sleep 4");
    for (limit, is_due) in [(Duration::from_millis(50), true), (LONG, false)] {
        last.runner.user.as_mut().unwrap().force_stop_timeout = limit;
        last.end_leftovers().await.unwrap();
        assert_eq!(last.mark.is_set(), is_due);
    }
}
