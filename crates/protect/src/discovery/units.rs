//! From the names that an operator has typed to all units of the application, in start order.

use std::path::Path;

use module::{is_system_unit, shell_words};

use super::{Discover, SHARED_USERS};
use crate::application::Application;
use crate::processes::Process;
use crate::systemd::{Systemd, Unit};
use crate::{Error, Result, databases, guard};

const LIST: &str = "skcli protect    # lists the services that run here";
pub(super) const NEEDS: [&str; 4] = ["Requires", "Wants", "BindsTo", "PartOf"];

pub(super) fn resolve(
    root: &Path,
    request: &Discover,
    processes: &[Process],
) -> Result<Application> {
    let systemd = Systemd::of(root);
    let mut triggers = systemd.show(&["*.socket", "*.timer", "*.path"])?;
    let without = full_names(&request.without)?;
    if let Some(name) = without
        .iter()
        .find(|name| !triggers.iter().any(|it| it.id() == *name))
    {
        return Err(Error::new(
            format!("--without takes a timer, socket or path unit, and {name} is not one"),
            "systemctl list-units --type=timer,socket,path",
        ));
    }
    triggers.retain(|it| {
        (it.is_active() || it.id().ends_with(".timer") && it.is_enabled())
            && !is_system_unit(it.id())
            && !without.iter().any(|name| name == it.id())
    });
    let named = systemd.show(&full_names(&request.units)?)?;
    let mut units = unwrapped(&systemd, named.clone())?;
    let is_triggered = |unit: &Unit| {
        triggers
            .iter()
            .any(|it| it.triggered().iter().any(|name| name == unit.id()))
    };
    units
        .iter()
        .try_for_each(|it| require_running(it, is_triggered(it), processes))?;

    let chosen = [named.as_slice(), &units].concat();
    // A service that only its socket or timer starts may exit at any time.
    units.retain(|it| !is_triggered(it) || it.is_active() && it.is_enabled());
    for trigger in &triggers {
        let is_new = units.iter().all(|it| it.id() != trigger.id());
        if is_new
            && systemd
                .show(&trigger.triggered())?
                .iter()
                .any(|it| belongs(it, &chosen))
        {
            units.push(trigger.clone());
        }
    }
    let is_database = |unit: &Unit| {
        processes
            .iter()
            .any(|it| it.unit == unit.id() && databases::of(it).is_some())
    };
    units.sort_by_key(|it| {
        (
            !it.id().ends_with(".socket"),
            !it.is_service(),
            !is_database(it),
        )
    });
    let enabled = named.iter().chain(&units).filter(|it| it.is_enabled());
    let mut found = Application {
        enabled: enabled.map(|it| it.id().to_owned()).collect(),
        units: in_order(units),
        ..Application::default()
    };
    found.guarded = systemd.with_related(&found.units)?;
    let all = systemd.show(&found.guarded)?;
    all.iter()
        .try_for_each(|it| require_supported(it, processes))?;
    require_unguarded(root, &found.guarded)?;
    Ok(found)
}

fn full_names(typed: &[String]) -> Result<Vec<String>> {
    let invalid = |it| {
        Error::new(
            format!("{it:?} is not the name of a service, socket, timer or path unit"),
            LIST,
        )
    };
    typed
        .iter()
        .map(|it| module::unit_name(it).ok_or_else(|| invalid(it)))
        .collect()
}

/// Replaces each wrapper by its active parts, and removes duplicates.
fn unwrapped(systemd: &Systemd, units: Vec<Unit>) -> Result<Vec<Unit>> {
    let mut all = Vec::<Unit>::new();
    for unit in units {
        let mut parts = Vec::from_iter(
            systemd
                .show(&unit.parts())?
                .into_iter()
                .filter(Unit::is_active),
        );
        if parts.is_empty() {
            parts.push(unit);
        }
        parts.retain(|part| all.iter().all(|it| it.id() != part.id()));
        all.extend(parts);
    }
    Ok(all)
}

