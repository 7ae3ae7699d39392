use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::*;
use crate::journal::CheckpointId;
use crate::journal::database::DIRECTORY_NAME;
use crate::journal::marks::{Mark, Part, Reach};
use crate::journal::packed::Packed;
use crate::journal::tests::{MIB, STAMP, bytes_of, checkpoint, open, started};

fn page(offset: u64) -> Range<u64> {
    offset..offset + 4096
}

fn write(journal: &Journal, offset: u64) {
    journal.mark(b"f", &Part::Bytes(page(offset))).unwrap();
}

/// What a resync compares of the file.
fn compared(journal: &Journal) -> Packed {
    ranges_of(journal).collect()
}

fn ranges_of(journal: &Journal) -> impl Iterator<Item = Range<u64>> + use<> {
    let saved = journal.saved_marks().unwrap();
    let snapshot = saved.snapshot.clone();
    let mut tree = saved.with_unsaved().unwrap().into_tree();
    let ranges = tree
        .take_child(b"f")
        .bytes_within(u64::MAX)
        .ranges(snapshot.as_deref());
    // The snapshot lives as long as the ranges, as in a resync.
    ranges.inspect(move |_| {
        let _held = &snapshot;
    })
}

fn after_crash(directory: &Path) -> Vec<Range<u64>> {
    // The database of the running journal is locked.
    let image = tempfile::tempdir().unwrap();
    copy_tree(directory, image.path());
    ranges_of(&open(image.path())).collect()
}

fn databases(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory.join(DIRECTORY_NAME));
    let entries = entries.into_iter().flatten();
    entries.map(|entry| entry.unwrap().path()).collect()
}

fn copy_tree(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-rT").args([from, to]).status();
    assert!(status.unwrap().success());
}

/// Method: every other page of 4 GiB, in an order that jumps. They are packed twice on the way.
#[test]
fn scattered_blocks_stay_precise_in_little_memory_and_over_a_crash() {
    const BLOCKS: u64 = 500_000;
    let (directory, journal) = started();
    for number in 0..BLOCKS {
        write(&journal, number * 200_003 % BLOCKS * 8192);
    }
    let expected = || (0..BLOCKS).map(|number| page(number * 8192));
    assert!(compared(&journal).into_iter().eq(expected()));
    assert!(journal.save());
    drop(journal);

    let journal = open(directory.path());
    assert!(compared(&journal).into_iter().eq(expected()));
    let marks = journal.marks().unwrap();
    assert!(marks.packed_bytes() as u64 <= BLOCKS / 2 && marks.list_unpacked().len() == 1);
    // A secondary sends this list.
    let (list, mut sent) = (marks.list(), Marks::default());
    sent.add_all(&list);
    assert!(list.len() <= 200_000);
    assert!(expected().all(|run| sent.covers(b"f", &Part::Bytes(run))));
}

#[test]
fn a_crash_makes_only_the_marks_coarse_that_were_not_saved() {
    let (directory, journal) = started();
    write(&journal, MIB);
    write(&journal, 41 * MIB);
    assert!(journal.save());
    assert_eq!(after_crash(directory.path()), [MIB, 41 * MIB].map(page));
    // The extent had a coarse mark before the save, and needs one again. The saved page is still compared by itself.
    write(&journal, 2 * MIB);
    assert_eq!(
        after_crash(directory.path()),
        [0..MIB, page(MIB), MIB + 4096..4 * MIB, page(41 * MIB)]
    );
}

#[test]
fn a_crash_at_any_step_of_a_save_loses_no_mark() {
    for is_named in [false, true] {
        let (directory, journal) = started();
        write(&journal, 41 * MIB);
        assert!(journal.save());
        write(&journal, 81 * MIB);
        let marks = journal.cut().unwrap();
        write(&journal, MIB);
        let (_, database) = journal
            .write_batch(&mut journal.saving.lock(), marks)
            .unwrap();
        let last = match is_named {
            true => {
                assert!(journal.rely_on(database));
                vec![page(81 * MIB)]
            }
            false => vec![
                80 * MIB..81 * MIB,
                page(81 * MIB),
                81 * MIB + 4096..84 * MIB,
            ],
        };
        assert_eq!(
            after_crash(directory.path()),
            [vec![0..4 * MIB, page(41 * MIB)], last].concat()
        );
        assert_eq!(databases(directory.path()).len(), 1);
    }
}

#[test]
fn a_save_does_not_outlive_its_journal_or_the_use_of_the_copy() {
    let ends: [fn(&Journal); 3] = [
        |journal| journal.give_up("of this test").unwrap(),
        |journal| {
            assert!(journal.restart_at(journal.next_generation(), CheckpointId(2), STAMP, &[]))
        },
        Journal::end_use,
    ];
    for end in ends {
        let (_directory, journal) = started();
        write(&journal, 0);
        let (_, database) = journal
            .write_batch(&mut journal.saving.lock(), journal.cut().unwrap())
            .unwrap();
        end(&journal);
        assert!(!journal.rely_on(database));
    }
}

