//! The one task that draws the picture for all watchers. It waits for no disk, no member and no watcher.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::alerts::Kind;
use api::console::v1::{Headline, ModuleView, Overview};
use api::health::Condition;
use api::peer::v1::{ModuleProbes, ModuleReport, ProbeOutcome, ServerSurvey, TiebreakerReport};
use consensus::state::{ClusterState, MirrorRecord, ModuleName, ServerId};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::figures::{self, Figures};
use super::following::Following;
use super::own::{BEAT, GATHER, TICK, has_majority};
use super::recorder::Recorder;
use super::{probes, readiness, views};
use crate::core::cluster::tiebreaker;
use crate::core::troubles::past::Past;
use crate::core::troubles::{HealthInput, Sign, Troubles};
use crate::daemon::Daemon;
use crate::member::{Member, unix_ms};
use crate::on_demand::Publisher;
use crate::services::cluster::join::host_name;
use crate::services::cluster::tiebreaker::checked_everywhere;
use crate::services::rpc::arguments::millis;

/// The first picture waits this long for the reports, and a member that has just started for a majority.
const FIRST_WORD_MAX: Duration = Duration::from_millis(800);
/// The same for a check, in which a late report is a finding.
const CHECK_WORD_MAX: Duration = Duration::from_secs(5);
/// After this time the last regular check of the tie-breaker stands in.
const CHECK_TIEBREAKER_MAX: Duration = Duration::from_secs(30);

/// What the servers have found for one check. It takes the place of what their reports say, which may be older.
struct Checked {
    surveys: BTreeMap<ServerId, Arc<ServerSurvey>>,
    tiebreakers: BTreeMap<ServerId, TiebreakerReport>,
}

/// The cluster at one moment.
#[derive(Clone, Default)]
pub(super) struct Picture {
    /// Without events.
    pub(super) overview: Overview,
    /// Each watcher takes the events that it lacks from here.
    pub(super) state: Arc<ClusterState>,
    /// The daemon has just started and applies old entries again, whose events are no news.
    pub(super) is_catching_up: bool,
}

pub(super) async fn keep_drawn(
    daemon: Arc<Daemon>,
    recorder: Arc<Recorder>,
    publisher: Publisher<Picture>,
) {
    loop {
        if let Some(member) = daemon.member().filter(|_| daemon.unfit().is_none()) {
            let builder =
                OverviewBuilder::new(&daemon, member, Some(&recorder), Troubles::default());
            builder.run(&publisher).await;
        }
        publisher.send_replace(Some(Arc::new(of_outsider(&daemon))));
        tokio::select! {
            _ = daemon.until_member(), if daemon.unfit().is_none() => {}
            () = sleep(BEAT) => {}
        }
    }
}

/// One picture, with surveys that are made for it.
pub(super) async fn checked(
    daemon: &Arc<Daemon>,
    member: Arc<Member>,
    recorder: &Recorder,
) -> Overview {
    let (mut surveys, tiebreakers) = tokio::join!(
        readiness::renewed_everywhere(&member),
        checked_everywhere(&member, CHECK_TIEBREAKER_MAX)
    );
    if let Some(own) = surveys.get_mut(&member.id()) {
        *own = Arc::new(probes::added_to(Arc::clone(own), daemon, &member).await);
    }
    let mut builder = OverviewBuilder::new(daemon, member, Some(recorder), Troubles::of_check());
    builder.wait_for_first_words(CHECK_WORD_MAX).await;
    builder
        .draw(Some(&Checked {
            surveys,
            tiebreakers,
        }))
        .overview
}

/// The unaccepted findings that may keep a mirror from working on one of its servers. Waits only for the reports of those two.
pub(in crate::services) async fn switchover_risks(
    daemon: &Arc<Daemon>,
    member: &Arc<Member>,
    record: &MirrorRecord,
) -> Vec<String> {
    let mut builder = OverviewBuilder::new(daemon, Arc::clone(member), None, Troubles::default());
    let following = &mut builder.following;
    following.update(daemon, member, &member.state());
    let reported = async {
        while !record
            .servers
            .iter()
            .all(|it| following.reports.contains_key(it))
        {
            following.news().await;
        }
    };
    let _ = timeout(FIRST_WORD_MAX, reported).await;
    let troubles = builder.draw(None).overview.troubles.into_iter();
    troubles
        .filter(|it| it.module == record.name.as_str() && it.accepted.is_none())
        .filter_map(|it| it.what)
        .filter(|it| Kind::named(&it.kind).and_then(Kind::condition) == Some(Condition::Standby))
        .map(|it| it.text)
        .collect()
}

