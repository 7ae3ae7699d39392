//! `skcli module match` for a farm.

use api::plan::{Line, Plan};
use api::v1::{ChangeReply, MatchRequest};
use consensus::state::{Outline, ServerId};
use module::Package;
use protect::application::Application;
use protect::fallback::EndReversal;
use protect::files::Choice;

use super::proposal::WHAT;
use super::rollout::{self, Rollout};
use super::site::Cluster;
use super::{joined, matching};
use crate::core::cluster::farm_source::FarmSource;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

impl Cluster {
    pub(super) async fn match_farm(
        &self,
        record: &Outline,
        request: &MatchRequest,
    ) -> Result<ChangeReply, Refusal> {
        let (member, module, state) = (&self.member, &self.module, self.member.state());
        let package = self.package(WHAT, record).await?;
        if !package.configuration().matching.follows {
            return Err(Refusal::not_now(
                WHAT,
                format!("the farm {module} has no <match follow=\"on\">"),
            )
            .next(format!("skcli module config {module}")));
        }
        let known = FarmSource::of(&state, module).map(|source| source.server);
        let is_chosen = |host: &ServerId| {
            if request.from.is_empty() {
                known == Some(*host)
            } else {
                state.name_of(*host) == request.from
            }
        };
        let Some(source) = record.hosts().find(is_chosen) else {
            let why = format!(
                "name the server that has the right files: {}",
                joined(record.hosts().map(|host| state.name_of(host)))
            );
            return Err(Refusal::invalid(WHAT, why)
                .next(format!("skcli module match {module} --from SERVER")));
        };
        let mut rollout = self.rollout(package.configuration(), source);
        rollout.is_confirmed = !request.from.is_empty();
        if let choice @ Choice::Paths(_) = matching::choice_of(request)? {
            rollout.choice = choice;
            // The source of the farm passes the files on, as if they had been edited there.
            let targets = match known.filter(|server| *server != source) {
                Some(server) => vec![server],
                None => rollout.targets(),
            };
            let lines = self
                .copy_files(&rollout, &package, targets, request)
                .await?;
            return Ok(ChangeReply::new(lines, record.epoch.0));
        }
        // Otherwise it could run beside the source's own rollout.
        if source != member.id() {
            let name = state.name_of(source);
            return Err(Refusal::not_now(
                WHAT,
                format!("only {name} itself can copy its files to the other servers of {module}"),
            )
            .next(format!(
                "skcli module match {module} --from {name}    # on {name}"
            )));
        }
        let ours = rollout.observe(source).await?;
        rollout.require_complete(&ours)?;
        let chosen = (known != Some(source))
            .then(|| format!("{} is the source from now on", state.name_of(source)));
        let mut lines = Plan::default();
        if request.dry_run {
            let mut steps = Vec::from_iter(chosen);
            steps.extend((!ours.is_loaded).then(|| {
                format!(
                    "on {}, the application loads its settings",
                    state.name_of(source)
                )
            }));
            for target in rollout.targets() {
                let adjustment = rollout
                    .plan_settings(target, &Application::default())
                    .await?;
                lines.extend(adjustment.differences());
                steps.extend(rollout.copy_content(target, true).await?.0);
                steps.extend(adjustment.steps());
                let theirs = rollout.observe(target).await?;
                let is_behind = adjustment.has_files() || !theirs.is_loaded;
                steps.extend(is_behind.then(|| {
                    format!(
                        "on {}, the application loads the settings",
                        state.name_of(target)
                    )
                }));
            }
            lines.extend(steps.into_iter().map(Line::step));
        } else {
            // Servers that have run a farm without a source must not be held back by its first one.
            let started = Vec::from_iter(
                record
                    .hosts()
                    .filter(|host| known.is_none() && record.active.contains(host)),
            );
            rollout.record_source(&started).await?;
            let progress = Box::pin(rollout.run(&ours, true)).await;
            lines.extend(chosen.into_iter().chain(progress.steps));
            if let Some(refusal) = progress.obstacle {
                return Err(refusal.after(&lines));
            }
            for server in rollout.targets().into_iter().chain([source]) {
                task::run(
                    member,
                    server,
                    rollout::WHAT,
                    EndReversal(module.to_string()),
                )
                .await?;
            }
        }
        if lines.lines.is_empty() {
            lines.push(format!("the settings and content of {module} match"));
        }
        Ok(ChangeReply::new(lines, record.epoch.0))
    }

    /// `module match --file`. The next rollout makes the application load the settings.
    async fn copy_files(
        &self,
        rollout: &Rollout,
        package: &Package,
        targets: Vec<ServerId>,
        request: &MatchRequest,
    ) -> Result<Plan, Refusal> {
        let content = &package.configuration().matching.content;
        let (mut lines, module) = (Plan::default(), self.module.as_str());
        for target in targets {
            let adjustment = rollout
                .plan_settings(target, &Application::default())
                .await?;
            matching::require_covered(request, |path| {
                adjustment.covers(path) || content.iter().any(|top| path.starts_with(top))
            })?;
            let (mut steps, _) = rollout.copy_content(target, request.dry_run).await?;
            steps.extend(adjustment.steps());
            if request.dry_run {
                lines.extend(adjustment.differences());
                lines.extend(steps.into_iter().map(Line::step));
            } else {
                adjustment
                    .apply(&self.member, rollout::WHAT, module, Vec::new())
                    .await?;
                lines.extend(steps);
            }
        }
        if lines.lines.is_empty() {
            lines.push("these files match".to_owned());
        }
        Ok(lines)
    }
}
