//! `skcli module add --unit` and `--compose`: finds what belongs to further units and projects as `protect` does, and prepares the standby for them.

use std::path::Path;

use api::plan::{Line, Plan};
use api::v1::AddPathsRequest;
use consensus::state::ServerId;
use module::Configuration;
use protect::application::Application;
use protect::compose::Stack;
use protect::compose::lifecycle::{AdoptProjects, AdoptStack};
use protect::compose::standby::{PrepareStandby, Prepared};
use protect::coverage::Coverage;
use protect::discovery::Discover;
use protect::inventory::Inspect;
use protect::standby::{CheckStandby, OwnData, Vacate};

use super::super::adjustment::{Adjustment, Numbers};
use super::super::containers;
use super::super::matching::require_numbers;
use super::super::mirrors::{risks, standby_steps, to_create};
use super::super::proposal::{self, WHAT};
use crate::member::Member;
use crate::services::observer::readiness::renewed_everywhere;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

/// What the units and projects of `named` bring that `old` lacks.
pub(super) async fn discover(
    member: &Member,
    primary: ServerId,
    old: &Configuration,
    mut named: Discover,
) -> Result<Application, Refusal> {
    let module = named.module.clone();
    if old.is_whole_server() || old.has_own_address() {
        let why = format!("{module} runs a whole server or a guest, and no programs of its host");
        return Err(
            Refusal::invalid(WHAT, why).next("skcli protect    # for a module of their own")
        );
    }
    // Only the watcher of that server knows the units.
    if primary != member.id() {
        let why = format!("they must run on the primary of {module}");
        return Err(Refusal::not_now(WHAT, why)
            .next(format!("repeat the command on {}", member.name_of(primary))));
    }
    let (known, wanted) = (Coverage::of(old).matching, named.local.clone());
    let is_wanted = |path: &Path| {
        named
            .directories
            .iter()
            .any(|directory| directory.starts_with(path))
    };
    let decided = Vec::from_iter(
        known
            .ignored
            .iter()
            .filter(|path| !is_wanted(path))
            .cloned(),
    );
    named.local.extend(decided);
    let mut found = proposal::discover(
        member,
        Discover {
            is_addition: true,
            ..named
        },
    )
    .await?;
    require_fit(&module, old, &found)?;

    let is_copied = |path: &Path| known.files.iter().any(|top| path.starts_with(top));
    found.compared.retain(|path, _| !is_copied(path));
    found
        .local
        .retain(|path, _| !old.rfs.directories.contains(path));
    let has_no_data = found.replicated.is_empty() && !found.units.is_empty();
    found.risks.extend(has_no_data.then(|| {
        "no further data was found; if they keep any outside the mirror, add --dir DIRECTORY"
            .to_owned()
    }));
    found
        .local_directories
        .retain(|path| !old.rfs.directories.iter().any(|top| path.starts_with(top)));
    found
        .host_name
        .take_if(|_| old.host_name_of_units().is_some());
    found.is_write_behind &= old.rfs.tuning.queues_changes;
    let matching = &mut found.matching;
    matching.files.retain(|path| !is_copied(path));
    matching.ignored.extend(wanted);
    matching.ignored = &matching.ignored - &known.ignored;
    matching.required = &matching.required - &known.required;
    matching.has_logins &= !known.has_logins;
    Ok(found)
}

fn require_fit(module: &str, old: &Configuration, found: &Application) -> Result<(), Refusal> {
    let contains_replicated = |path: &&std::path::PathBuf| {
        old.rfs
            .directories
            .iter()
            .any(|inner| inner.starts_with(path))
    };
    let why = match (
        found.replicated.keys().find(contains_replicated),
        &found.host_name,
    ) {
        (Some(path), _) => format!(
            "{} has their data, and contains a replicated directory",
            path.display()
        ),
        _ if old.rfs.is_left_out && !found.replicated.is_empty() => {
            format!(
                "they have data, and {module} cannot begin to replicate any while it is installed"
            )
        }
        (_, Some((name, why))) if old.host_name_of_units().is_some_and(|kept| kept != *name) => {
            format!("{why}, but {module} keeps another host name")
        }
        _ => return Ok(()),
    };
    let address = old
        .addresses()
        .first()
        .map_or("none".to_owned(), ToString::to_string);
    let compose = found.compose.as_ref().or(old.compose.as_ref());
    let projects = compose.iter().flat_map(|compose| &compose.projects);
    let words = (["skcli", "protect"].into_iter())
        .chain(
            found
                .units
                .iter()
                .chain(&old.units.names)
                .map(String::as_str),
        )
        .chain(projects.flat_map(|name| ["--compose", name]))
        .chain(["--name", module, "--address", &address]);
    let protect = module::shell_words(&Vec::from_iter(words));
    Err(Refusal::not_now(WHAT, why).next(format!("skcli unprotect {module} && {protect}")))
}

/// After a failover, the instance on the primary may be the empty one.
async fn require_unused_on(
    member: &Member,
    standby: ServerId,
    module: &str,
    found: &Application,
) -> Result<(), Refusal> {
    let surveys = renewed_everywhere(member).await;
    let name = member.name_of(standby);
    let Some(all) = surveys.get(&standby) else {
        let why = format!("{name} has not reported which services {module} has used there");
        return Err(
            Refusal::not_now(WHAT, why).next("skcli cluster check    # then repeat the command")
        );
    };
    let survey = all.modules.get(module);
    let mut used = survey.iter().flat_map(|survey| &survey.addable_units);
    let Some(unit) = used.find(|unit| found.guarded.contains(unit) && !found.replicated.is_empty())
    else {
        return Ok(());
    };
    let why = format!("{module} has used {unit} on {name}, which may have the data to keep");
    Err(Refusal::not_now(WHAT, why).next(format!(
        "skcli module switchover {module} --wait 300    # then repeat the command on {name}; to keep the data of this server, stop and disable the unit there instead"
    )))
}

