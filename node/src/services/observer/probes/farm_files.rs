//! A farm with `<match follow="on">`: every server watches for lasting writes, and the source passes its changes on.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use api::peer::v1::ProbeOutcome::{Confirmed, Failed, NotChecked, Pending, Unknown};
use api::peer::v1::{FarmProbes, ProbeResult};
use consensus::state::{ClusterState, Incarnation, PackageHash, ServerId};
use module::Configuration;
use protect::coverage::{Addition, Coverage};
use protect::fallback::TRIAL;
use protect::farm::Digests;
use protect::files::Standing;
use tokio::time::{Instant, sleep_until};
use watcher::Query;

use super::{Subject, scope_of};
use crate::agent::Report;
use crate::core::cluster::farm_source::FarmSource;
use crate::services::Refusal;
use crate::services::module::protection::rollout::Rollout;
use crate::services::module::protection::try_turn;
use crate::shell::blocking::blocking;
use crate::shell::open_files::footprint::PLACES_MAX;
use crate::shell::open_files::watcher::{activity, start};

const INTERVAL: Duration = Duration::from_secs(10);
/// Reading a large tree takes at most this part of the time.
const PAUSE_FACTOR: u32 = 30;
/// How often the other servers are compared while nothing changes here.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(60);
/// A rollout that keeps failing takes at most this part of the time, because other changes wait for it.
const RETRY_FACTOR: u32 = 4;
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

pub(super) async fn keep_following(mut subject: Subject) {
    let (mut written, mut source) = (BTreeSet::new(), Source::default());
    let mut report = subject.next_report().await;
    let mut requests = subject.member.surveys_asked.subscribe();
    loop {
        let (mut pause, round) = (INTERVAL, *requests.borrow_and_update());
        let configuration = report.configuration.clone();
        match configuration.filter(|it| it.matching.follows) {
            Some(configuration) => {
                // A source that is drained or stopped still passes its changes on.
                let mut probes = match report.takes_clients() {
                    true => watch(&subject, &report, &configuration, &mut written).await,
                    false => FarmProbes::default(),
                };
                // A long rollout must not hide the result.
                source.show(&mut probes);
                subject
                    .member
                    .probes
                    .farms
                    .lock()
                    .insert(subject.module.clone(), probes.clone());
                pause = Box::pin(source.follow(&subject, &report, &configuration)).await;
                source.show(&mut probes);
                subject
                    .member
                    .probes
                    .farms
                    .lock()
                    .insert(subject.module.clone(), probes);
            }
            None => _ = subject.member.probes.farms.lock().remove(&subject.module),
        }
        subject
            .member
            .probes
            .farm_rounds
            .send_modify(|all| _ = all.insert(subject.module.clone(), round));
        let (next_at, before) = (
            Instant::now() + pause,
            (report.takes_clients(), report.package),
        );
        while before == (report.takes_clients(), report.package) {
            tokio::select! {
                next = subject.next_report() => report = next,
                () = sleep_until(next_at) => break,
                // Nothing announces a change on another server.
                _ = requests.changed() => {
                    source.last = None;
                    break;
                }
            }
        }
    }
}

/// `written` are the lasting files of the application. They stay reported while they exist.
async fn watch(
    subject: &Subject,
    report: &Report,
    configuration: &Configuration,
    written: &mut BTreeSet<PathBuf>,
) -> FarmProbes {
    start().await;
    let scope = scope_of(&subject.member, &subject.module, report);
    let found = async {
        let owners = blocking(move || scope.owners()).await?;
        activity(Query {
            owners,
            within: None,
            written: written.clone(),
        })
        .await
    };
    // Unlike `Coverage::of`, this counts a write to the content.
    let coverage = Coverage {
        replicated: Vec::new(),
        matching: configuration.matching.clone(),
    };
    let writes = match found.await {
        Err(error) => Unknown.with(format!(
            "the watcher of its files does not respond: {error}"
        )),
        Ok(activity) => {
            *written = activity.written;
            written.retain(|it| !it.starts_with("/var/cache") && coverage.of_write(it).is_some());
            match activity.unwatched {
                Some(why) => {
                    NotChecked.with(format!("lasting writes may go unnoticed, because {why}"))
                }
                None => Confirmed.with("it has written no lasting data"),
            }
        }
    };
    // Making a whole directory of content local would end its copying.
    let place = |file: &PathBuf| match file.parent() {
        Some(parent)
            if coverage
                .matching
                .content
                .iter()
                .any(|it| parent.starts_with(it)) =>
        {
            Some(Addition {
                path: if coverage.matching.content.contains(parent) {
                    file.clone()
                } else {
                    parent.to_owned()
                },
                is_data: true,
            })
        }
        _ => coverage.of_write(file),
    };
    let places = Addition::outermost(written.iter().filter_map(place))
        .into_iter()
        .take(PLACES_MAX);
    FarmProbes {
        written: places.map(|it| it.path.display().to_string()).collect(),
        writes: Some(writes),
        ..FarmProbes::default()
    }
}

