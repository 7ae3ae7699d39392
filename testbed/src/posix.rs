//! `testbed posix`: file system tests of other projects on the mount of a real cluster. Both copies must be equal after each.

mod databases;

use crate::cluster::package::{Acknowledgement, Cache, Mode};
use crate::oracle::Application;
use crate::scenario::Arena;
use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use databases::Database;
use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// A suite ends within this time; fsx gets more for each operation.
const SUITE_DEADLINE: Duration = Duration::from_secs(600);
const OPERATION_DEADLINE: Duration = Duration::from_millis(20);

/// Operations of one process of fsx with `mmap`. fsx 0.3.2 keeps the mapping of each read, so it gets slower and slower, and would
/// reach the kernel's limit after 330,000.
const MAPPING_OPERATIONS_MAX: u32 = 10_000;

/// The nap outlasts a tick of the clock that stamps files.
const PJDFSTEST_SETTINGS: &str = r#"[features]
posix_fallocate = {}
rename_ctime = {}
utime_now = {}
utimensat = {}
[settings]
naptime = 0.02
allow_remount = false
expected_failures = []
[dummy_auth]
entries = [["daemon", "daemon"], ["bin", "bin"]]
"#;

/// pjdfstest skips this case on FUSE, because the C library knows no `LINK_MAX` there.
const NOT_FOR_FUSE: &str = "link::link_count_max";

/// Every operation of fsx but those of `mmap`.
const FSX_WEIGHTS: &str = "[weights]
read = 10
write = 10
close_open = 1
truncate = 1
fsync = 1
fdatasync = 1
posix_fallocate = 1
punch_hole = 1
sendfile = 1
posix_fadvise = 1
copy_file_range = 1
";

/// The options of `testbed posix`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The suites to run
    #[arg(default_values = ["pjdfstest", "git", "fsx", "fsx-mmap", "mixed"])]
    suites: Vec<Suite>,
    /// The cache modes to run them in
    #[arg(long, value_enum, default_values = ["writethrough", "writeback"])]
    cache: Vec<Cache>,
    /// When the secondary acknowledges a write
    #[arg(long, value_enum, default_value = "disk")]
    ack: Acknowledgement,
    /// Operations of each run of fsx, and of the suite mixed
    #[arg(long, default_value_t = 1_000_000)]
    operations: u32,
    /// The seed of fsx; random by default
    #[arg(long)]
    seed: Option<u64>,
    /// The local repository that git clones
    #[arg(long, default_value = ".")]
    repository: PathBuf,
    /// The archive that the suite tar unpacks; Debian's package linux-source has this one
    #[arg(long, default_value = "/usr/src/linux-source-6.1.tar.xz")]
    archive: PathBuf,
    /// Where `apt source` has unpacked PostgreSQL and SQLite, for the suites of these names; every user must be able to read it
    #[arg(long, default_value = "/usr/src")]
    sources: PathBuf,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Suite {
    Pjdfstest,
    Git,
    Fsx,
    FsxMmap,
    /// Direct, buffered and mapped access to one file
    Mixed,
    Tar,
    Postgresql,
    Sqlite,
}

impl Suite {
    /// Why it cannot run, if it cannot.
    fn missing(self, options: &Options) -> Option<String> {
        if matches!(self, Suite::Tar) && !options.archive.is_file() {
            return Some(format!(
                "{} is missing; type: apt install linux-source, or name another with --archive",
                options.archive.display()
            ));
        }
        self.program(options).err()
    }

    /// The path of its program or of its sources, or why it cannot run.
    fn program(self, options: &Options) -> Result<PathBuf, String> {
        let (installer, name) = match self {
            Suite::Pjdfstest => ("cargo", "pjdfstest"),
            Suite::Git => ("apt", "git"),
            Suite::Tar => ("apt", "tar"),
            Suite::Fsx | Suite::FsxMmap => ("cargo", "fsx"),
            Suite::Mixed => return crate::lab::program("testbed").map_err(|it| format!("{it:#}")),
            Suite::Postgresql => return Database::Postgresql.tree_in(&options.sources),
            Suite::Sqlite => return Database::Sqlite.tree_in(&options.sources),
        };
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
            .map(|directory| directory.join(name))
            .find(|path| path.is_file())
            .ok_or_else(|| format!("{name} is missing; type: {installer} install {name}"))
    }
}

