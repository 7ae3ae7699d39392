//! `<tocheck>`: a path below the replicated directory exists when the module starts.

use super::Surroundings;
use crate::Resources;
use crate::blocking::Place;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use module::{Checker, ResourceName, ResourceState};
use std::io::ErrorKind;
use std::path::PathBuf;

pub(super) struct Path {
    path: PathBuf,
    resource: ResourceName,
    resources: Resources,
    place: Place,
}

impl Path {
    pub(super) fn new(path: &std::path::Path, checker: &Checker, with: &Surroundings) -> Path {
        Path {
            path: path.to_owned(),
            resource: checker.resource.clone(),
            resources: with.resources.clone(),
            place: Place::new(),
        }
    }
}

#[async_trait]
impl Look for Path {
    async fn look(&self) -> Found {
        let name = self.path.display();
        // The application may remove it later. The resource is forgotten when the module stops.
        if self.resources.states().get(&self.resource) == Some(&ResourceState::Up) {
            return Ok(format!("{name} was there when the module started"));
        }
        let path = self.path.clone();
        match self.place.run(move || path.symlink_metadata()).await? {
            Ok(_) => Ok(format!("{name} exists")),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err(Fault::Down(format!("{name} does not exist")))
            }
            Err(error) => Err(Fault::Down(format!("{name}: {error}"))),
        }
    }

    fn silence(&self) -> Fault {
        Fault::Unclear(format!(
            "the file system does not report whether {} exists",
            self.path.display()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Nobody, name};
    use module::{Probe, When};
    use std::time::Duration;

    #[tokio::test]
    async fn a_path_must_exist_at_the_start_only() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mark");
        let checker = Checker {
            resource: name("tocheck.mark"),
            when: When::Pre,
            probe: Probe::Path { path: path.clone() },
            interval: Duration::from_secs(1),
            timeout: Duration::from_secs(1),
        };
        let resources = Resources::new([checker.resource.clone()]);
        let with = Surroundings::new("app".to_owned(), resources.clone(), Nobody::at_all());
        let look = Path::new(&path, &checker, &with);
        let said = format!("{} does not exist", path.display());
        assert_eq!(look.look().await, Err(Fault::Down(said)));
        std::fs::write(&path, "").unwrap();
        assert!(look.look().await.is_ok());
        let set = resources.set(&checker.resource, ResourceState::Up, "checker", "");
        set.unwrap();
        std::fs::remove_file(&path).unwrap();
        assert!(look.look().await.is_ok());
    }
}
