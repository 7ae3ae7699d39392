//! Files that are not replicated: those named `f1`, and the content of directories named `d1`.

use std::fs;
use std::io::ErrorKind;

use super::*;
use crate::LocalFiles;

/// Both copies begin with what `fill` makes.
fn pair(counts_peer: bool, fill: &str) -> Option<Pair> {
    let rule = LocalFiles::new(|path, is_directory| {
        let mut above = path.ancestors().skip(1);
        above.any(|each| each.ends_with("d1")) || (!is_directory && path.ends_with("f1"))
    });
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
    /// Stops both sides in order, while the session still runs.
    fn stop_both(&mut self) {
        let primary = self.primary.take().unwrap();
        primary.drain(Duration::from_secs(20)).unwrap();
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
fn each_server_keeps_its_own_local_files() {
    for is_identical in [false, true] {
        let fill = "mkdir -p d1/sub a b c; for f in f1 d1/x d1/sub/y a/f1 b/f1 c/f1; do echo old >$f; done";
        let Some(mut pair) = pair(is_identical, fill) else {
            return;
        };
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

#[test]
fn no_rename_or_link_crosses_the_border() {
    let Some(pair) = pair(false, "mkdir -p a d1/sub; touch f1 a/row") else {
        return;
    };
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
fn a_file_with_a_replicated_name_is_replicated() {
    let Some(mut pair) = pair(true, "echo old >row; ln row f1") else {
        return;
    };
    pair.attach(true);
    pair.primary().set_record(Epoch(1), false).unwrap();
    pair.sh("echo first >f1");
    pair.wait_lost();
    pair.follow();
    pair.sh("echo second >>f1");
    pair.stop_both();
    assert_eq!(
        fs::read(pair.theirs.path().join("row")).unwrap(),
        b"first\nsecond\n"
    );
}

#[test]
fn under_load_the_secondary_gets_everything_but_the_local_files() {
    for seed in 0..seeds() {
        let Some(mut pair) = pair(false, "") else {
            return;
        };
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
