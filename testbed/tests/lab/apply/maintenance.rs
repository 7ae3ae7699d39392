//! Restores, changes and upgrades of a pair that `skcli apply` has created.

use super::{DEADLINE, SECRET, Site, assert_says};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use testbed::lab::Tiebreaker;
use testbed::wait;

impl Site {
    pub(super) fn skipped_or_new() -> Site {
        needs::skip_if(testbed::cluster::missing_for(Some(Tiebreaker::Share)));
        Site::new()
    }

    fn edit(&self, old: &str, new: &str) {
        let text = fs::read_to_string(&self.file).unwrap();
        assert_says(&text, old);
        self.write("cluster.yaml", &text.replace(old, new));
    }

    #[track_caller]
    pub(super) fn refuses(&self, words: &str, why: &str) {
        let finished = self.try_run("s1", words);
        assert!(!finished.is_success(), "{words}: {}", finished.summary());
        assert_says(&finished.stderr, why);
    }
}

fn script(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, format!("#!/bin/sh\n{text}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Goal: a start serves the restored files, saves the data that they replace on the last primary,
/// and no command promotes a directory that is not the copy.
#[test]
#[ignore = "needs a lab"]
fn regression_a_start_chooses_the_copy_by_its_changes() {
    let site = Site::skipped_or_new();
    let apply = site.apply_with(SECRET);
    site.run("s1", &apply);
    site.run("s2", &apply);
    let directory = |server| site.lab.data_below(server).join("app");
    let orders = |server| directory(server).join("orders");
    let (stop, start) = (
        "module stop app --all --wait 30",
        "module start app --all --wait 30",
    );
    for (restored, command, winner) in [
        (&["s2"][..], apply.as_str(), "s2"),
        (&["s1", "s2"], start, "s2"),
        (&["s1"], start, "s1"),
    ] {
        site.run("s1", stop);
        for server in restored {
            fs::write(orders(server), server).unwrap();
            fs::write(directory(server).join("lock"), "").unwrap();
        }
        site.run("s1", command);
        for server in ["s1", "s2"] {
            assert_eq!(fs::read_to_string(orders(server)).unwrap(), winner);
        }
    }

    // The last start has replaced the copy of the last primary. The one before it has not.
    let status = site.run("s1", "status");
    assert_eq!(
        status.matches("accept writes_diverged:app:s2:").count(),
        1,
        "{status}"
    );
    let sets = fs::read_dir(directory("s2").with_file_name(".app.sidekick-diverged")).unwrap();
    let saved =
        sets.filter_map(|set| fs::read_to_string(set.unwrap().path().join("tree/orders")).ok());
    assert_eq!(Vec::from_iter(saved), ["s2"]);

    // A removal on the secondary is no restore.
    site.run("s1", stop);
    fs::remove_file(orders("s2")).unwrap();
    site.refuses("module start app --server s2", "by removing files");
    assert_says(&site.run("s1", start), "s1 starts first");
    assert_eq!(fs::read_to_string(orders("s2")).unwrap(), "s1");
    site.run("s1", stop);
    fs::write(orders("s1"), "restored").unwrap();
    let modified = "the last primary, s1, was modified";
    site.refuses("module start app --server s2", modified);
    fs::write(orders("s2"), "restored too").unwrap();
    site.refuses("module start app --server s2", modified);
    site.run("s1", start);

    site.run("s1", stop);
    fs::remove_file(directory("s2").join("lock")).unwrap();
    fs::remove_file(orders("s2")).unwrap();
    site.refuses("module start app --server s2", "it has no files");
    assert_says(
        &site.run("s1", &format!("{start} --dry-run")),
        "s1 starts first",
    );
    fs::rename(directory("s2"), directory("s2").with_extension("away")).unwrap();
    fs::create_dir(directory("s2")).unwrap();
    for verb in ["start", "prim"] {
        site.refuses(&format!("module {verb} app --server s2"), "mount its disk");
    }
    site.run("s1", "module start app --wait 30");
    site.refuses(
        "module prim app --server s2 --force --dry-run",
        "mount its disk",
    );
}

/// Goal: if a modified secondary starts while the last primary is off, that server saves its whole copy when it returns.
#[test]
#[ignore = "needs a lab"]
fn regression_an_absent_last_primary_saves_what_a_restore_replaces() {
    let mut site = Site::skipped_or_new();
    let apply = site.apply_with(SECRET);
    site.run("s1", &apply);
    site.run("s2", &apply);
    let [last, modified] = ["s1", "s2"].map(|server| site.lab.data_below(server).join("app"));
    let orders = site.lab.data_path().join("app/orders");
    site.shell("s1", &format!("printf served >{}", orders.display()));
    site.run("s1", "module stop app --all --wait 30");
    site.lab.power_cut("s1").unwrap();
    let says = |site: &Site, command, words| {
        let said = site.try_run("s2", command).stdout;
        said.contains(words).then_some(()).ok_or(said)
    };
    wait::until("a quorum without s1", DEADLINE, || {
        says(&site, "module start app --dry-run", "s1, was not checked")
    })
    .unwrap();
    fs::write(modified.join("orders"), "restored").unwrap();
    // The wait for s1 fails, which must not hide the risk.
    let finished = site.try_run("s2", "module start app --all --wait 1");
    assert!(!finished.is_success(), "{}", finished.summary());
    assert_says(&finished.stderr, "s1 saves its copy first");
    site.run("s2", "module stop app --server s1");
    site.run("s2", "module start app --wait 30");
    let plan = site.run("s2", "module start app --server s1 --dry-run");
    assert_says(&plan, "on s1 may have acknowledged writes");

    site.lab.power_on("s1").unwrap();
    site.lab.start_daemon("s1").unwrap();
    site.wait_daemon("s1");
    site.run("s2", "module start app --server s1");
    wait::until("the resync", DEADLINE, || {
        let now = fs::read_to_string(last.join("orders")).unwrap_or_default();
        (now == "restored").then_some(()).ok_or(now)
    })
    .unwrap();
    let sets = fs::read_dir(last.with_file_name(".app.sidekick-diverged")).unwrap();
    let saved =
        sets.filter_map(|set| fs::read_to_string(set.unwrap().path().join("tree/orders")).ok());
    assert_eq!(Vec::from_iter(saved), ["served"]);
    wait::until("the alert", DEADLINE, || {
        says(&site, "status", "accept writes_diverged:app:s1:")
    })
    .unwrap();
}

/// Goal: `apply` refuses before it changes or stops anything, in a dry run too, and names a pending restart. Method: each daemon finds a
/// `systemctl` below its root that records the calls.
#[test]
#[ignore = "needs a lab"]
fn regression_apply_checks_first_and_names_what_is_pending() {
    needs::programs(&["redis-server"]);
    let site = Site::skipped_or_new();
    let apply = site.apply_with(SECRET);
    let (dry_run, once) = (format!("{apply} --dry-run"), format!("{apply} --wait 0"));
    let calls = site.write("calls", "");
    let stops = || {
        fs::read_to_string(&calls)
            .unwrap()
            .matches("stop -- redis-server")
            .count()
    };
    let file = |server| site.lab.data_below(server).join("app/data/file");
    site.edit("modules:\n ", "modules: []\n#");
    for server in ["s1", "s2"] {
        script(
            &site.lab.root(server).join("bin/systemctl"),
            &format!("echo \"$*\" >>{calls}"),
        );
        script(&file(server), "");
        site.run(server, &apply);
    }
    site.edit("modules: []\n#", "modules:\n ");
    site.edit("mirror, set: {", "redis, set: {port: 6379, ");
    for command in [&dry_run, &apply] {
        site.refuses(command, "both servers have files");
    }
    assert_eq!(stops(), 0);
    fs::remove_dir_all(file("s1").parent().unwrap()).unwrap();
    site.run("s1", &apply);
    assert_eq!(stops(), 2);

    site.edit("6379,", "6380,");
    for server in ["s1", "s2"] {
        let said = site.run(server, &apply);
        assert_says(
            &said,
            "pending: app still runs with its previous settings on s2",
        );
        assert!(!said.contains("connect to"), "{said}");
    }
    site.run("s1", "module restart app");
    assert_says(&site.run("s1", &apply), "port 6380");

    site.edit(
        "modules:\n",
        "modules:\n  - {name: bare, template: mirror, set: {address: none, dir: none}}\n",
    );
    site.edit("/app}", "/other}");
    for command in [&dry_run, &once] {
        site.refuses(command, "the replicated directory stays");
    }
    assert!(!site.run("s1", "module list").contains("bare"));
}

/// Goal: an upgrade stops no application for a server that cannot start it, and the advised command clears its failure.
/// Method: s2 lacks a program at first, and loses it again during its turn.
#[test]
#[ignore = "needs a lab"]
fn regression_an_upgrade_checks_readiness_before_a_switchover() {
    let site = Site::skipped_or_new();
    let (package, data) = (site.path("package"), site.lab.data_path());
    let (data, stopped) = (data.display(), site.path("stopped"));
    site.run(
        "s1",
        &format!(
            "module new app -t mirror -o {} --dir {data}/app --set ADDRESS=none",
            package.display()
        ),
    );
    script(
        &package.join("bin/start_prim"),
        &format!("# needs: {data}/shopd"),
    );
    script(
        &package.join("bin/stop_prim"),
        &format!("touch {}", stopped.display()),
    );
    script(
        &package.join("bin/poststop"),
        &format!("rm -f {data}/shopd"),
    );
    site.edit("template:", "package: package} #");
    let install = |server| script(&site.lab.data_below(server).join("shopd"), "");
    for server in ["s1", "s2"] {
        site.run(server, &site.apply_with(SECRET));
    }
    install("s1");
    let upgrade = "cluster upgrade --all --settle 0 --timeout 30";
    site.refuses(&format!("{upgrade} --dry-run"), "shopd");
    install("s2");
    site.refuses(upgrade, "shopd");
    assert!(!stopped.exists());

    let shows_failure = |expected: bool| {
        let read = || {
            let said = site.try_run("s1", "status").stdout;
            (said.contains("upgrade has stopped") == expected)
                .then_some(())
                .ok_or(said)
        };
        wait::until("the status of the upgrade", DEADLINE, read).unwrap();
    };
    shows_failure(true);
    site.run("s1", "cluster upgrade");
    shows_failure(false);
}
