//! A check that cannot run never counts as passed.

use crate::health::{PROBE, START, Site};

/// Starts the daemon under a seccomp filter that fails `socket(_, _, PROTOCOL)`, as a kernel without that netlink module does.
const WITHOUT_NETLINK: &str = r#"#!/usr/bin/python3
import ctypes, errno, os, struct, sys
LOAD, IF_EQUAL, RETURN, FAIL, ALLOW, SET_SECCOMP, FILTER = 0x20, 0x15, 6, 0x50000, 0x7FFF0000, 22, 2
rules = [(LOAD, 0, 0, 0), (IF_EQUAL, 0, 3, SYS_SOCKET), (LOAD, 0, 0, 32), (IF_EQUAL, 0, 1, PROTOCOL),
         (RETURN, 0, 0, FAIL | errno.EPROTONOSUPPORT), (RETURN, 0, 0, ALLOW)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in rules))
assert ctypes.CDLL(None).prctl(SET_SECCOMP, FILTER, struct.pack("HP", len(rules), ctypes.addressof(code))) == 0
os.execv("SKNODE", sys.argv)"#;

impl Site {
    /// Reboots s2 as if its kernel lacked this netlink protocol.
    fn reboot_without(&mut self, protocol: i32) {
        let wrapper = self.arena.lab().site().directory().join("sknode");
        let program = testbed::lab::program("sknode").unwrap();
        let script = WITHOUT_NETLINK
            .replace("SYS_SOCKET", &libc::SYS_socket.to_string())
            .replace("PROTOCOL", &protocol.to_string())
            .replace("SKNODE", &program.display().to_string());
        let install = format!(
            "install /dev/stdin {} <<'END'\n{script}\nEND",
            wrapper.display()
        );
        self.shell("s2", &install);
        let lab = self.arena.lab_mut();
        lab.power_cut("s2").unwrap();
        lab.power_on("s2").unwrap();
        lab.start_program("s2", &wrapper).unwrap();
    }

    fn wait_unchecked(&self, check: &str) {
        let script = format!(
            "! skcli cluster check --json >status && grep 'could not check {check}' status"
        );
        self.until("s1", &script);
    }
}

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
    let mut site = site();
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

    site.reboot_without(libc::NETLINK_SOCK_DIAG);
    site.wait_unchecked("ports with the kernel module tcp_diag");
    // That finding hides the result of the standby's probe.
    site.run("cluster accept unchecked:web:s2 --reason test");
    site.wait_unchecked("its ports");
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_server_that_cannot_list_forwarded_connections_is_reported() {
    let mut site = Site::with("", PROBE, START);
    site.reboot_without(libc::NETLINK_NETFILTER);
    // Nothing is forwarded before the kernel tracks connections.
    site.wait_for(&[]);
    site.shell("s2", "nft 'table inet engine { chain prerouting { type nat hook prerouting priority -100; tcp dport 8080 redirect to 8000; }; }'");
    site.wait_unchecked("forwarded connections with the kernel module nf_conntrack_netlink");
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