/// The picture of a server that has no cluster, or must not take part in it.
fn of_outsider(daemon: &Daemon) -> Picture {
    let member = daemon.member().filter(|_| daemon.unfit().is_some());
    let name = member
        .as_ref()
        .map_or_else(host_name, |member| member.name().to_string());
    let why = crate::services::rpc::lookup::why_inactive(daemon)
        .map(|(why, next)| format!("{why}; next: {next}"));
    let joining = daemon.reverted.obstacle.load_full().map(|it| {
        format!(
            "it was reverted, and keeps trying to join again: {}",
            it.why
        )
    });
    let (sign, said) = match why.or(joining) {
        Some(why) => (
            Sign::Unknown,
            Kind::Unfit.sentence(&[("member", &name), ("detail", &why)]),
        ),
        None => (Sign::Off, Kind::NoCluster.sentence(&[("member", &name)])),
    };
    let overview = Overview {
        cluster: member
            .map(|member| member.identity.cluster.to_string())
            .unwrap_or_default(),
        answered_by: name,
        at_unix_ms: unix_ms(),
        headline: Some(Headline {
            sign: sign.word().to_owned(),
            sentences: vec![said],
            module: String::new(),
        }),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Overview::default()
    };
    Picture {
        overview,
        ..Picture::default()
    }
}

fn is_pending(probes: &ModuleProbes) -> bool {
    let service = probes
        .service
        .iter()
        .flat_map(|it| [&it.clients, &it.listening]);
    service
        .chain([&probes.application])
        .flatten()
        .any(|it| it.outcome() == ProbeOutcome::Pending)
}

/// Gives a command the same health that the status shows.
pub(in crate::services) struct HealthWatch<'a>(OverviewBuilder<'a>);

impl<'a> HealthWatch<'a> {
    pub(in crate::services) async fn start(daemon: &'a Arc<Daemon>, member: &Arc<Member>) -> Self {
        let mut builder =
            OverviewBuilder::new(daemon, Arc::clone(member), None, Troubles::default());
        builder.wait_for_first_words(FIRST_WORD_MAX).await;
        HealthWatch(builder)
    }

    /// The report of `server` from which [`HealthWatch::module`] was last computed.
    pub(in crate::services) fn report(
        &self,
        name: &ModuleName,
        server: ServerId,
    ) -> Option<&ModuleReport> {
        let reported = self
            .0
            .following
            .reports
            .get(&server)
            .filter(|it| it.is_live)?;
        reported.modules.get(name.as_str()).map(Arc::as_ref)
    }

    pub(in crate::services) fn module(&mut self, name: &ModuleName) -> ModuleView {
        let mut modules = self.0.draw(None).overview.modules.into_iter();
        modules
            .find(|it| it.name == name.as_str())
            .unwrap_or_default()
    }
}

struct OverviewBuilder<'a> {
    daemon: &'a Arc<Daemon>,
    member: Arc<Member>,
    recorder: Option<&'a Recorder>,
    following: Following,
    troubles: Troubles,
    figures: Figures,
    drawn_at: Instant,
}

impl<'a> OverviewBuilder<'a> {
    fn new(
        daemon: &'a Arc<Daemon>,
        member: Arc<Member>,
        recorder: Option<&'a Recorder>,
        troubles: Troubles,
    ) -> Self {
        OverviewBuilder {
            daemon,
            member,
            recorder,
            following: Following::new(),
            troubles,
            figures: Figures::new(),
            drawn_at: Instant::now(),
        }
    }

