//! `skcli module drill`: proves that the standby can serve by switching over, probing the service there, and switching back.
//!
//! The primary runs it to its end, even if the caller disconnects.

mod comparison;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use api::console::v1::ModuleView;
use api::health::{Condition, State};
use api::peer::v1::{ControlRequest, ModuleTestResults, Verb};
use api::plan::Line;
use api::v1::{ChangeReply, ModuleRequest};
use consensus::state::{MirrorRecord, ModuleName, Note, RequestKind, ServerId, Wanted};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use self::comparison::Comparison;
use super::{CONTROL_DEADLINE, at_primary, start, swap};
use crate::core::troubles::past::{Past, follows_failure};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::module::protection::module_request;
use crate::services::observer::overview::HealthWatch;
use crate::services::observer::probes::{Subject, records};
use crate::services::rpc::lookup::{newest_mirror, require_member};
use crate::services::rpc::preconditions::check_epoch;
use crate::services::rpc::refusal::Refusal;

const NOT_STARTED: &str = "the drill was not started";
const POLL_EVERY: Duration = Duration::from_millis(100);
/// How long evidence may stay missing, and how long the copies may take to be in sync again.
const EVIDENCE_MAX: Duration = Duration::from_secs(60);
const REASON_CHARS_MAX: usize = 300;
const SERVICE: [Condition; 2] = [Condition::Application, Condition::Clients];

pub(crate) async fn drill(
    daemon: &Arc<Daemon>,
    request: ModuleRequest,
) -> Result<ChangeReply, Refusal> {
    at_primary(daemon, request, Verb::Drill, "the drill did not succeed").await
}

/// Runs the drills of `drillat` while this server is the primary.
pub(in crate::services) async fn keep_scheduled(mut subject: Subject) {
    let (mut before, mut serves_since) = (SystemTime::now(), Instant::now());
    let mut was_serving = false;
    loop {
        let report = subject.next_report().await;
        let now = SystemTime::now();
        if !(std::mem::replace(&mut was_serving, report.takes_clients()) && was_serving) {
            serves_since = Instant::now();
        }
        let schedule = report.service.and_then(|it| it.drill_at);
        // A standby whose clock is behind must not start a second drill during the first.
        let is_due = serves_since.elapsed() > EVIDENCE_MAX
            && schedule.is_some_and(|it| it.is_between(before, now));
        before = now;
        if is_due {
            let (module, author) = (&subject.module, "drillat");
            let request = module_request(module.as_str(), author, "");
            if let Err(refusal) = drill(&subject.daemon, request).await {
                let text = format!("the scheduled drill did not succeed: {}", refusal.why());
                tracing::warn!(%module, "{text}");
                let note = Note::new("drill_missed", &[("reason", refusal.why())], text);
                drop(records::record(&subject.member, module, author, &|_| {}, Some(note)).await);
            }
            serves_since = Instant::now();
        }
    }
}

/// Runs on the primary. Boxed, because it sends further commands the same way that it has arrived.
pub(super) fn here<'a>(
    daemon: &'a Arc<Daemon>,
    request: &'a ControlRequest,
) -> BoxFuture<'a, Result<ChangeReply, Refusal>> {
    Box::pin(async move {
        let member = require_member(daemon, NOT_STARTED)?;
        let (state, record) = newest_mirror(&member, NOT_STARTED, &request.module).await?;
        check_epoch(&state, NOT_STARTED, &record.name, request.expected_epoch)?;
        let mut drill = Drill {
            daemon,
            request,
            health: HealthWatch::start(daemon, &member).await,
            module: &record.name,
            member,
        };
        let standby = drill.check_start(&record)?;
        match request.dry_run {
            true => drill.plan(&record, standby).await,
            false => drill.run(&record, standby).await,
        }
    })
}

struct Drill<'a> {
    daemon: &'a Arc<Daemon>,
    member: Arc<Member>,
    request: &'a ControlRequest,
    module: &'a ModuleName,
    health: HealthWatch<'a>,
}

/// Why a server has not served.
enum Miss {
    Failed(String),
    /// An operator has stopped or moved the module.
    Interrupted,
}

