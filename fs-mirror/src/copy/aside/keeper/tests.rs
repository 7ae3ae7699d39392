//! The note that says since when others may be missing after a power loss.

use std::fs;
use std::time::SystemTime;

use super::*;
use crate::testing::eventually;

const HOUR: Duration = Duration::from_secs(3600);

struct Fixture {
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("data")).unwrap();
        Fixture { dir }
    }

    /// A keeper that takes its notes for those on another disk than the copy.
    fn keeper(&self) -> Keeper {
        let root = fs::File::open(self.dir.path().join("data")).unwrap();
        let set = self.dir.path().join("set");
        let mut keeper = Keeper::open(set, root.as_fd(), Foreign::default(), false).unwrap();
        keeper.device = u64::MAX;
        keeper
    }

    fn suspect(&self, keeper: &Keeper, name: &str) {
        let file = self.dir.path().join("data").join(name);
        fs::write(&file, "mine").unwrap();
        let stat = rustix::fs::stat(&file).unwrap();
        keeper.suspect(&stat, None, None).unwrap();
    }
}

fn since(keeper: &Keeper) -> PathBuf {
    keeper.place.join(SUSPECTED).join(&keeper.since)
}

fn set_since(since: &Path, time: SystemTime) {
    let since = fs::File::open(since).unwrap();
    since.set_modified(time).unwrap();
}

fn dated(since: &Path) -> SystemTime {
    since.metadata().unwrap().modified().unwrap()
}

/// Goal: after a power loss only the notes of the last seconds count as lost. Method: the last date was written long ago.
#[test]
fn regression_notes_are_dated_anew_while_a_session_lasts() {
    let fixture = Fixture::new();
    let keeper = fixture.keeper();
    fixture.suspect(&keeper, "first");
    let (since, long_ago) = (since(&keeper), SystemTime::now() - HOUR);
    set_since(&since, long_ago);
    fixture.suspect(&keeper, "soon after");
    assert_eq!(dated(&since), long_ago, "not for every note");
    *keeper.dated.lock().as_mut().unwrap() -= DATED_EVERY;
    fixture.suspect(&keeper, "later");
    assert!(dated(&since) > long_ago + HOUR / 2);
}

/// Goal: no note counts as lost after a session that ended in order, and its last notes are among those that were synced.
#[test]
fn regression_notes_are_settled_when_the_session_has_ended() {
    let fixture = Fixture::new();
    let keeper = fixture.keeper();
    fixture.suspect(&keeper, "first");
    keeper.stop();
    fixture.suspect(&keeper, "had arrived before the end");
    let since = since(&keeper);
    assert!(since.exists(), "the last note may be lost");
    drop(keeper);
    eventually("the notes are settled", || !since.exists());
    let notes = fs::read_dir(since.parent().unwrap()).unwrap();
    assert_eq!(notes.count(), 2);
}

/// Goal: a session that ends late, because the disk is slow, does not settle the notes of the next one.
#[test]
fn regression_a_late_end_leaves_the_notes_of_the_next_session_open() {
    let fixture = Fixture::new();
    let former = fixture.keeper();
    fixture.suspect(&former, "first");
    let next = fixture.keeper();
    fixture.suspect(&next, "second");
    let of_former = since(&former);
    former.stop();
    drop(former);
    eventually("its notes are settled", || !of_former.exists());
    assert!(since(&next).exists());
}

/// Goal: where a power loss has taken notes, neither a later note nor the end of a session hides that. Method: the date is older than the
/// start of the machine.
#[test]
fn notes_that_were_lost_stay_lost() {
    let fixture = Fixture::new();
    let killed = fixture.keeper();
    fixture.suspect(&killed, "first");
    let lost = since(&killed);
    let up = Duration::from_nanos(crate::gate::boot_ns());
    let before = SystemTime::now() - up - HOUR;
    set_since(&lost, before);
    let keeper = fixture.keeper();
    fixture.suspect(&keeper, "second");
    assert_eq!(dated(&lost), before);
    let since = since(&keeper);
    keeper.stop();
    drop(keeper);
    eventually("the later notes are settled", || !since.exists());
    assert_eq!(dated(&lost), before);
}