/// The standby may have containers of the `old` projects, from earlier failovers. Those of the others would be replaced unnoticed.
async fn check_engine(
    member: &Member,
    standby: ServerId,
    mut stack: Stack,
    old: &Configuration,
    found: &Application,
) -> Result<Prepared, Refusal> {
    let check = async |stack: &Stack, needs| {
        let request = PrepareStandby {
            stack: stack.clone(),
            needs,
            is_dry_run: true,
            pulls: false,
        };
        task::run(member, standby, WHAT, request).await
    };
    let missing = check(&stack, found.needs.clone()).await?.missing;
    let (projects, mut needs) = (&mut stack.settings.projects, found.needs.clone());
    projects.retain(|name| old.compose.iter().all(|had| !had.projects.contains(name)));
    needs.names.clear();
    let containers = check(&stack, needs).await?.containers;
    if containers.is_empty() {
        return Ok(Prepared {
            missing,
            containers,
        });
    }
    let name = member.name_of(standby);
    let why = format!("{name} has containers of that project too, which would be replaced");
    let words = [stack.settings.engine.name(), "rm"].into_iter();
    let words = Vec::from_iter(words.chain(containers.iter().map(String::as_str)));
    Err(Refusal::not_now(WHAT, why).next(format!(
        "{}    # on {name}, unless that server has the data to keep; their volumes will be saved",
        module::shell_words(&words)
    )))
}

/// The changes of the standby.
pub(super) struct Preparation {
    adjustment: Adjustment,
    data: Vec<OwnData>,
    /// With the images that it lacks, if projects are added.
    engine: Option<Prepared>,
}

impl Preparation {
    /// Changes nothing.
    pub(super) async fn plan(
        member: &Member,
        servers @ [_, standby]: [ServerId; 2],
        request: &AddPathsRequest,
        [old, new]: [&Configuration; 2],
        found: &Application,
    ) -> Result<Preparation, Refusal> {
        let engine = match found.compose.as_ref().and(Stack::of(&request.module, new)) {
            Some(stack) => Some(check_engine(member, standby, stack, old, found).await?),
            None => None,
        };
        let mut matching = found.matching.clone();
        matching.ignored = Coverage::of(new).matching.ignored;
        let directories = found.replicated.keys().map(|path| to_create(path, new));
        let wanted = Inspect {
            matching,
            owners: found.owners.clone(),
            links: found.links.clone(),
            module: request.module.clone(),
            units: found.guarded.clone(),
            directories: directories.chain(found.local_directories.clone()).collect(),
            ..Inspect::default()
        };
        let numbers = Numbers::Aligned(&found.other_accounts);
        let mut adjustment = Adjustment::plan(member, WHAT, servers, wanted, numbers).await?;
        adjustment.choose(&super::only_named());
        adjustment.require_software(WHAT)?;
        require_numbers(&adjustment)?;
        require_unused_on(member, standby, &request.module, found).await?;
        let data = task::run(member, standby, WHAT, CheckStandby(found.clone())).await?;
        if let Some(used) = data.iter().find(|own| own.is_in_use) {
            let name = &adjustment.target.name;
            let why = format!(
                "they seem to be in use on {name} too, whose data in {} would be replaced",
                used.path.display()
            );
            let units = found.units.iter().map(String::as_str);
            let stop = module::shell_words(&Vec::from_iter(
                ["systemctl", "stop"].into_iter().chain(units),
            ));
            return Err(Refusal::not_now(WHAT, why).next(format!(
                "{stop}    # on {name}, if that data is not needed; it will be saved"
            )));
        }
        Ok(Preparation {
            adjustment,
            data,
            engine,
        })
    }

    pub(super) fn lines(
        &self,
        request: &AddPathsRequest,
        [old, new]: [&Configuration; 2],
        found: &Application,
    ) -> Plan {
        let (module, address) = (&request.module, new.addresses().first().copied());
        let engine = self.engine.as_ref();
        let steps = standby_steps(found, &self.adjustment, engine, &self.data, module, false);
        let mut lines = Plan::from_iter(proposal::findings(found, address, module, false));
        lines.extend(steps.into_iter().map(super::line_of(request)));
        lines.extend(risks(found, &self.adjustment, address));
        let needs_restart = old.parts().lacks(&new.parts()).is_some();
        lines.extend(
            (needs_restart && found.replicated.is_empty() && request.dry_run)
                .then(|| Line::risk(format!("{module} restarts once"))),
        );
        lines
    }

    /// A module that lacks the units releases them again at its next start.
    pub(super) async fn apply(
        self,
        member: &Member,
        module: &str,
        [old, new]: [&Configuration; 2],
        found: &Application,
    ) -> Result<(), Refusal> {
        let vacate = Vacate {
            module: module.to_owned(),
            units: new.units.names.clone(),
            data: self.data,
        };
        let (standby, stack) = (
            self.adjustment.target.id,
            self.engine.and(Stack::of(module, new)),
        );
        task::run(member, standby, WHAT, vacate).await?;
        if let Some(stack) = stack.clone() {
            containers::supply(member, standby, WHAT, stack, found.needs.clone()).await?;
        }
        self.adjustment
            .apply(member, WHAT, module, found.enabled.clone())
            .await?;
        match stack {
            Some(stack) if old.compose.is_some() => {
                task::run(member, member.id(), WHAT, AdoptProjects(stack)).await
            }
            Some(stack) => task::run(member, member.id(), WHAT, AdoptStack(stack)).await,
            None => Ok(()),
        }
    }
}
