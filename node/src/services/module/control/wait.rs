//! `--wait`: waits until the module runs, or has stopped, as the caller asked.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::plan::Plan;
use api::v1::{ChangeReply, ModuleRequest, ModuleState, Quality, ServerModuleReply};
use consensus::state::{ModuleName, Outline, ServerId, Wanted};

use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::status::state::of_server;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::refusal::Refusal;

/// How often the reports of the servers are read while waiting.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The pause grows to this during a long wait, because each report of another server costs it a TLS handshake.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The state that a server must reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Until {
    /// Nothing of the module runs there.
    Stopped,
    /// The application runs there, or the copy is kept up to date.
    TakesPart,
    /// The application runs there.
    Leads,
}

impl Until {
    pub(crate) fn of(wanted: Wanted) -> Until {
        match wanted {
            Wanted::Started => Until::TakesPart,
            Wanted::Stopped => Until::Stopped,
        }
    }

    fn is_reached(self, record: &Outline, server: ServerId, reply: &ServerModuleReply) -> bool {
        let is_ready = reply.quality() == Quality::Ready;
        match (self, reply.state()) {
            // A former primary has stopped only when the record says so, because the other server cannot go on before.
            // One that keeps its role has nothing more to put on record.
            (Until::Stopped, state) => {
                state == ModuleState::Stop
                    && (!record.active.contains(&server) || reply.stopped_as_primary())
            }
            (
                Until::TakesPart | Until::Leads,
                ModuleState::Alone | ModuleState::Prim | ModuleState::Up,
            )
            | (Until::TakesPart, ModuleState::Second) => is_ready,
            (Until::TakesPart, ModuleState::Wait) => reply.waits_for_schedule(),
            (
                Until::TakesPart | Until::Leads,
                ModuleState::Stop | ModuleState::Wait | ModuleState::Second | ModuleState::Unknown,
            ) => false,
        }
    }

    /// True while the record still asks for it. The cluster withdraws it when an application does not start.
    fn is_asked_for(self, record: &Outline, server: ServerId) -> bool {
        match self {
            Until::Stopped => true,
            Until::TakesPart => record.wanted_on(server) == Wanted::Started,
            Until::Leads => {
                record.wanted_on(server) == Wanted::Started && record.active.contains(&server)
            }
        }
    }

    fn name(self) -> &'static str {
        match self {
            Until::Stopped => "stopped",
            Until::TakesPart | Until::Leads => "started",
        }
    }
}

/// The goal that a caller waits for.
#[derive(Clone, Copy)]
pub(crate) struct WaitGoal<'a> {
    pub(crate) module: &'a ModuleName,
    pub(crate) servers: &'a [ServerId],
    pub(crate) until: Until,
}

/// Answers the caller of `change`. If the caller wants to wait, this waits for `goal` first.
pub(crate) async fn settled(
    daemon: &Daemon,
    member: &Arc<Member>,
    request: &ModuleRequest,
    change: &VerbChange<'_>,
    goal: WaitGoal<'_>,
    mut lines: Plan,
) -> Result<ChangeReply, Refusal> {
    let mut epoch = change.epoch_of(goal.module);
    if request.wait_s > 0 && !request.dry_run {
        let deadline = Duration::from_secs(request.wait_s);
        // The change stands although the wait fails, so the refusal says what was done, and at what risk.
        let reached = wait_until(daemon, member, goal, deadline).await;
        let reached = reached.map_err(|refusal| refusal.after(&lines))?;
        lines.extend(reached);
        // The roles may have changed again while this waited.
        let now = member.state();
        let now = now.outline(goal.module);
        epoch = if epoch == 0 {
            0
        } else {
            now.map_or(0, |record| record.epoch.0)
        };
    }
    Ok(ChangeReply::new(lines, epoch))
}

