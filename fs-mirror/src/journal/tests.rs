use std::fs;

use proptest::prelude::*;

use super::file::{FILE_NAME, JournalFileError, decode};
use super::marks::Reach;
use super::*;

pub(super) const MIB: u64 = 1 << 20;
pub(super) const STAMP: (i64, i64) = (7, 0);

pub(super) fn open(directory: &Path) -> Journal {
    let journal = Journal::open(directory, "test", STAMP, 0).unwrap();
    journal.begin_use(4096);
    journal
}

pub(super) fn checkpoint(journal: &Journal, id: u128) {
    let generation = journal.begin(|| true).unwrap();
    assert!(journal.announce(generation, CheckpointId(id), STAMP));
    assert!(journal.complete(generation, CheckpointId(id)));
}

pub(super) fn started() -> (tempfile::TempDir, Journal) {
    let directory = tempfile::tempdir().unwrap();
    let journal = open(directory.path());
    checkpoint(&journal, 1);
    (directory, journal)
}

pub(super) fn bytes_of(journal: &Journal) -> Vec<u8> {
    fs::read(journal.directory.join(FILE_NAME)).unwrap()
}

/// Without other threads each flush writes one mark.
fn flushes(journal: &Journal, work: impl FnOnce()) -> usize {
    let marks = || decode(&bytes_of(journal)).unwrap().1.len();
    let before = marks();
    work();
    marks() - before
}

