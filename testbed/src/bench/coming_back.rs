//! What it costs to bring a copy up to date: seconds from the command or the start of the daemon until both copies count, and bytes on
//! the network cards of the primary. The trees are compared after each case.

mod journal;
mod pair;

use super::Options;
use super::cost_line::CostLine;
use anyhow::ensure;
use pair::{DEADLINE, ReturningPair};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::fs;
use std::path::Path;
use std::time::Instant;

/// Making a tree, its first reintegration and the comparison afterwards take about so long for each file.
const SECONDS_PER_FILE: f64 = 150e-6;
const FILES_PER_DIRECTORY: u64 = 1000;

pub(super) fn measure(
    options: &Options,
    is_wanted: impl Fn(&str) -> bool,
) -> anyhow::Result<Vec<CostLine>> {
    let mut lines = Vec::new();
    if is_wanted("coming back: many files") {
        lines.extend(trees(&options.files)?);
    }
    if is_wanted("coming back: large file") {
        lines.extend(large_file()?);
    }
    if is_wanted("coming back: much differs") {
        lines.extend(much_differs()?);
    }
    if is_wanted("coming back: renamed directory") {
        lines.extend(renamed_directory(options.renamed_gib)?);
    }
    if is_wanted("coming back: scattered blocks") {
        lines.extend(scattered_blocks(options.scattered_blocks)?);
    }
    lines.extend(journal::measure(options, is_wanted)?);
    Ok(lines)
}

/// The lines of each size of the tree, and how the memory grows with the size.
fn trees(sizes: &[u64]) -> anyhow::Result<Vec<CostLine>> {
    let (mut lines, mut first) = (Vec::new(), None);
    for &files in sizes {
        let (of_size, memory) = many_files(files)?;
        lines.extend(of_size);
        let (first_files, first_memory) = *first.get_or_insert((files, memory));
        if files != first_files {
            let case = format!("{files} files against {first_files}");
            lines.push(CostLine::new(&case, "memory", memory / first_memory, 1.5));
        }
    }
    Ok(lines)
}

fn make_tree(top: &Path, files: u64) -> anyhow::Result<()> {
    let disk = rustix::fs::statvfs(top)?;
    ensure!(
        disk.f_files == 0 || disk.f_favail > 2 * files,
        "two copies of {files} files do not fit, because {} has {} free inodes: name another disk in SIDEKICK_LAB_DIR",
        top.display(),
        disk.f_favail
    );
    eprintln!(
        "a tree of {files} files takes about {:.0} s",
        files as f64 * SECONDS_PER_FILE
    );
    for number in 0..files {
        let directory = top.join((number / FILES_PER_DIRECTORY).to_string());
        if number % FILES_PER_DIRECTORY == 0 {
            fs::create_dir(&directory)?;
        }
        fs::File::create(directory.join((number % FILES_PER_DIRECTORY).to_string()))?;
    }
    Ok(())
}

/// The lines, and the MiB of the larger daemon.
fn many_files(files: u64) -> anyhow::Result<(Vec<CostLine>, f64)> {
    let pair = ReturningPair::new()?;
    make_tree(&pair.below("s1"), files)?;
    let began = Instant::now();
    pair.start()?;
    let (filling, filling_memory) = (began.elapsed().as_secs_f64(), pair.take_peak_mib()?);
    let first = format!("the first copy of {files} files");
    pair.order("stop")?;
    pair.on_mount(
        "s1",
        "for d in $(seq 0 9); do head -c 128K /dev/urandom >$d/7; done",
    )?;
    let (seconds, mib) = pair.cost("s1", || pair.order("start"))?;
    let case = format!("10 files of 128 KiB changed among {files}");
    let memory = pair.take_peak_mib()?;
    let lines = vec![
        CostLine::new(&first, "s", filling, None),
        CostLine::new(
            &first,
            "peak MiB of the larger daemon",
            filling_memory,
            None,
        ),
        CostLine::new(&case, "s", seconds, (files as f64 * 5e-6).max(2.0)),
        CostLine::new(&case, "wire by changed bytes", mib / 1.25, 1.2),
        CostLine::new(&case, "peak MiB of the larger daemon", memory, 200.0),
    ];
    Ok((lines, memory))
}