/// Waits until the servers have reached `goal`, and returns a line about each of them.
///
/// # Errors
/// The deadline passed, or the cluster gave the application up. The refusal says what is missing, and why.
pub(crate) async fn wait_until(
    daemon: &Daemon,
    member: &Arc<Member>,
    goal: WaitGoal<'_>,
    deadline: Duration,
) -> Result<Vec<String>, Refusal> {
    let mut looks = Looks::new(goal.until);
    let began = tokio::time::Instant::now();
    let settled = async {
        loop {
            let state = member.state();
            let Some(record) = &state.outline(goal.module) else {
                return Ok(Vec::new());
            };
            // The deadline may pass while a server is asked. The last complete look then gives the reason.
            let mut replies = Vec::new();
            for server in goal.servers {
                replies.push(of_server(daemon, member, &state, record, *server).await);
            }
            looks.begin();
            for (server, reply) in goal.servers.iter().zip(&replies) {
                looks.see(record, *server, reply);
            }
            if let Some(ended) = looks.end() {
                return ended;
            }
            // Frequent again before the deadline, so that a late success is not missed.
            let elapsed = began.elapsed();
            let pause = elapsed.min(deadline.saturating_sub(elapsed)) / 30;
            tokio::time::sleep(pause.clamp(LOOK_EVERY, POLL_INTERVAL_MAX)).await;
        }
    };
    let (what, why) = match tokio::time::timeout(deadline, settled).await {
        Ok(Ok(lines)) => return Ok(lines),
        Ok(Err(given_up)) => {
            let what = format!("{} is not running as requested", goal.module);
            return Err(
                Refusal::failed(what, given_up).next(format!("skcli module log {}", goal.module))
            );
        }
        Err(_elapsed) => {
            let what = format!(
                "the wanted state {} is committed, but was not reached within {} s",
                goal.until.name(),
                deadline.as_secs()
            );
            (what, [looks.missing, looks.reached].concat().join("; "))
        }
    };
    Err(Refusal::unavailable(what, why).next(format!("skcli module status {}", goal.module)))
}

/// The reports seen while waiting.
struct Looks {
    until: Until,
    /// Servers of which the record has asked for it since the wait began. Before that, this server may not have applied the
    /// change.
    asked: BTreeSet<ServerId>,
    /// Servers that were seen without a recent failure.
    unfailed: BTreeSet<ServerId>,
    reached: Vec<String>,
    missing: Vec<String>,
    given_up: Vec<String>,
}

impl Looks {
    fn new(until: Until) -> Looks {
        Looks {
            until,
            asked: BTreeSet::new(),
            unfailed: BTreeSet::new(),
            reached: Vec::new(),
            missing: Vec::new(),
            given_up: Vec::new(),
        }
    }

    fn begin(&mut self) {
        self.reached.clear();
        self.missing.clear();
        self.given_up.clear();
    }

    fn see(&mut self, record: &Outline, server: ServerId, reply: &ServerModuleReply) {
        let line = format!(
            "{}: {} ({})",
            reply.server,
            reply.state().word(),
            reply.detail
        );
        let failure = |line| match reply.failed_here.as_ref().filter(|_| !reply.is_retrying) {
            Some(why) => format!("{}: {why}", reply.server),
            None => line,
        };
        if self.until.is_asked_for(record, server) {
            self.asked.insert(server);
        } else if self.asked.contains(&server) {
            return self.given_up.push(failure(line));
        }
        if self.until != Until::Stopped
            && (reply.is_retrying || self.has_handed_over(server, reply))
        {
            return self.given_up.push(failure(line));
        }
        if self.until.is_reached(record, server, reply) {
            self.reached.push(line);
        } else {
            self.missing.push(line);
        }
    }

    /// Whether the application has failed on `server` and left it during this wait.
    fn has_handed_over(&mut self, server: ServerId, reply: &ServerModuleReply) -> bool {
        if reply.state() != ModuleState::Unknown && !reply.has_failed_recently {
            self.unfailed.insert(server);
        }
        reply.has_failed_recently && self.unfailed.contains(&server)
    }

    /// The end of the wait: a line about each server, or why the cluster gave up. `None`: it goes on.
    fn end(&mut self) -> Option<Result<Vec<String>, String>> {
        if !self.given_up.is_empty() {
            return Some(Err(self.given_up.join("; ")));
        }
        self.missing
            .is_empty()
            .then(|| Ok(std::mem::take(&mut self.reached)))
    }
}

#[cfg(test)]
mod tests {
    use consensus::state::command::{StepDown, Switchover};
    use consensus::state::{Command, StepDownReason};

