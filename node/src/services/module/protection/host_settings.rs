//! Compares the settings of the two hosts, for the plan and the status, and serves `skcli module match --host-settings`.

use std::net::SocketAddr;

use api::peer::v1::AdvisedResult;
use api::peer::v1::ProbeOutcome::Failed;
use api::plan::{Line, Plan};
use api::v1::MatchRequest;
use consensus::state::ServerId;
use protect::host_settings::{
    self, ApplyHostSettings, Difference, FindHostSettings, ReadHostKeys, ReadHostSettings, Setting,
    names,
};

use super::abridged;
use crate::member::Member;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

const WHAT: &str = "the settings of the hosts were not matched";
const SHOWN_MAX: usize = 8;

/// The settings that an application depends on at the first server, and that the second has otherwise.
pub(in crate::services) struct HostDifferences {
    module: String,
    names: [String; 2],
    found: Vec<Difference>,
}

impl HostDifferences {
    pub(in crate::services) async fn find(
        member: &Member,
        what: &str,
        servers @ [source, target]: [ServerId; 2],
        wanted: FindHostSettings,
    ) -> Result<HostDifferences, Refusal> {
        let module = wanted.module.clone();
        let ours = task::run(member, source, what, wanted).await?;
        let settings = Vec::from_iter(ours.iter().map(|(setting, _)| setting.clone()));
        let theirs = match settings.is_empty() {
            true => Vec::new(),
            false => task::run(member, target, what, ReadHostSettings(settings)).await?,
        };
        let mut found = host_settings::differences(ours, &theirs);
        let state = member.state();
        let [of_source, of_target] = servers.map(|server| {
            let known = state.members.get(&server).into_iter();
            Vec::from_iter(known.flat_map(|known| &known.addresses).map(SocketAddr::ip))
        });
        let meanings = names::Servers {
            source: of_source,
            target: of_target,
            virtual_ips: super::virtual_ips(member),
        };
        found.retain_mut(|found| {
            let Setting::Name(_) = found.setting else {
                return true;
            };
            let wanted = meanings.reconcile(&mut found.ours, &mut found.theirs);
            wanted.map(|wanted| found.wanted = wanted).is_some()
        });
        Ok(HostDifferences {
            module,
            names: servers.map(|server| member.name_of(server)),
            found,
        })
    }

    /// A sentence and its remedy, unless the hosts agree.
    fn finding(&self) -> Option<(String, String)> {
        let ([source, target], module) = (&self.names, &self.module);
        let describe = |Difference {
                            setting,
                            ours,
                            theirs,
                            ..
                        }: &Difference| match setting {
            Setting::HostKeys | Setting::Authority(_) => setting.to_string(),
            _ => format!("{setting} ({ours} on {source}, {theirs} on {target})"),
        };
        let next = match self.found.first()?.setting {
            Setting::Translation => format!(
                "nft list ruleset    # on {source}; then let a service such as nftables load the same NAT rules on {target}, or protect the whole server instead"
            ),
            Setting::ZoneRule => {
                "timedatectl set-timezone ZONE    # on both servers, with the same zone".to_owned()
            }
            _ => format!("skcli module match {module} --host-settings"),
        };
        Some((abridged(self.found.iter().map(describe), SHOWN_MAX), next))
    }

    pub(super) fn risk(&self) -> Option<String> {
        let (names, next) = self.finding()?;
        Some(format!(
            "the hosts differ in {names}; afterwards, run: {next}"
        ))
    }

    pub(in crate::services) fn result(&self) -> Option<AdvisedResult> {
        self.finding().map(|(names, next)| AdvisedResult {
            result: Some(Failed.with(names)),
            next,
        })
    }
}

pub(super) async fn copy(
    member: &Member,
    servers @ [source, target]: [ServerId; 2],
    wanted: FindHostSettings,
    request: &MatchRequest,
) -> Result<Plan, Refusal> {
    let mut all = HostDifferences::find(member, WHAT, servers, wanted).await?;
    let ([here, there], backup) = (all.names.clone(), crate::shell::task::backup_directory());
    let copied = Vec::from_iter(all.found.extract_if(.., |found| {
        !matches!(found.setting, Setting::ZoneRule | Setting::Translation)
    }));
    let has_keys = copied
        .iter()
        .any(|found| found.setting == Setting::HostKeys);
    let steps = Vec::from_iter(copied.iter().map(|Difference { setting, theirs, wanted, .. }| match setting {
        Setting::HostKeys => format!(
            "on {there}, the SSH host keys are replaced from {here}; the former ones are saved below /{}",
            backup.with_file_name("").display()
        ),
        Setting::Authority(_) => format!("on {there}, {setting} is copied from {here}, and trusted; a former file of that name is saved and replaced"),
        _ => format!("on {there}, {setting} changes from {theirs} to {wanted}"),
    }));
    if !request.dry_run && !copied.is_empty() {
        tracing::info!(
            module = request.module,
            author = request.author,
            ?steps,
            "matching the settings of the hosts"
        );
        let keys = match has_keys {
            true => task::run(member, source, WHAT, ReadHostKeys).await?,
            false => Default::default(),
        };
        let values = Vec::from_iter(
            copied
                .into_iter()
                .map(|found| (found.setting, found.wanted)),
        );
        task::run(
            member,
            target,
            WHAT,
            ApplyHostSettings {
                values,
                keys,
                backup,
            },
        )
        .await?;
    }
    let line: fn(String) -> Line = if request.dry_run {
        Line::step
    } else {
        Line::info
    };
    let mut lines = Plan::from_iter(steps.iter().cloned().map(line));
    lines.extend(
        (!steps.is_empty()).then(|| Line::risk(format!("that applies to everything on {there}"))),
    );
    lines.extend(has_keys.then(|| {
        Line::risk(format!(
            "SSH clients that know {there} will report a changed host key"
        ))
    }));
    lines
        .extend(all.finding().map(|(names, next)| {
            Line::risk(format!("this is never copied: {names}; see: {next}"))
        }));
    if lines.lines.is_empty() {
        lines.push(format!(
            "the settings of the hosts of {} match",
            request.module
        ));
    }
    Ok(lines)
}

/// Release 0.4 would not open a module that has a `<test>`. It lacks this task too.
pub(super) async fn require_tests(
    member: &Member,
    what: &str,
    server: ServerId,
) -> Result<(), Refusal> {
    task::run(member, server, what, ReadHostSettings(Vec::new()))
        .await
        .map(drop)
}

/// Nor would that release open one with more than 16 directories.
pub(in crate::services) async fn require_directories(
    member: &Member,
    what: &str,
    server: ServerId,
    configuration: &module::Configuration,
) -> Result<(), Refusal> {
    match configuration.rfs.directories.len() {
        ..=16 => Ok(()),
        _ => require_tests(member, what, server).await,
    }
}
