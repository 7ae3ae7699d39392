//! Mounts that come, go, die and hide.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use fs_mirror::fs::MountAccess;
use fs_mirror::mount::{MountEnd, UnmountError};
use fs_mirror::{Copy, CopyConfig, CopyGroup, CoverGroup, OpenError};

use crate::Mounted;

fn wait_until(what: &str, mut is_true: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(10);
    while !is_true() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_secondary_shows_what_changes_below_and_refuses_changes() {
    let mounted = Mounted::with(MountAccess::ReadOnly, |data| {
        std::fs::write(data.join("f"), "one").unwrap()
    });
    let path = mounted.path();
    assert_eq!(std::fs::read_to_string(path.join("f")).unwrap(), "one");
    let refused = std::fs::write(path.join("f"), "x").unwrap_err();
    assert_eq!(refused.raw_os_error(), Some(30));
    assert_eq!(
        std::fs::create_dir(path.join("d"))
            .unwrap_err()
            .raw_os_error(),
        Some(30)
    );
    // As the replication does it: below the mount.
    let below = mounted.below();
    std::fs::write(below.join("f"), "longer than before").unwrap();
    std::fs::write(below.join("g"), "new").unwrap();
    assert_eq!(
        std::fs::read_to_string(path.join("f")).unwrap(),
        "longer than before"
    );
    assert_eq!(std::fs::read_to_string(path.join("g")).unwrap(), "new");
    std::fs::remove_file(below.join("g")).unwrap();
    assert!(!path.join("g").exists());
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_mount_in_use_is_kept_or_aborted() {
    let mut mounted = Mounted::new(MountAccess::ReadWrite);
    std::fs::write(mounted.path().join("f"), "x").unwrap();
    let held = std::fs::File::open(mounted.path().join("f")).unwrap();
    let mount = mounted.mount.take().unwrap();
    let (error, mount) = mount
        .stop(MountEnd::Clean(Duration::from_millis(50)))
        .unwrap_err();
    assert!(matches!(error, UnmountError::Busy(_)));
    // It still serves.
    std::fs::write(mounted.path().join("f"), "y").unwrap();
    mount
        .stop(MountEnd::Abort)
        .map_err(|(error, _)| error)
        .unwrap();
    assert!(std::io::read_to_string(&held).is_err());
    assert_eq!(
        std::fs::read_to_string(mounted.path().join("f")).unwrap(),
        "y"
    );
}

#[test]
#[ignore = "needs root and FUSE"]
fn requests_that_wait_for_the_gate_do_not_keep_an_abort_waiting() {
    let mut mounted = Mounted::new(MountAccess::ReadWrite);
    std::fs::write(mounted.path().join("f"), "x").unwrap();
    let files =
        (0..6).map(|n| std::fs::File::create(mounted.path().join(format!("f{n}"))).unwrap());
    let files: Vec<_> = files.collect();
    mounted.gate.close();
    let write = |mut file: std::fs::File| std::thread::spawn(move || file.write_all(b"y"));
    let waiting: Vec<_> = files.into_iter().map(write).collect();
    mounted.gate.fence();
    let started = Instant::now();
    mounted
        .mount
        .take()
        .unwrap()
        .stop(MountEnd::Abort)
        .map_err(|(error, _)| error)
        .unwrap();
    assert!(started.elapsed() < Duration::from_secs(3));
    for thread in waiting {
        assert!(thread.join().unwrap().is_err());
    }
    assert_eq!(std::fs::read(mounted.path().join("f0")).unwrap(), b"");
}

/// A process that has cloned our mount namespace and leaves it at the end of its input.
struct Elsewhere(Child);

impl Elsewhere {
    fn new() -> Elsewhere {
        let mut child = Command::new("unshare")
            .args([
                "--mount",
                "--propagation",
                "private",
                "sh",
                "-c",
                "echo here; read end",
            ])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        assert_eq!(line, "here\n");
        Elsewhere(child)
    }
}

impl Drop for Elsewhere {
    fn drop(&mut self) {
        self.0.stdin.take().unwrap().write_all(b"\n").unwrap();
        self.0.wait().unwrap();
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_copy_of_the_mount_in_another_namespace_does_not_keep_it_alive() {
    let mut mounted = Mounted::new(MountAccess::ReadWrite);
    let _elsewhere = Elsewhere::new();
    let started = Instant::now();
    mounted.unmount();
    // Once the threads are given up to see to it themselves, the abort ends them at once.
    assert!(
        started.elapsed() < Duration::from_secs(3),
        "{:?}",
        started.elapsed()
    );
}

/// The daemon of `a_dead_mount_is_detached`: mounts, and waits to be killed.
fn mount_until_killed(directory: &std::path::Path) {
    let mounted = Mounted::over(directory, MountAccess::ReadWrite);
    std::io::stdout().write_all(b"mounted\n").unwrap();
    std::io::stdin().read_line(&mut String::new()).unwrap();
    drop(mounted);
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_dead_mount_is_detached() {
    if let Some(directory) = std::env::var_os("HELPER_DIRECTORY") {
        return mount_until_killed(directory.as_ref());
    }
    needs::fuse();
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("data")).unwrap();
    std::fs::write(directory.path().join("data/f"), "x").unwrap();
    let (data, state_dir) = (
        directory.path().join("data"),
        directory.path().join("state"),
    );
    let config = CopyConfig {
        module: "test".into(),
        directory: data.clone(),
        run_dir: state_dir.clone(),
        local_files: None,
        tuning: Default::default(),
        state_dir,
    };
    for _ in 0..2 {
        let mut daemon = Command::new(std::env::current_exe().unwrap())
            .args([
                "--ignored",
                "--exact",
                "--nocapture",
                "mounts::a_dead_mount_is_detached",
            ])
            .env("HELPER_DIRECTORY", directory.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let lines = BufReader::new(daemon.stdout.take().unwrap()).lines();
        assert!(
            lines
                .map_while(Result::ok)
                .any(|line| line.ends_with("mounted"))
        );
        let running = Copy::open(config.clone()).unwrap_err();
        assert!(matches!(running, OpenError::AlreadyMounted(_)), "{running}");
        // The kernel remembers attributes of the root: the mount looks alive to a stat.
        std::fs::metadata(&data).unwrap();
        daemon.kill().unwrap();
        daemon.wait().unwrap();
        wait_until("the mount is dead", || {
            std::fs::read(data.join("f")).is_err()
        });
        let copy = Copy::open(config.clone()).unwrap();
        assert_eq!(std::fs::read_to_string(data.join("f")).unwrap(), "x");
        drop(copy);
    }
}

/// Goal: applications can neither see nor change the attribute that marks the copy.
#[test]
#[ignore = "needs root and FUSE"]
fn the_name_of_the_copy_is_not_for_the_application() {
    use rustix::fs::{XattrFlags, getxattr, listxattr, removexattr, setxattr};
    const NAME: &str = "trusted.sidekick.copy";
    let mounted = Mounted::new(MountAccess::ReadWrite);
    let (path, below) = (mounted.path(), mounted.below());
    let mut value = [0; 64];
    let name = getxattr(&below, NAME, &mut value[..]);
    needs::made(name, "trusted extended attributes");
    let refused = getxattr(&path, NAME, &mut value[..]).unwrap_err();
    assert_eq!(refused, rustix::io::Errno::NODATA);
    setxattr(&path, "user.colour", b"red", XattrFlags::empty()).unwrap();
    let mut names = [0; 256];
    let length = listxattr(&path, &mut names[..]).unwrap();
    assert!(
        !names[..length]
            .windows(NAME.len())
            .any(|name| name == NAME.as_bytes())
    );
    let before = value;
    setxattr(&path, NAME, b"mine", XattrFlags::empty()).unwrap();
    assert!(removexattr(&path, NAME).is_err());
    getxattr(&below, NAME, &mut value[..]).unwrap();
    assert_eq!(value, before);
}

/// The application was started on the dead mount if its threads had not ended yet.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_an_abort_by_somebody_else_is_seen_immediately() {
    let mounted = Mounted::new(MountAccess::ReadWrite);
    let (mount, _busy) = (
        mounted.mount.as_ref().unwrap(),
        std::fs::File::open(mounted.path()).unwrap(),
    );
    assert!(!mount.has_ended());
    rustix::mount::unmount(mounted.path(), rustix::mount::UnmountFlags::FORCE).unwrap_err();
    assert!(mount.has_ended());
}

/// Tells whether a watched mount was lost.
fn watched(mounted: &mut Mounted) -> std::sync::mpsc::Receiver<()> {
    let (told, lost) = std::sync::mpsc::channel();
    let mount = mounted.mount.as_mut().unwrap();
    let on_lost = Box::new(move || told.send(()).unwrap());
    mount.watch(on_lost).unwrap();
    lost
}

fn run(program: &str, args: &[&std::ffi::OsStr]) {
    assert!(Command::new(program).args(args).status().unwrap().success());
}

/// Goal: an unmount of the mirror by somebody else, or a mount over it, is noticed at once, and our own unmount takes
/// nothing else off. Method: a data disk below the mirror, as with any directory that is a mount point itself.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_somebody_elses_umount_is_noticed_and_the_disk_below_stays() {
    needs::fuse();
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    std::fs::create_dir(&data).unwrap();
    run(
        "mount",
        &[
            "-t".as_ref(),
            "tmpfs".as_ref(),
            "disk".as_ref(),
            data.as_os_str(),
        ],
    );
    std::fs::write(data.join("f"), "x").unwrap();
    let mut mounted = Mounted::over(directory.path(), MountAccess::ReadWrite);
    // A process in the directory keeps the connection alive.
    let held = std::fs::File::open(data.join("f")).unwrap();
    let lost = watched(&mut mounted);
    run("umount", &["-l".as_ref(), data.as_os_str()]);
    lost.recv_timeout(Duration::from_secs(5)).unwrap();
    let mount = mounted.mount.take().unwrap();
    let (error, mount) = mount.stop(MountEnd::Clean(Duration::ZERO)).unwrap_err();
    assert!(matches!(error, UnmountError::TakenOff(_)), "{error}");
    mount
        .stop(MountEnd::Abort)
        .map_err(|(error, _)| error)
        .unwrap();
    assert!(std::io::read_to_string(&held).is_err());
    assert_eq!(
        std::fs::read_to_string(data.join("f")).unwrap(),
        "x",
        "the disk is still mounted"
    );
    drop(mounted);

    let mut mounted = Mounted::over(directory.path(), MountAccess::ReadWrite);
    let lost = watched(&mut mounted);
    run(
        "mount",
        &[
            "-t".as_ref(),
            "tmpfs".as_ref(),
            "late".as_ref(),
            data.as_os_str(),
        ],
    );
    lost.recv_timeout(Duration::from_secs(5)).unwrap();
    let (_, mount) = mounted
        .mount
        .take()
        .unwrap()
        .stop(MountEnd::Clean(Duration::ZERO))
        .unwrap_err();
    mount
        .stop(MountEnd::Abort)
        .map_err(|(error, _)| error)
        .unwrap();
    run("umount", &[data.as_os_str()]);
    run("umount", &[data.as_os_str()]);
    drop(mounted);

    // It ends in order without an event.
    let mut mounted = Mounted::over(directory.path(), MountAccess::ReadWrite);
    let lost = watched(&mut mounted);
    mounted.unmount();
    assert!(lost.try_recv().is_err());
    drop(mounted);
    run("umount", &[data.as_os_str()]);
}

/// Goal: however a mirror comes off, nobody reaches the bare directory while it is covered; and the next daemon adopts the cover.
#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_covered_directory_is_never_bare() {
    use fs_mirror::SecondaryGroup;
    needs::fuse();
    let directory = tempfile::tempdir().unwrap();
    let (data, state_dir) = (
        directory.path().join("data"),
        directory.path().join("state"),
    );
    std::fs::create_dir(&data).unwrap();
    std::fs::write(data.join("f"), "x").unwrap();
    let config = CopyConfig {
        module: "test".into(),
        directory: data.clone(),
        run_dir: state_dir.clone(),
        local_files: None,
        tuning: Default::default(),
        state_dir,
    };
    let copies = CopyGroup::open(vec![config.clone()]).unwrap();
    let cover = CoverGroup::over(&copies).unwrap().unwrap();
    for ending in ["in order", "with a reader", "by somebody else"] {
        let secondary = SecondaryGroup::start(&copies, Box::new(drop)).unwrap();
        assert_eq!(std::fs::read_to_string(data.join("f")).unwrap(), "x");
        let _reader = (ending == "with a reader").then(|| std::fs::File::open(&data).unwrap());
        if ending == "by somebody else" {
            run("umount", &["-l".as_ref(), data.as_os_str()]);
        }
        secondary.stop().unwrap();
        // `skcli module place` asks this at any time.
        assert!(!Copy::is_elsewhere(&config).unwrap());
        let refused = std::fs::write(data.join("f"), "past the mirror").unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::NotConnected, "{ending}");
        assert!(cover.is_in_place());
    }
    drop((cover, copies));
    let copies = CopyGroup::open(vec![config]).unwrap();
    assert!(std::fs::write(data.join("f"), "past the mirror").is_err());
    assert!(CoverGroup::over(&copies).unwrap().unwrap().is_in_place());
    fs_mirror::mount::uncover(&data).unwrap();
    assert!(copies.is_in_place());
}