#[test]
fn the_database_stays_until_a_checkpoint_is_complete() {
    let (directory, journal) = started();
    write(&journal, MIB);
    assert!(journal.save() && !journal.is_clean());
    // A release that knows no database must refuse the file.
    assert!(bytes_of(&journal).starts_with(b"SKJOURN3"));
    let generation = journal.begin(|| true).unwrap();
    assert!(journal.announce(generation, CheckpointId(2), STAMP));
    assert_eq!(after_crash(directory.path()), [MIB].map(page));
    assert!(journal.complete(generation, CheckpointId(2)));
    assert!(bytes_of(&journal).starts_with(b"SKJOURN1"));
    assert!(!directory.path().join(DIRECTORY_NAME).exists());
}

#[test]
fn an_orderly_end_keeps_packed_marks_precise() {
    let (directory, journal) = started();
    write(&journal, MIB);
    assert!(journal.save());
    drop(journal);
    let journal = open(directory.path());
    write(&journal, 2 * MIB);
    journal.save_fine_marks();
    assert_eq!(after_crash(directory.path()), [MIB, 2 * MIB].map(page));
}

#[test]
fn a_damaged_missing_or_stale_database_costs_a_comparison() {
    for harm in ["damaged", "missing", "stale database", "another database"] {
        let (directory, journal) = started();
        let older = tempfile::tempdir().unwrap();
        write(&journal, 0);
        assert!(journal.save());
        copy_tree(directory.path(), older.path());
        write(&journal, 41 * MIB);
        assert!(journal.save());
        drop(journal);
        let database = databases(directory.path()).remove(0);
        match harm {
            "damaged" => fs::write(database.join("db"), [7; 5000]).unwrap(),
            "missing" => fs::remove_dir_all(database).unwrap(),
            "stale database" => copy_tree(&databases(older.path())[0], &database),
            _ => {
                let (other, journal) = started();
                for offset in [0, MIB, 2 * MIB] {
                    write(&journal, offset);
                    assert!(journal.save());
                }
                copy_tree(&databases(other.path())[0], &database);
            }
        }
        let journal = open(directory.path());
        assert_eq!(journal.marks(), None, "{harm}");
        assert!(databases(directory.path()).is_empty(), "{harm}");
        write(&journal, 0);
    }
}

#[test]
#[ignore = "needs root"]
fn without_room_for_a_database_the_coarse_marks_stay() {
    let disk = crate::testing::small::SmallDisk::new();
    let journal = open(disk.path());
    checkpoint(&journal, 1);
    write(&journal, MIB);
    assert!(!journal.save());
    write(&journal, 41 * MIB);
    assert_eq!(after_crash(disk.path()), [0..4 * MIB, 40 * MIB..44 * MIB]);
}

#[test]
fn only_marks_that_outlive_their_checkpoint_are_saved() {
    let (_directory, journal) = started();
    let start = Instant::now();
    let is_due = |seconds: u64| journal.is_save_due(start + Duration::from_secs(seconds), false);
    for round in 0..10_u64 {
        write(&journal, round * MIB);
        assert!(!is_due(round * 30) && !is_due(round * 30 + 29));
        checkpoint(&journal, 2 + u128::from(round));
    }
    write(&journal, 0);
    assert_eq!([300, 359, 360].map(is_due), [false, false, true]);
    assert!(journal.save());
    assert_eq!([361, 999].map(is_due), [false, false]);
}

fn sample_marks() -> [Mark; 5] {
    let marks = [
        ("", Part::Inode(12)),
        ("a/b", Part::Bytes(4096..8192)),
        ("a/b", Part::Bytes(MIB + 1..MIB + 3)),
        ("c", Part::Below(Reach::Directory)),
        ("d", Part::WHOLE),
    ];
    marks.map(|(path, part)| Mark {
        path: path.into(),
        part,
    })
}

fn sample(version: u8) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("testdata/journal-{version}"))
}

#[test]
fn the_sample_of_version_2_opens_and_is_migrated() {
    let directory = tempfile::tempdir().unwrap();
    copy_tree(&sample(2), directory.path());
    for magic in [b"SKJOURN2", b"SKJOURN3"] {
        let journal = open(directory.path());
        assert!(bytes_of(&journal).starts_with(magic));
        assert_eq!(journal.checkpoints(), [CheckpointId(1)]);
        assert_eq!(journal.marks().unwrap().list(), sample_marks());
        assert!(journal.save());
        assert_eq!(databases(directory.path()).len(), 1);
    }
}

