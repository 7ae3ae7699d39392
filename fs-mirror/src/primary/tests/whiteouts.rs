//! `RENAME_WHITEOUT`, which the upper directory of an overlay needs.

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::*;
use crate::TuningValues;

const FILL: &str =
    "mkdir -p lower/old upper work merged d; for f in a b c old/x; do echo $f >lower/$f; done
    for f in one two three; do echo $f >$f; done; ln one twin";

fn pair() -> Pair {
    let ours = TestCopy::new();
    ours.copy.tuning().set(TuningValues {
        allows_whiteouts: true,
        ..TuningValues::default()
    });
    Pair::of(ours, TestCopy::new(), false, FILL)
}

impl Pair {
    fn rename_with_whiteout(&self, from: &str, to: &str) -> rustix::io::Result<()> {
        let [from, to] = [from, to].map(|name| self.ours.path().join(name));
        renameat_with(CWD, &from, CWD, &to, RenameFlags::WHITEOUT)
    }

    /// Uses each whiteout afterwards, which fails on the secondary unless it is bound there.
    fn leave_whiteouts(&self) {
        for (from, to) in [
            ("one", "twin"),
            ("two", "d/two"),
            ("three", "d/two"),
            ("d", "e"),
        ] {
            self.rename_with_whiteout(from, to).unwrap();
        }
        self.sh("[ -f one ]; [ $(cat e/two) = three ]; [ $(stat -c %t:%T two) = 0:0 ]; [ -c d ]; ln two linked; chown 5 three; rm d");
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_whiteout_is_replicated_within_its_session() {
    let mut pair = pair();
    pair.follow();
    pair.leave_whiteouts();
    pair.primary().drain(Duration::from_secs(20)).unwrap();
    assert_eq!(pair.primary().replicator.session(), pair.session);
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_resync_brings_the_whiteouts_that_the_secondary_has_missed() {
    let mut pair = pair();
    pair.follow();
    pair.stop_secondary();
    pair.leave_whiteouts();
    pair.follow();
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn an_overlay_has_its_upper_directory_on_the_mirror() {
    let mut pair = pair();
    pair.follow();
    pair.sh("unshare --mount sh -euc 'mount -t overlay overlay -o lowerdir=lower,upperdir=upper,workdir=work merged
        cd merged; mv a moved; rm b; echo more >>c; rm -r old; mkdir old; [ \"$(echo * old/*)\" = \"c moved old old/*\" ]; cd ..; umount merged'
        [ -c upper/a ]");
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn a_whiteout_is_refused_by_default() {
    let refused = Pair::new(false, FILL).rename_with_whiteout("two", "four");
    assert_eq!(refused, Err(rustix::io::Errno::INVAL));
}