fn require_running(unit: &Unit, is_triggered: bool, processes: &[Process]) -> Result<()> {
    let name = unit.id();
    let (why, next) = if is_system_unit(name) {
        (
            "belongs to the server, and must run on the standby too",
            LIST.to_owned(),
        )
    } else if unit.get("LoadState") == "not-found" {
        ("does not exist on this server", LIST.to_owned())
    } else if is_triggered {
        return Ok(());
    } else if !unit.is_active() {
        (
            "is not running on this server, so its data cannot be found",
            shell_words(&["systemctl", "status", name])
                + "    # start it, or run the command where it runs",
        )
    } else if unit.is_service() && !processes.iter().any(|it| it.unit == name) {
        (
            "has no process: what it started has exited, or runs outside the unit, where fencing cannot reach it",
            LIST.to_owned(),
        )
    } else {
        return Ok(());
    };
    Err(Error::new(format!("{name} {why}"), next))
}

fn require_supported(unit: &Unit, processes: &[Process]) -> Result<()> {
    let name = unit.id();
    let runs_containers = processes.iter().any(|it| {
        it.unit == name
            && ["docker", "docker-compose", "podman", "conmon"].contains(&it.name.as_str())
    });
    let runs_pods = processes
        .iter()
        .any(|it| it.unit == name && it.name.starts_with("containerd"));
    let (why, next) = if unit.get("DynamicUser") == "yes" && !unit.get("StateDirectory").is_empty()
    {
        (
            "has DynamicUser=yes, so systemd changes the owner of its data from one server to the other",
            shell_words(&["systemctl", "edit", name])
                + "    # set DynamicUser=no and User= to a system account, then restart it",
        )
    } else if name.starts_with("snap.") {
        (
            "is a snap, whose data directory changes with each automatic refresh",
            "install the application from a package or as a Compose project, and protect that"
                .to_owned(),
        )
    } else if unit.get("Transient") == "yes" {
        (
            "is transient, so it could not be started again",
            "write a unit file for it".to_owned(),
        )
    } else if crate::unit_file::read(unit)?
        .keys()
        .any(|it| it.ends_with("CredentialEncrypted"))
    {
        (
            "has an encrypted credential, which only this server can decrypt",
            shell_words(&["systemctl", "edit", "--full", name])
                + "    # use LoadCredential= with the output of `systemd-creds decrypt`, in a file of mode 0600",
        )
    } else if runs_pods {
        (
            "runs containerd, whose pods and overlays can be neither fenced nor replicated as a part of the unit",
            "skcli module new --list    # see the template k3s".to_owned(),
        )
    } else if runs_containers {
        (
            "runs containers, whose volumes and processes are outside the unit",
            "skcli protect    # lists the projects for --compose".to_owned(),
        )
    } else if !unit.list(&["RootDirectory", "RootImage"]).is_empty() {
        (
            "has its own root directory, so its data cannot be found",
            "write a module with <systemd> and <rfs> for it".to_owned(),
        )
    } else {
        return Ok(());
    };
    Err(Error::new(format!("{name} {why}"), next))
}

fn require_unguarded(root: &Path, units: &[String]) -> Result<()> {
    for (module, blocked) in guard::blocked(root) {
        if let Some(unit) = units.iter().find(|it| blocked.contains(it)) {
            return Err(Error::new(
                format!("{unit} already belongs to module {module}"),
                format!("skcli module status {module}"),
            ));
        }
    }
    Ok(())
}

/// Whether a `service` that a timer, socket or path starts is part of the application.
fn belongs(service: &Unit, application: &[Unit]) -> bool {
    let (needed, user) = (service.list(&NEEDS), service.get("User"));
    // Another daemon is an application of its own, even if it needs this one.
    let is_job = service.get("Type") == "oneshot" || !service.is_active();
    application.iter().any(|unit| {
        let has_its_name = !service.id().contains('@')
            && service
                .stem()
                .strip_prefix(unit.stem())
                .is_some_and(|it| it.starts_with(['-', '_']));
        let has_its_user =
            !user.is_empty() && !SHARED_USERS.contains(&user) && user == unit.get("User");
        service.id() == unit.id()
            || is_job && (has_its_name || has_its_user || needed.iter().any(|it| it == unit.id()))
    })
}

