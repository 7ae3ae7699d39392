//! A verification finds every difference, and nothing else.

use std::os::fd::AsRawFd;

use super::*;
use crate::primary::verify::{Verification, VerifyError};

fn mirrored(fill: &str) -> Pair {
    let mut pair = Pair::of(TestCopy::in_memory(), TestCopy::in_memory(), false, fill);
    pair.follow();
    pair
}

impl Pair {
    pub(super) fn verify(&self) -> Verification {
        let found = Verification::default();
        self.primary()
            .verifier()
            .unwrap()
            .run(&found, false)
            .unwrap();
        found
    }

    /// The secondary's directory below its mount.
    pub(super) fn below_secondary(&self) -> String {
        format!(
            "/proc/{}/fd/{}",
            std::process::id(),
            self.theirs.copy.root().as_raw_fd()
        )
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn each_kind_of_difference_is_listed_and_mended() {
    const DAMAGE: &str = r#"
        rm $S/d/e/f1 $S/d/e/f2; mkdir $S/d/e/f2; touch $S/d/e/new; chown 8 $S/d/e/f3; chmod 600 $S/d/e/f4; touch -d @1 $S/d/e/f5
        echo more >> $S/d/e/f6; ln -sf other $S/s; rm $S/d/hard; cp -p big $S/d/hard; ln -f $S/one $S/d/twin
        for at in 5 1048575 1048576; do printf X | dd of=$S/a/sparse bs=1 seek=$at conv=notrunc status=none; done
        for f in . d d/e d/e/f6 s a/sparse; do touch -h -r $f $S/$f; done"#;
    let mut pair = mirrored(&format!(
        "{TREE} echo 1 > one; cp -p one d/twin; mv a/big ."
    ));
    assert_eq!(pair.verify().listed(), []);
    let below = pair.below_secondary();
    pair.sh(&format!("S={below}; {DAMAGE}"));
    rustix::fs::setxattr(
        format!("{below}/d/e/f9"),
        "trusted.x",
        b"1",
        rustix::fs::XattrFlags::empty(),
    )
    .unwrap();
    let mut listed = Vec::new();
    for each in pair.verify().listed() {
        let name = each.path.file_name().unwrap().display();
        listed.push(
            format!("{name} {} {:?}", each.aspect.name, each.aspect.ranges).replace(" []", ""),
        );
    }
    listed.sort();
    assert_eq!(
        listed.join(", "),
        "f1 missing, f2 kind, f3 owner, f4 mode, f5 time, f6 size, f9 xattrs, hard links, new extra, s target, \
         sparse content [0..4096, 1044480..1052672], twin links"
    );
    pair.primary().end_session();
    pair.wait_lost();
    pair.ours.copy.journal.give_up("of this test").unwrap();
    pair.follow();
    assert_eq!(pair.verify().listed(), []);
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_scan_finds_writes_below_the_mount() {
    for (change, expected) in [
        ("touch -d @1 $S/f", None),
        ("echo more >>$S/f", Some("size")),
        ("printf X 1<>$S/f", Some("content")),
        ("touch $S/new", Some("extra")),
        ("rm $S/f", Some("missing")),
    ] {
        let pair = mirrored("echo row >f; touch -d @2 f");
        pair.sh(&format!("S={}; {change}", pair.below_secondary()));
        let found = Verification::default();
        let outcome = pair.primary().verifier().unwrap().scan(&found);
        assert!(outcome.is_ok() || expected.is_some(), "{outcome:?}");
        assert_eq!(
            found.listed().first().map(|it| it.aspect.name),
            expected,
            "{change}"
        );
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_scan_beside_writers_and_verifications_finds_nothing() {
    let pair = mirrored("mkdir -p d{0,1,2}/d{0,1}");
    let load = load::Load::start(&pair.ours.path(), 3, 1);
    let (verifier, found) = (pair.primary().verifier().unwrap(), Verification::default());
    std::thread::scope(|scope| {
        scope.spawn(|| while verifier.scan(&found).is_ok() {});
        let mut listed = Vec::new();
        while load.count() < 2000 || found.counts().files == 0 {
            listed.extend(pair.verify().listed());
        }
        found.cancel();
        assert_eq!(listed, []);
    });
    assert_eq!(found.listed(), []);
}

#[test]
#[ignore = "needs root and FUSE"]
fn hundreds_of_differences_are_all_listed() {
    let pair = mirrored("touch f{1..300}");
    pair.sh(&format!(
        "S={}; rm $S/f*; touch $S/g{{1..256}}; touch -r . $S/",
        pair.below_secondary()
    ));
    let found = pair.verify();
    assert_eq!(
        (found.counts().differences, found.listed().len()),
        (556, 556)
    );
}

#[test]
#[ignore = "needs root and FUSE"]
fn changes_under_way_are_no_differences() {
    let pair = mirrored("mkdir -p d{0,1,2}/d{0,1}");
    let load = load::Load::start(&pair.ours.path(), 3, 1);
    let mut passes = 0;
    while passes < 20 || load.count() < 5000 {
        assert_eq!(pair.verify().listed(), []);
        passes += 1;
    }
    load.stop();
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_lost_peer_gives_no_result() {
    let mut pair = mirrored("true");
    let begun = pair.primary().verifier().unwrap();
    pair.stop_secondary();
    assert_eq!(
        begun.run(&Verification::default(), false),
        Err(VerifyError::SessionOver)
    );
}
