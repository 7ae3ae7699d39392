//! Runs the checkers that the state of the module calls for, each in a task of its own.

use crate::look::{Fault, Look, once};
use crate::probe::{Source, Surroundings, source_of};
use crate::resources::Permit;
use crate::silence::AGE_MAX;
use crate::{Moment, Programs, Resources, words};
use module::{Checker, Probe, ResourceState, When};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};

/// The limits of the time from one look to the next, whatever a package says.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);

/// The longest time between looks at another module, which must be followed at once when it fails over. The daemon has the answer in memory,
/// unless the module is outside the cluster and down.
const INTERVAL_OF_MODULES_MAX: Duration = Duration::from_secs(1);

const RETRY_WHILE_STARTING: Duration = Duration::from_millis(250);

/// The checkers of all modules share this many ticks in each interval, because waking an idle processor costs more than a check.
const TICKS_PER_INTERVAL: u32 = 5;
static TICK_ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// So many looks in a row that leave the state open are worth a word.
const UNCLEAR_MAX: u64 = 3;

/// Runs the checkers of one module beside the agent. Dropping it ends them all, and leaves the resources as they are, so that the runner of
/// another configuration goes on from there. `arm(Moment::Stopped)` resets them as well.
pub struct Runner {
    surroundings: Surroundings,
    checkers: Vec<Armable>,
    moment: Option<Moment>,
}

struct Armable {
    checker: Checker,
    source: Source,
    task: Option<Task>,
}

struct Task {
    permit: Permit,
    handle: JoinHandle<()>,
}

impl Drop for Task {
    fn drop(&mut self) {
        self.permit.withdraw();
        self.handle.abort();
    }
}

impl Runner {
    /// A runner that does nothing until it is armed. Needs a tokio runtime from then on.
    pub fn new(
        module: String,
        checkers: Vec<Checker>,
        resources: Resources,
        programs: Arc<dyn Programs>,
    ) -> Runner {
        let surroundings = Surroundings::new(module, resources, programs);
        let armable = |checker| Armable {
            source: source_of(&checker, &surroundings),
            checker,
            task: None,
        };
        Runner {
            checkers: checkers.into_iter().map(armable).collect(),
            surroundings,
            moment: None,
        }
    }

    /// Starts the checkers that look at this moment, and ends the others, whose resources go back to `Init`. The same moment again only
    /// follows the classes that were enabled or disabled.
    pub fn arm(&mut self, moment: Moment) {
        let former = self.moment.replace(moment);
        let is_new = former != Some(moment);
        let resources = &self.surroundings.resources;
        if let Some(former) = former.filter(|_| is_new) {
            resources.follow_classes(former, moment);
        }
        for one in &mut self.checkers {
            let is_wanted = moment.calls_for(one.checker.when);
            let is_looking = one.task.as_ref().is_some_and(|task| task.permit.is_valid());
            if is_wanted && is_looking || !is_wanted && !is_new {
                continue;
            }
            one.task = None;
            // A program may have reported in the moment in which it was ended. What a former runner has left stays.
            if !is_wanted || former.is_some() {
                resources.forget(&one.checker.resource);
            }
            if is_wanted {
                one.task = one.start(resources);
            }
        }
    }

    /// Discards the results of the polled checkers of the application, so that the next [`Runner::arm`] checks it immediately.
    pub fn recheck(&mut self) {
        for one in &mut self.checkers {
            if one.checker.when != module::When::Pre && matches!(one.source, Source::Looks(_)) {
                one.task = None;
            }
        }
    }
}

impl Armable {
    fn start(&self, resources: &Resources) -> Option<Task> {
        let permit = resources.permit(&self.checker.resource)?;
        let own = permit.clone();
        let handle = match &self.source {
            Source::Looks(look) => {
                let (look, checker) = (look.clone(), self.checker.clone());
                let resources = resources.clone();
                tokio::spawn(async move { watch(&*look, &checker, &resources, &own).await })
            }
            Source::Program(custom) => {
                let custom = custom.clone();
                tokio::spawn(async move { custom.keep_running(&own).await })
            }
        };
        Some(Task { permit, handle })
    }
}

