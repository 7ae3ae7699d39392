//! Files that are not replicated: those named `f1`, and the content of directories named `d1`.

use std::fs;
use std::io::ErrorKind;
use std::os::fd::AsRawFd as _;

use super::*;
use crate::LocalFiles;
use crate::copy::aside::{OVERWRITTEN, REMOVED};

/// Both copies begin with what `fill` makes.
fn pair(counts_peer: bool, fill: &str) -> Pair {
    let rule = LocalFiles::new(|path, is_directory| {
        let mut above = path.ancestors().skip(1);
        above.any(|each| each.ends_with("d1")) || (!is_directory && path.ends_with("f1"))
    });
    pair_with(&rule, counts_peer, fill)
}

fn pair_with(rule: &LocalFiles, counts_peer: bool, fill: &str) -> Pair {
    let copy = || {
        TestCopy::with(
            tempfile::tempdir_in("/dev/shm").unwrap(),
            Some(rule.clone()),
        )
    };
    let (ours, theirs) = (copy(), copy());
    sh_in(&theirs, fill);
    Pair::of(ours, theirs, counts_peer, fill)
}

impl Pair {
    /// Writes on the secondary as its application did when it led, so that no file there is foreign.
    fn write_local_files(&self, script: &str) {
        self.theirs.copy.begin_use(false);
        sh_in(&self.theirs, script);
        self.theirs.copy.set_equal();
    }

    /// Each file that the secondary lists as set aside, as `PATH=CONTENT`.
    fn listed_aside(&self) -> Vec<String> {
        let mut listed = Vec::new();
        for set in self.theirs.copy.aside().sets(100).unwrap() {
            for file in set.files {
                let kind = if file.reason == crate::Reason::Removed {
                    REMOVED
                } else {
                    OVERWRITTEN
                };
                let content = fs::read_to_string(set.directory.join(kind).join(&file.path));
                listed.push(format!(
                    "{}={}",
                    file.path.display(),
                    content.unwrap().trim()
                ));
            }
        }
        listed
    }

