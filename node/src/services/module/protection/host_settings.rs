//! Compares the settings of the two hosts, for the plan and the status, and serves `skcli module match --host-settings`.

use api::peer::v1::AdvisedResult;
use api::peer::v1::ProbeOutcome::Failed;
use api::plan::{Line, Plan};
use api::v1::MatchRequest;
use consensus::state::ServerId;
use protect::host_settings::files::{self, ReadHostFiles};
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
        let [of_source, of_target] = servers.map(|server| super::addresses_of(member, server));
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
            Setting::HostKeys
            | Setting::Authority(_)
            | Setting::File(_)
            | Setting::Sudo(_)
            | Setting::Groups(_) => setting.to_string(),
            _ => format!("{setting} ({ours} on {source}, {theirs} on {target})"),
        };
        let first = self
            .found
            .iter()
            .min_by_key(|found| !is_copied(&found.setting))?;
        let next = match first.setting {
            Setting::File(ref path) if !files::is_copied(path) => format!(
                "pam-auth-update    # on {target}, or authselect, once it has the same modules of PAM as {source}"
            ),
            Setting::Person(_) => format!("skcli module add {module} --logins"),
            Setting::Service(ref unit) => {
                let add = module::shell_words(&["skcli", "module", "add", module, "--unit", unit]);
                format!("{add}    # on {source}; or run it on both servers")
            }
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

fn is_copied(setting: &Setting) -> bool {
    match setting {
        Setting::File(path) => files::is_copied(path),
        Setting::ZoneRule | Setting::Translation | Setting::Person(_) | Setting::Service(_) => {
            false
        }
        _ => true,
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
    let copied = Vec::from_iter(all.found.extract_if(.., |found| is_copied(&found.setting)));
    let has_keys = copied
        .iter()
        .any(|found| found.setting == Setting::HostKeys);
    let steps = Vec::from_iter(copied.iter().map(|Difference { setting, theirs, wanted, .. }| match setting {
        Setting::HostKeys => format!(
            "on {there}, the SSH host keys are replaced from {here}; the former ones are saved below /{}",
            backup.with_file_name("").display()
        ),
        Setting::Authority(_) => format!("on {there}, {setting} is copied from {here}, and trusted; a former file of that name is saved and replaced"),
        Setting::File(_) => format!("on {there}, {setting} is copied from {here}; the former file is saved"),
        Setting::Groups(user) => format!("on {there}, {user} joins these groups: {}", wanted.replace('\n', ", ")),
        Setting::Sudo(_) => format!("on {there}, sudo gets these rules: {}", wanted.replace('\n', "; ")),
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
        let paths = copied.iter().filter_map(|found| match &found.setting {
            Setting::File(path) => Some(path.clone()),
            _ => None,
        });
        let files = task::run(member, source, WHAT, ReadHostFiles(paths.collect())).await?;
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
                files,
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
    lines.extend(all.finding().map(|(names, next)| {
        Line::risk(format!("this command does not copy {names}; see: {next}"))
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