/// Runs each suite in each cache mode, and prints one line for each.
///
/// # Errors
/// A suite fails, or the copies differ after it.
pub fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let lacking = options
        .suites
        .iter()
        .find_map(|suite| suite.missing(options));
    if let Some(why) = crate::cluster::missing().or(lacking) {
        return crate::skipped("posix", &why, false);
    }
    let seed = options.seed.unwrap_or_else(rand::random);
    for cache in &options.cache {
        let (mode, cache) = (Mode::new(options.ack, *cache), cache.name());
        let arena = mirrored(mode, seed)?;
        for suite in &options.suites {
            eprintln!("{cache}: {suite:?} begins");
            let began = Instant::now();
            let outcome = judge(&arena, *suite, options, seed)
                .with_context(|| format!("replay with {mode} --seed {seed}"))?;
            writeln!(
                std::io::stdout(),
                "{cache}: {outcome}; both copies are equal ({:.0?})",
                began.elapsed()
            )?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn mirrored(mode: Mode, seed: u64) -> anyhow::Result<Arena> {
    let mut arena = Arena::formed(Application::Ledger, seed)?;
    arena.set_mode(mode);
    arena.cluster().install_bare("s1")?;
    Ok(arena)
}

fn judge(arena: &Arena, suite: Suite, options: &Options, seed: u64) -> anyhow::Result<String> {
    let program = suite.program(options).map_err(anyhow::Error::msg)?;
    let epoch = arena.cluster().module_state("s1")?.epoch;
    let outcome = match suite {
        Suite::Pjdfstest => pjdfstest(arena, &program)?,
        Suite::Git => git(arena, &options.repository)?,
        Suite::Tar => tar(arena, &options.archive)?,
        Suite::Fsx => fsx(arena, &program, false, options.operations, seed)?,
        Suite::FsxMmap => fsx(arena, &program, true, options.operations, seed)?,
        Suite::Mixed => mixed(arena, &program, options.operations, seed)?,
        Suite::Postgresql => Database::Postgresql.test(arena, &program)?,
        Suite::Sqlite => Database::Sqlite.test(arena, &program)?,
    };
    arena.verify_trees()?;
    arena.verify_logs()?;
    // A reintegration would hide a change that the secondary could not apply.
    ensure!(
        arena.cluster().module_state("s1")?.epoch == epoch,
        "the secondary fell out of sync\n{}",
        arena.evidence()
    );
    Ok(outcome)
}

/// The mount must pass every case that a plain directory on the same disk passes.
fn pjdfstest(arena: &Arena, program: &Path) -> anyhow::Result<String> {
    let settings = arena.lab().site().directory().join("pjdfstest.toml");
    fs::write(&settings, PJDFSTEST_SETTINGS)?;
    let run_in = |directory: &str| {
        let script = format!(
            "mkdir -p {directory}; cd {directory}; chmod 755 .; NO_COLOR=1 '{}' -c {} 2>&1 || true",
            program.display(),
            settings.display()
        );
        arena.run_on_mount(&script, SUITE_DEADLINE)
    };
    let (below, mount) = (run_in("../raw")?, run_in(".")?);
    let (expected, found) = (passed(&below), passed(&mount));
    ensure!(!expected.is_empty(), "pjdfstest did not run: {below}");
    let failed = Vec::from_iter(
        expected
            .difference(&found)
            .filter(|case| **case != NOT_FOR_FUSE),
    );
    let details = Vec::from_iter(mount.lines().filter(|line| !line.ends_with(" ok")));
    ensure!(
        failed.is_empty(),
        "only the mount fails {failed:?}\n{}",
        details.join("\n")
    );
    let summary = mount
        .lines()
        .find_map(|line| line.strip_prefix("Summary: "))
        .context("pjdfstest did not finish")?;
    Ok(format!(
        "pjdfstest: {summary}; the disk below passes {}",
        expected.len()
    ))
}

fn passed(output: &str) -> BTreeSet<&str> {
    output
        .lines()
        .filter_map(|line| line.strip_suffix(" ok"))
        .map(str::trim)
        .collect()
}

fn git(arena: &Arena, repository: &Path) -> anyhow::Result<String> {
    let script = format!(
        "git clone -q --no-local '{}' clone; cd clone; git gc -q; git fsck --strict >&2; git diff --exit-code; git rev-list --all --objects | wc -l",
        repository.canonicalize()?.display()
    );
    let objects = arena.run_on_mount(&script, SUITE_DEADLINE)?;
    Ok(format!("git fsck: {} objects", objects.trim()))
}

fn tar(arena: &Arena, archive: &Path) -> anyhow::Result<String> {
    let script = format!(
        "mkdir unpacked; cd unpacked; tar -xf '{0}'; tar --compare -f '{0}' >&2; find . | wc -l",
        archive.canonicalize()?.display()
    );
    let names = arena.run_on_mount(&script, SUITE_DEADLINE)?;
    Ok(format!("tar: {} names as in the archive", names.trim()))
}

fn mixed(arena: &Arena, testbed: &Path, operations: u32, seed: u64) -> anyhow::Result<String> {
    let script = format!(
        "rm -f mixed; '{}' __mix-access mixed {operations} {seed}",
        testbed.display()
    );
    arena.run_on_mount(&script, SUITE_DEADLINE + OPERATION_DEADLINE * operations)?;
    Ok(format!("mixed: {operations} operations"))
}

fn fsx(
    arena: &Arena,
    program: &Path,
    maps: bool,
    operations: u32,
    seed: u64,
) -> anyhow::Result<String> {
    let (name, weight) = if maps { ("fsx-mmap", 1) } else { ("fsx", 0) };
    let settings = arena.lab().site().directory().join("fsx.toml");
    fs::write(
        &settings,
        format!(
            "{FSX_WEIGHTS}invalidate = {weight}\nmapread = {0}\nmapwrite = {0}\n",
            10 * weight
        ),
    )?;
    let most = if maps {
        MAPPING_OPERATIONS_MAX
    } else {
        operations
    };
    let mut done = 0;
    while done < operations {
        let (count, seed) = (most.min(operations - done), seed.wrapping_add(done.into()));
        let script = format!(
            "'{}' -f {} -N {count} -S {seed} -P .. {name} >../fsx.log 2>&1 || {{ echo failed; tail -n 40 ../fsx.log; }}",
            program.display(),
            settings.display()
        );
        let failure = arena.run_on_mount(&script, SUITE_DEADLINE + OPERATION_DEADLINE * count)?;
        done += match failure.is_empty() {
            true => count,
            false => empty_allocation(&failure).with_context(|| format!("fsx {failure}"))?,
        };
    }
    Ok(format!("{name}: {operations} operations"))
}

/// The number of the operation at which fsx ended, if that was the allocation of no bytes. POSIX refuses that on every file system,
/// and fsx 0.3.2 gives up then.
fn empty_allocation(log: &str) -> Option<u32> {
    let last = log.lines().last()?.strip_prefix("[ERROR fsx]")?;
    match Vec::from_iter(last.split_whitespace())[..] {
        [number, "POSIX_FALLOCATE", .., "0x0", "bytes)"] => number.parse().ok(),
        _ => None,
    }
}
