//! Finds the units that a package declares with `# conflicts:`, and that would start at the next boot.

use std::path::Path;
use std::time::Duration;

use protect::systemd::Systemd;
use tokio::time::timeout;

use crate::modules::units::run;

const DEADLINE: Duration = Duration::from_secs(10);

/// Empty without systemd. An alias is reported under the name of its unit.
pub(super) async fn enabled(root: &Path, units: &[String]) -> Vec<String> {
    if units.is_empty() {
        return Vec::new();
    }
    let command = Systemd::of(root).command(&["show", "--property=Id,UnitFileState"], units);
    let shown = timeout(DEADLINE, run(command)).await;
    let shown = shown.ok().and_then(Result::ok).unwrap_or_default();
    let mut names = Vec::from_iter(
        shown
            .split("\n\n")
            .filter(|unit| unit.lines().any(|it| it == "UnitFileState=enabled"))
            .filter_map(|unit| unit.lines().find_map(|it| it.strip_prefix("Id=")))
            .map(str::to_owned),
    );
    names.sort_unstable();
    names.dedup();
    names
}
