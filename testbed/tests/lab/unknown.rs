//! A check that cannot run never counts as passed.

use crate::health::{PROBE, START, Site};

/// A module that needs a database, a unit, a locale and an account. A lab has no systemd, so a script responds for it.
fn site() -> Site {
    needs::programs(&["redis-server"]);
    let site = Site::with("", PROBE, START);
    for server in ["s1", "s2"] {
        site.shell(server, &format!(r#"cd {}; mkdir -p bin run/systemd/system; printf '#!/bin/sh\necho Id=shop.service; echo LoadState=loaded\n' | install /dev/stdin bin/systemctl"#, site.arena.lab().root(server).display()));
    }
    site.shell(
        "s1",
        "mkdir web/global; echo C.utf8 >web/global/1262; chown daemon web/global",
    );
    site.shell("s1", &format!(r"printf '#!/bin/sh\n# needs: redis-server\n# conflicts: other\nexit 0\nsystemctl start shop\n' | install /dev/stdin {}/bin/start_second", site.package()));
    site.run(&format!("module config web {}", site.package()));
    site.wait_for(&[]);
    site
}

#[test]
#[ignore = "needs a lab"]
fn no_broken_source_leaves_the_module_healthy() {
    let site = site();
    site.shell("s2", "printf '#!/bin/sh\\nexit 1\\n' | install /dev/stdin fails; cp -a /etc etc; mkdir -p etc/exports.d/unreadable.exports");
    let systemctl = format!("{}/bin/systemctl", site.arena.lab().root("s2").display());
    for (source, replacement, check) in [
        ("$(command -v getent)", "fails", "the owners"),
        ("$(command -v locale)", "fails", "the locales"),
        ("$(command -v redis-server)", "fails", "a version"),
        ("/etc", "etc", "the NFS exports"),
        (&systemctl, "fails", "that its units exist"),
        (&systemctl, "fails", "the units that start at boot"),
    ] {
        // Only the mount namespace of s2 sees it.
        site.shell("s2", &format!("mount --bind {replacement} {source}"));
        let status = site.shell("s1", "! skcli cluster check");
        assert!(
            status.contains(&format!("could not check {check}")),
            "{check}: {status}"
        );
        assert!(status.starts_with("at risk"), "{check}: {status}");
        site.shell("s2", &format!("umount --lazy {source}"));
        site.wait_for(&[]);
    }
}

#[test]
#[ignore = "needs a lab"]
fn a_redis_without_an_append_only_file_is_a_finding_until_it_has_one() {
    needs::programs(&["redis-server"]);
    let redis = "redis-server --dir \"$SK_DIRECTORY\" --appendonly yes --daemonize yes --pidfile ../redis.pid\n";
    let site = Site::with("", PROBE, &format!("{START}{redis}"));
    for (setting, alerts) in [("no", &["data_in_memory:web"][..]), ("yes", &[])] {
        site.until(
            "s1",
            &format!("redis-cli config set appendonly {setting} | grep OK"),
        );
        site.wait_for(alerts);
    }
}

#[test]
#[ignore = "needs a lab"]
fn apply_names_what_is_not_healthy() {
    let site = Site::with("", PROBE, START);
    site.shell(
        "s1",
        "mkdir site; cd site; skcli export >cluster.yaml; skcli module config web --export web",
    );
    let apply = || site.shell("s1", "cd site; skcli apply cluster.yaml");
    assert!(!apply().contains("not healthy"));
    site.run("module checkers off -m web");
    site.wait_for(&["checkers_off:web"]);
    let output = apply();
    assert!(
        output.contains("not healthy: ") && output.contains("next: skcli module checkers on"),
        "{output}"
    );
}
