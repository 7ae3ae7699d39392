//! The texts here are samples of what the releases have stored.

use super::*;

#[test]
fn the_evidence_of_every_release_is_read_and_written_unchanged() {
    let of = |cause, shutdown, errand: Option<&str>| Evidence {
        cause,
        shutdown,
        errand: errand.map(str::to_owned),
    };
    let plain = |cause| of(cause, None, None);
    let orderly = |stop_ms| Some(Shutdown::Orderly(stop_ms));
    for (stored, expected) in [
        // Since ca283fb.
        ("", Evidence::default()),
        ("command", plain(Cause::Command)),
        (
            "application stopped, drained, unmounted",
            of(Cause::default(), orderly(None), None),
        ),
        // Since 0a1e0b1.
        ("command of a script", plain(Cause::Script)),
        (
            "the module is stopped everywhere, and its primary has ended",
            plain(Cause::StoppedLast),
        ),
        (
            "boot=\"off\" of the configuration",
            plain(Cause::Boot("\"off\" of the configuration".into())),
        ),
        (
            "application stopped, drained, unmounted in 1500 ms; errand 07af",
            of(Cause::default(), orderly(Some(1500)), Some("07af")),
        ),
        (
            "a failover rule forbids this server to lead: p_gw; nothing of the module runs here any more",
            of(Cause::Rule("p_gw".into()), Some(Shutdown::Abrupt), None),
        ),
        (
            "a failure on the primary: exit 1; 3 times; application stopped, drained, unmounted in 20 ms",
            of(
                Cause::Failure("exit 1; 3 times".into()),
                orderly(Some(20)),
                None,
            ),
        ),
        // Since 0.3.0.
        (
            "only its copy was modified while the module was stopped",
            plain(Cause::Modified),
        ),
        (
            "drill; errand of the night",
            plain(Cause::Other("drill; errand of the night".into())),
        ),
    ] {
        assert_eq!(Evidence::read(stored), expected, "{stored}");
        assert_eq!(expected.to_string(), stored);
    }
}

#[test]
fn regression_the_name_of_an_operator_does_not_make_a_stop_a_failure() {
    for (author, evidence, expected) in [
        ("server team", "command", StoppedBy::Request),
        ("server s1", "command", StoppedBy::Request),
        ("server watch", "command of a script", StoppedBy::Request),
        ("ann", "skcli cluster remove", StoppedBy::Request),
        (
            "server s1",
            "start_prim has failed 3 times",
            StoppedBy::Failure,
        ),
        (
            "server s1",
            "boot=\"off\" of the configuration",
            StoppedBy::Boot,
        ),
        (
            "server s2",
            "the module is stopped everywhere, and its primary has ended",
            StoppedBy::LastOfAll,
        ),
    ] {
        assert_eq!(
            StoppedBy::read(author, evidence),
            expected,
            "{author}: {evidence}"
        );
    }
}

#[test]
fn the_least_age_of_a_declaration_counts() {
    let lans = [(1, 9000.5), (2, 1.9)]
        .map(|(lan, seconds_ago)| LastHeard { lan, seconds_ago }.to_string());
    let stored = "; last on LAN 1 9000.5 s ago; last on LAN 2 1.9 s ago";
    assert_eq!(lans.concat(), stored);
    assert_eq!(
        LastHeard::age_ms(&format!("s1 not heard by w for 1.9 s on any LAN{stored}")),
        Some(1900)
    );
    assert_eq!(
        LastHeard::age_ms("s1 not heard by w for 1.9 s on any LAN; never heard since w watches it"),
        None
    );
}

#[test]
fn the_notes_and_authors_of_0_2_are_written_and_read() {
    let former = "stopped on this server: exit status: 1; mend that, then type: skcli module start";
    assert_eq!(notes::failure_reason(former), "exit status: 1");
    let stored = "stopped on this server: exit status: 1; fix that, then run: skcli module start";
    assert_eq!(
        notes::failure("exit status: 1", "skcli module start"),
        stored
    );
    assert_eq!(notes::failure_reason(stored), "exit status: 1");

    let stored =
        "this machine is a clone or a restored snapshot of a member that runs: s2 hears it";
    assert_eq!(notes::clone_found("s2 hears it"), stored);
    assert!(notes::is_clone(stored) && !notes::is_clone("s2 says that this server was removed"));

    let stored = "night (ldap), console, 10.0.0.7";
    assert_eq!(author_at_console("night (ldap)", "10.0.0.7"), stored);
    assert_eq!(user_at_console(stored), Some("night (ldap)"));
    assert_eq!(user_at_console("backup, REST, 10.0.0.7"), None);
}
