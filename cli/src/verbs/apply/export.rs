//! `skcli export`: the file that describes the running cluster. Applied to that cluster, it changes nothing.

use super::file::site::{Channel, Protect, User};
use super::file::{Addresses, Description, Lease, Machine, Module, Tiebreaker, Value};
use super::observe::{backup_of, package_in_force, setup};
use super::plan::has_never_run;
use super::wish::{Files, drill_of, files_of, with_drill, word_in};
use crate::connection::{DaemonClient, answer};
use crate::failure::Failure;
use crate::output::Output;
use api::v1::{ClusterStateRequest, LanReply, MemberReply, ModuleListRequest};
use module::Package;
use module::template::{ALL, Filling, Template};
use tonic::Code;

pub(crate) async fn export(daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let (mut description, me) = members(daemon).await?;
    let mut head = String::new();
    let mut client = daemon.module().await?;
    for state in answer(0, client.list(ModuleListRequest {})).await?.modules {
        let name = &state.module;
        let package = package_in_force(daemon, name).await?;
        let drill = drill_of(&files_of(&package));
        // `apply` must arrive at the same files again.
        let edited = |from: &Package, drill| Package::read(&with_drill(from, drill).ok()?).ok();
        let plain = edited(&package, None).filter(|it| {
            drill.as_ref().is_some_and(|it| !it.contains('%'))
                && edited(it, drill.as_deref())
                    .is_some_and(|it| files_of(&it) == files_of(&package))
        });
        let (drill, package) = (drill.filter(|_| plain.is_some()), plain.unwrap_or(package));
        let (files, protect) = (
            files_of(&package),
            Protect::of(&package).filter(|_| !has_never_run(&state)),
        );
        let backup = match backup_of(daemon, &state).await {
            Err(Failure::Refused {
                code: Code::PermissionDenied,
                ..
            }) => {
                head +=
                    &format!("# only an administrator sees whether {name} has a backup schedule\n");
                None
            }
            backup => backup?,
        };
        let is_started = state.servers.iter().all(|it| it.wanted == "started");
        let mut module = Module {
            name: name.clone(),
            servers: state.servers.iter().map(|it| it.server.clone()).collect(),
            start: (!is_started).then_some(false),
            drill,
            backup,
            ..Module::default()
        };
        match ALL
            .iter()
            .find_map(|template| made_from(template, name, &files))
        {
            Some(filling) => {
                module.template = Some(filling.template.name.to_owned());
                let set = filling.set.into_iter();
                module.set = set.map(|(word, text)| (word, Value::Text(text))).collect();
            }
            None if protect.is_some() => {
                module
                    .servers
                    .sort_by_key(|it| *it != state.primary && *it != state.source);
                module.protect = protect;
                head += &format!(
                    "# if you have edited the checkers or <rfs> of {name}, name it as a package instead: skcli module config {name} --export {name}\n"
                );
            }
            None => {
                module.package = Some(name.into());
                head += &format!(
                    "# run in the directory of this file: skcli module config {name} --export {name}\n"
                );
            }
        }
        description.modules.push(module);
    }
    // A console gives no secrets away, and a witness has none.
    if daemon.console().is_none() && description.servers.iter().any(|it| it.name == me) {
        let setup = setup(daemon).await?;
        description.users = setup
            .people
            .iter()
            .flat_map(|it| &it.users)
            .map(User::of)
            .collect();
        description.channels = setup
            .notifications
            .iter()
            .flat_map(|it| &it.channels)
            .map(Channel::of)
            .collect();
    } else {
        head += "# run the command on a server to include the users and channels\n";
    }
    if !description.users.is_empty()
        || description
            .channels
            .iter()
            .any(|it| it.files().next().is_some())
    {
        head += "# the files in secrets/ are not exported; this cluster keeps a secret whose file is missing\n";
    }
    let yaml = serde_norway::to_string(&description).expect("texts and lists are always YAML");
    output.answer(|| serde_json::json!(description), || head + &yaml)
}

/// The cluster without its modules, and the name of the member that answers.
pub(super) async fn members(daemon: &DaemonClient) -> Result<(Description, String), Failure> {
    let state = answer(0, daemon.cluster().await?.state(ClusterStateRequest {})).await?;
    let members = || state.members.iter();
    let me = members().find(|member| member.id == state.answered_by);
    let description = Description {
        cluster: state.cluster.clone(),
        lease: Lease::of(state.lease_ms),
        servers: members().filter(|it| !it.is_witness).map(machine).collect(),
        witness: members().find(|it| it.is_witness).map(machine),
        tiebreaker: state.tiebreaker_settings.as_ref().map(Tiebreaker::of),
        modules: Vec::new(),
        users: Vec::new(),
        channels: Vec::new(),
    };
    Ok((
        description,
        me.map(|it| it.name.clone()).unwrap_or_default(),
    ))
}

fn machine(member: &MemberReply) -> Machine {
    Machine {
        name: member.name.clone(),
        restricted: member.is_witness.then_some(member.is_restricted),
        address: match member.lans.as_slice() {
            [lan] => Addresses::One(as_given(lan)),
            lans => Addresses::Several(lans.iter().map(as_given).collect()),
        },
    }
}

/// With the host name, if the cluster was given one.
fn as_given(lan: &LanReply) -> String {
    match lan.address.rsplit_once(':') {
        Some((_, port)) if !lan.host.is_empty() => format!("{}:{port}", lan.host),
        Some(_) | None => lan.address.clone(),
    }
}

/// The words with which `template` gives exactly these files, if there are such.
fn made_from<'a>(
    template: &'static Template,
    module: &'a str,
    files: &Files,
) -> Option<Filling<'a>> {
    let set = template.words().into_iter().filter_map(|word| {
        // A word that was set to none may have left no macro, or an empty one.
        let value = word_in(files, word.name).filter(|value| !value.is_empty());
        let value = value.unwrap_or_else(|| "none".to_owned());
        (value != word.default.replace("@NAME@", module)).then(|| (word.name.to_owned(), value))
    });
    let filling = Filling {
        template,
        module,
        set: set.collect(),
    };
    let made = filling.files().ok()?.into_iter();
    let made: Files = made
        .map(|(name, text)| (name.to_owned(), text.into_bytes()))
        .collect();
    (made == *files).then_some(filling)
}
