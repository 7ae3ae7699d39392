//! Current readiness findings, for commands that are about to stop an application.

use api::console::v1::Trouble;
use api::peer::v1::ModuleSurvey;
use consensus::state::{ClusterState, ModuleName};

use super::renewed_everywhere;
use crate::core::troubles::{acceptance_of, acceptances, foreseen};
use crate::member::Member;
use crate::services::rpc::refusal::Refusal;

/// Surveys all servers now, and returns the findings about `modules`, accepted ones included.
pub(in crate::services) async fn of(
    member: &Member,
    state: &ClusterState,
    modules: &[ModuleName],
) -> Vec<Trouble> {
    let surveys = renewed_everywhere(member).await;
    let unchecked = ModuleSurvey {
        failure: Some("it did not respond in time, or has not opened the module".to_owned()),
        ..ModuleSurvey::default()
    };
    let mut findings = Vec::new();
    for record in state.outlines().filter(|it| modules.contains(&it.name)) {
        let module = record.name.as_str();
        let hosts = Vec::from_iter(record.hosts().map(|host| (host, state.name_of(host))));
        let surveyed = hosts.iter().map(|(host, name)| {
            let survey = surveys.get(host).and_then(|all| all.modules.get(module));
            (name.as_str(), survey.unwrap_or(&unchecked))
        });
        findings.extend(foreseen(module, &Vec::from_iter(surveyed)));
    }
    let accepted = acceptances(state);
    for finding in &mut findings {
        let same = acceptance_of(state, finding);
        let same = (&same.id, &same.names, same.installation);
        finding.accepted = accepted
            .iter()
            .find(|it| (&it.id, &it.names, it.installation) == same)
            .cloned();
    }
    findings
}

pub(in crate::services) fn text(finding: &Trouble) -> &str {
    finding.what.as_ref().map_or(&finding.id, |what| &what.text)
}

pub(in crate::services) fn refusal(what: &str, finding: &Trouble) -> Refusal {
    Refusal::not_now(what, text(finding))
        .next("skcli cluster check    # shows how to fix or accept the finding")
}
