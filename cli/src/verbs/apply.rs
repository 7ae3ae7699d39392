//! `skcli apply` and `module new --install`: look, take one step, and look again.
//!
//! `plan` derives the steps from the file and from what `observe` has seen, and `perform` takes one. Nothing is remembered between two
//! runs, so a run that was cut off is simply repeated. Every step is a call that an operator could make by hand, and the daemon checks it.

mod access;
pub(crate) mod export;
mod file;
mod machine;
mod observe;
mod perform;
mod perform_site;
mod plan;
mod protection;
mod secret;
mod wish;

use crate::args::apply::Apply;
use crate::connection::DaemonClient;
use crate::failure::{Failure, UNREACHABLE, USAGE};
use crate::output::Output;
use api::v1::Explained;
use module::template::Family;
use module::template::Filling;
use perform::Mode;
use plan::{Goal, Plan, Step};
use secret::Secret;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};
use tonic::Code;
use wish::Wish;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A refused step is tried again for so long, because another machine may be taking the same step, or the one before it.
const PATIENCE: Duration = Duration::from_secs(20);
/// How long `module new --install` waits for the application.
const FIRST_START_MAX: Duration = Duration::from_secs(300);
const KIND_STOPPED: &str = "apply_stopped";

pub(crate) async fn apply(
    args: &Apply,
    socket: &Path,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    if let Some(console) = daemon.console() {
        return Err(Failure::usage(
            format!(
                "apply changes the machine on which it runs, and cannot be used through the console at {}",
                console.url
            ),
            "repeat the command as root on each server, without --host and --context",
        ));
    }
    let mut description = file::read(&args.file)?;
    for protect in description
        .modules
        .iter_mut()
        .filter_map(|it| it.protect.as_mut())
    {
        let paths = [&protect.directories, &protect.files, &protect.local]
            .into_iter()
            .flatten();
        protect.targets = paths
            .filter_map(|it| Some((it.clone(), std::fs::canonicalize(it).ok()?)))
            .collect();
    }
    let wishes = wish::all_of(&description, &args.file)?;
    let me = machine::identify(&description, args.server.as_deref())?;
    let run = Run {
        verified: Default::default(),
        goal: Goal {
            secrets: access::Secrets::read(&description, &args.file)?,
            description,
            wishes,
            me,
            is_whole: true,
        },
        secret: Secret::find(args.secret_file.as_deref())?,
        has_units: machine::has_units(socket),
        daemon,
        output,
    };
    if args.dry_run {
        return run.show(Vec::new()).await;
    }
    run.converge(Duration::from_secs(args.wait)).await
}

/// The module of `module new --install`.
pub(super) struct NewModule<'a> {
    pub(super) filling: &'a Filling<'a>,
    /// Empty: all servers.
    pub(super) servers: &'a [String],
    /// With `--dry-run`, the lines of the plan so far.
    pub(super) dry_run: Option<Vec<String>>,
}

/// Installs and starts one module in the cluster as it is.
pub(super) async fn install(
    new: NewModule<'_>,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let (description, me) = export::members(daemon).await?;
    let servers = description.servers_of(new.servers);
    let mut wish = Wish::of_template(new.filling, servers)
        .map_err(|what| Failure::usage(what, "skcli module new --help"))?;
    if !wish.units.is_empty() || !wish.directories.is_empty() {
        let preparation = new.filling.preparation(Family::local());
        say(output, &format!("each server needs: {preparation}"))?;
    }
    if daemon.console().is_some() {
        // This machine is none of the servers.
        wish.directories.clear();
    }
    let run = Run {
        verified: Default::default(),
        goal: Goal {
            secrets: access::Secrets::default(),
            description,
            wishes: vec![wish],
            me,
            is_whole: false,
        },
        secret: Secret::none(),
        has_units: false,
        daemon,
        output,
    };
    match new.dry_run {
        Some(lines) => run.show(lines).await,
        None => run.converge(FIRST_START_MAX).await,
    }
}

struct Run<'a> {
    goal: Goal,
    secret: Secret,
    /// See [`access::Access::verified`].
    verified: std::cell::RefCell<std::collections::BTreeSet<String>>,
    /// The daemon is the one of this machine, and systemd runs here.
    has_units: bool,
    daemon: &'a DaemonClient,
    output: &'a Output,
}

/// What one run has done and waited for.
#[derive(Default)]
struct Progress {
    taken: Vec<Step>,
    /// The steps that the daemon has accepted in a dry run.
    checked: Vec<Step>,
    /// See [`plan::Seen::refused`].
    refused: BTreeMap<String, Step>,
    awaited: String,
    /// Since when all other machines are up and in no cluster.
    fresh_since: Option<Instant>,
    /// A look at the units of this machine has found nothing more to do.
    is_prepared: bool,
    /// The daemon was asked to give up the new cluster. It may have done so although the call failed.
    is_dissolving: bool,
    /// Another server completes the setup, so the cluster cannot be healthy yet.
    is_left_to_others: bool,
}

