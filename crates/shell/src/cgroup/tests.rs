//! Tests that need no script; `scripts` has the others.

use super::*;

#[test]
fn hierarchy_is_found_beside_an_older_one_and_alone() {
    let hybrid = "tmpfs /sys/fs/cgroup tmpfs rw 0 0\n\
        cgroup /sys/fs/cgroup/cpu cgroup rw,cpu 0 0\n\
        cgroup2 /sys/fs/cgroup/unified cgroup2 rw,relatime 0 0\n";
    assert_eq!(hierarchy(hybrid), Some("/sys/fs/cgroup/unified".into()));
    let alone = "proc /proc proc rw 0 0\ncgroup2 /sys/fs/cgroup cgroup2 rw,nsdelegate 0 0\n";
    assert_eq!(hierarchy(alone), Some("/sys/fs/cgroup".into()));
    let old = "cgroup /sys/fs/cgroup/cpu cgroup rw,cpu 0 0\n";
    assert_eq!(hierarchy(old), None);
    let odd = "cgroup2 /my\\040cgroups cgroup2 rw 0 0\n";
    assert_eq!(hierarchy(odd), Some("/my cgroups".into()));
}

#[test]
fn names_stay_below_their_parent() {
    let parent = Cgroup {
        path: "/nowhere".into(),
    };
    for name in ["", ".", "..", "a/b", "cgroup.procs", "a b", "\0"] {
        let refused = parent.child(name);
        assert!(
            matches!(refused, Err(CgroupError::BadName { .. })),
            "{name:?}"
        );
    }
}

#[test]
fn cgroup_that_does_not_exist_is_empty_and_removed() {
    let gone = Cgroup {
        path: "/sys/fs/cgroup/sidekick-not-there".into(),
    };
    assert!(gone.is_empty().unwrap());
    gone.kill_blocking(Duration::ZERO).unwrap();
}

/// Goal: a watcher ends, and releases its descriptors, although the cgroup is removed before the kernel has reported it empty. Method:
/// the process ends within the kernel's notification interval.
#[tokio::test]
#[ignore = "needs cgroups"]
async fn regression_a_watch_ends_when_its_cgroup_is_removed() {
    let root = tempfile::tempdir().unwrap();
    let top = needs::made(Cgroup::of_root(root.path()), "cgroups");
    for _ in 0..20 {
        let run = top.child("run").unwrap();
        let mut process = std::process::Command::new("sleep")
            .arg("99")
            .spawn()
            .unwrap();
        fs::write(run.path.join("cgroup.procs"), process.id().to_string()).unwrap();
        let watched = run.clone();
        let watch = tokio::spawn(async move { watched.emptied().await });
        tokio::time::sleep(Duration::from_millis(2)).await;
        process.kill().unwrap();
        process.wait().unwrap();
        run.kill_blocking(Duration::from_secs(5)).unwrap();
        let ended = tokio::time::timeout(Duration::from_secs(5), watch).await;
        ended.unwrap().unwrap().unwrap();
    }
    top.remove().unwrap();
}

/// Goal: the limits of the unit hold for the applications, and those that an earlier release has left are ended first. Method: a cgroup of
/// this test stands for the hierarchy, and one below it is marked as systemd marks a delegated unit.
#[test]
#[ignore = "needs cgroups"]
fn regression_modules_live_below_a_delegated_unit() {
    let root = tempfile::tempdir().unwrap();
    let top = needs::made(Cgroup::of_root(root.path()), "cgroups");
    let unit = top.path.join("sidekick.service");
    make(&unit).unwrap();
    let own = "1:cpu:/\n0::/sidekick.service\n";
    let find = || Cgroup::of_root_in(&top.path, own, root.path()).unwrap();
    let earlier = find();
    let flags = rustix::fs::XattrFlags::empty();
    rustix::fs::setxattr(&unit, "trusted.delegate", b"1", flags).unwrap();
    let taken_over = find();
    taken_over.kill_blocking(Duration::ZERO).unwrap();
    let later = find();
    top.remove().unwrap();
    assert_eq!(earlier.path.parent(), Some(top.path()));
    assert_eq!(taken_over, earlier);
    assert_eq!(later.path.parent(), Some(&*unit));
}
