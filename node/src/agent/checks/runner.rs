//! Runs the checkers of a module, and says which of its failover rules is due.

mod change;
mod loaded;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use checkers::{Judge, Moment, Observation, Reason, Resources, RuleState, Runner, States, Verdict};
use consensus::state::ModuleName;
use fs_mirror::stream::stats::ReplicationStats;
use module::{Action, BuiltIn, Checker, Origin, Package, Probe, ResourceName, Rule, When};
use tokio::sync::watch;

pub(crate) use super::handler::Handler;
use super::handler::Handling;
use super::programs::ModulePrograms;
use super::remote::AskServer;
use super::restarts::Restarts;
use crate::agent::Report;
use crate::core::app::checker_change::Launch;
use crate::core::mirror::right::Right;
use crate::core::mirror::wait_rules::WaitRules;
use crate::member::Member;
use crate::shell::cgroup::CgroupError;
use change::Coming;

/// The first looks of the checkers mostly end within this time.
const DECIDES_SOON: Duration = Duration::from_secs(5);

/// The checkers and rules of one module on this server.
pub(crate) struct CheckRunner {
    resources: Resources,
    pub(super) built_in: BuiltIn,
    changed: watch::Receiver<u64>,
    programs: Arc<ModulePrograms>,
    runner: Runner,
    checkers: Vec<Checker>,
    /// The state of the module at the last look.
    moment: Moment,
    rules: Vec<Rule>,
    judge: Judge,
    /// What the rules said at the last look.
    verdict: Verdict,
    /// The states behind `verdict`, with their ages. A result that arrives later must not make an old one count again.
    observed: Observation,
    /// When the module came into its present state, or when the last action was taken.
    settled_at: Instant,
    handling: Handling,
    restarts: Restarts,
    /// An operator has switched the rules off.
    is_off: bool,
    /// The same by maintenance.
    is_suspended: bool,
    /// What the application was started with, or will be.
    launch: Launch,
    loaded: loaded::Loaded,
    /// The virtual addresses in force.
    addresses: Vec<IpAddr>,
    coming: Option<Coming>,
}

/// A failover rule and what it does at this moment.
#[derive(Clone, Debug)]
pub struct RuleReport {
    /// The name of the rule.
    pub label: String,
    /// The rule in its own language.
    pub text: String,
    /// Since when its condition holds; `None`: it does not.
    pub holds_since: Option<SystemTime>,
    /// When it acts if its condition goes on to hold.
    pub acts_at: Option<SystemTime>,
    /// Its action is `wait`.
    pub waits: bool,
}

impl CheckRunner {
    /// The checkers of a package that is unpacked in `unpacked`. None looks yet.
    ///
    /// # Errors
    /// There is no cgroup v2 for the programs of custom checkers.
    pub(crate) fn new(
        member: &Arc<Member>,
        module: &ModuleName,
        package: &Package,
        unpacked: &Path,
    ) -> Result<CheckRunner, CgroupError> {
        let configuration = package.configuration();
        let checkers = configuration.watching.checkers.clone();
        let rules = configuration.watching.rules.clone();
        let built_in = BuiltIn::of(configuration.mode, &configuration.heart);
        let resources = Resources::new(names_of(&checkers, &rules, &built_in));
        resources.set_classes(&configuration.watching.classes);
        let programs = Arc::new(ModulePrograms::new(
            member,
            module,
            configuration,
            unpacked,
        )?);
        let runner = Runner::new(
            module.to_string(),
            checkers.clone(),
            resources.clone(),
            Arc::clone(&programs) as Arc<dyn checkers::Programs>,
        );
        Ok(CheckRunner {
            changed: resources.changed(),
            built_in,
            resources,
            programs,
            runner,
            moment: Moment::Stopped,
            rules,
            judge: Judge::new().with_checkers(&checkers),
            checkers,
            verdict: Verdict::default(),
            observed: Observation::default(),
            settled_at: Instant::now(),
            handling: Handling::default(),
            restarts: Restarts::default(),
            is_off: false,
            is_suspended: false,
            launch: Launch::of(package),
            loaded: loaded::Loaded::of(package),
            addresses: configuration.addresses(),
            coming: None,
        })
    }

