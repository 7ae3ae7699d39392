//! The part of a survey that `<systemd>` and `<match>` ask for.

use std::time::Duration;

use api::peer::v1::{ModuleSurvey, Owner};
use consensus::state::ModuleName;
use module::{Configuration, Matching};
use protect::accounts::Kind;
use protect::coverage::Coverage;
use protect::inventory::Survey;

use crate::member::Member;
use crate::security::ServerSecret;
use crate::services::rpc::task;

const DEADLINE: Duration = Duration::from_secs(10);

/// `<match>` with the local unit files, and without the replicated directories; `None` if the module has neither that nor units.
pub(in crate::services) fn of(configuration: &Configuration) -> Option<Matching> {
    (!configuration.matching.is_empty() || !configuration.units.is_empty())
        .then(|| Coverage::of(configuration).matching)
}

pub(super) async fn add_to(
    survey: &mut ModuleSurvey,
    member: &Member,
    module: &ModuleName,
    matching: Matching,
    directories: &[String],
) {
    let Some(secret) = ServerSecret::of(&member.security) else {
        return;
    };
    survey.settings_follow = matching.follows;
    let request = Survey {
        module: module.to_string(),
        matching,
        key: secret.digest_key(),
        partners: member
            .probes
            .entry(module)
            .served
            .partners
            .into_iter()
            .collect(),
        directories: directories.iter().map(Into::into).collect(),
    };
    let summary = match tokio::time::timeout(DEADLINE, task::run(member, member.id(), "", request))
        .await
    {
        Ok(Ok(summary)) => summary,
        Ok(Err(refusal)) => return survey.failure = Some(refusal.why().to_owned()),
        Err(_) => {
            return survey.failure =
                Some("its configuration files or packages could not be read in time".to_owned());
        }
    };
    let software = summary.software;
    survey.unguarded = summary.unguarded;
    survey.install_command = software.install_command;
    survey.versions.extend(software.versions);
    survey.missing_packages = software.missing_packages;
    survey.missing.extend(
        software
            .missing_paths
            .iter()
            .map(|it| it.display().to_string()),
    );
    survey
        .missing
        .extend(summary.missing_users.iter().map(|it| format!("user {it}")));
    // The source of a farm compares the settings, and its files are copied with the names of their owners.
    if survey.settings_follow && member.state().farm(module).is_some() {
        return;
    }
    survey.settings = summary.digests.into_iter().collect();
    survey.left_behind = summary.left_behind;
    survey.addable_units = summary.addable_units;
    survey
        .owners
        .extend(summary.accounts.into_iter().map(|it| Owner {
            is_group: it.kind == Kind::Group,
            number: it.id,
            name: it.name,
        }));
}
