//! Names that no longer resolve to the addresses that are kept for them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use api::alerts::Kind;
use api::peer::v1::ChangedName;
use consensus::state::ClusterState;
use module::hosts::{self, Hosts};

use super::{Finding, HealthInput};

/// The document with the names by which addresses of members were given, as [`hosts::text`] writes them.
pub const MEMBER_NAMES: &str = "member-names";

/// The names of the addresses that members have now.
pub fn member_names(state: &ClusterState) -> Hosts {
    let document = state.documents.get(MEMBER_NAMES);
    let mut names = document.map_or_else(Hosts::new, |each| hosts::read(&each.content));
    names.retain(|_, kept| {
        let mut addresses = state.members.values().flat_map(|each| &each.addresses);
        addresses.any(|at| kept.contains(&at.ip()))
    });
    names
}

/// One finding for each name of a module or a member, by the first member that reports it.
pub(super) fn judge(input: &HealthInput<'_>) -> Vec<Finding> {
    let mut findings = BTreeMap::new();
    for id in input.state.members.keys() {
        let survey = input.live(*id).and_then(|last| last.survey.as_ref());
        for changed in survey.into_iter().flat_map(|each| &each.changed_names) {
            if let Some(found) = finding(input.state, &input.state.name_of(*id), changed) {
                findings.entry(found.trouble.id.clone()).or_insert(found);
            }
        }
    }
    findings.into_values().collect()
}

fn finding(state: &ClusterState, seen_by: &str, changed: &ChangedName) -> Option<Finding> {
    let (module, name) = (changed.module.as_str(), changed.name.as_str());
    let mut fields = vec![
        ("member", seen_by),
        ("name", name),
        ("names", changed.now.as_str()),
        ("kept", changed.kept.as_str()),
    ];
    let (subject, next) = if module.is_empty() {
        let next = setting_again(state, changed.kept.parse().ok()?)?;
        (name.to_owned(), next)
    } else {
        fields.push(("module", module));
        let next = format!(
            "skcli module config {module} PACKAGE    # applying the same package again picks up the new address; or correct the name"
        );
        (format!("{module}:{name}"), next)
    };
    Some(Finding::new(Kind::NameChanged, &subject, &fields, &next))
}

/// The command that resolves the names of the member at `kept` again.
fn setting_again(state: &ClusterState, kept: IpAddr) -> Option<String> {
    let mut members = state.members.values();
    let member = members.find(|each| each.addresses.iter().any(|at| at.ip() == kept))?;
    let names = member_names(state);
    let written = |at: &SocketAddr| match names.iter().find(|(_, ips)| ips.contains(&at.ip())) {
        Some((name, _)) => format!("{name}:{}", at.port()),
        None => at.to_string(),
    };
    let addresses = Vec::from_iter(member.addresses.iter().map(written)).join(",");
    Some(format!(
        "skcli cluster set {} --address {addresses}    # once it has the new address; or correct the name",
        member.name
    ))
}
