//! Damage to the files of the journal's database costs at most a full resync.

use std::fs;
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| {
            if path.is_dir() {
                files_below(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}

fn damage(file: &Path, random: &mut StdRng) {
    let mut bytes = fs::read(file).unwrap();
    // Most of sled's log is padding.
    let used: Vec<usize> = (1..bytes.len())
        .filter(|at| bytes[*at] != bytes[at - 1])
        .collect();
    let at = *used.choose(random).unwrap();
    let end = bytes.len().min(at + (1 << random.random_range(0..13)));
    match random.random_range(0..6) {
        0 => bytes[at] ^= 1 << random.random_range(0..8),
        1 => random.fill(&mut bytes[at..end]),
        2 => bytes[at..end].fill(0),
        3 => bytes[at..end].fill(0xff),
        4 => bytes.truncate(at),
        _ => return fs::remove_file(file).unwrap(),
    }
    fs::write(file, bytes).unwrap();
}

#[test]
#[ignore = "needs root and FUSE"]
fn randomly_damaged_databases_end_with_equal_copies() {
    let mut pair = Pair::in_sync("truncate -s 400K table");
    let mut full_resyncs = 0;
    for seed in 0..seeds() * 4 {
        println!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        pair.stop_secondary();
        for save in 0..random.random_range(1..6) {
            pair.sh(&format!(
                "echo {seed} | tee f{save} | dd of=table bs=8K seek={save} conv=notrunc"
            ));
            assert!(pair.ours.copy.save_marks());
        }
        let mut files = files_below(
            &pair
                .ours
                .path()
                .with_file_name("state")
                .join("dirty-blocks"),
        );
        files.sort();
        let weight = |file: &PathBuf| if file.ends_with("db") { 4 } else { 1 };
        damage(
            files.choose_weighted(&mut random, weight).unwrap(),
            &mut random,
        );
        if random.random() {
            let (ours, theirs) = pair.crash();
            pair = Pair::of(ours, theirs, false, "true");
        }
        pair.sh("echo more >>log");
        if random.random() {
            pair.ours.copy.save_marks();
        }
        full_resyncs += u64::from(!pair.come_back().is_from_journals);
        pair.assert_equal();
    }
    println!("{full_resyncs} full resyncs");
    assert!(full_resyncs > 0);
}
