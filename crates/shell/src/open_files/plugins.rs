//! The plugins that an application has loaded, such as database extensions. One that was installed only on the primary would keep the
//! application from starting on the standby.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use protect::paths::is_on_local_disk;

use super::about;
use super::footprint::exists_locally;

/// The first processes are usually those that load plugins at their start.
const PROCESSES_MAX: usize = 8;
const PLUGINS_MAX: usize = 128;

/// The paths of the plugins outside the `mirrored` directories. Blocks.
pub(super) fn loaded_by(
    processes: impl Iterator<Item = u32>,
    mirrored: &[PathBuf],
) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for process in processes.take(PROCESSES_MAX) {
        let maps = about(process, "maps").unwrap_or_default();
        let paths = maps.lines().filter_map(|it| it.get(it.find('/')?..));
        let is_mirrored = |path: &str| mirrored.iter().any(|it| Path::new(path).starts_with(it));
        let plugins = paths.filter(|it| is_plugin(it) && !is_mirrored(it));
        found.extend(plugins.map(str::to_owned));
    }
    found.into_iter().take(PLUGINS_MAX).collect()
}

/// Those of `paths` that are certainly absent on this server. Blocks.
pub fn missing(mut paths: Vec<String>) -> Vec<String> {
    let Ok(mounts) = mountinfo::read("self") else {
        return Vec::new();
    };
    paths.truncate(PLUGINS_MAX);
    paths.retain(|text| {
        let path = Path::new(text);
        is_plugin(text) && is_on_local_disk(path, &mounts) && !exists_locally(path, &mounts)
    });
    paths
}

/// The package manager installs ordinary libraries by itself, and a name with further dots belongs to one version of an interpreter.
fn is_plugin(path: &str) -> bool {
    let name = path
        .rsplit('/')
        .next()
        .and_then(|it| it.strip_suffix(".so"));
    ["/usr/", "/opt/"].iter().any(|it| path.starts_with(it))
        && name.is_some_and(|it| !it.starts_with("lib") && !it.contains('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_absent_plugins_are_missing() {
        let absent = "/usr/lib/postgresql/99/lib/pg_cron.so";
        let others = [
            "/usr/lib/libabsent.so",
            "/usr/lib/python3/absent.cpython-399.so",
            "/usr/lib/absent.so (deleted)",
            "/tmp/absent.so",
        ];
        let paths = others.into_iter().chain([absent]).map(str::to_owned);
        assert_eq!(missing(paths.collect()), [absent]);
    }
}
