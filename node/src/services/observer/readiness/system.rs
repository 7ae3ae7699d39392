//! Finds settings of the operating system that would keep a module from starting.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use api::peer::v1::{ModuleSurvey, Needs};
use protect::systemd::Systemd;
use rustix::fs::{StatVfsMountFlags, statvfs};
use tokio::time::timeout;

use crate::modules::units::run;
use crate::paths::Paths;
use crate::services::rpc::disk_threads;

const UNIT: &str = "sidekick.service";
const DEADLINE: Duration = Duration::from_secs(10);

pub(super) async fn add_to(survey: &mut ModuleSurvey, paths: &Paths, needs: &Needs) {
    survey.enabled_conflicts = units_in(paths.root(), &needs.conflicts, "enabled").await;
    // A database records its locale, and cannot be opened without it.
    if survey.versions.keys().any(|it| it.starts_with("postgres")) {
        survey.locales = locales().await;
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
        && !units_in(paths.root(), &[UNIT.to_owned()], "disabled")
            .await
            .is_empty()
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

/// Those of `units` whose unit file is in `state`; none without systemd. An alias is reported under the name of its unit.
async fn units_in(root: &Path, units: &[String], state: &str) -> Vec<String> {
    if units.is_empty() {
        return Vec::new();
    }
    let command = Systemd::of(root).command(&["show", "--property=Id,UnitFileState"], units);
    let (shown, wanted) = (output_of(command).await, format!("UnitFileState={state}"));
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
