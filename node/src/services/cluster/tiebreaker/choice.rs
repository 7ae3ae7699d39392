//! Reads the tie-breaker that an operator asks for, and refuses what the cluster state alone shows to be wrong.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use api::v1::SetTiebreakerRequest;
use consensus::state::{ClusterState, MemberKind, Tiebreaker, TiebreakerKind};
use tiebreaker::{Place, Router, Settings, Store, Switch};

use crate::core::cluster::tiebreaker::ROUTER_RISK;
use crate::services::rpc::arguments::parse;
use crate::services::rpc::refusal::Refusal;

pub(super) const WHAT: &str = "no tie-breaker was set";
const HELP: &str = "skcli cluster tiebreaker set --help";

/// A store gets `folder`, a name that was never used.
pub(super) fn settings(
    state: &ClusterState,
    request: &SetTiebreakerRequest,
    folder: String,
) -> Result<Settings, Refusal> {
    require_pair(state)?;
    let for_store = [&request.endpoint, &request.region, &request.secret_file];
    let is_stray = request.store.is_empty() && for_store.iter().any(|each| !each.is_empty())
        || request.switch_agent.is_empty() && !request.switch_options.is_empty();
    let chosen = [&request.store, &request.switch_agent, &request.router];
    match chosen.map(|each| given(each)) {
        [Some(location), None, None] if !is_stray => {
            let secret_file = given(&request.secret_file).map(absolute).transpose()?;
            let (endpoint, region) = (given(&request.endpoint), given(&request.region));
            let place = Place::parse(location, endpoint, region, secret_file.as_deref())
                .map_err(|error| Refusal::invalid(WHAT, error.to_string()).next(HELP))?;
            if let Place::Share { directory } = &place {
                refuse_replicated(state, directory)?;
            }
            Ok(Settings::Store(Store { place, folder }))
        }
        [None, Some(agent), None] if !is_stray => switch(state, agent, request),
        [None, None, Some(address)] if !is_stray => {
            router(state, address, request.accept_split_brain)
        }
        _ => {
            let why =
                "specify one store, switch or router, with only the options that belong to it";
            Err(Refusal::invalid(WHAT, why).next(HELP))
        }
    }
}

/// The settings as the cluster state keeps them.
pub(super) fn record(settings: &Settings) -> Tiebreaker {
    Tiebreaker {
        kind: match settings {
            Settings::Store(_) => TiebreakerKind::Store,
            Settings::Switch(_) => TiebreakerKind::Switch,
            Settings::Router(_) => TiebreakerKind::Router,
        },
        name: settings.to_string(),
        settings: settings.to_json(),
    }
}

