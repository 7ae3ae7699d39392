//! The containers of a server and the units of its users, which its systemd does not list.

use super::containers;
use super::containers::Engines;
use super::health::{Record, State};
use super::runtime::Inside;
use super::services::Services;
use super::subject::{Manager, Subject};
use super::units::{Census, Place};
use crate::{Error, Result, processes};

/// Those that run on this server and move into its system, by their names in the record.
pub(super) fn moving(census: &Census) -> Result<Vec<String>> {
    let (host, record) = (Inside::host(), Record::new());
    let mut services = Services::list(&host, &record)?;
    if !matches!(census.find(containers::DOCKER), Some((_, Place::System))) {
        services.units.remove(containers::DOCKER);
    }
    let all = processes::all();
    let (found, outcome) = Engines::default().observe(&host, (&services, &all), &record, 0);
    outcome?;
    for (name, seen) in &found {
        let monitor = all.iter().find(|process| Some(process.id) == seen.monitor);
        if let Some((unit, Place::Host)) = monitor.and_then(|process| census.find(&process.unit)) {
            return Err(Error::new(
                format!(
                    "{} stays with the host, but its {name} would move with the storage of Podman",
                    unit.id()
                ),
                "let that unit create its own container, as a Quadlet does, or repeat the command without leaving it out",
            ));
        }
    }
    let running = found
        .into_iter()
        .filter(|(_, seen)| seen.state == State::Active);
    Ok(services
        .of_users()
        .chain(running.map(|(name, _)| name))
        .collect())
}

/// Stops the containers of Podman among `names` with their own signals and timeouts, as Docker does when it stops.
pub(super) fn stop_here(names: &[String]) {
    let of_podman =
        |subject: &Subject<'_>| subject.manager == Manager::podman(subject.manager.user);
    std::thread::scope(|scope| {
        for container in names
            .iter()
            .map(|name| Subject::parse(name))
            .filter(of_podman)
        {
            // Whatever remains is killed with the other processes.
            scope.spawn(move || {
                Inside::host()
                    .enter()
                    .args(container.command(&["stop"]))
                    .run()
            });
        }
    });
}

/// Starts `names` on this server again, also those that nothing else would start. Continues after a failure.
pub(super) fn start_here(names: &[String]) -> Result<()> {
    let start = |name: &String| {
        let command = Subject::parse(name).command(&["start"]);
        Ok(Inside::host().enter().args(command).run().map(drop)?)
    };
    names.iter().map(start).fold(Ok(()), Result::and)
}
