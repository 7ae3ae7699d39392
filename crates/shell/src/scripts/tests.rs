//! Scripts against the real kernel, in cgroups of their own.

use std::fs;
use std::time::Instant;

use super::test_module::{LOG_BYTES, LONG, Module, eventually};
use super::*;

#[tokio::test]
#[ignore = "needs cgroups"]
async fn script_sees_arguments_and_a_clean_environment_and_its_output_is_kept() {
    let module = Module::new(LOG_BYTES);
    module.script(
        "start_prim",
        "echo \"$@\"; pwd; env | sort; echo core $(ulimit -c); echo wrong >&2; exit 3",
    );
    let (outcome, text) = module
        .run("start_prim", &["STOP", "PRIM", "start"], LONG)
        .await;
    let ScriptOutcome::Exited { status } = outcome else {
        panic!("{outcome:?}");
    };
    assert_eq!(status.code(), Some(3));
    let folder = module.folder().display();
    for line in [
        "STOP PRIM start".to_owned(),
        format!("{folder}/package"),
        format!("SAFE={folder}"),
        "SAFEMODULE=shop".to_owned(),
        "SAFEBIN=/opt/sidekick/bin".to_owned(),
        format!("SAFEUSERBIN={folder}/package/bin"),
        format!("SAFEVAR={folder}/var"),
        format!("SAFEUSERVAR={folder}/var/shop"),
        "SK_MODULE=shop".to_owned(),
        "SK_BIN=/opt/sidekick/bin".to_owned(),
        "SK_DIRECTORY=/srv/shop".to_owned(),
        "PORT=5432".to_owned(),
        "core 0".to_owned(),
        "wrong".to_owned(),
    ] {
        assert!(
            text.lines().any(|found| found == line),
            "{line} in:\n{text}"
        );
    }
    assert!(!text.contains("HOME=") && !text.contains("CARGO"), "{text}");
    assert!(
        text.contains("PATH=/opt/sidekick/bin:/usr/local/sbin"),
        "{text}"
    );
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn missing_script_is_no_error_and_bad_names_are() {
    let module = Module::new(LOG_BYTES);
    let (outcome, _) = module.run("transition", &[], LONG).await;
    assert_eq!(outcome, ScriptOutcome::Missing);
    assert!(outcome.is_success());
    for name in ["", "../start", "/a", "a//b", "a/..", "a\n", "."] {
        let refused = module.scripts.run(name, &[], LONG).await;
        assert!(
            matches!(refused, Err(ScriptError::BadName { .. })),
            "{name}"
        );
    }
}

/// Goal: every program that a configuration may name runs, for example `<custom exec="check.sh">`.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_programs_run_whatever_their_names_are() {
    let module = Module::new(LOG_BYTES);
    fs::create_dir(module.folder().join("package/bin/more")).unwrap();
    let long = "x".repeat(200);
    for name in ["check.sh", "more/check", "two words", "prüfe", &long] {
        module.script(name, "echo \"$0\"");
        let run = module.scripts.run(name, &[], LONG).await.unwrap();
        assert!(run.outcome.is_success(), "{name}");
        let text = fs::read_to_string(run.log.unwrap()).unwrap();
        assert!(text.trim_end().ends_with(name), "{text}");
    }
}