fn given(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

fn require_pair(state: &ClusterState) -> Result<(), Refusal> {
    let (witnesses, servers): (Vec<_>, Vec<_>) = state
        .members
        .values()
        .partition(|each| each.kind == MemberKind::Witness);
    let (why, next) = match (servers.len(), witnesses.first()) {
        (2, None) => return Ok(()),
        (2, Some(witness)) => (
            format!("the witness {} breaks the ties of this pair", witness.name),
            format!(
                "skcli cluster leave    # on {}; then set the tie-breaker",
                witness.name
            ),
        ),
        (0 | 1, _) => (
            "a tie-breaker is for two servers, and this cluster has one".to_owned(),
            "skcli cluster token    # and join the second server with it".to_owned(),
        ),
        (count, _) => (
            format!(
                "a tie-breaker is for two servers; the {count} of this cluster form a quorum without one"
            ),
            "skcli cluster status".to_owned(),
        ),
    };
    Err(Refusal::not_now(WHAT, why).next(next))
}

fn absolute(file: &str) -> Result<PathBuf, Refusal> {
    if Path::new(file).is_absolute() {
        return Ok(file.into());
    }
    let why =
        format!("\"{file}\" is a relative path, but the daemons of both servers open this file");
    Err(Refusal::invalid(WHAT, why).next("repeat the command with the absolute path"))
}

/// A replicated directory is a FUSE mount like some shares, but it stops with the majority that it would have to make.
fn refuse_replicated(state: &ClusterState, directory: &Path) -> Result<(), Refusal> {
    let mut mirrors = state.modules.values();
    let owner = mirrors.find(|each| {
        each.directories
            .iter()
            .any(|own| directory.starts_with(own))
    });
    owner.map_or(Ok(()), |owner| {
        let why = format!(
            "{} is replicated by module {}; a store must be on a third machine",
            directory.display(),
            owner.name
        );
        Err(Refusal::invalid(WHAT, why).next(HELP))
    })
}

fn switch(
    state: &ClusterState,
    agent: &str,
    request: &SetTiebreakerRequest,
) -> Result<Settings, Refusal> {
    let names: Vec<&str> = state.members.values().map(|it| it.name.as_str()).collect();
    let files = &request.switch_options;
    if files.len() != names.len() || !names.iter().all(|name| files.contains_key(*name)) {
        let why = format!(
            "a switch needs one option file for each of {}, and for no other server",
            names.join(" and ")
        );
        let next = format!(
            "skcli cluster tiebreaker set --switch {} --options {}=FILE",
            module::shell_words(&[agent]),
            names.join("=FILE,")
        );
        return Err(Refusal::invalid(WHAT, why).next(next));
    }
    let mut options = BTreeMap::new();
    for (name, file) in files {
        let file = absolute(file)?;
        if options.values().any(|other| *other == file) {
            let why =
                "both servers have the same option file, so one of them would switch itself off";
            return Err(Refusal::invalid(WHAT, why).next(HELP));
        }
        options.insert(name.clone(), file);
    }
    let agent = agent.to_owned();
    Ok(Settings::Switch(Switch { agent, options }))
}

fn router(state: &ClusterState, address: &str, is_accepted: bool) -> Result<Settings, Refusal> {
    const FIND: &str = "ip route    # the router is the address after \"default via\"";
    let address = parse::<IpAddr>(WHAT, "address of the router", address);
    let address = address.map_err(|it| it.next(FIND))?.to_canonical();
    let mut members = state.members.values();
    let member = members.find(|each| each.addresses.iter().any(|own| own.ip() == address));
    let module = state
        .outlines()
        .find(|each| each.addresses.contains(&address));
    let wrong = match (member, module) {
        (Some(member), _) => Some(format!("an address of {}", member.name)),
        (None, Some(module)) => Some(format!("a virtual address of {}", module.name)),
        (None, None) => (address.is_unspecified() || address.is_multicast())
            .then(|| "not a unicast address".to_owned()),
    };
    if let Some(wrong) = wrong {
        let why = format!("{address} is {wrong}; the router must be a third machine");
        return Err(Refusal::invalid(WHAT, why).next(FIND));
    }
    if !is_accepted {
        let why = format!("a router does not prevent a split brain: {ROUTER_RISK}");
        let next = format!("skcli cluster tiebreaker set --router {address} --accept-split-brain");
        return Err(Refusal::invalid(WHAT, why).next(next));
    }
    Ok(Settings::Router(Router { address }))
}

#[cfg(test)]
mod tests {
    use api::v1::Explained;
    use prost::Message as _;

    use super::*;
    use crate::services::story::Story;

    /// `words` are `field=value`; a field that is none of the request is the name of a server with a switch.
    fn chosen(story: &Story, words: &str) -> String {
        let mut request = SetTiebreakerRequest::default();
        for word in words.split_whitespace() {
            let (field, value) = word.split_once('=').unwrap();
            let value = value.to_owned();
            match field {
                "store" => request.store = value,
                "endpoint" => request.endpoint = value,
                "secret" => request.secret_file = value,
                "switch" => request.switch_agent = value,
                "router" => request.router = value,
                "accept" => request.accept_split_brain = true,
                server => _ = request.switch_options.insert(server.to_owned(), value),
            }
        }
        match settings(&story.state, &request, "f".to_owned()) {
            Ok(settings) => format!("good {}", record(&settings).kind),
            Err(refusal) => {
                let told = Explained::decode(tonic::Status::from(refusal).details()).unwrap();
                assert!(!told.next_command.is_empty(), "{told:?}");
                format!("{} > {}", told.why, told.next_command)
            }
        }
    }

    #[test]
    fn each_mistake_is_refused_with_the_next_command() {
        let pair = Story::pair();
        for (words, expected) in [
            ("store=/mnt/nas", "good store"),
            (
                "store=s3://b/p endpoint=https://s3.test secret=/key",
                "good store",
            ),
            ("switch=fence_x s1=/a s2=/b", "good switch"),
            ("router=10.0.0.254 accept=", "good router"),
            ("", "specify one store"),
            ("store=/mnt/nas router=10.0.0.254", "specify one store"),
            ("router=10.0.0.254 accept= secret=/key", "specify one store"),
            ("store=nas", "> skcli cluster tiebreaker set"),
            ("store=/srv/db/votes", "replicated by module db"),
            (
                "store=s3://b/p endpoint=https://s3.test secret=key",
                "relative path",
            ),
            ("switch=fence_x s1=/a", "s1=FILE,s2=FILE"),
            ("switch=fence_x s1=/a s3=/b", "s1=FILE,s2=FILE"),
            ("switch=fence_x s1=/a s2=b", "relative path"),
            ("switch=fence_x s1=/a s2=/a", "switch itself off"),
            ("router=10.0.0.254", "10.0.0.254 --accept-split-brain"),
            ("router=10.0.0.2 accept=", "an address of s2"),
            ("router=::ffff:10.0.0.2 accept=", "an address of s2"),
            ("router=224.0.0.1 accept=", "not a unicast address"),
            ("router=gateway accept=", "ip route"),
        ] {
            let said = chosen(&pair, words);
            assert!(said.contains(expected), "{words}: {said}");
        }
        let said = chosen(&Story::mirrored(), "store=/mnt/nas");
        assert!(said.contains("> skcli cluster leave    # on w"), "{said}");
    }
}