    /// Returns when this server takes no part any more.
    async fn run(mut self, publisher: &Publisher<Picture>) {
        let mut applied = self.member.consensus.watch();
        self.wait_for_first_words(FIRST_WORD_MAX).await;
        let mut beat_at = Instant::now();
        while self.daemon.unfit().is_none() {
            applied.mark_unchanged();
            if Instant::now() >= beat_at {
                beat_at = Instant::now() + BEAT;
                self.figures = figures::read(
                    self.daemon,
                    &self.member.state(),
                    std::mem::take(&mut self.figures),
                );
            }
            let picture = self.draw(None);
            let may_open = picture
                .overview
                .troubles
                .iter()
                .any(|trouble| !trouble.is_open && trouble.accepted.is_none());
            publisher.send_replace(Some(Arc::new(picture)));
            // However many modules change, the picture leaves most of the time to their agents.
            sleep(GATHER.max(3 * self.drawn_at.elapsed()).min(TICK)).await;
            tokio::select! {
                Ok(()) = applied.changed() => {}
                () = self.following.news() => {}
                () = sleep(TICK), if may_open => {}
                () = sleep_until(beat_at) => {}
            }
        }
    }

    /// What has not come by then is drawn as unknown.
    async fn wait_for_first_words(&mut self, patience: Duration) {
        if self.member.majority_age().is_none() {
            self.member.hear_majority(patience).await;
        }
        let state = self.member.state();
        self.following.update(self.daemon, &self.member, &state);
        let complete = async {
            self.following.first_reports(&state).await;
            while self.has_pending_probes(&state) {
                self.following.news().await;
            }
        };
        let _ = timeout(patience, complete).await;
    }

    fn has_pending_probes(&self, state: &ClusterState) -> bool {
        let mut reports = self.following.reports.values().flat_map(|it| &it.modules);
        reports.any(|(module, report)| {
            let is_mirror = || state.modules.keys().any(|it| it.as_str() == module);
            let probes = report.probes.as_ref().filter(|_| report.takes_clients);
            probes.is_some_and(|it| is_pending(it) || it.service.is_none() && is_mirror())
        })
    }

    fn draw(&mut self, checked: Option<&Checked>) -> Picture {
        let passed = std::mem::replace(&mut self.drawn_at, Instant::now()).elapsed();
        let member = &self.member;
        // Read these first: then the state is at least as new as they say.
        let (has_majority, age_ms) = (has_majority(member), member.majority_age().map(millis));
        let is_catching_up = !*member.start_is_applied().borrow();
        let status = member.consensus.status();
        self.following.update(self.daemon, member, &status.state);
        if let Some(checked) = checked {
            for (server, reported) in &mut self.following.reports {
                let reported = Arc::make_mut(reported);
                reported.survey = checked.surveys.get(server).cloned();
                for (module, found) in reported.survey.iter().flat_map(|it| &it.probes) {
                    // A report that has arrived since may have the result that was still pending.
                    if let Some(report) = reported.modules.get_mut(module).filter(|_| {
                        (found.service.is_some() || found.farm.is_some()) && !is_pending(found)
                    }) {
                        Arc::make_mut(report).probes = Some(found.clone());
                    }
                }
                if let Some(found) = checked.tiebreakers.get(server) {
                    reported.member.tiebreaker = Some(found.clone());
                }
            }
        }
        let input = HealthInput {
            state: &status.state,
            past: Past::of(&status.state),
            me: member.id(),
            name: member.name().to_string(),
            has_majority,
            is_rejoining: member.consensus.is_rejoining(),
            majority_age_ms: age_ms,
            reports: &self.following.reports,
            now_unix_ms: unix_ms(),
        };
        let verdict = self.troubles.look(&input, millis(passed));
        let modules = verdict.modules.iter().filter_map(|(name, sign)| {
            let mut view = views::module(
                &input,
                &input.state.outline(name)?,
                *sign,
                self.figures.get(name),
            );
            view.role_changes = self
                .recorder
                .map(|it| it.role_changes(name))
                .unwrap_or_default();
            view.evidence = verdict.evidence.get(name).cloned().unwrap_or_default();
            Some(view)
        });
        let overview = Overview {
            cluster: member.identity.cluster.to_string(),
            answered_by: input.name.clone(),
            at_unix_ms: input.now_unix_ms,
            age_ms,
            has_majority,
            members: views::members(&input, &status, &verdict.troubles),
            modules: modules.collect(),
            headline: Some(verdict.headline),
            troubles: verdict.troubles,
            events: Vec::new(),
            tiebreaker: Some(tiebreaker::view(input.state, has_majority, |server| {
                input.live(server)?.member.tiebreaker.as_ref()
            })),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        Picture {
            overview,
            state: Arc::clone(&status.state),
            is_catching_up,
        }
    }
}
