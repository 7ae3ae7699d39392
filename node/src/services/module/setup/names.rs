//! Resolves the names of a configuration, and puts the result into its package. From then on no server of the module needs a name server.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use api::peer::v1::CheckModuleRequest;
use bytes::Bytes;
use consensus::state::{ClusterState, ServerId};
use module::hosts::{self, ADDRESSES_MAX, Hosts};
use module::{NameUse, Package};

use super::preflight;
use crate::member::Member;
use crate::services::rpc::refusal::{Refusal, chain};
use crate::shell::resolver::{only_one, resolve_all, without_loopback};

/// A package with the addresses of its names.
pub(super) struct Resolved {
    pub(super) bytes: Bytes,
    pub(super) package: Package,
    pub(super) notices: Vec<String>,
}

/// Asks this member and `servers`. A name that none of them resolves keeps its address of `in_force`, or else that of the package.
pub(super) async fn resolve(
    member: &Arc<Member>,
    what: &str,
    (bytes, package): (Bytes, Package),
    servers: &[ServerId],
    in_force: &Hosts,
) -> Result<Resolved, Refusal> {
    let names = &package.configuration().names;
    let wanted = wanted(&member.state(), &names.used);
    let answers = ask(member, what, wanted.keys().cloned().collect(), servers).await;
    let (mut kept, mut notices) = (Hosts::new(), Vec::new());
    for (name, usage) in wanted {
        let found = answers.iter().filter_map(|each| each.get(&name).cloned());
        let former = in_force.get(&name).or(names.kept.get(&name));
        match decide(&Vec::from_iter(found), former, usage) {
            Ok((addresses, how)) => {
                notices.push(format!("{name} is {}{how}", hosts::listed(&addresses)));
                kept.insert(name, addresses);
            }
            Err(why) if usage == NameUse::Address => {
                let next = format!("getent hosts {name}    # on each server; or write the IP address");
                return Err(Refusal::not_now(what, format!("{name} {why}")).next(next));
            }
            Err(_) if name == "localhost" => {}
            Err(why) => notices.push(format!(
                "{name} {why}, so each server looks it up whenever it checks, and may wait for its name server"
            )),
        }
    }
    if kept == names.kept {
        return Ok(Resolved {
            bytes,
            package,
            notices,
        });
    }
    let invalid = |error: module::PackageError| Refusal::invalid(what, chain(error));
    let text = hosts::text(&kept);
    let mut files: BTreeMap<&str, &[u8]> = package.files().collect();
    files.remove(hosts::FILE);
    if !kept.is_empty() {
        files.insert(hosts::FILE, text.as_bytes());
    }
    let bytes = Bytes::from(Package::pack_files(&files).map_err(invalid)?);
    Ok(Resolved {
        package: Package::read(&bytes).map_err(invalid)?,
        bytes,
        notices,
    })
}

/// The cluster itself answers for a module on one of its members.
fn wanted(state: &ClusterState, used: &BTreeMap<String, NameUse>) -> BTreeMap<String, NameUse> {
    let mut wanted = used.clone();
    wanted.retain(|name, usage| {
        let mut members = state.members.values();
        *usage != NameUse::Server || members.all(|each| each.name.as_str() != name.as_str())
    });
    wanted
}

/// A server that does not answer is left out: the checks that follow tell of it.
async fn ask(
    member: &Arc<Member>,
    what: &str,
    names: Vec<String>,
    servers: &[ServerId],
) -> Vec<Hosts> {
    if names.is_empty() {
        return Vec::new();
    }
    let request = CheckModuleRequest {
        is_farm: true,
        host_names: names,
        ..CheckModuleRequest::default()
    };
    let (state, mut asked) = (member.state(), Vec::new());
    for server in servers {
        if *server != member.id() && state.is_up(*server) {
            asked.push(preflight::check_there(member, what, &request, *server));
        }
    }
    let others = futures_util::future::join_all(asked);
    let (own, others) = tokio::join!(resolve_all(&request.host_names), others);
    let mut answers = vec![own];
    for reply in others.into_iter().flatten() {
        answers.push(hosts::read(reply.hosts.as_bytes()));
    }
    answers
}

/// The addresses to keep and the end of their notice, or why there are none. `answers` are those of the servers that know the name.
fn decide(
    answers: &[Vec<IpAddr>],
    former: Option<&Vec<IpAddr>>,
    usage: NameUse,
) -> Result<(Vec<IpAddr>, &'static str), String> {
    let usable = answers.iter().map(|each| without_loopback(each));
    let usable: Vec<Vec<IpAddr>> = usable.filter(|each| !each.is_empty()).collect();
    let mut all = usable.concat();
    all.sort_unstable();
    all.dedup();
    let listed = hosts::listed(&all);
    let is_common = |ip: &IpAddr| usable.iter().all(|each| each.contains(ip));
    let how = match former {
        Some(former) if answers.is_empty() => {
            all = former.clone();
            " as before, because no server resolves it now"
        }
        None if answers.is_empty() => return Err("cannot be resolved on any server".to_owned()),
        _ if all.is_empty() => return Err("has only a loopback address".to_owned()),
        _ if !all.iter().any(is_common) => {
            return Err(format!("is not the same on all servers ({listed})"));
        }
        _ => ", which is kept until the module is configured again",
    };
    if usage == NameUse::Address {
        let several = || format!("has several addresses ({listed}), but one is needed");
        return Ok((vec![only_one(&all).ok_or_else(several)?], how));
    }
    all.truncate(ADDRESSES_MAX);
    Ok((all, how))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_means_the_same_on_all_servers_is_kept() {
        let all = |text: &str| -> Vec<IpAddr> {
            text.split(',').map(|each| each.parse().unwrap()).collect()
        };
        let (one, target) = (NameUse::Address, NameUse::Target);
        for (answers, former, usage, expected) in [
            ("10.0.0.7,fd00::7", None, one, "[10.0.0.7]"),
            ("fd00::7,10.0.0.7", None, target, "[10.0.0.7, fd00::7]"),
            ("10.0.0.7,10.0.0.8", None, one, "several addresses"),
            ("127.0.1.1 10.0.0.1", None, target, "[10.0.0.1]"),
            ("127.0.0.1 127.0.0.1", None, target, "loopback"),
            ("10.0.0.1 10.1.0.1", None, target, "not the same"),
            ("10.0.0.8", Some("10.0.0.7"), one, "[10.0.0.8]"),
            ("", Some("10.0.0.7"), one, "[10.0.0.7]"),
            ("", None, one, "cannot be resolved"),
        ] {
            let found = Vec::from_iter(answers.split_whitespace().map(all));
            let said = format!("{:?}", decide(&found, former.map(all).as_ref(), usage));
            assert!(said.contains(expected), "{answers}: {said}");
        }
    }
}
