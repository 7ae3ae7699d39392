//! Finds settings of the operating system that would keep a module from starting.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::os::fd::BorrowedFd;
use std::time::Duration;

use api::peer::v1::{ModuleSurvey, Needs};
use host_net::SocketTable;
use rustix::fs::{Mode, OFlags, ResolveFlags, StatVfsMountFlags, openat2, statvfs};
use systemd::{Systemd, Unit};

use crate::paths::Paths;
use crate::services::observer::checked::Checked as _;
use crate::services::rpc::disk_threads;

/// In a protected data directory, and in the directory of the template.
const CATALOGS: [&str; 2] = ["global/1262", "data/global/1262"];
const CATALOG_BYTES_MAX: u64 = 1 << 20;
/// rpm relabels the directories of a package, which fails on the read-only copy of a standby.
const RPM_UPDATERS: [&str; 3] = [
    "dnf-automatic.timer",
    "dnf-automatic-install.timer",
    "dnf5-automatic.timer",
];
const UNIT: &str = "sidekick.service";
const DEADLINE: Duration = Duration::from_secs(10);

pub(super) async fn add_to(survey: &mut ModuleSurvey, paths: &Paths, needs: &Needs) {
    let (systemd, unknown) = (
        Systemd::of(paths.root()).within(DEADLINE),
        &mut survey.unknown,
    );
    let missing = missing_units(&systemd, &needs.units).await;
    survey
        .missing
        .extend(missing.or_unknown("that its units exist", unknown));
    let enabled = systemd.select(&needs.conflicts, Unit::is_enabled).await;
    survey.enabled_conflicts = enabled.or_unknown("the units that start at boot", unknown);
    // A unit of another module starts only on that module's primary.
    survey
        .enabled_conflicts
        .retain(|it| !protect::guard::drop_in(paths.root(), it).exists());
    if !survey.used_locales.is_empty() {
        let installed = locales().await.or_unknown("the locales", unknown);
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
        survey.noexec_directory = noexec.await.or_unknown("the mount options", unknown);
    }
    if !needs.directories.is_empty() && survey.enforces_selinux == Some(true) {
        let enabled = systemd.select(&RPM_UPDATERS, Unit::is_enabled).await;
        survey.rpm_updaters = enabled.or_unknown("the automatic updates", unknown);
    }
    if !needs.directories.is_empty() {
        let listed =
            crate::shell::blocking::blocking(|| SocketTable::scan(SocketTable::LISTENING, |_| {}));
        listed
            .await
            .or_unknown("ports with the kernel module tcp_diag", unknown);
    }
}

async fn missing_units(systemd: &Systemd, units: &[String]) -> systemd::Result<Vec<String>> {
    let mut missing = Vec::new();
    for unit in units.iter().take(super::needs::NAMES_MAX) {
        if !systemd.show(&[unit]).await?.iter().any(Unit::is_loaded) {
            missing.push(format!("unit {unit}"));
        }
    }
    Ok(missing)
}

/// True if the daemon runs as a unit that does not start at boot.
pub(super) async fn is_daemon_disabled(paths: &Paths) -> systemd::Result<bool> {
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let units = Vec::from_iter(cgroups.contains(UNIT).then_some(UNIT));
    let systemd = Systemd::of(paths.root()).within(DEADLINE);
    let disabled = systemd.select(&units, |it| it.get("UnitFileState") == "disabled");
    Ok(!disabled.await?.is_empty())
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

async fn locales() -> std::io::Result<Vec<String>> {
    let query = program::Program::new("locale", &["--all-locales"]).within(DEADLINE);
    let listed = query.output().await.map_err(std::io::Error::other)?;
    Ok(listed.lines().map(str::to_owned).collect())
}