fn large_file() -> anyhow::Result<Vec<CostLine>> {
    let blocks = |first| {
        format!(
            "for n in $(seq {first} 10000 999999); do dd if=/dev/urandom of=table bs=4K seek=$n count=1 conv=notrunc status=none; done"
        )
    };
    let mut pair = ReturningPair::new()?;
    fs::File::create(pair.below("s1").join("table"))?.set_len(4 << 30)?;
    pair.start()?;
    pair.order("stop")?;
    pair.on_mount("s1", &blocks(1))?;
    let left = pair.cost("s1", || pair.order("start"))?;
    pair.on_mount(
        "s1",
        &format!("{0}; while :; do {0}; done >/dev/null 2>&1 &", blocks(2000)),
    )?;
    pair.0.lab_mut().power_cut("s1")?;
    pair.0
        .wait_state("s2", &[api::admin::v1::ModuleState::Alone], DEADLINE)?;
    pair.on_mount("s2", &blocks(4000))?;
    pair.0.lab_mut().power_on("s1")?;
    pair.0.lab_mut().start_daemon("s1")?;
    let cut = pair.cost("s2", || Ok(()))?;
    let [orderly, crashed] = ["an orderly leave", "a power cut under load"]
        .map(|how| format!("100 blocks of 4 KiB in 4 GiB, after {how}"));
    Ok(vec![
        CostLine::new(&orderly, "s", left.0, None),
        CostLine::new(&orderly, "MiB on the wire", left.1, 2.0),
        CostLine::new(&crashed, "s", cut.0, None),
        CostLine::new(&crashed, "MiB on the wire", cut.1, 64.4),
    ])
}

/// Every fourth block of a sparse file changes. The memory is that of the largest daemon, the secondary's included.
fn scattered_blocks(blocks: u32) -> anyhow::Result<Vec<CostLine>> {
    let changed_bytes = u64::from(blocks) * 4096;
    let mut pair = ReturningPair::new()?;
    fs::File::create(pair.below("s1").join("table"))?.set_len(4 * changed_bytes)?;
    pair.start()?;
    pair.order("stop")?;
    let testbed = crate::lab::program("testbed")?;
    let load = format!("{} __load scatter table {blocks}", testbed.display());
    pair.on_mount("s1", &load)?;
    let memory_before = pair.take_peak_mib()?;
    pair.0.lab_mut().power_cut("s1")?;
    pair.0.lab_mut().power_on("s1")?;
    pair.0.lab_mut().start_daemon("s1")?;
    pair.0
        .wait_state("s1", &[api::admin::v1::ModuleState::Alone], DEADLINE)?;
    let (seconds, mib) = pair.cost("s1", || pair.order("start"))?;
    let memory_after = pair.take_peak_mib()?;
    let mib_max = 1.2 * (changed_bytes >> 20) as f64 + 256.0;
    let case = format!("{blocks} scattered blocks, then a power cut");
    Ok(vec![
        CostLine::new(&case, "s", seconds, None),
        CostLine::new(&case, "MiB on the wire", mib, mib_max),
        CostLine::new(
            &case,
            "peak MiB of a daemon before it",
            memory_before,
            100.0,
        ),
        CostLine::new(&case, "peak MiB of a daemon after it", memory_after, 100.0),
    ])
}

/// The directory has files of 1 MiB, and each GiB of them may cost 1 MiB on the wire.
fn renamed_directory(gib: u32) -> anyhow::Result<Vec<CostLine>> {
    let pair = ReturningPair::new()?;
    let directory = pair.below("s1").join("before");
    fs::create_dir(&directory)?;
    let mut random = SmallRng::seed_from_u64(0);
    let mut content = vec![0_u8; 1 << 20];
    for number in 0..gib * 1024 {
        random.fill(&mut content[..]);
        fs::write(directory.join(number.to_string()), &content)?;
    }
    pair.start()?;
    pair.order("stop")?;
    pair.on_mount("s1", "mv before after")?;
    let (seconds, mib) = pair.cost("s1", || pair.order("start"))?;
    let case = format!("a directory of {gib} GiB renamed while alone");
    Ok(vec![
        CostLine::new(&case, "s", seconds, None),
        CostLine::new(&case, "MiB on the wire", mib, f64::from(gib)),
    ])
}

fn much_differs() -> anyhow::Result<Vec<CostLine>> {
    let pair = ReturningPair::new()?;
    pair.start()?;
    let write_alone = |name: &str| {
        pair.order("stop")?;
        pair.on_mount(
            "s1",
            &format!(
                "yes {name} | dd of={name} bs=1M count=1024 iflag=fullblock conv=fsync status=none"
            ),
        )
    };
    write_alone("first")?;
    let (copy, began) = (pair.below("s2").with_file_name("copied"), Instant::now());
    fs::copy(pair.below("s1").join("first"), &copy)?;
    fs::File::open(&copy)?.sync_all()?;
    let copying = began.elapsed().as_secs_f64();
    let (seconds, _) = pair.cost("s1", || pair.order("start"))?;
    let mirrored = pair.writes_per_s(seconds)?;
    write_alone("second")?;
    pair.order("start")?;
    let meanwhile = pair.writes_per_s(seconds)?;
    pair.cost("s1", || Ok(()))?;
    write_alone("third")?;
    let under_load = pair.seconds_under_load()?;
    let case = "1 GiB differs";
    Ok(vec![
        CostLine::new(case, "s", seconds, None),
        CostLine::new(
            case,
            "s under 16 writers that never pause",
            under_load,
            None,
        ),
        CostLine::new(
            case,
            "time by that of a synced copy",
            seconds / copying,
            1.0 / 0.6,
        ),
        CostLine::new(
            case,
            "time of 16 writers' writes meanwhile by that in sync",
            mirrored / meanwhile,
            1.0 / 0.75,
        ),
    ])
}
