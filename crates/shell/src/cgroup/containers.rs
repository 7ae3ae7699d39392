//! The cgroups of containers. They are found without asking the engine, which may not respond when fencing needs them.

use super::{Cgroup, CgroupError, children, mounted_hierarchy};

const ID_DIGITS: usize = 64;

/// Docker and Podman name a cgroup after its container, as a scope with the driver `systemd`.
fn container_of(name: &str) -> Option<&str> {
    let id = name
        .trim_start_matches("docker-")
        .trim_start_matches("libpod-")
        .trim_end_matches(".scope");
    (id.len() == ID_DIGITS && id.bytes().all(|it| it.is_ascii_hexdigit())).then_some(id)
}

impl Cgroup {
    /// Those of all running containers, with their IDs.
    pub fn of_containers() -> Result<Vec<(String, Cgroup)>, CgroupError> {
        let (mut found, mut parents) = (Vec::new(), vec![mounted_hierarchy()?.to_owned()]);
        while let Some(parent) = parents.pop() {
            for path in children(&parent)? {
                let name = path
                    .file_name()
                    .and_then(|it| it.to_str())
                    .unwrap_or_default();
                found.extend(
                    container_of(name).map(|id| (id.to_owned(), Cgroup { path: path.clone() })),
                );
                if name.ends_with(".slice") || !name.contains('.') {
                    parents.push(path);
                }
            }
        }
        Ok(found)
    }
}
