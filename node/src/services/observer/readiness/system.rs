//! Finds settings of the operating system that would keep a module from starting.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use api::peer::v1::{ModuleSurvey, Needs};
use protect::systemd::Systemd;
use rustix::fs::{Mode, OFlags, ResolveFlags, StatVfsMountFlags, openat2, statvfs};
use tokio::time::timeout;

use crate::modules::units::run;
use crate::paths::Paths;
use crate::services::rpc::disk_threads;

/// In a protected data directory, and in the directory of the template.
const CATALOGS: [&str; 2] = ["global/1262", "data/global/1262"];
const CATALOG_BYTES_MAX: u64 = 1 << 20;
const UNIT: &str = "sidekick.service";
const DEADLINE: Duration = Duration::from_secs(10);

pub(super) async fn add_to(survey: &mut ModuleSurvey, paths: &Paths, needs: &Needs) {
    survey.enabled_conflicts =
        units_with(paths.root(), &needs.conflicts, "UnitFileState", "enabled").await;
    // A unit of another module starts only on that module's primary.
    survey
        .enabled_conflicts
        .retain(|it| !protect::guard::drop_in(paths.root(), it).exists());
    if !survey.used_locales.is_empty() {
        let installed = locales().await;
        let words = BTreeSet::from_iter(survey.used_locales.iter().map(|it| comparable(it)));
        let used = installed
            .iter()
            .filter(|it| words.contains(&comparable(it)));
        survey.used_locales = used.cloned().collect();
        survey.locales = installed;
    }
    // Each script needs at least its interpreter.
    if !needs.programs.is_empty() {
        let state = paths.state();
        let noexec = disk_threads::STATE.run("the mount options were not read", move || {
            let is_noexec = statvfs(&state)?.f_flag.contains(StatVfsMountFlags::NOEXEC);
            Ok(is_noexec.then(|| state.display().to_string()))
        });
        survey.noexec_directory = noexec.await.ok().flatten();
    }
}

/// True if the daemon runs as a unit that does not start at boot.
pub(super) async fn is_daemon_disabled(paths: &Paths) -> bool {
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    cgroups.contains(UNIT)
        && !units_with(
            paths.root(),
            &[UNIT.to_owned()],
            "UnitFileState",
            "disabled",
        )
        .await
        .is_empty()
}

/// The words in PostgreSQL's `pg_database` below `root`, among which are the locales that its databases cannot be opened without.
/// [`add_to`] keeps only those. Blocks.
pub(super) fn catalog_words(root: BorrowedFd<'_>) -> BTreeSet<String> {
    let (flags, mut bytes) = (
        OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC,
        Vec::new(),
    );
    for path in CATALOGS {
        if let Ok(file) = openat2(
            root,
            path,
            flags,
            Mode::empty(),
            ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV,
        ) {
            // What was read before an error still counts.
            let _ = File::from(file)
                .take(CATALOG_BYTES_MAX)
                .read_to_end(&mut bytes);
        }
    }
    let words = bytes.split(|it| !it.is_ascii_alphanumeric() && !b"_.@-".contains(it));
    let words = words.filter(|it| !it.is_empty());
    words
        .map(|it| String::from_utf8_lossy(it).into_owned())
        .collect()
}

/// `de_DE.UTF-8` and `de_DE.utf8` are the same locale.
fn comparable(locale: &str) -> String {
    locale.to_lowercase().replace('-', "")
}

async fn locales() -> Vec<String> {
    let mut command = Command::new("locale");
    command.arg("--all-locales");
    output_of(command)
        .await
        .lines()
        .map(str::to_owned)
        .collect()
}

/// Empty after any failure.
async fn output_of(command: Command) -> String {
    let output = timeout(DEADLINE, run(command)).await;
    output.ok().and_then(Result::ok).unwrap_or_default()
}

/// Those of `units` whose `property` has `value`; none without systemd. An alias is reported under the name of its unit.
pub(in crate::services) async fn units_with(
    root: &Path,
    units: &[String],
    property: &str,
    value: &str,
) -> Vec<String> {
    if units.is_empty() {
        return Vec::new();
    }
    let command = Systemd::of(root).command(&["show", &format!("--property=Id,{property}")], units);
    let (shown, wanted) = (output_of(command).await, format!("{property}={value}"));
    let mut names = Vec::from_iter(
        shown
            .split("\n\n")
            .filter(|unit| unit.lines().any(|it| it == wanted))
            .filter_map(|unit| unit.lines().find_map(|it| it.strip_prefix("Id=")))
            .map(str::to_owned),
    );
    names.sort_unstable();
    names.dedup();
    names
}