/// A change of these makes a rollout due.
#[derive(PartialEq)]
struct Causes {
    standings: [Standing; 2],
    settings: Digests,
    copies_settings: bool,
    is_loaded: bool,
    package: Option<PackageHash>,
    servers: Vec<(ServerId, Incarnation, bool)>,
}

#[derive(Default)]
struct Source {
    /// The settings, and when they were first seen.
    settings: Option<(Digests, Instant)>,
    /// Those of the last rollout, and when it is repeated unless they change.
    last: Option<(Causes, Instant)>,
    result: Option<Result<ProbeResult, Refusal>>,
    renewed_over_http: Vec<String>,
}

impl Source {
    fn show(&self, probes: &mut FarmProbes) {
        probes.renewed_over_http.clone_from(&self.renewed_over_http);
        (probes.rollout, probes.rollout_next) = match &self.result {
            None => (None, String::new()),
            Some(Ok(result)) => (Some(result.clone()), String::new()),
            Some(Err(refusal)) if refusal.is_unavailable() => {
                (Some(Unknown.with(refusal.why())), String::new())
            }
            Some(Err(refusal)) => {
                let next = Some(refusal.next_command()).filter(|it| !it.is_empty());
                (
                    Some(Failed.with(refusal.why())),
                    next.unwrap_or("skcli cluster check").to_owned(),
                )
            }
        };
    }

    /// Returns the pause before the next call.
    async fn follow(
        &mut self,
        subject: &Subject,
        report: &Report,
        configuration: &Configuration,
    ) -> Duration {
        let (member, module, state) = (&subject.member, &subject.module, subject.member.state());
        if FarmSource::of(&state, module).is_none_or(|it| it.server != member.id()) {
            *self = Source::default();
            return INTERVAL;
        }
        if report.in_maintenance {
            (self.last, self.result) = (
                None,
                Some(Ok(NotChecked.with("nothing is copied during maintenance"))),
            );
            return INTERVAL;
        }
        let Some(_turn) = try_turn().await else {
            if self.last.is_none() && matches!(self.result, Some(Ok(_))) {
                self.result = Some(Ok(
                    Pending.with("its servers are compared after another change has finished")
                ));
            }
            return INTERVAL;
        };
        let author = member.author();
        let rollout = Rollout::new(
            (&subject.daemon, member),
            module,
            configuration,
            member.id(),
            &author,
        );
        let began = Instant::now();
        let ours = match rollout.observe(member.id()).await {
            Ok(ours) => ours,
            Err(refusal) => {
                (self.last, self.result) = (None, Some(Err(refusal)));
                return INTERVAL;
            }
        };
        self.renewed_over_http = Vec::from_iter(ours.renewed_over_http.clone());
        let pause = (began.elapsed() * PAUSE_FACTOR).clamp(INTERVAL, COMPARISON_INTERVAL);
        if self
            .settings
            .as_ref()
            .is_none_or(|it| it.0 != ours.settings)
        {
            self.settings = Some((ours.settings.clone(), began));
        }
        let is_settled = ours.is_loaded
            || self
                .settings
                .as_ref()
                .is_some_and(|it| began - it.1 >= TRIAL);
        let pause = if is_settled { pause } else { INTERVAL };
        let causes = Causes {
            standings: [ours.content_standing, ours.settings_standing],
            settings: ours.settings.clone(),
            copies_settings: is_settled,
            is_loaded: ours.is_loaded,
            package: report.package,
            servers: servers_of(&state, subject),
        };
        let is_well = matches!(&self.result, Some(Ok(_)));
        if self
            .last
            .as_ref()
            .is_some_and(|(former, due_at)| *former == causes && began < *due_at)
        {
            return pause;
        }
        // A large copy takes minutes, during which the other servers serve outdated content.
        if is_well
            && !ours.content_standing.is_recorded
            && let Some(probes) = member.probes.farms.lock().get_mut(module)
        {
            probes.rollout = Some(Pending.with("its content has changed, and is being copied"));
        }
        let progress = Box::pin(rollout.run(&ours, causes.copies_settings)).await;
        let due_at = match progress.obstacle {
            None => began + COMPARISON_INTERVAL,
            Some(_) => began + (began.elapsed() * RETRY_FACTOR).min(RETRY_AFTER_MAX),
        };
        self.last = Some((causes, due_at));
        self.result = Some(match progress.obstacle {
            Some(refusal) => Err(refusal),
            None if progress.is_behind => Ok(Pending.with(
                "its settings have changed, and follow after a minute without a further edit",
            )),
            None => Ok(Confirmed.with(format!("its servers have the files of {}", member.name()))),
        });
        pause
    }
}

fn servers_of(state: &ClusterState, subject: &Subject) -> Vec<(ServerId, Incarnation, bool)> {
    let hosts = state
        .farm(&subject.module)
        .into_iter()
        .flat_map(|it| it.servers.keys());
    let members = hosts.filter_map(|it| state.members.get(it));
    members
        .map(|it| (it.id, it.incarnation, it.is_down))
        .collect()
}