/// Goal: the application has the same host name on both servers. Method: what a script and its children see, with the file that SafeKit's
/// scripts read.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn scripts_of_the_primary_see_the_virtual_host_name() {
    let module = Module::new(LOG_BYTES);
    let own = || fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let before = own();
    for (name, arguments, expected) in [
        ("start_prim", &["WAIT", "PRIM", "start"][..], "shop-db\n"),
        ("stop_both", &["ALONE", "WAIT", "stop"], "shop-db\n"),
        ("stop_prim", &["force", "PRIM", "STOP", "stop"], "shop-db\n"),
        ("start_second", &["WAIT", "SECOND", "start"], &before),
        ("prestart", &["STOP", "WAIT", "start"], &before),
        ("check", &["shop", "custom.a"], &before),
    ] {
        module.script(name, ". \"$SAFEUSERVAR/vhostenv\"; sh -c 'uname -n'");
        let (outcome, text) = module.run(name, arguments, LONG).await;
        assert!(outcome.is_success(), "{name}: {text}");
        assert_eq!(text, expected, "{name}");
    }
    assert_eq!(own(), before);
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn script_that_is_not_executable_says_so() {
    let module = Module::new(LOG_BYTES);
    let path = module.folder().join("package/bin/start_prim");
    fs::write(path, "#!/bin/sh\n").unwrap();
    let refused = module.scripts.run("start_prim", &[], LONG).await;
    assert!(
        matches!(refused, Err(ScriptError::Start { .. })),
        "{refused:?}"
    );
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn background_child_is_not_waited_for_stays_in_the_cgroup_and_dies_with_it() {
    // The child ignores TERM, forks twice, changes its session and closes nothing.
    let module = Module::new(LOG_BYTES);
    module.script(
        "start_prim",
        "trap '' TERM HUP INT\n(setsid sh -c \"trap '' TERM HUP INT; (while :; do sleep 1; done) & wait\" &) &\nexit 0",
    );
    let start = Instant::now();
    let (outcome, _) = module.run("start_prim", &[], LONG).await;
    assert!(outcome.is_success());
    assert!(start.elapsed() < Duration::from_secs(5), "did not wait");
    eventually("child in the cgroup", async || module.members().len() >= 2).await;
    module
        .scripts
        .cgroup()
        .kill(Duration::from_secs(5))
        .await
        .unwrap();
    assert!(!module.scripts.cgroup().path().exists());
    assert_eq!(module.members(), Vec::<i32>::new());
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn deadline_kills_the_run_and_spares_what_ran_before() {
    let module = Module::new(LOG_BYTES);
    module.script("start_prim", "(while :; do sleep 1; done) & exit 0");
    module.script(
        "stop_prim",
        "trap '' TERM; (while :; do sleep 1; done) & while :; do sleep 1; done",
    );
    let (outcome, _) = module.run("start_prim", &[], LONG).await;
    assert!(outcome.is_success());
    let application = module.members()[0];
    let start = Instant::now();
    let (outcome, _) = module
        .run("stop_prim", &[], Duration::from_millis(300))
        .await;
    assert_eq!(outcome, ScriptOutcome::TimedOut);
    assert!(!outcome.is_success());
    assert!(start.elapsed() < Duration::from_secs(5));
    let left = module.members();
    assert!(left.contains(&application), "{left:?}");
    assert!(left.len() <= 2, "the application and its sleep: {left:?}");
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn dropped_run_is_killed_with_the_module() {
    let module = Module::new(LOG_BYTES);
    module.script("stop_prim", "while :; do sleep 1; done");
    let run = module.scripts.run("stop_prim", &[], LONG);
    assert!(timeout(Duration::from_millis(200), run).await.is_err());
    module
        .scripts
        .cgroup()
        .kill(Duration::from_secs(5))
        .await
        .unwrap();
    assert_eq!(module.members(), Vec::<i32>::new());
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn output_is_limited_also_after_the_script_has_ended() {
    let module = Module::new(10_000);
    module.script(
        "start_prim",
        "echo begin; (i=0; while :; do i=$((i+1)); echo line $i; done) & exit 0",
    );
    let run = module.scripts.run("start_prim", &[], LONG).await.unwrap();
    let log = run.log.unwrap();
    eventually("cut", async || {
        fs::read_to_string(&log).is_ok_and(|text| text.contains("bytes cut here"))
    })
    .await;
    module
        .scripts
        .cgroup()
        .kill(Duration::from_secs(5))
        .await
        .unwrap();
    eventually("small", async || {
        fs::metadata(&log).unwrap().len() <= 10_000
    })
    .await;
    assert!(fs::read_to_string(&log).unwrap().starts_with("begin\n"));
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn module_starts_again_after_it_was_killed() {
    let module = Module::new(LOG_BYTES);
    module.script("start_prim", "(while :; do sleep 1; done) & exit 0");
    for _ in 0..3 {
        let cgroup = module.scripts.cgroup();
        cgroup.kill(Duration::from_secs(5)).await.unwrap();
        let (outcome, _) = module.run("start_prim", &[], LONG).await;
        assert!(outcome.is_success());
        assert!(!module.members().is_empty());
    }
}

#[tokio::test]
#[ignore = "needs cgroups"]
async fn leftovers_of_a_former_daemon_are_killed_with_its_root() {
    let module = Module::new(LOG_BYTES);
    module.script("start_prim", "(while :; do sleep 1; done) & exit 0");
    module.run("start_prim", &[], LONG).await;
    assert!(!module.members().is_empty());
    let root = Cgroup::of_root(module.folder()).unwrap();
    root.kill(Duration::from_secs(5)).await.unwrap();
    assert!(module.members().is_empty());
}