#[test]
fn the_sample_of_version_3_opens() {
    let mut marks = sample_marks().to_vec();
    marks.insert(
        1,
        Mark {
            path: b"a".to_vec(),
            part: Part::Names,
        },
    );
    marks.push(Mark {
        path: b"e".to_vec(),
        part: Part::Bytes(0..8 * MIB),
    });
    if std::env::var_os("UPDATE_TESTDATA").is_some() && !sample(3).exists() {
        let (directory, journal) = started();
        journal.mark_all(marks.clone()).unwrap();
        journal.renames.lock().note_paths("old", "d", MIB);
        assert!(journal.save());
        copy_tree(directory.path(), &sample(3));
    }
    let directory = tempfile::tempdir().unwrap();
    copy_tree(&sample(3), directory.path());
    let journal = open(directory.path());
    assert_eq!(journal.marks().unwrap().list(), marks);
    assert_eq!(journal.renames.lock().missed[0].rename.from, b"old");
}

#[test]
fn a_damaged_database_of_version_2_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    copy_tree(&sample(2), directory.path());
    fs::write(databases(directory.path())[0].join("db"), [7; 5000]).unwrap();
    assert_eq!(open(directory.path()).marks(), None);
}

#[test]
fn marks_that_are_saved_during_a_checkpoint_survive_it() {
    let (directory, journal) = started();
    let generation = journal.begin(|| true).unwrap();
    write(&journal, MIB);
    assert!(journal.save());
    assert!(journal.announce(generation, CheckpointId(2), STAMP));
    assert!(journal.complete(generation, CheckpointId(2)));
    assert_eq!(after_crash(directory.path()), [MIB].map(page));
    checkpoint(&journal, 3);
    assert!(journal.is_clean());
}

/// Saves every other page, more than a resync loads at once.
fn save_many(journal: &Journal) -> impl Iterator<Item = Range<u64>> + Clone + use<> {
    let pages = (0..180_000).map(|number| page(number * 8192));
    pages.clone().for_each(|page| write(journal, page.start));
    assert!(journal.save());
    pages
}

/// The directory in `/proc` of the process that serves this journal.
fn process_of(journal: &Journal) -> PathBuf {
    let command = format!(
        "sidekick-journal\0{}\0",
        databases(&journal.directory)[0].display()
    );
    let mut processes = fs::read_dir("/proc")
        .unwrap()
        .map(|entry| entry.unwrap().path());
    processes
        .find(|it| fs::read_to_string(it.join("cmdline")).is_ok_and(|found| found == command))
        .unwrap()
}

#[test]
fn only_a_large_database_stays_open_between_saves() {
    let (_directory, journal) = started();
    write(&journal, 0);
    assert!(journal.save());
    let small = process_of(&journal);
    journal.close_if_idle();
    assert!(!small.exists());

    let _pages = save_many(&journal);
    let large = process_of(&journal);
    journal.close_if_idle();
    assert!(large.exists());
    checkpoint(&journal, 2);
    assert!(!large.exists());
}

#[test]
fn a_killed_database_process_costs_only_the_current_read() {
    let (_directory, journal) = started();
    let pages = save_many(&journal);
    let mut reading = ranges_of(&journal);
    assert_eq!(reading.nth(120_000), pages.clone().nth(120_000));
    let pid = process_of(&journal)
        .file_name()
        .unwrap()
        .to_str()
        .unwrap()
        .parse()
        .unwrap();
    rustix::process::kill_process(
        rustix::process::Pid::from_raw(pid).unwrap(),
        rustix::process::Signal::KILL,
    )
    .unwrap();

    let mut rest = crate::journal::ranges::Ranges::default();
    reading.for_each(|range| rest.add(range));
    assert!(rest.runs().len() < 30_000, "the rest is one range");
    assert!(pages.clone().skip(120_001).all(|page| rest.contains(page)));
    assert!(ranges_of(&journal).eq(pages));
}

#[test]
fn compaction_does_not_disturb_a_resync() {
    let (_directory, journal) = started();
    let pages = save_many(&journal);
    let reading = ranges_of(&journal);
    for _ in 0..3 {
        let marks = Listed {
            unpacked: Vec::new(),
            packed: vec![(b"f".to_vec(), pages.clone().collect())],
        };
        journal
            .write_batch(&mut journal.saving.lock(), marks)
            .unwrap();
        journal.compact();
    }
    assert!(reading.eq(pages));
}

#[test]
fn a_working_set_that_is_saved_again_and_again_takes_bounded_space() {
    let directory = tempfile::tempdir_in("/dev/shm").unwrap();
    let journal = open(directory.path());
    checkpoint(&journal, 1);
    let pages = (0..5000).map(|number| page(number * 8192));
    for _ in 0..std::env::var("SAVES").map_or(30, |it| it.parse().unwrap()) {
        pages.clone().for_each(|page| write(&journal, page.start));
        assert!(journal.save());
        journal.compact();
        journal.close_if_idle();
    }
    assert!(ranges_of(&journal).eq(pages));
    let bytes = fs::metadata(databases(directory.path())[0].join("db"))
        .unwrap()
        .len();
    assert!(
        journal
            .saved_marks()
            .unwrap()
            .snapshot
            .unwrap()
            .batches
            .len()
            < 4
    );
    assert!(bytes < 8 * MIB, "{bytes}");
}
