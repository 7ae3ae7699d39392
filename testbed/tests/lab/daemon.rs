//! The daemon's own start and end, and its answers while it lags behind.

use api::v1::ModuleState;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use testbed::cluster::observe::{Observer, control_socket};
use testbed::cluster::{Cluster, MODULE, package};
use testbed::lab::{Lab, Topology};
use testbed::wait;

const SOON: Duration = Duration::from_secs(20);
/// Half a second for answers under way, and a busy machine.
const STOP_DEADLINE: Duration = Duration::from_secs(5);

/// Method: in a mount namespace of its own, the daemon reads the release of RHEL 8.
#[test]
#[ignore = "needs a lab"]
fn a_new_server_refuses_an_unsupported_kernel() {
    needs::root();
    let root = tempfile::tempdir().unwrap();
    let script = "echo 4.18.0-553.el8 >release; mount --bind release /proc/sys/kernel/osrelease; exec timeout 20 \"$0\" --root \"$PWD\"";
    let ended = Command::new("unshare")
        .args(["--mount", "--net", "sh", "-ec", script])
        .arg(testbed::lab::program("sknode").unwrap())
        .current_dir(root.path())
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&ended.stderr);
    assert!(error.contains("4.18.0-553.el8 is not supported"), "{error}");
    assert_eq!(ended.status.code(), Some(1));
}

/// Goal: SIGTERM ends the daemon even if clients keep their connections. Method: one client that has an answer and keeps its
/// connection without looking at it again, one that never sends anything.
#[test]
#[ignore = "needs a lab"]
fn regression_silent_clients_do_not_keep_the_daemon() {
    needs::skip_if(testbed::cluster::missing());
    let mut lab = Lab::up(Topology::pair(None)).unwrap();
    lab.start_daemon("s1").unwrap();
    let root = lab.root("s1");
    let silent = wait::until("the control socket", SOON, || {
        UnixStream::connect(control_socket(&root)).map_err(|e| e.to_string())
    })
    .unwrap();
    let observer = Observer::new().unwrap();
    let answer = observer.cluster(&root);
    lab.terminate_daemon("s1", STOP_DEADLINE).unwrap();
    drop((silent, answer));
}

/// Goal: a daemon that is ending does not lead again after it has given up its role, because its mount and its watchdog would end
/// with it. Method: a lone primary, and a client that keeps the daemon for half a second after that.
#[test]
#[ignore = "needs a lab"]
fn regression_who_has_left_does_not_lead_again() {
    needs::skip_if(testbed::cluster::missing());
    let mut cluster = Cluster::form(Lab::up(Topology::mirror()).unwrap()).unwrap();
    let bare = package::write_bare(cluster.lab()).unwrap();
    let bare = bare.display().to_string();
    let s1 = cluster.skcli("s1").unwrap();
    let install = ["module", "install", &bare, "-m", MODULE];
    s1.json(&[install.as_slice(), &["--servers", "s1,s2"]].concat())
        .unwrap();
    s1.json(&["module", "prim", "-m", MODULE]).unwrap();
    cluster
        .wait_state("s1", &[ModuleState::Alone], SOON)
        .unwrap();
    let silent = UnixStream::connect(control_socket(&cluster.lab().root("s1"))).unwrap();
    cluster
        .lab_mut()
        .terminate_daemon("s1", STOP_DEADLINE)
        .unwrap();
    drop(silent);
    let log = cluster.lab().server("s1").unwrap().log();
    let log = std::fs::read_to_string(log).unwrap();
    let (_, after) = log.split_once("asked to stop").unwrap();
    assert!(
        after.contains("DrainAndUnmount") && !after.contains("MountPrimary"),
        "{after}"
    );
}

/// Goal: a member that lags does not call a new module unknown. Method: install it while the witness is cut off. The witness then
/// says that it may lag, and once the links heal it first catches up.
#[test]
#[ignore = "needs a lab"]
fn regression_a_server_that_lags_asks_before_it_calls_a_module_unknown() {
    needs::skip_if(testbed::cluster::missing());
    let cluster = Cluster::form(Lab::up(Topology::mirror()).unwrap()).unwrap();
    cluster.lab().isolate("w").unwrap();
    let bare = package::write_bare(cluster.lab()).unwrap();
    let bare = bare.display().to_string();
    let install = [
        "module",
        "install",
        &bare,
        "-m",
        MODULE,
        "--servers",
        "s1,s2",
    ];
    let s1 = cluster.skcli("s1").unwrap();
    s1.json(&install).unwrap();
    s1.json(&["module", "prim", "-m", MODULE]).unwrap();
    let state = ["module", "state", "-m", MODULE];
    let refused = cluster.skcli("w").unwrap().try_run(&state).unwrap();
    assert!(
        !refused.is_success() && refused.stderr.contains("cannot confirm that with a quorum"),
        "{}",
        refused.summary()
    );
    let done = std::thread::scope(|scope| {
        let asked = scope.spawn(|| cluster.skcli("w").unwrap().try_run(&state).unwrap());
        cluster.lab().heal().unwrap();
        asked.join().unwrap()
    });
    assert!(done.is_success(), "{}", done.summary());
}

/// Goal: a daemon that fails quickly is started again as long as its server lives. Method: its unit, and a systemd of its own.
#[test]
#[ignore = "needs a lab"]
fn regression_systemd_does_not_give_up_on_the_daemon() {
    let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging");
    let checked = Command::new(packaging.join("check-unit"))
        .arg(packaging.join("sidekick.service"))
        .output()
        .unwrap();
    let said = String::from_utf8([checked.stdout, checked.stderr].concat()).unwrap();
    if let Some(why) = said.strip_prefix("in-systemd: skipped: ") {
        needs::skip(why.trim_end());
    }
    assert!(checked.status.success(), "{said}");
}