    use super::*;
    use crate::agent::Report;
    use crate::services::story::{S1, S2, Story};

    fn reply(state: ModuleState, quality: Quality, detail: &str) -> ServerModuleReply {
        ServerModuleReply {
            server: "s2".to_owned(),
            state: state.into(),
            quality: quality.into(),
            detail: detail.to_owned(),
            ..ServerModuleReply::default()
        }
    }

    fn look(
        looks: &mut Looks,
        story: &Story,
        seen: &ServerModuleReply,
    ) -> Option<Result<Vec<String>, String>> {
        looks.begin();
        looks.see(&story.record().outline(), S2, seen);
        looks.end()
    }

    fn switch_over(story: &mut Story, from: ServerId, to: ServerId) {
        story.apply(Command::Switchover(Switchover {
            module: story.record().name.clone(),
            epoch: story.record().epoch,
            from,
            to,
        }));
    }

    /// `swap --wait` returned when the role had moved, although the new primary still reported itself as an up-to-date
    /// secondary.
    #[test]
    fn regression_a_switchover_is_waited_for_until_the_application_runs() {
        let mut story = Story::mirrored();
        let mut looks = Looks::new(Until::Leads);
        let before = reply(ModuleState::Second, Quality::Ready, "up to date");
        assert_eq!(look(&mut looks, &story, &before), None);
        switch_over(&mut story, S1, S2);
        assert_eq!(look(&mut looks, &story, &before), None);
        let starting = reply(
            ModuleState::Prim,
            Quality::Transient,
            "starting the application",
        );
        assert_eq!(look(&mut looks, &story, &starting), None);
        let runs = reply(ModuleState::Prim, Quality::Ready, "up to date");
        let told = Some(Ok(vec!["s2: PRIM (up to date)".to_owned()]));
        assert_eq!(look(&mut looks, &story, &runs), told);
    }

    /// The wait went on until its deadline after the cluster had given the application up.
    #[test]
    fn regression_a_wait_ends_when_the_application_is_given_up() {
        let mut story = Story::mirrored();
        let mut looks = Looks::new(Until::Leads);
        switch_over(&mut story, S1, S2);
        let fails = reply(
            ModuleState::Prim,
            Quality::NotReady,
            "start_prim failed: exit status: 1",
        );
        assert_eq!(look(&mut looks, &story, &fails), None);
        story.want(S2, Wanted::Stopped);
        let told = look(&mut looks, &story, &fails);
        let why = "s2: PRIM (start_prim failed: exit status: 1)".to_owned();
        assert_eq!(told, Some(Err(why)));
    }

    #[test]
    fn a_primary_has_stopped_when_that_is_on_record() {
        let mut story = Story::mirrored();
        switch_over(&mut story, S1, S2);
        let mut looks = Looks::new(Until::Stopped);
        let stopped = reply(ModuleState::Stop, Quality::NotReady, "stopped");
        assert_eq!(look(&mut looks, &story, &stopped), None);
        story.apply(Command::StepDown(StepDown {
            module: story.record().name.clone(),
            epoch: story.record().epoch,
            server: S2,
            reason: StepDownReason::Stopped,
        }));
        let told = Some(Ok(vec!["s2: STOP (stopped)".to_owned()]));
        assert_eq!(look(&mut looks, &story, &stopped), told);
    }

    #[test]
    fn regression_nobody_waits_for_a_role_that_stays_on_record() {
        let mut story = Story::mirrored();
        switch_over(&mut story, S1, S2);
        let mut record = story.record().clone();
        record.wanted.insert(S2, Wanted::Stopped);
        for keeps_role in [false, true] {
            let report = Report {
                keeps_role,
                trouble: Some("mount its disk".to_owned()),
                ..Report::default()
            };
            let shown = report.shown(Some(&record), S2, |id| id.to_string(), |_| false);
            assert!(shown.detail.ends_with("mount its disk"));
            let seen = ServerModuleReply {
                stopped_as_primary: Some(report.is_stopped_as_primary(shown.state)),
                ..reply(shown.state, shown.quality, "any wording")
            };
            assert_eq!(
                Until::Stopped.is_reached(&record.outline(), S2, &seen),
                keeps_role
            );
        }
    }
}
