//! The cgroups of systemd units. They are found without asking systemd, which may not respond when fencing needs them.

use std::time::{Duration, Instant};

use super::{Cgroup, CgroupError, KILL_AGAIN, children, mounted_hierarchy};

impl Cgroup {
    /// The cgroups of those `units` that are running.
    pub fn of_units(units: &[String]) -> Result<Vec<Cgroup>, CgroupError> {
        let mut found = Vec::new();
        if units.is_empty() {
            return Ok(found);
        }
        let mut slices = vec![mounted_hierarchy()?.to_owned()];
        while let Some(slice) = slices.pop() {
            for path in children(&slice)? {
                // systemd prefixes a name that could be a file of the kernel.
                let name = path
                    .file_name()
                    .and_then(|it| it.to_str())
                    .unwrap_or_default()
                    .trim_start_matches('_');
                if name.ends_with(".slice") {
                    slices.push(path);
                } else if systemd::is_among(name, units) {
                    found.push(Cgroup { path });
                }
            }
        }
        Ok(found)
    }

    /// Kills the processes in the cgroups that `discover` finds, and the stop commands that their manager then starts. It owns the cgroups, so they stay.
    pub fn kill_managed(
        discover: impl Fn() -> Result<Vec<Cgroup>, CgroupError>,
        deadline: Duration,
    ) -> Result<(), CgroupError> {
        let began = Instant::now();
        loop {
            let mut populated = None;
            for cgroup in discover()? {
                // systemd may remove the cgroup at any moment. The next round finds what has survived.
                if !cgroup.is_empty()? {
                    let _ = cgroup.kill_now();
                    populated = Some(cgroup.clone());
                }
                let _ = cgroup.set_frozen(false);
            }
            match populated {
                None => return Ok(()),
                Some(cgroup) if began.elapsed() >= deadline => {
                    return Err(cgroup.still_populated(deadline));
                }
                Some(_) => std::thread::sleep(KILL_AGAIN),
            }
        }
    }
}