    /// Stops both sides in order, while the session still runs.
    fn stop_both(&mut self) {
        let primary = self.primary.take().unwrap();
        let drained = primary.drain(Duration::from_secs(20));
        assert!(drained.is_ok(), "{drained:?}: {:?}", self.next_event());
        assert_eq!(
            primary.replicator.session(),
            self.session,
            "{:?}",
            self.next_event()
        );
        primary.stop(Unmount::Clean).unwrap();
        self.secondary.take().unwrap().stop().unwrap();
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn each_server_keeps_its_own_local_files() {
    for is_identical in [false, true] {
        let fill = "mkdir -p d1/sub a b c; for f in f1 d1/x d1/sub/y a/f1 b/f1 c/f1; do echo old >$f; done";
        let mut pair = pair(is_identical, fill);
        if is_identical {
            pair.attach(true);
        } else {
            pair.follow();
        }
        pair.sh("echo new >f1; mv d1/x d1/z; rm -r d1/sub; mkdir d1/own; echo row >d1/own/row; mv d1/own/row row
                 rm -r a b/f1; mv -T c b; mkdir -p e/d1; touch e/f1");
        pair.stop_both();
        sh_in(
            &pair.theirs,
            r#"[ "$(find * | LC_ALL=C sort | xargs)" = "b b/f1 d1 d1/sub d1/sub/y d1/x e e/d1 f1 row" ]
               [ "$(cat f1 row | xargs)" = "old row" ]"#,
        );
    }
}

/// A pair in sync, whose secondary has no foreign files. `own` makes its local files.
fn pair_in_sync(fill: &str, own: &str) -> Pair {
    let mut pair = pair(true, fill);
    pair.write_local_files(own);
    pair.attach(true);
    pair
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_reintegration_sets_local_files_aside() {
    let mut pair = pair(false, "mkdir -p a/sub b; touch a/row");
    pair.write_local_files("echo audit >a/sub/f1; echo key >b/f1");
    pair.ours.copy.set_equal();
    pair.sh("mv a a2; rmdir b; touch b");
    pair.follow();
    pair.stop_both();
    assert_eq!(pair.listed_aside(), ["a/sub/f1=audit", "b/f1=key"]);
}

#[test]
#[ignore = "needs root and FUSE"]
fn no_missed_rename_moves_a_local_file() {
    let mut pair = pair(false, "mkdir -p a/sub b c e; seq 99999 >e/row");
    pair.write_local_files("echo a >a/sub/f1; echo c >c/f1");
    pair.come_back();
    pair.stop_secondary();
    pair.sh("rm -r a; mkdir -p a/sub; mv a a2; mv -T b c; mv e e2");
    assert_eq!(pair.come_back().bytes_sent, 0);
    pair.stop_both();
    assert_eq!(pair.listed_aside(), ["a/sub/f1=a"]);
    sh_in(&pair.theirs, r#"[ "$(find * -name f1)" = c/f1 ]"#);
}

/// The root of a mount, which is taken off wherever it is by then.
struct InnerMount(fs::File);

impl Drop for InnerMount {
    fn drop(&mut self) {
        let path = format!("/proc/self/fd/{}", self.0.as_raw_fd());
        if let Err(errno) = rustix::mount::unmount(path, rustix::mount::UnmountFlags::DETACH) {
            eprintln!("left mounted: {errno}");
        }
    }
}

/// Goal: a mount of the secondary stays on the path that the module names. Method: it is empty, so no local file holds it back.
#[test]
#[ignore = "needs root"]
fn regression_no_rename_carries_a_mount_away() {
    needs::root();
    let rule = LocalFiles::new(|path, _| {
        path.parent()
            .is_some_and(|above| above.starts_with("d/cache"))
    });
    for is_away in [true, false] {
        println!("away: {is_away}");
        let mut pair = pair_with(&rule, false, "mkdir -p d/cache");
        pair.write_local_files("mount -t tmpfs none d/cache");
        let _mount = InnerMount(fs::File::open(pair.theirs.path().join("d/cache")).unwrap());
        pair.come_back();
        if is_away {
            pair.stop_secondary();
        }
        pair.sh("mv d old; mkdir -p d/cache");
        if !is_away {
            pair.wait_lost();
        }
        pair.follow_with_retries();
        assert_eq!(pair.primary().progress().is_from_journals, is_away);
        pair.stop_both();
        sh_in(&pair.theirs, "mountpoint d/cache; [ -d old/cache ]");
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_local_files_of_a_removed_directory_are_set_aside() {
    let own = "echo key >d1/key; echo first >a/f1; ln a/f1 b/f1; ln a/f1 f1; echo last >e/f1";
    let mut pair = pair_in_sync("mkdir d1 a b c e", own);
    pair.sh("rmdir d1 a");
    let below_mount = format!("/proc/self/fd/{}/f1", pair.theirs.copy.root().as_raw_fd());
    fs::write(below_mount, "second").unwrap();
    pair.sh("mv -T c b");
    assert_eq!(
        pair.listed_aside(),
        ["a/f1=first", "b/f1=second", "d1/key=key"]
    );

    let copy = &pair.theirs.copy;
    assert!(copy.aside().discard(copy.epoch()).unwrap());
    pair.sh("rmdir e");
    pair.stop_both();
    assert_eq!(pair.listed_aside(), ["e/f1=last"]);
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_rename_sets_aside_the_local_files_that_would_cross() {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    let own = "mkdir d1/sub; for f in d1/x d1/sub/y d1/f1 a/d1/z; do echo own >$f; done";
    let mut pair = pair_in_sync("mkdir -p d1 a/d1 b", own);
    let path = |name| pair.ours.path().join(name);
    fs::rename(path("d1"), path("old")).unwrap();
    renameat_with(CWD, path("b"), CWD, path("a/d1"), RenameFlags::EXCHANGE).unwrap();
    pair.stop_both();
    assert_eq!(
        pair.listed_aside(),
        ["a/d1/z=own", "d1/sub/y=own", "d1/x=own"]
    );
    sh_in(
        &pair.theirs,
        r#"[ "$(find * | LC_ALL=C sort | xargs)" = "a a/d1 b old old/f1" ]"#,
    );
}

#[test]
#[ignore = "needs root and FUSE"]
fn no_rename_or_link_crosses_the_border() {
    let pair = pair(false, "mkdir -p a d1/sub; touch f1 a/row");
    let path = |name| pair.ours.path().join(name);
    let files = [("f1", "row"), ("a/row", "a/f1"), ("a/row", "d1/row")];
    for (from, to) in files
        .into_iter()
        .chain([("d1/sub", "sub"), ("d1", "b"), ("a", "d1/a")])
    {
        let refused = fs::rename(path(from), path(to)).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::CrossesDevices, "{from} {to}");
    }
    for (from, to) in files {
        let refused = fs::hard_link(path(from), path(to)).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::CrossesDevices, "{from} {to}");
    }
}

/// Goal: a file that had a name on each side before the module loses no write that goes through its local name.
#[test]
#[ignore = "needs root and FUSE"]
fn a_file_with_a_replicated_name_is_replicated() {
    let mut pair = pair(true, "echo old >row; ln row f1");
    pair.attach(true);
    pair.primary().set_record(Epoch(1), false).unwrap();
    pair.sh("echo first >f1");
    pair.sh("echo second >>f1");
    pair.stop_both();
    assert_eq!(
        fs::read(pair.theirs.path().join("row")).unwrap(),
        b"first\nsecond\n"
    );
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_file_with_two_local_names_keeps_the_secondary() {
    let mut pair = pair_in_sync("mkdir d1; echo old >f1; ln f1 d1/x", "true");
    pair.primary().set_record(Epoch(1), false).unwrap();
    pair.sh("echo new >>f1; echo own >d1/y; ln d1/y d1/z; chmod 600 d1/z");
    pair.stop_both();
    assert_eq!(fs::read(pair.theirs.path().join("f1")).unwrap(), b"old\n");
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_local_files_leave_the_times_of_directories_equal() {
    const SAME_TIMES: &str = "find . -exec touch -d @1 {} +";
    for change in [
        "touch a/f1",
        "rm b/f1",
        "mv b/f1 a/",
        "ln b/f1 a/f1",
        "mv d1 old",
    ] {
        let fill = format!("mkdir a b d1; touch b/f1; {SAME_TIMES}");
        let pair = pair_in_sync(&fill, &format!("touch d1/own; {SAME_TIMES}"));
        pair.sh(change);
        assert_eq!(pair.verify().listed(), [], "{change}");
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn under_load_the_secondary_gets_everything_but_the_local_files() {
    for seed in 0..seeds() {
        let mut pair = pair(false, "");
        let load = load::Load::start(&pair.ours.path(), 2, seed);
        eventually("the tree has grown", || load.count() > 500);
        pair.follow();
        let before = load.count();
        eventually("the load goes on", || load.count() > before + 1500);
        load.stop();
        pair.stop_both();
        pair.sh(r"find . \( -name f1 -o -path '*/d1/*' \) -delete");
        for copy in [&pair.ours, &pair.theirs] {
            sh_in(copy, "find . -type d -exec touch -d @1 {} +");
        }
        assert_equal(&pair.ours.path(), &pair.theirs.path());
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_a_local_file_whose_first_name_is_gone_gets_no_replicated_name() {
    let mut pair = pair(false, "mkdir d1");
    pair.follow();
    pair.sh("echo own >f1; ln f1 d1/other; rm f1");
    let path = |name| pair.ours.path().join(name);
    let refused = fs::hard_link(path("d1/other"), path("row")).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::CrossesDevices);
    pair.stop_both();
}