impl Drill<'_> {
    fn refusal(&self, what: &str, why: impl Into<String>) -> Refusal {
        Refusal::not_now(what, why).next(format!("skcli module status {}", self.module))
    }

    fn command(&self) -> ModuleRequest {
        ModuleRequest {
            dry_run: self.request.dry_run,
            ..module_request(self.module.as_str(), &self.request.author, "")
        }
    }

    fn record(&self) -> Option<MirrorRecord> {
        self.member.state().modules.get(self.module).cloned()
    }

    /// Returns the standby. A drill must not give clients wrong data, nor blame the standby for a fault that the primary has too.
    fn check_start(&mut self, record: &MirrorRecord) -> Result<ServerId, Refusal> {
        let standby = record
            .peer_of(self.member.id())
            .filter(|it| record.in_sync.contains(it));
        let standby = standby.ok_or_else(|| self.refusal(NOT_STARTED, "no standby is in sync"))?;
        let view = self.health.module(self.module);
        let needed = [
            Condition::Application,
            Condition::Clients,
            Condition::Data,
            Condition::Copies,
        ];
        match view
            .evidence_in(&needed, &[State::Failed, State::Unknown])
            .first()
        {
            Some(fault) => {
                Err(Refusal::not_now(NOT_STARTED, &fault.detail).next("skcli cluster check"))
            }
            None if view.evidence_in(&needed, &[State::Pending]).is_empty() => Ok(standby),
            None => Err(self.refusal(
                NOT_STARTED,
                "the module is still being checked after a start, a switchover or another drill",
            )),
        }
    }

    async fn plan(&self, record: &MirrorRecord, standby: ServerId) -> Result<ChangeReply, Refusal> {
        let (home, standby, module) = (
            self.member.name(),
            self.member.name_of(standby),
            self.module,
        );
        let switchover = swap::swap(self.daemon, self.command()).await?.into_plan();
        let steps = [
            Line::step(format!("{module} switches over to {standby}")),
            Line::step(format!("{home} probes it as a client")),
            Line::step(format!(
                "{module} switches back to {home}, also if it fails on {standby}"
            )),
            Line::risk(if swap::keeps_guest(self.daemon, module) {
                "the guest pauses twice"
            } else {
                "clients are disconnected twice"
            }),
        ];
        Ok(ChangeReply::new(steps, record.epoch.0)
            .followed_by(switchover.into_iter().filter(Line::is_risk)))
    }

    async fn run(
        &mut self,
        record: &MirrorRecord,
        standby: ServerId,
    ) -> Result<ChangeReply, Refusal> {
        let mut comparison = Comparison::start(
            &self.member,
            record,
            Duration::from_secs(self.request.wait_s),
        )
        .await?;
        let (home, module, began) = (self.member.id(), self.module, Instant::now());
        let (home_name, standby_name) = (self.member.name_of(home), self.member.name_of(standby));
        swap::swap(
            self.daemon,
            ModuleRequest {
                expected_epoch: record.epoch.0,
                ..self.command()
            },
        )
        .await?;
        let there = match self.until_served(standby, began).await {
            Ok(served) => Ok(served),
            Err(Miss::Failed(why)) => Err(why),
            Err(Miss::Interrupted) => {
                return Err(self.refusal(
                    "the drill was interrupted",
                    "another command has stopped or moved the module",
                ));
            }
        };
        if let (Some(comparison), Ok(_)) = (&mut comparison, &there) {
            comparison.observe_standby(standby).await;
        }
        let back = self.switch_back(standby).await;
        let equal = match comparison.filter(|_| there.is_ok()) {
            Some(comparison) => comparison.conclude(back.is_ok()).await,
            None => Ok(String::new()),
        };
        let there = there
            .and_then(|(pause, view)| Ok((pause, view, equal?)))
            .map_err(|why| String::from_iter(why.chars().take(REASON_CHARS_MAX)));
        let failure = there.as_ref().err();
        let unrecorded = self.save(standby, failure).await.err();
        let unrecorded = unrecorded.map(|it| format!("the result was not recorded: {}", it.why()));
        let outcome = match &back {
            Ok(_) => format!(
                "{home_name} serves again, {:.1} s after the drill started",
                began.elapsed().as_secs_f64()
            ),
            Err(why) => format!("{module} has not returned to {home_name}: {why}"),
        };
        match (there, back) {
            (Ok((first, view, equal)), Ok(second)) => {
                let mut lines = vec![Line::info(format!(
                    "module {module}: {standby_name} served after a pause of {first:.1} s"
                ))];
                for (state, label) in [
                    (State::Confirmed, "confirmed"),
                    (State::NotChecked, "not checked"),
                    (State::Accepted, "accepted"),
                ] {
                    lines.extend(
                        view.evidence_in(&SERVICE, &[state])
                            .iter()
                            .map(|it| Line::info(format!("  {} {label}: {}", it.kind, it.detail))),
                    );
                }
                lines.extend(
                    (!equal.is_empty())
                        .then(|| Line::info(format!("  the same as on {home_name}: {equal}"))),
                );
                lines.push(Line::info(format!(
                    "module {module}: {home_name} serves again after a pause of {second:.1} s"
                )));
                lines.extend(unrecorded.map(Line::notice));
                Ok(ChangeReply::new(
                    lines,
                    self.record().map_or(0, |it| it.epoch.0),
                ))
            }
            (Ok(_), Err(_)) => Err(self.refusal(
                &format!("the drill passed on {standby_name}, but did not finish"),
                outcome,
            )),
            (Err(why), _) => {
                let why = Vec::from_iter([why, outcome].into_iter().chain(unrecorded)).join("; ");
                Err(
                    Refusal::failed(format!("the drill failed on {standby_name}"), why)
                        .next(format!("skcli module log {module}    # on {standby_name}")),
                )
            }
        }
    }

    /// Returns the pause in seconds.
    async fn switch_back(&mut self, standby: ServerId) -> Result<f64, String> {
        let (deadline, mut began) = (Instant::now() + EVIDENCE_MAX, Instant::now());
        while let Some(record) = self
            .record()
            .filter(|it| it.primary != Some(self.member.id()))
        {
            began = Instant::now();
            // The epoch keeps this from undoing a failover that has just brought the module back.
            let swapped = swap::swap(
                self.daemon,
                ModuleRequest {
                    expected_epoch: record.epoch.0,
                    ..self.command()
                },
            )
            .await;
            match swapped {
                Ok(_) => break,
                Err(refusal) if Instant::now() >= deadline => return Err(refusal.why().to_owned()),
                Err(_) => sleep(POLL_EVERY).await,
            }
        }
        let served = self.until_served(self.member.id(), began).await;
        // Repeated failures stop the module on the standby, which would leave one copy.
        if served.is_ok()
            && self
                .member
                .state()
                .facts
                .request(self.module, standby, RequestKind::GivenUp)
                .is_some()
        {
            let request = ModuleRequest {
                server: self.member.name_of(standby),
                ..self.command()
            };
            if let Err(refusal) = start::start(self.daemon, request).await {
                tracing::warn!(module = %self.module, "the standby stays stopped after the drill: {}", refusal.why());
            }
        }
        match served {
            Ok((pause, _)) => Ok(pause),
            Err(Miss::Failed(why)) => Err(why),
            Err(Miss::Interrupted) => Err("another command has stopped or moved it".to_owned()),
        }
    }

    /// Waits for the evidence that `server` serves after a switchover. Returns the pause in seconds.
    async fn until_served(
        &mut self,
        server: ServerId,
        began: Instant,
    ) -> Result<(f64, ModuleView), Miss> {
        // This server may not have applied the switchover yet.
        drop(newest_mirror(&self.member, NOT_STARTED, self.module.as_str()).await);
        let (grace, mut started_at) = (Duration::from_secs(self.request.wait_s), None);
        loop {
            let view = self.health.module(self.module);
            self.check_role(server)?;
            let report = self
                .health
                .report(self.module, server)
                .filter(|it| it.epoch >= view.epoch);
            if let Some(why) = report.and_then(|it| it.application_failure.clone()) {
                return Err(Miss::Failed(why));
            }
            if report.is_some_and(|it| it.takes_clients) && !view.evidence.is_empty() {
                let running_for = started_at.get_or_insert_with(Instant::now).elapsed();
                let failed = view.evidence_in(&SERVICE, &[State::Failed]);
                let missing = view.evidence_in(&SERVICE, &[State::Pending, State::Unknown]);
                if failed.is_empty() && missing.is_empty() {
                    return Ok((began.elapsed().as_secs_f64(), view));
                }
                let failed = failed.first().filter(|_| running_for >= grace);
                if let Some(fault) = failed.or(missing
                    .first()
                    .filter(|_| running_for >= grace.max(EVIDENCE_MAX)))
                {
                    return Err(Miss::Failed(fault.detail.clone()));
                }
            } else if let Some(shown) = report
                .and_then(|it| it.shown.as_ref())
                .filter(|it| it.quality() == api::v1::Quality::NotReady)
            {
                return Err(Miss::Failed(shown.detail.clone()));
            } else if began.elapsed() >= CONTROL_DEADLINE {
                return Err(Miss::Failed(format!(
                    "the application did not start within {} s",
                    CONTROL_DEADLINE.as_secs()
                )));
            }
            sleep(POLL_EVERY).await;
        }
    }

    fn check_role(&self, server: ServerId) -> Result<(), Miss> {
        let state = self.member.state();
        let record = state.modules.get(self.module).ok_or(Miss::Interrupted)?;
        if record.primary == Some(server) && record.wanted_on(server) == Wanted::Started {
            return Ok(());
        }
        let past = Past::of(&state);
        let moved = past
            .last_move(self.module)
            .filter(|it| follows_failure(it))
            .map(|it| match evidence::Evidence::read(&it.evidence).cause {
                evidence::Cause::Failure(why) => why,
                _ => it.kind.to_string(),
            });
        let why = state
            .facts
            .request(self.module, server, RequestKind::GivenUp)
            .map(|it| it.reason.clone())
            .or(moved);
        Err(why.map_or(Miss::Interrupted, Miss::Failed))
    }

    /// A success clears the failures of both servers, because this one served before the drill.
    async fn save(&self, standby: ServerId, failure: Option<&String>) -> Result<(), Refusal> {
        let server = self.member.name_of(standby);
        let note = match failure {
            Some(why) => Note::new(
                "drill_failed",
                &[("server", &server), ("reason", why)],
                format!("the drill failed on {server}: {why}"),
            ),
            None => Note::new(
                "drill_passed",
                &[("server", &server)],
                format!("the drill passed on {server}"),
            ),
        };
        let edit = |results: &mut ModuleTestResults| {
            results.drilled_unix_ms = Some(crate::member::unix_ms());
            results.drill_failures = failure
                .map(|why| (standby.0, why.clone()))
                .into_iter()
                .collect();
        };
        records::record(
            &self.member,
            self.module,
            &self.request.author,
            &edit,
            Some(note),
        )
        .await
    }
}