    /// Lets `<module>` notice the restarts of a module on another server.
    pub(crate) fn ask_with(&mut self, ask: AskServer) {
        self.restarts.ask = Some(ask);
    }

    /// Switches the rules off, or on again. Then the time of every rule that does not wait begins anew.
    pub(crate) fn switch(&mut self, is_off: bool, now: Duration) {
        if self.is_off && !is_off {
            self.judge.resume(now);
            // A program that has failed meanwhile has no consequence.
            self.handling.take_ended();
            self.settled_at = Instant::now();
        }
        self.is_off = is_off;
    }

    /// Keeps the rules from acting during maintenance.
    pub(crate) fn suspend(&mut self, is_suspended: bool, now: Duration) {
        if std::mem::replace(&mut self.is_suspended, is_suspended) && !is_suspended {
            self.recheck(now);
        }
    }

    /// Discards what was found while somebody worked on the application.
    pub(crate) fn recheck(&mut self, now: Duration) {
        self.runner.recheck();
        self.judge.resume(now);
        self.handling.take_ended();
        self.settled_at = Instant::now();
    }

    pub(crate) fn any_rule_holds(&self) -> bool {
        self.verdict.rules.iter().any(|it| it.holds_since.is_some())
    }

    pub(crate) fn is_serving(&self) -> bool {
        matches!(self.moment, Moment::Alone | Moment::Prim)
    }

    /// The systemd units that must be active while the application runs.
    pub(crate) fn units(&self) -> Vec<String> {
        let of_application = self
            .checkers
            .iter()
            .filter(|it| matches!(it.when, When::Prim | When::Both));
        of_application
            .filter_map(|it| {
                if let Probe::Unit { name } = &it.probe {
                    Some(name.clone())
                } else {
                    None
                }
            })
            .collect()
    }

    /// Disables the classes of a role whose processes have ended. The end of `prestart` ends no role.
    pub(crate) fn end_role(&self) {
        if self.moment != Moment::Stopped {
            self.resources.disable_classes_of_role();
        }
    }

    /// True when an operator has switched the rules off.
    pub(crate) fn is_off(&self) -> bool {
        self.is_off || self.is_suspended
    }

    /// Writes the checkers, the rules and their state into `report`.
    pub(crate) fn publish(&self, report: &mut Report, now: Duration) {
        report.resources = Some(self.resources());
        report.rules = self.rules(now);
        report.are_checkers_off = self.is_off;
        if *report.checkers != *self.checkers {
            report.checkers = self.checkers.as_slice().into();
        }
        self.loaded.publish(report);
    }

    /// The table that programs and operators set, too.
    pub(crate) fn resources(&self) -> Resources {
        self.resources.clone()
    }

