//! `skcli module coverage`, and the same list in the plan of `skcli protect`.

use std::path::PathBuf;

use api::plan::Line;
use api::v1::{CoverageView, FileGroupView};
use consensus::state::ServerId;
use module::Configuration;
use protect::comparison::{self, Group, ListGroups, Relation};
use protect::coverage::{Addition, Coverage};

use super::adjustment::replicated_on;
use super::{joined, matching};
use crate::core::replication::amounts::size;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::setup::config;
use crate::services::rpc::lookup::{newest_mirror, require_member};
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

const WHAT: &str = "the servers were not compared";
/// A plan has a line for each of the first groups, names some more, and counts the rest.
const LINES_MAX: usize = 3;
const NAMES_MAX: usize = 12;
/// Keeps the response below the limit of gRPC.
const GROUPS_MAX: usize = 5000;

pub(super) async fn show(daemon: &Daemon, module: &str) -> Result<CoverageView, Refusal> {
    let member = require_member(daemon, WHAT)?;
    let (state, record) = newest_mirror(&member, WHAT, module).await?;
    let servers = matching::primary_and_standby(&state, &record, WHAT)?;
    let package = config::read_package(&member, WHAT, &record.package).await?;
    let configuration = package.configuration();
    let texts = |paths: &std::collections::BTreeSet<PathBuf>| {
        paths.iter().map(|it| it.display().to_string()).collect()
    };
    let groups = unprotected(&member, servers, configuration).await?;
    Ok(CoverageView {
        unprotected: groups.into_iter().take(GROUPS_MAX).map(view).collect(),
        primary: state.name_of(servers[0]),
        standby: state.name_of(servers[1]),
        replicated: record.directories.clone(),
        copied: texts(&configuration.matching.files),
        local: texts(&(&configuration.matching.ignored | &configuration.matching.required)),
    })
}

pub(super) async fn unprotected(
    member: &Member,
    servers: [ServerId; 2],
    configuration: &Configuration,
) -> Result<Vec<(Addition, Group)>, Refusal> {
    let mut coverage = Coverage::of(configuration);
    coverage
        .matching
        .ignored
        .extend(replicated_on(member, servers[0]));
    let [ours, theirs] =
        servers.map(|it| task::run(member, it, WHAT, ListGroups(coverage.clone())));
    let (ours, theirs) = tokio::try_join!(ours, theirs)?;
    Ok(comparison::unprotected(ours, &theirs))
}

fn view((addition, group): (Addition, Group)) -> FileGroupView {
    FileGroupView {
        path: addition.path.display().to_string(),
        bytes: group.bytes,
        files: group.files,
        is_partial: group.is_partial,
        option: addition.option(),
        is_data: addition.is_data,
    }
}

pub(super) fn plan_lines(
    compared: &Result<Vec<(Addition, Group)>, Refusal>,
    is_brief: bool,
) -> Vec<Line> {
    let all = match compared {
        Ok(groups) => groups,
        Err(refusal) => {
            return vec![Line::risk(format!(
                "{WHAT}, so the plan may miss data: {}",
                refusal.why()
            ))];
        }
    };
    let mut shown = all
        .iter()
        .filter(|(_, group)| group.relation != Relation::Foreign);
    let detailed = shown.by_ref().take(if is_brief { 1 } else { LINES_MAX });
    let mut lines = Vec::from_iter(detailed.map(|(addition, group)| {
        let over = if group.is_partial { "over " } else { "" };
        format!(
            "not protected: {} ({over}{}); if the application needs it, add {}",
            addition.path.display(),
            size(group.bytes),
            addition.option()
        )
    }));
    let names = shown
        .take(NAMES_MAX)
        .map(|(addition, _)| addition.path.display().to_string());
    let mut names = Vec::from_iter(names);
    let more = all.len() - lines.len() - names.len();
    let and = if names.is_empty() { "" } else { "and " };
    names.extend(
        (more > 0).then(|| format!("{and}{more} more, which `skcli module coverage` lists later")),
    );
    lines.extend((!names.is_empty()).then(|| format!("not protected: {}", joined(names))));
    lines.extend((!all.is_empty()).then(|| "if you cannot tell what it needs, protect everything: skcli protect --whole-server --address IP".to_owned()));
    lines.into_iter().map(Line::info).collect()
}
