//! The immutable and append-only flags of `chattr`.

use super::*;
use crate::TuningValues;
use crate::tuning::CacheMode;

const FILL: &str =
    "mkdir sealed logs; for f in licence audit plain sealed/page logs/old; do echo old >$f; done";
const GUARD: &str = "chattr +i licence sealed; chattr +a audit logs";
const RELEASE: &str = "chattr -ia licence sealed audit logs";
/// A plain disk passes this as well.
const ENFORCED: &str = r#"refused() { LC_ALL=C bash -c "$1" 2>&1 | grep -q 'Operation not permitted'; }
    for f in licence audit; do
        for change in "echo new >$f" "echo new 1<>$f" "truncate -s 1 $f" "rm -f $f" "mv $f moved" "mv -f plain $f" "ln $f link" "chmod 600 $f" \
            "chown 5 $f" "fallocate -p -l 1 $f" "python3 -c 'import os; os.setxattr(\"$f\", \"user.a\", b\"\")'"; do
            refused "$change"
        done
        [ "$(head -n 1 $f)" = old ]
    done
    for change in 'echo new >>licence' 'touch sealed/new' 'mkdir sealed/new' 'ln plain sealed/new' 'mv plain sealed' 'rm -f sealed/page' \
        'mv sealed other' 'rm -f logs/old' 'mv logs/old moved' 'mv -f plain logs/old'; do
        refused "$change"
    done
    echo more >>audit; sync audit; [ "$(tail -n 1 audit)" = more ]; echo more >>sealed/page; mktemp -p logs
    [ "$(lsattr -d licence sealed audit logs plain | cut -d ' ' -f 1 | tr -cd 'ia\n' | xargs)" = 'i i a a' ]"#;

/// Lets the directories be removed, also after a failure.
struct Released([std::path::PathBuf; 2]);

impl Drop for Released {
    fn drop(&mut self) {
        let _ = Command::new("chattr").arg("-Rfia").args(&self.0).output();
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn flags_hold_on_the_mount_and_return_to_both_disks() {
    needs::programs(&["chattr", "python3"]);
    for cache in [CacheMode::WriteThrough, CacheMode::WriteBack] {
        for (before, after) in [(GUARD, "true"), ("true", GUARD)] {
            let (ours, theirs) = (TestCopy::new(), TestCopy::new());
            let released = Released([ours.path(), theirs.path()]);
            ours.copy.tuning().set(TuningValues {
                cache,
                ..TuningValues::default()
            });
            let mut pair = Pair::of(ours, theirs, false, &format!("{FILL}; {before}"));
            pair.sh(&format!("{after}; {ENFORCED}"));
            pair.follow();
            pair.sh(&format!(
                "{RELEASE}; echo old >licence; {GUARD}; {ENFORCED}"
            ));
            let primary = pair.primary.take().unwrap();
            primary.drain(Duration::from_secs(20)).unwrap();
            primary.stop(Unmount::Clean).unwrap();
            pair.secondary.take().unwrap().stop().unwrap();
            assert_equal(&pair.ours.path(), &pair.theirs.path());
            for copy in [&pair.ours, &pair.theirs] {
                copy.copy.restore_flags().unwrap();
                sh_in(copy, ENFORCED);
            }
            drop(released);
        }
    }
}

#[test]
#[ignore = "needs root and FUSE"]
fn regression_flags_on_either_disk_do_not_stop_a_resync() {
    needs::programs(&["chattr", "python3"]);
    let (ours, theirs) = (TestCopy::new(), TestCopy::new());
    let _released = Released([ours.path(), theirs.path()]);
    sh_in(
        &theirs,
        &format!(
            "{FILL}; echo other >licence; mkdir gone; echo own >gone/file; touch logs/extra; {GUARD}; chattr +i plain gone/file gone logs/extra"
        ),
    );
    let mut pair = Pair::of(ours, theirs, false, &format!("{FILL}; {GUARD}"));
    pair.follow();
    pair.sh(ENFORCED);
    pair.finish_equal();
}

#[test]
#[ignore = "needs root and FUSE"]
fn the_mount_offers_no_other_way_to_change_a_flag() {
    needs::programs(&["chattr", "python3"]);
    let mut pair = Pair::new(false, FILL);
    pair.follow();
    pair.sh(r#"chown 5 audit; chattr +a audit; chmod 755 .
        if setpriv --reuid 5 chattr -a audit || chattr +S plain; then exit 1; fi
        python3 -c 'if True:
            import fcntl, os
            assert "trusted.sidekick.flags" not in os.listxattr("audit")
            os.setxattr("plain", "trusted.sidekick.flags", b"i"); os.unlink("plain")
            log = os.open("audit", os.O_WRONLY | os.O_APPEND); fcntl.fcntl(log, fcntl.F_SETFL, 0)
            try: os.pwrite(log, b"new", 0)
            except PermissionError: pass'
        [ $(cat audit) = old ]"#);
    pair.finish_equal();
}