impl Progress {
    /// True when the last step has made the cluster. The steps in a cluster that is given up are forgotten once it is gone, and no
    /// earlier, so that a call that failed is repeated.
    fn has_just_founded(&mut self, is_member: bool) -> bool {
        if self.is_dissolving && !is_member {
            self.is_dissolving = false;
            self.taken
                .retain(|step| !matches!(step, Step::Found | Step::Invite(_)));
        }
        self.taken.last() == Some(&Step::Found)
    }
}

impl Run<'_> {
    /// Without its disk a directory looks empty, and a module would start anew beside its data.
    fn check_disks(&self) -> Result<(), Failure> {
        let is_local = self.daemon.console().is_none();
        let wishes = self.goal.wishes.iter();
        let here = wishes.filter(|it| is_local && it.servers.contains(&self.goal.me));
        for directory in here.flat_map(|it| it.replicated.iter().chain(&it.directories)) {
            if let Some(point) = module::missing_disk(directory) {
                let (directory, point) = (directory.display(), point.display());
                let why = format!(
                    "{directory} belongs on the disk that /etc/fstab names for {point}, which is not mounted"
                );
                let next = format!(
                    "{}    # then repeat the command",
                    module::shell_words(&["mount", &point.to_string()])
                );
                return Err(stopped(Code::FailedPrecondition, &why, &next));
            }
        }
        Ok(())
    }

    async fn show(&self, mut lines: Vec<String>) -> Result<u8, Failure> {
        self.check_disks()?;
        let mut seen = self.observe(true).await?;
        seen.fresh_for = Duration::MAX;
        let plan = plan::plan(&self.goal, &seen);
        if plan.steps.is_empty() {
            lines.push("nothing would change".to_owned());
        }
        for step in &plan.steps {
            if let Step::Refuse { why, next } = step {
                return Err(stopped(Code::FailedPrecondition, why, next));
            }
            lines.push(format!("would {step}"));
            if seen.can_check(&self.goal, step) {
                let details = self.perform(step, Mode::Show).await?;
                lines.extend(details.iter().map(|line| format!("  {line}")));
            } else {
                lines.push("  not checked yet: it depends on an earlier step".to_owned());
            }
        }
        lines.extend(plan.remarks());
        let changes = plan
            .steps
            .iter()
            .filter(|it| !matches!(it, Step::Wait(_) | Step::LeaveTo(_)));
        self.output
            .planned_changes(&lines, changes.count(), &plan.pending)
    }

    async fn converge(&self, wait: Duration) -> Result<u8, Failure> {
        self.check_disks()?;
        let (began, mut progress) = (Instant::now(), Progress::default());
        let mut failing_since: Option<Instant> = None;
        loop {
            let taken = progress.taken.len();
            match self.turn(&mut progress).await {
                Ok(Some(plan)) => return self.finish(&progress, &plan).await,
                Ok(None) if progress.taken.len() > taken => {
                    failing_since = None;
                    continue;
                }
                Ok(None) if began.elapsed() >= wait => {
                    let why = format!("still waiting for {}", progress.awaited);
                    let next = "repeat the command: it continues from here";
                    return Err(stopped(Code::DeadlineExceeded, &why, next));
                }
                Ok(None) => failing_since = None,
                Err(failure) => {
                    let since = *failing_since.get_or_insert_with(Instant::now);
                    // No other machine gives a token more rights.
                    let is_forbidden = self.daemon.console().is_some()
                        && matches!(
                            failure,
                            Failure::Refused {
                                code: Code::PermissionDenied | Code::Unauthenticated,
                                ..
                            }
                        );
                    if is_forbidden || is_final(&failure) || since.elapsed() >= PATIENCE.min(wait) {
                        return Err(failure);
                    }
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Looks, and takes the next step. Returns the last plan when nothing is left to do on this machine.
    async fn turn(&self, progress: &mut Progress) -> Result<Option<Plan>, Failure> {
        let mut seen = self.observe(!progress.is_prepared).await?;
        let since = progress.fresh_since.unwrap_or_else(Instant::now);
        progress.fresh_since = seen.are_others_fresh().then_some(since);
        seen.fresh_for = since.elapsed();
        seen.has_just_founded = progress.has_just_founded(seen.cluster.is_some());
        seen.refused.clone_from(&progress.refused);
        let mut plan = plan::plan(&self.goal, &seen);
        let Some(step) = plan.steps.first().cloned() else {
            return Ok(Some(plan));
        };
        progress.is_prepared |= seen.enabled_units.is_empty();
        let awaited = match step {
            Step::Refuse { why, next } => {
                return Err(stopped(Code::FailedPrecondition, &why, &next));
            }
            Step::LeaveTo(names) => {
                progress.is_left_to_others = true;
                plan.pending.push(format!(
                    "not every server has joined; next: the same command on {names}; the last server to join completes the setup"
                ));
                return Ok(Some(plan));
            }
            Step::Wait(what) => what,
            Step::Dissolve => {
                // If the other founder gives up too, the order of the file decides who makes the cluster again.
                progress.is_dissolving = true;
                self.perform(&Step::Dissolve, Mode::Real).await?;
                say(self.output, &format!("done: {}", Step::Dissolve))?;
                "the machine that creates the cluster".to_owned()
            }
            // This server may not have applied the change yet.
            step if progress.taken.contains(&step) => format!("the effect of: {step}"),
            step => {
                let later = plan.steps.iter().skip(1);
                for later in later.filter(|it| seen.can_check(&self.goal, it)) {
                    self.check(later, progress).await?;
                }
                let notices = match (self.perform(&step, Mode::Real).await, &step) {
                    // The other modules are started all the same.
                    (Err(Failure::Refused { explained, .. }), Step::Start { module, units })
                        if explained.kind == api::KIND_CHOOSE_COPY =>
                    {
                        let (mut why, next) = (explained.why, explained.next_command);
                        if !units.is_empty() {
                            why += &format!(
                                "; nothing was stopped, so first run on both servers: systemctl disable --now {}",
                                units.join(" ")
                            );
                        }
                        progress
                            .refused
                            .insert(module.clone(), Step::Refuse { why, next });
                        progress.taken.push(step);
                        return Ok(None);
                    }
                    (done, _) => done?,
                };
                say(self.output, &format!("done: {step}"))?;
                for notice in notices {
                    say(self.output, &format!("note: {notice}"))?;
                }
                let is_witness_in = matches!(step, Step::Join { .. }) && self.goal.is_witness();
                progress.taken.push(step);
                progress.is_left_to_others = is_witness_in;
                return Ok(is_witness_in.then(Plan::default));
            }
        };
        if awaited != progress.awaited {
            self.output.hint(&format!("waiting for {awaited}"));
            progress.awaited = awaited;
        }
        Ok(None)
    }

    /// Has the daemon check a later change once, so that a file with a mistake is not applied in part.
    async fn check(&self, step: &Step, progress: &mut Progress) -> Result<(), Failure> {
        let is_setup = matches!(
            step,
            Step::SetTiebreaker
                | Step::Install(_)
                | Step::Configure { .. }
                | Step::Protect(_)
                | Step::AddPaths(_)
                | Step::ScheduleDrill(_)
                | Step::ScheduleBackup(_)
                | Step::PutUser(_)
                | Step::PutChannel(_)
        );
        if is_setup && !progress.checked.contains(step) {
            self.perform(step, Mode::Check).await?;
            progress.checked.push(step.clone());
        }
        Ok(())
    }

    async fn problems(&self) -> Vec<String> {
        match super::status::checked(self.daemon).await {
            Ok(overview) => super::status::problems(&overview),
            Err(_) => vec!["the checks could not run; next: skcli cluster check".to_owned()],
        }
    }

    async fn finish(&self, progress: &Progress, plan: &Plan) -> Result<u8, Failure> {
        plan.remarks()
            .try_for_each(|line| say(self.output, &line))?;
        let is_restricted = self.goal.description.is_restricted(&self.goal.me);
        let problems = match progress.is_left_to_others || is_restricted {
            true => Vec::new(),
            false => self.problems().await,
        };
        for problem in &problems {
            say(self.output, &format!("not healthy: {problem}"))?;
        }
        let steps = progress.taken.len();
        let text = || match steps {
            0 => "nothing was changed\n".to_owned(),
            steps => format!("changes made: {steps}\n"),
        };
        self.output
            .line(
                || serde_json::json!({ "changes": steps, "pending": plan.pending, "problems": problems }),
                text,
            )
            .map(|()| 0)
    }
}

fn say(output: &Output, line: &str) -> Result<(), Failure> {
    output.line(
        || serde_json::json!({ "line": line }),
        || format!("{line}\n"),
    )
}

/// The end of a run before its goal. `code` chooses the exit code.
fn stopped(code: Code, why: &str, next: &str) -> Failure {
    Failure::Refused {
        code,
        explained: Box::new(Explained {
            what: "not all steps were completed".to_owned(),
            why: why.to_owned(),
            next_command: next.to_owned(),
            kind: KIND_STOPPED.to_owned(),
            ..Explained::default()
        }),
    }
}

/// True for a failure that no other machine and no time can mend.
fn is_final(failure: &Failure) -> bool {
    match failure {
        Failure::Refused { explained, .. } if explained.kind == KIND_STOPPED => true,
        Failure::Io { .. } => true,
        failure => [USAGE, UNREACHABLE].contains(&failure.exit_code()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Progress, Step};

    #[test]
    fn regression_a_founder_gives_its_cluster_up_until_it_is_gone() {
        let mut progress = Progress {
            taken: vec![Step::Found],
            ..Progress::default()
        };
        assert!(progress.has_just_founded(false));
        progress.is_dissolving = true;
        assert!(progress.has_just_founded(true));
        assert!(!progress.has_just_founded(false));
        assert!(progress.taken.is_empty(), "it may make the cluster again");
    }
}