/// Looks again and again. Looks that come too late are left out, so that none overlaps the next one.
async fn watch(look: &dyn Look, checker: &Checker, resources: &Resources, permit: &Permit) {
    let name = &checker.resource;
    let delay = match resources.looked_at(name) {
        // A former runner has looked, so the application has started.
        Some(_) => Duration::ZERO,
        None => delay_of(checker),
    };
    if !delay.is_zero() {
        let delay = words::duration(delay);
        let detail = format!("the first check runs {delay} after the start");
        resources.remark(permit, name, &detail);
    }
    let mut ticks = interval_at(Instant::now() + delay, interval_of(checker));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let (mut unclear, mut clear_at) = (0, Instant::now() + delay);
    if checker.has_protocol() && !delay.is_zero() {
        look.reset();
        if let Ok(found) = timeout(delay, first_response(look)).await {
            resources.report(permit, name, ResourceState::Up, &found);
        }
    }
    loop {
        ticks.tick().await;
        let began = std::time::Instant::now();
        let result = once(look, checker.timeout).await;
        // A module that depends on the application must keep waiting for it.
        if let Err(fault @ (Fault::Refusing(why) | Fault::Unclear(why))) = &result
            && (matches!(fault, Fault::Refusing(_)) || checker.is_optional())
            && checker.when != When::Pre
            && resources
                .news(name)
                .is_some_and(|(_, state)| state == ResourceState::Down)
        {
            resources.report_check(permit, name, ResourceState::Init, why, began);
        }
        let (state, found) = match result {
            Ok(found) => (ResourceState::Up, found),
            // Only a hang takes the whole timeout. Whatever opens the port next may be slow to start.
            Err(Fault::Down(found))
                if checker.is_optional() && began.elapsed() < checker.timeout =>
            {
                look.reset();
                (ResourceState::Unknown, found)
            }
            Err(Fault::Down(found)) => (ResourceState::Down, found),
            Err(Fault::Unclear(why) | Fault::Refusing(why)) => {
                unclear += 1;
                let said = unclear_for(unclear, why);
                resources.remark(permit, name, &said);
                if unclear >= UNCLEAR_MAX && clear_at.elapsed() >= AGE_MAX {
                    resources.set_overdue(permit, name, Some(&said));
                }
                continue;
            }
        };
        // After a failure, the application gets a full interval to recover.
        if state == ResourceState::Up {
            ticks.reset_at(next_common_tick(
                *TICK_ORIGIN,
                began.into(),
                interval_of(checker),
            ));
        }
        (unclear, clear_at) = (0, Instant::now());
        resources.report_check(permit, name, state, &found, began);
    }
}

/// The last common tick within `interval` after `last`.
fn next_common_tick(origin: Instant, last: Instant, interval: Duration) -> Instant {
    let past = (last - origin).as_nanos() % (interval / TICKS_PER_INTERVAL).as_nanos();
    last + interval - Duration::from_nanos(u64::try_from(past).unwrap_or(0))
}

/// Failures do not count while the application starts, but the status should not wait a whole interval for a success.
async fn first_response(look: &dyn Look) -> String {
    loop {
        match look.look().await {
            Ok(found) => return found,
            Err(_) => sleep(RETRY_WHILE_STARTING).await,
        }
    }
}

/// What to say after so many looks in a row that leave the state as it was.
fn unclear_for(looks: u64, why: String) -> String {
    match looks {
        ..UNCLEAR_MAX => why,
        _ => format!("{why}; the last {looks} checks did not show whether it is up"),
    }
}

/// The time from the start of a checker to its first look.
fn delay_of(checker: &Checker) -> Duration {
    let skipped = looks_skipped(checker);
    let delay = interval_of(checker).saturating_mul(skipped);
    delay.min(INTERVAL_MAX)
}

fn interval_of(checker: &Checker) -> Duration {
    let most = match &checker.probe {
        Probe::Module { .. } => INTERVAL_OF_MODULES_MAX,
        Probe::Tcp { .. }
        | Probe::Test(_)
        | Probe::Ping { .. }
        | Probe::Interface { .. }
        | Probe::Address { .. }
        | Probe::OwnAddress { .. }
        | Probe::Connections { .. }
        | Probe::Path { .. }
        | Probe::Mount { .. }
        | Probe::Custom { .. }
        | Probe::SplitBrain { .. }
        | Probe::Process(_)
        | Probe::Unit { .. } => INTERVAL_MAX,
    };
    checker.interval.clamp(INTERVAL_MIN, most)
}

/// Looks that are left out, because the application still starts. When the start script has ended, an application that a wrapper starts
/// does not have its name yet, and many do not listen yet.
fn looks_skipped(checker: &Checker) -> u32 {
    match &checker.probe {
        Probe::Process(wanted) => wanted.looks_skipped.saturating_add(1),
        Probe::Unit { .. } | Probe::Test(_) => 1,
        Probe::Tcp { .. } => u32::from(checker.when != When::Pre),
        Probe::Ping { .. }
        | Probe::Interface { .. }
        | Probe::Address { .. }
        | Probe::OwnAddress { .. }
        | Probe::Connections { .. }
        | Probe::Path { .. }
        | Probe::Mount { .. }
        | Probe::Custom { .. }
        | Probe::Module { .. }
        | Probe::SplitBrain { .. } => 0,
    }
}

#[cfg(test)]
mod tests;