/// Keeps the given order, except where `After=` asks for another.
fn in_order(mut units: Vec<Unit>) -> Vec<String> {
    let waits_for = |unit: &Unit, other: &Unit| {
        unit.id() != other.id()
            && other
                .list(&["Id", "PartOf"])
                .iter()
                .any(|it| unit.list(&["After"]).contains(it))
    };
    let mut order = Vec::new();
    while !units.is_empty() {
        let next = units
            .iter()
            .position(|unit| !units.iter().any(|other| waits_for(unit, other)));
        order.push(units.remove(next.unwrap_or(0)).id().to_owned());
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(text: &str) -> Unit {
        Unit::parse(&text.replace(' ', "\n"))
    }

    #[test]
    fn regression_a_snap_is_refused() {
        let refusal = require_supported(&unit("Id=snap.wekan.mongodb.service"), &[]).unwrap_err();
        assert!(refusal.why.contains("is a snap"), "{refusal}");
    }

    /// Prints the recorded blocks of the units that its arguments name or match.
    const SYSTEMCTL: &str = r#"#!/bin/sh
shift 3
for pattern; do
    for id in $(sed -n 's/^Id=//p' "$0.txt"); do
        case $id in $pattern) awk -v RS= -v ORS='\n\n' -v line="Id=$id" 'index("\n" $0 "\n", "\n" line "\n")' "$0.txt" ;; esac
    done
done
"#;

    #[test]
    fn an_application_is_found_in_the_recorded_output_of_systemctl() {
        use std::os::unix::fs::PermissionsExt as _;
        let root = tempfile::tempdir().unwrap();
        let program = root.path().join("bin/systemctl");
        std::fs::create_dir(root.path().join("bin")).unwrap();
        std::fs::write(&program, SYSTEMCTL).unwrap();
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
        let recorded = include_str!("../../testdata/outputs/systemctl-show.txt");
        std::fs::write(program.with_extension("txt"), recorded).unwrap();
        let database = "postgresql@17-main.service";
        let found = |units: &str, without: &str, shop: &str| {
            let request = Discover {
                units: units.split_whitespace().map(str::to_owned).collect(),
                without: without.split_whitespace().map(str::to_owned).collect(),
                ..Discover::default()
            };
            let processes = [
                Process::sample("postgres", database),
                Process::sample(shop, "shop.service"),
            ];
            resolve(root.path(), &request, &processes)
                .map_or_else(|error| error.why, |found| found.units.join(" "))
        };
        let services = format!("{database} shop.service");
        assert_eq!(
            found("shop postgresql", "", "server"),
            format!("{services} nightly.timer")
        );
        assert_eq!(
            found("shop postgresql", "nightly.timer", "server"),
            services
        );
        assert_eq!(found("postgresql", "", "server"), database);
        assert!(found("shop", "", "podman").starts_with("shop.service runs containers"));
        assert!(found("systemd-journald", "", "server").contains("belongs to the server"));
    }

    #[test]
    fn a_unit_starts_after_the_parts_of_a_wrapper() {
        let units = [
            "Id=shop.service After=db.service",
            "Id=db@1.service PartOf=db.service",
            "Id=a.timer",
        ];
        assert_eq!(
            in_order(units.map(unit).to_vec()),
            ["db@1.service", "shop.service", "a.timer"]
        );
    }

    #[test]
    fn jobs_belong_by_name_user_or_dependency() {
        let application = [
            unit("Id=shop.service User=shop"),
            unit("Id=web.service User=www-data"),
        ];
        for job in [
            "Id=shop-report.service",
            "Id=mail.service User=shop",
            "Id=dump.service Wants=shop.service",
        ] {
            assert!(belongs(&unit(job), &application), "{job}");
        }
        for other in [
            "Id=shopping.service",
            "Id=clean.service User=www-data",
            "Id=logrotate.service After=shop.service",
            "Id=wiki.service Wants=shop.service ActiveState=active",
        ] {
            assert!(!belongs(&unit(other), &application), "{other}");
        }
    }
}
