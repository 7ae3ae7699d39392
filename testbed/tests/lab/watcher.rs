//! The watcher of a module with scripts, and `skcli module add`.

use crate::health::{PROBE, START, Site};

/// Each server gets its own `/srv`, because everything in the directory of a lab counts as temporary.
pub(crate) fn site() -> Site {
    let site = Site::with("", PROBE, START);
    for server in ["s1", "s2"] {
        site.shell(server, "mkdir -p srv/shares; mount --bind srv /srv");
    }
    site
}

fn data_evidence(site: &Site, state: &str) {
    site.until("s1", &format!("skcli cluster check || true; skcli module state web >state || true; grep '^data  *{state}' state"));
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_file_that_is_open_for_a_moment_is_reported_and_added() {
    let site = site();
    // A short-lived child in its own mount namespace, a link, a log and a temporary file; and a writer outside the module.
    site.shell("s1", "mkdir -p /srv/{scans/2027,work,spare,other}; echo 1 >page; cp page /srv/other
        echo 'unshare --mount cp page /srv/scans/2027; cp page /srv/work/new; ln /srv/work/new /srv/spare; rm /srv/work/new; cp page /srv/work/a.log; cp page /srv/work; sleep 1; rm /srv/work/page' >settings
        skcli module restart web --wait 30; rm settings");
    site.shell("s1", "! skcli cluster check >status && grep 'skcli module add web --dir /srv/scans --dir /srv/spare  ' status || { cat status; skcli module state web; false; }");

    // The finding outlasts the watcher and the run of the application.
    site.shell(
        "s1",
        "pkill -KILL -fx 'sknode --watch'; skcli module restart web --wait 30",
    );
    site.wait_for(&["data_outside:web"]);
    // And a switchover, after which the application lacks those files.
    site.run("module swap web --wait 30");
    site.until("s1", "! skcli cluster check >status && grep 'switchover web --wait 300 && skcli module add web --dir /srv/scans' status");
    site.run("module swap web --wait 30");
    for (options, text) in [
        ("", "no unit, project, path or test is named"),
        ("--dir /srv/typo", "/srv/typo"),
        ("--dir /etc", "server itself"),
        ("--local $PWD/web/a", "cannot be local"),
    ] {
        site.shell(
            "s1",
            &format!("! skcli module add web {options} --yes 2>error && grep '{text}' error"),
        );
    }
    let add = "module add web --dir /srv/scans --local /srv/spare";
    site.run(&format!("{add} --dry-run"));
    site.shell("s2", "[ ! -e /srv/scans ]");
    site.run(&format!("{add} --yes"));
    assert!(site.run(&format!("{add} --yes")).contains("nothing to do"));
    site.wait_for(&[]);
    site.shell(
        "s2",
        "skcli module swap web --wait 30 && grep 1 /srv/scans/2027/page",
    );
}

#[test]
#[ignore = "needs a lab"]
fn regression_a_renamed_directory_and_a_file_among_temporary_ones_are_reported() {
    let site = site();
    // Another process has filled the directory, so that only its new name counts for the module.
    // The temporary files in `queue` outlast a batch of the watcher.
    site.shell("s1", "mkdir -p /srv/{archive,exports,queue,spool,job/a}; echo 1 >/srv/job/a/page
        echo 'mv /srv/job /srv/archive; echo 1 >/srv/exports/run-42.csv; for name in order $(seq 20); do echo 1 >/srv/spool/$name; done; rm /srv/spool/[0-9]*
        for name in order $(seq 20); do echo 1 >/srv/queue/$name; done; sleep 2; rm /srv/queue/[0-9]*' >settings
        skcli module restart web --wait 30; rm settings");
    site.until("s1", "! skcli cluster check >status && grep 'add web --dir /srv/archive --dir /srv/exports --dir /srv/queue --dir /srv/spool  ' status");
}

#[test]
#[ignore = "needs a lab"]
fn a_stalled_watcher_delays_no_program_and_confirms_nothing() {
    let site = site();
    data_evidence(&site, "confirmed");
    // More events than the kernel queues.
    site.shell(
        "s1",
        "pkill -STOP -fx 'sknode --watch' && (cd /srv && seq 17000 | xargs touch) && umount /srv",
    );
    data_evidence(&site, "unknown");
    site.shell("s1", "pkill -CONT -fx 'sknode --watch'");
    data_evidence(&site, "not checked.*missed events");
    site.run("module restart web --wait 30");
    data_evidence(&site, "confirmed");
}

#[test]
#[ignore = "needs a lab"]
fn regression_files_that_are_only_read_outside_etc_are_reported_and_added() {
    let site = site();
    for server in ["s1", "s2"] {
        site.shell(
            server,
            &format!("mkdir /srv/conf; echo {server} >/srv/conf/own"),
        );
    }
    site.shell("s1", "mkdir /srv/fonts; echo 1 | tee /srv/fonts/{1..5} /srv/conf/{used,unused}
        echo 'while sleep 1; do for file in /srv/conf/own /srv/conf/used /srv/fonts/*; do read line <$file; done; done >/dev/null 2>&1 &' >settings; skcli module restart web --wait 30");
    let add = "module add web --file /srv/conf/used --dir /srv/fonts";
    site.until(
        "s1",
        &format!("! skcli cluster check >status && grep 'skcli {add}  ' status"),
    );
    // A daemon of a lab copies no settings.
    site.shell(
        "s2",
        "echo 1 >/srv/conf/used; skcli module add web --dir /srv/fonts --yes",
    );
    site.wait_for(&[]);
    site.shell("s2", "grep 1 /srv/fonts/5");
}