    /// Returns when a resource has changed.
    pub(crate) async fn changed(&mut self) {
        if self.changed.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// When to look again although no resource changes.
    pub(crate) fn look_again_at(&self) -> Option<Duration> {
        self.verdict.look_again_at
    }

    /// Why this server must not lead.
    pub(crate) fn waits(&self) -> Option<String> {
        let reason = self.verdict.waits.as_ref()?;
        Some(format!("{}: {}", reason.label, reason.text))
    }

    /// The same if the reason is something that only a primary sees.
    pub(crate) fn waits_as_primary(&self) -> Option<String> {
        let reason = self.verdict.waits.as_ref();
        reason.filter(|reason| is_of_primary(reason, &self.checkers))?;
        self.waits()
    }

    /// The same if the reason is something that nobody watches once the application has stopped.
    pub(crate) fn waits_while_running(&self) -> Option<String> {
        let named = &self.verdict.waits.as_ref()?.resources;
        self.checkers
            .iter()
            .find(|checker| checker.when != When::Pre && named.contains(&checker.resource))?;
        self.waits()
    }

    /// The same for operators, who need not know of the first looks unless these take long.
    pub(crate) fn waits_noticeably(&self) -> Option<String> {
        let is_new = self.settled_at.elapsed() < DECIDES_SOON;
        self.waits()
            .filter(|_| !self.verdict.is_deciding || !is_new)
    }

    /// The rules as operators see them at `now`.
    pub(crate) fn rules(&self, now: Duration) -> Vec<RuleReport> {
        let clock = SystemTime::now();
        let at = |time: Duration| match time.checked_sub(now) {
            Some(left) => clock + left,
            None => clock - now.saturating_sub(time),
        };
        let rules = self.verdict.rules.iter();
        rules
            .map(|rule| RuleReport {
                label: rule.label.clone(),
                text: rule.text.clone(),
                holds_since: rule.holds_since.map(at),
                acts_at: rule.acts_at.map(at),
                waits: self
                    .rules
                    .iter()
                    .any(|each| each.label == rule.label && each.action == Action::Wait),
            })
            .collect()
    }

    /// True when a rule names a resource of the other server, when that server may lack a module that this one needs, or when a `wait`
    /// rule holds, so that it may have to take over.
    pub(crate) fn needs_other_server(&self) -> bool {
        self.restarts.is_watching()
            || self.rules.iter().any(|rule| rule.condition.names_remote())
            || self.verdict.waits.is_some()
    }

    /// Notes the other machines that have one of the module's addresses.
    pub(crate) fn note_owners(&self, owners: BTreeMap<IpAddr, String>) {
        self.programs.note_owners(owners);
    }

    /// Notes the right of this server to act as primary.
    pub(crate) fn note_right(&self, right: Right) {
        self.programs.note_right(right);
    }

    /// Lets the probes tell a stalled secondary from a hung application.
    pub(crate) fn note_replication(&self, directories: &[ReplicationStats]) {
        self.programs.note_replication(directories);
    }

    /// True when `reason` is an application that does not respond to its probe.
    pub(crate) fn is_unresponsive(&self, reason: &Reason) -> bool {
        let states = self.resources.states();
        self.checkers.iter().any(|it| {
            it.has_protocol()
                && it.when != When::Pre
                && reason.resources.contains(&it.resource)
                && states.get(&it.resource) == Some(&module::ResourceState::Down)
        })
    }

    /// Sets whether a rule can give the role to the other server.
    pub(crate) fn set_may_swap(&mut self, may_swap: bool) {
        self.judge.set_may_swap(may_swap);
    }

    /// Lets the checkers look that `moment` calls for, and compares their results and those of the other server with the rules.
    pub(crate) fn look(&mut self, now: Duration, moment: Moment, remote: Option<&States>) {
        self.changed.borrow_and_update();
        if moment == Moment::Stopped {
            self.judge = Judge::new().with_checkers(&self.checkers);
        }
        self.handling.follow(moment);
        self.runner.arm(moment);
        self.follow_restarts(moment);
        if self.moment != moment {
            self.settled_at = Instant::now();
        }
        self.moment = moment;
        self.observed.update(&self.resources);
        let verdict = self
            .judge
            .look(now, &self.rules, self.observed.states(), remote);
        self.verdict = match self.is_off() {
            true => without_consequences(verdict, &self.rules, self.observed.states()),
            false => verdict,
        }
        .with_details(|| self.resources.snapshot());
    }

    /// Tells other modules of the starts of this application, and watches theirs while it runs.
    fn follow_restarts(&mut self, moment: Moment) {
        let serves = |moment| !matches!(moment, Moment::Stopped | Moment::Waiting | Moment::Second);
        if serves(moment) != serves(self.moment) {
            self.programs.note_serving(serves(moment));
        }
        if serves(moment) && !self.is_off() {
            self.restarts.watch(&self.checkers, &self.programs);
        } else {
            self.restarts.end();
        }
    }

    /// Looks for a module without roles. `owners` are the other machines that have one of its addresses.
    pub(crate) fn look_alone(
        &mut self,
        now: Duration,
        moment: Moment,
        owners: BTreeMap<IpAddr, String>,
    ) {
        self.note_owners(owners);
        self.set_may_swap(false);
        self.look(now, moment, None);
    }

    /// The state of the module at the last look.
    pub(crate) fn moment(&self) -> Moment {
        self.moment
    }

    /// The action of the first rule that is due, unless a program still tries to mend something.
    pub(crate) fn take_due(&mut self, now: Duration) -> Option<(Action, Reason)> {
        if let Some(reason) = self.restarts.take() {
            return Some((Action::StopStart, reason));
        }
        let (action, reason) = self.verdict.action.take()?;
        if self.handling.is_under_way() || !self.has_news(&reason) {
            return None;
        }
        self.judge.acted(now);
        self.settled_at = Instant::now();
        Some((action, reason))
    }

    /// The program of a rule that has ended.
    pub(crate) fn take_ended_handler(&mut self) -> Option<Handler> {
        let handler = self.handling.take_ended()?;
        self.settled_at = Instant::now();
        Some(handler)
    }

    /// Notes the program that runs as the consequence of a rule.
    pub(crate) fn set_handler(&mut self, handler: Handler) {
        self.handling.begin(handler);
    }

    /// What the `wait` rules said at the last look.
    pub(crate) fn wait_rules(&self) -> WaitRules {
        match &self.verdict.waits {
            None => WaitRules::Free,
            Some(_) if self.verdict.is_deciding => WaitRules::Deciding,
            Some(_) => WaitRules::Hold,
        }
    }

    /// True when the reason may be a process that `prestart` has started.
    pub(crate) fn may_name_helper(&self, reason: &Reason) -> bool {
        self.of_helpers(reason).next().is_some()
    }

    fn of_helpers(&self, reason: &Reason) -> impl Iterator<Item = &Checker> {
        self.checkers.iter().filter(|checker| {
            let sees_processes = matches!(
                checker.probe,
                Probe::Process(_) | Probe::Tcp { .. } | Probe::Custom { .. }
            );
            sees_processes
                && checker.when == When::Pre
                && reason.resources.contains(&checker.resource)
        })
    }

    /// True when the checkers have looked since the module came into its present state, or since the last action. Without that, one old
    /// finding would count again and again. A rule with a stability time has waited for newer ones anyway, unless it watches a helper that
    /// has just been started again.
    fn has_news(&self, reason: &Reason) -> bool {
        let is_hasty = |rule: &&Rule| rule.label == reason.label && rule.holds_for.is_zero();
        if !self.rules.iter().any(|rule| is_hasty(&rule)) {
            // A program may speak only when something changes.
            let polled = self
                .of_helpers(reason)
                .filter(|checker| !matches!(checker.probe, Probe::Custom { .. }));
            let polled: Vec<_> = polled.map(|checker| checker.resource.clone()).collect();
            return self.observed.are_after(&polled, self.settled_at);
        }
        self.observed.are_after(&reason.resources, self.settled_at)
    }
}

/// Rules that were switched off go on to show whether their conditions hold. Those of `<tocheck>` stay in force, because an
/// application that starts on an empty directory may make new data there.
fn without_consequences(verdict: Verdict, rules: &[Rule], states: &States) -> Verdict {
    let is_of_path =
        |rule: &&Rule| rule.origin == Origin::Default && rule.label.starts_with("tocheck_");
    let of_paths: Vec<Rule> = rules.iter().filter(is_of_path).cloned().collect();
    let silent = |rule: RuleState| RuleState {
        acts_at: None,
        ..rule
    };
    Verdict {
        rules: verdict.rules.into_iter().map(silent).collect(),
        ..Judge::new().look(Duration::ZERO, &of_paths, states, None)
    }
}

/// True when the reason names something that only a primary looks at.
fn is_of_primary(reason: &Reason, checkers: &[Checker]) -> bool {
    let mut of_primary = checkers.iter().filter(|checker| checker.when == When::Prim);
    of_primary.any(|checker| reason.resources.contains(&checker.resource))
}

/// The resources that checkers, programs and the daemon set.
fn names_of(checkers: &[Checker], rules: &[Rule], built_in: &BuiltIn) -> BTreeSet<ResourceName> {
    let mut names = checkers::set_by_programs(rules);
    names.extend(built_in.names().cloned());
    names.extend(checkers.iter().map(|checker| checker.resource.clone()));
    names
}

#[cfg(test)]
mod tests;