fn any_mark() -> impl Strategy<Value = Mark> {
    let part = prop_oneof![
        20 => (0..3 * MIB, 0..MIB).prop_map(|(start, length)| Part::Bytes(start..start + length)),
        20 => (0..2000u64, 1..9000u64).prop_map(|(at, length)| Part::Bytes(at * MIB..at * MIB + length)),
        1 => Just(Part::Below(Reach::Directory)),
        1 => Just(Part::WHOLE),
    ];
    ("[a-b](/[a-l]{1,2}){0,2}", part).prop_map(|(path, part)| Mark {
        path: path.into_bytes(),
        part,
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_resync_compares_every_marked_byte_however_coarse_the_marks_became(all in proptest::collection::vec(any_mark(), 1..300)) {
        let (mut fine, mut read) = (Marks::default(), Marks::default());
        fine.add_all(&all);
        read.add_all(&fine.coarsened().list());
        for Mark { path, part } in &all {
            prop_assert!(fine.covers(path, part) && read.covers(path, part));
            if let Part::Bytes(bytes) = part {
                let names = path.split(|byte| *byte == b'/');
                let file = names.fold(read.clone().into_tree(), |mut above, name| above.take_child(name));
                let runs = file.bytes_within(u64::MAX);
                prop_assert!(bytes.is_empty() || runs.ranges(None).any(|run| run.start <= bytes.start && bytes.end <= run.end));
            }
        }
    }
}

#[test]
fn a_set_that_outgrows_its_limit_becomes_coarser() {
    let mut marks = Marks::default();
    let page = |number: u64| Part::Bytes(number * 8192..number * 8192 + 4096);
    for number in 0..200_100 {
        marks.add(b"table", &page(number));
    }
    assert!(marks.list().len() < 200);
    assert!(marks.covers(b"table", &page(77)) && !marks.covers(b"other", &Part::NAME));
}

#[test]
fn steady_writing_to_a_working_set_costs_no_flush() {
    let (_directory, journal) = started();
    let write = |shift: u64| {
        for number in 0..2000 {
            let at = number * 7919 % 1024 * MIB + shift;
            journal
                .mark(b"base/table", &Part::Bytes(at..at + 8192))
                .unwrap();
        }
    };
    assert!((1..60).contains(&flushes(&journal, || write(0))));
    checkpoint(&journal, 2);
    assert_eq!(flushes(&journal, || write(16384)), 0);
    checkpoint(&journal, 3);
    checkpoint(&journal, 4);
    assert!(journal.is_clean());
}

#[test]
fn marks_are_armed_ahead_of_a_stream_and_of_new_files() {
    let (_directory, journal) = started();
    let stream = || {
        (0..1024).for_each(|at| {
            journal
                .mark(b"log", &Part::Bytes(at * MIB..(at + 1) * MIB))
                .unwrap()
        })
    };
    assert!(flushes(&journal, stream) <= 10);
    let create = || {
        (0..5000).for_each(|number| {
            journal
                .mark(format!("mail/{number}").as_bytes(), &Part::NAME)
                .unwrap()
        })
    };
    assert!(flushes(&journal, create) <= 10);
}

#[test]
fn a_crash_keeps_the_coarse_marks_and_an_orderly_end_the_fine_ones() {
    let (directory, journal) = started();
    journal
        .mark(b"f", &Part::Bytes(5 * MIB..5 * MIB + 1))
        .unwrap();
    let found = || {
        open(directory.path())
            .marks()
            .unwrap()
            .list()
            .remove(0)
            .part
    };
    assert_eq!(found(), Part::Bytes(4 * MIB..8 * MIB));
    journal.save_fine_marks();
    assert_eq!(found(), Part::Bytes(5 * MIB..5 * MIB + 4096));
}

#[test]
fn a_checkpoint_drops_nothing_that_was_marked_after_it_began() {
    let (directory, journal) = started();
    journal.mark(b"before", &Part::NAME).unwrap();
    let generation = journal.begin(|| true).unwrap();
    journal.mark(b"after", &Part::NAME).unwrap();
    assert!(journal.announce(generation, CheckpointId(2), STAMP));
    assert_eq!(
        open(directory.path()).checkpoints(),
        [1, 2].map(CheckpointId)
    );
    assert!(journal.complete(generation, CheckpointId(2)));
    assert!(!journal.marks().unwrap().covers(b"before", &Part::NAME));
    for marks in [journal.marks(), open(directory.path()).marks()] {
        assert!(marks.unwrap().covers(b"after", &Part::NAME));
    }
}

/// A writer that looked for its path in the middle of a rename would keep the old one.
#[test]
fn regression_remembered_paths_expire_only_at_a_standstill() {
    let (_directory, journal) = started();
    let before = journal.generation();
    journal.keep_only(CheckpointId(1)).unwrap();
    assert_eq!(journal.generation(), before);
    checkpoint(&journal, 2);
    assert_ne!(journal.generation(), before);
}

#[test]
fn a_takeover_cancels_the_checkpoint_of_the_secondary() {
    let (_directory, journal) = started();
    let generation = journal.next_generation();
    journal.end_use();
    journal.begin_use(4096);
    journal.mark(b"f", &Part::NAME).unwrap();
    assert!(!journal.restart_at(generation, CheckpointId(2), STAMP, &[]));
    assert!(journal.marks().unwrap().covers(b"f", &Part::NAME));
}

#[test]
fn a_torn_tail_is_cut_and_damage_before_it_is_refused() {
    let (directory, journal) = started();
    let end_after = |path| {
        journal.mark(path, &Part::NAME).unwrap();
        decode(&bytes_of(&journal)).unwrap().2 as usize
    };
    let (last, end) = (end_after(b"a"), end_after(b"b"));
    for at in (0..end).rev() {
        let mut bytes = bytes_of(&journal)[..end].to_vec();
        bytes[at] ^= 0x10;
        match decode(&bytes) {
            Ok((_, marks, _)) => assert!(at >= last && marks.len() == 1, "byte {at}"),
            Err(JournalFileError::Version) => assert!(at < 8),
            Err(_) => assert!(at < last, "byte {at}"),
        }
        if at == 0 {
            fs::write(directory.path().join(FILE_NAME), bytes).unwrap();
        }
    }
    assert_eq!(open(directory.path()).marks(), None);
}

#[test]
fn an_older_directory_or_another_rule_for_local_files_ends_the_journal() {
    for (stamp, local_files) in [((6, 9), 0), (STAMP, 1)] {
        let (directory, _journal) = started();
        assert_eq!(
            Journal::open(directory.path(), "test", stamp, local_files)
                .unwrap()
                .marks(),
            None
        );
        assert_eq!(open(directory.path()).marks(), None);
    }
}

#[test]
#[ignore = "needs root"]
fn a_full_disk_ends_the_journal_and_fails_no_change() {
    let disk = crate::testing::small::SmallDisk::new();
    let journal = open(disk.path());
    checkpoint(&journal, 1);
    fs::write(disk.path().join("filler"), vec![1; 5 << 20]).unwrap_err();
    for number in 0..2000 {
        journal
            .mark(format!("{number:0200}").as_bytes(), &Part::WHOLE)
            .unwrap();
    }
    assert_eq!((journal.marks(), open(disk.path()).marks()), (None, None));
}

#[test]
fn the_sample_of_version_1_opens() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/journal-1.bin");
    let marks = [
        ("", Part::Inode(12)),
        ("a/b", Part::Bytes(4096..8192)),
        ("c", Part::Below(Reach::Directory)),
        ("d", Part::Below(Reach::Directories)),
        ("e", Part::WHOLE),
    ];
    let marks = marks.map(|(path, part)| Mark {
        path: path.into(),
        part,
    });
    let (directory, journal) = started();
    if std::env::var_os("UPDATE_TESTDATA").is_some() && !sample.exists() {
        journal.mark_all(marks.to_vec()).unwrap();
        fs::write(&sample, &bytes_of(&journal)[..128]).unwrap();
    }
    fs::copy(sample, directory.path().join(FILE_NAME)).unwrap();
    let journal = open(directory.path());
    assert_eq!(journal.checkpoints(), [CheckpointId(1)]);
    assert_eq!(journal.marks().unwrap().list(), marks);
}

/// Goal: the file covers every change after the marks in memory have outgrown their limit. Method: a checkpoint leaves more entries in
/// memory than in the file, so only those in memory cross the limit.
#[test]
fn regression_the_file_becomes_coarser_with_the_marks_in_memory() {
    let (directory, journal) = started();
    journal.mark(b"d/a", &Part::Bytes(0..1)).unwrap();
    let generation = journal.begin(|| true).unwrap();
    journal.mark(b"d", &Part::WHOLE).unwrap();
    assert!(journal.announce(generation, CheckpointId(2), STAMP));
    assert!(journal.complete(generation, CheckpointId(2)));
    let large_file = |number: u32| Mark {
        path: number.to_string().into_bytes(),
        part: Part::Bytes(0..4 * MIB),
    };
    journal
        .mark_all((0..99_999).map(large_file).collect())
        .unwrap();
    journal.mark(b"late", &Part::NAME).unwrap();
    drop(journal);
    let after_crash = open(directory.path()).marks().unwrap();
    assert!(after_crash.covers(b"late", &Part::NAME));
}
