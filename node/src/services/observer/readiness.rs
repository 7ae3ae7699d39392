//! The survey of this server: the facts from which `crates/node-core/src/troubles/readiness.rs` tells whether it could take over.
//!
//! One task keeps the survey current, also while nobody watches. The reports carry it to the other members. `needs` reads what a package
//! asks for, `machine` looks whether it is there, and `accepting` records the findings that an operator lives with.

pub(super) mod accept;
mod exports;
pub(in crate::services) mod findings;
mod machine;
pub(in crate::services) mod matching;
mod names;
mod needs;
pub(super) mod owners;
mod system;
mod walk;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::reporter_client::ReporterClient;
use api::peer::v1::{ModuleSurvey, Needs, ServerSurvey, SurveyRequest};
use consensus::state::{ClusterState, EventId, ModuleName, Outline, PackageHash, ServerId, Wanted};
use futures_util::future::join_all;
use module::hosts::Hosts;
use module::{Package, Start};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::checked::{AGE_MAX, Checked as _, in_time};
use super::dial;
use crate::core::troubles::past::Past;
use crate::core::troubles::probes::tablespaces::Tablespaces;
use crate::core::troubles::{Surveyed, foreseen, member_names};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::modules::packages;
use crate::services::access::{console_certificate_until, failing_channels};
use crate::services::rpc::agents::open_copy;
use crate::services::rpc::disk_threads;
use crate::services::rpc::lookup::CATCH_UP_MAX;
use crate::shell::blocking::blocking;
use machine::{Machine, Roots};
use names::NameWatch;

const SURVEY_EVERY: Duration = Duration::from_secs(120);
/// The pause after a change of the cluster state, in which further ones gather.
const SETTLE: Duration = Duration::from_millis(300);
/// While the agent of a module has not opened it, the survey tries this often.
const OPEN_AGAIN: Duration = Duration::from_secs(1);
/// A survey that fails is repeated for this long before the failure is reported. systemd refuses connections while a package update
/// executes it again.
const FAILURE_GRACE: Duration = Duration::from_secs(10);
/// The time for which one survey reads directories, for all modules together. The next one goes on from there.
const WALK_MAX: Duration = Duration::from_millis(200);
/// The same when an operator waits for the result.
const WALK_ASKED_MAX: Duration = Duration::from_secs(5);
/// A server that takes longer has no survey.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// What the task remembers of one module.
struct Known {
    installation: u64,
    package: PackageHash,
    needs: Needs,
    hosts: Hosts,
    start: Start,
    /// `None` without `<systemd>` and `<match>`.
    matching: Option<module::Matching>,
    resets_connections: bool,
    machine: Machine,
    tablespaces: Tablespaces,
    /// The newest event of the module at its last survey.
    surveyed_after: Option<EventId>,
    failing_since: Option<Instant>,
}

struct Surveyor {
    daemon: Arc<Daemon>,
    member: Arc<Member>,
    known: BTreeMap<ModuleName, Known>,
    names: NameWatch,
    is_daemon_disabled: systemd::Result<bool>,
}

/// Surveys each module after each of its events, and all of them every few minutes and on request.
pub(super) async fn keep_surveyed(daemon: Arc<Daemon>) {
    let member = daemon.until_member().await;
    let mut applied = member.consensus.watch();
    let mut asked = member.surveys_asked.subscribe();
    let mut surveyor = Surveyor {
        daemon,
        member,
        known: BTreeMap::new(),
        names: NameWatch::default(),
        is_daemon_disabled: Ok(false),
    };
    let (mut answered, mut all_at) = (0, Instant::now());
    loop {
        let round = *asked.borrow_and_update();
        let is_asked = answered != round;
        if is_asked {
            surveyor.names.forget();
        }
        let is_due = is_asked || Instant::now() >= all_at;
        if is_due || surveyor.is_daemon_disabled.is_err() {
            surveyor.is_daemon_disabled = system::is_daemon_disabled(&surveyor.member.paths).await;
        }
        if is_due {
            all_at = Instant::now() + SURVEY_EVERY;
            for known in surveyor.known.values_mut() {
                known.surveyed_after = None;
            }
        }
        let state = Arc::clone(&applied.borrow_and_update().state);
        let is_whole = surveyor.survey(&state, answered, is_asked).await;
        if is_asked {
            // The agent of a module that was installed just now is still opening it.
            if !is_whole {
                sleep(OPEN_AGAIN).await;
            }
            answered = round;
            surveyor.survey(&state, answered, true).await;
        }
        tokio::select! {
            changed = applied.changed() => match changed {
                Ok(()) => sleep(SETTLE).await,
                Err(_ended) => return,
            },
            _ = asked.changed() => {}
            () = surveyor.member.updates.finished.notified() => all_at = Instant::now(),
            () = surveyor.member.probes.settings_changed.notified() => all_at = Instant::now(),
            () = sleep(OPEN_AGAIN), if !is_whole => {}
            () = sleep_until(all_at) => {}
        }
    }
}

impl Surveyor {
    /// Publishes the result. False when a module is not open yet.
    async fn survey(&mut self, state: &ClusterState, round: u64, is_asked: bool) -> bool {
        let me = self.member.id();
        let here: Vec<Outline> = state.outlines().filter(|each| each.is_on(me)).collect();
        self.known.retain(|name, known| {
            let now = (known.installation, known.package);
            here.iter()
                .any(|each| each.name == *name && (each.installation, each.package) == now)
        });
        let before = Arc::clone(&self.member.survey.borrow());
        let mut survey = ServerSurvey {
            round,
            is_daemon_disabled: matches!(self.is_daemon_disabled, Ok(true)),
            console_certificate_until_unix_ms: console_certificate_until(&self.member, state),
            failing_channels: failing_channels(&self.member, state),
            ..ServerSurvey::default()
        };
        let (past, mut is_whole) = (Past::of(state), true);
        let walk_max = if is_asked { WALK_ASKED_MAX } else { WALK_MAX };
        let walk_max = walk_max / u32::try_from(here.len().max(1)).unwrap_or(u32::MAX);
        for record in &here {
            let newest = past.of_module(&record.name).next();
            let newest = Some(newest.map_or(record.last_cause, |event| event.id));
            let last = before.modules.get(record.name.as_str());
            let known = self.known.get(&record.name);
            // The disk of a stopped module may be unmounted at any moment, so it is read again only on request.
            let is_left_alone = !is_asked
                && last.is_some()
                && state.modules.contains_key(&record.name)
                && record.wanted_on(me) == Wanted::Stopped;
            let now = if known.is_some_and(|known| known.surveyed_after == newest || is_left_alone)
            {
                last.cloned()
            } else {
                // The walk would slow the resync down, whose end is another event.
                let is_periodic = known.is_none_or(|it| it.surveyed_after.is_none());
                let defers_walk = !is_periodic && awaits_resync(state, &record.name);
                let walk_max = if defers_walk {
                    Duration::ZERO
                } else {
                    walk_max
                };
                let member = Arc::clone(&self.member);
                let check = self.of_module(record, newest, walk_max, is_asked);
                let now = in_time("its modules", AGE_MAX, check, |why| expire(&member, &why)).await;
                is_whole &= now.is_some();
                // A copy closes for a moment at some changes, which mends nothing.
                now.or(last.filter(|_| !is_asked).cloned())
            };
            let name = record.name.to_string();
            survey.modules.extend(now.map(|now| (name, now)));
        }
        let mut kept = vec![(String::new(), member_names(state))];
        for (name, known) in &self.known {
            kept.push((name.to_string(), known.hosts.clone()));
        }
        survey.changed_names = self.names.changed(kept).await;
        if survey != **self.member.survey.borrow() {
            self.member.survey.send_replace(Arc::new(survey));
        }
        is_whole
    }

    /// `None` while the agent has not fetched the package or opened the copy, and while a failure may still be transient.
    async fn of_module(
        &mut self,
        record: &Outline,
        newest: Option<EventId>,
        walk_max: Duration,
        is_asked: bool,
    ) -> Option<ModuleSurvey> {
        if !self.known.contains_key(&record.name) {
            let path = self.member.paths.package(&record.package);
            let (installation, hash) = (record.installation, record.package);
            let is_mirror = self.member.state().modules.contains_key(&record.name);
            let known = disk_threads::STATE.run("the package was not read", move || {
                let package = packages::read(&path)?.and_then(|bytes| Package::read(&bytes).ok());
                Ok(package.map(|it| {
                    let configuration = it.configuration();
                    let mut addresses = configuration.virtual_addresses.iter();
                    Known {
                        installation,
                        package: hash,
                        needs: needs::of(&it),
                        hosts: configuration.names.kept.clone(),
                        start: it.start(),
                        matching: matching::of(configuration),
                        resets_connections: is_mirror && addresses.any(|it| it.resets_connections),
                        machine: Machine::default(),
                        tablespaces: Tablespaces::default(),
                        surveyed_after: None,
                        failing_since: None,
                    }
                }))
            });
            self.known.insert(record.name.clone(), known.await.ok()??);
        }
        let known = self.known.get_mut(&record.name)?;
        let _open = open_copy(&self.daemon, &record.name).await;
        let roots = if known.needs.directories.is_empty() {
            Roots::ByPath
        } else {
            let report = self.daemon.agent(&record.name)?.report();
            Roots::Open(report.borrow().copies.clone())
        };
        let mut survey = known.machine.survey(&known.needs, roots, walk_max).await?;
        if let Some(wanted) = known.matching.clone() {
            matching::add_to(
                &mut survey,
                &self.member,
                &record.name,
                wanted,
                &known.needs.directories,
            )
            .await;
        }
        system::add_to(&mut survey, &self.member.paths, &known.needs).await;
        if known.resets_connections {
            blocking(|| host_net::scan_forwarded(|_, _| {}))
                .await
                .or_unknown(
                    "forwarded connections with the kernel module nf_conntrack_netlink",
                    &mut survey.unknown,
                );
        }
        if !known.needs.directories.is_empty() {
            survey
                .unknown
                .extend(self.member.updates.failure.lock().clone());
        }
        let daemon = self.is_daemon_disabled.as_ref().map(drop);
        daemon.or_unknown("that the daemon starts at boot", &mut survey.unknown);
        let has_failed = survey.failure.is_some() || !survey.unknown.is_empty();
        let since = known.failing_since.unwrap_or_else(Instant::now);
        known.failing_since = has_failed.then_some(since);
        if has_failed && !is_asked && since.elapsed() < FAILURE_GRACE {
            return None;
        }
        let started = self
            .member
            .probes
            .entry(&record.name)
            .service
            .map(|it| it.0.started_unix_ms);
        known.tablespaces.add_dropped(
            &mut survey.links_outside,
            started,
            Instant::now().into_std(),
        );
        known.surveyed_after = newest;
        let is_unfenced = match known.start {
            Start::Harmless => false,
            Start::Unknown => {
                let agent = self.daemon.agent(&record.name);
                agent.is_some_and(|agent| agent.report().borrow().has_left_nothing)
            }
            Start::Outside => true,
        };
        Some(ModuleSurvey {
            installation: record.installation,
            is_unfenced,
            ..survey
        })
    }
}

/// One task surveys all modules, so none is current while it hangs.
fn expire(member: &Member, why: &str) {
    member.survey.send_modify(|survey| {
        for module in Arc::make_mut(survey).modules.values_mut() {
            module.unknown.push(why.to_owned());
        }
    });
}

/// True if a server of `module` is up and started, but not in sync.
fn awaits_resync(state: &ClusterState, module: &ModuleName) -> bool {
    state.modules.get(module).is_some_and(|mirror| {
        let mut up = state.members.values().filter(|it| !it.is_down);
        up.any(|it| mirror.wanted_on(it.id) == Wanted::Started && !mirror.in_sync.contains(&it.id))
    })
}

/// A survey of this server that begins after this call.
pub(super) async fn renewed(member: &Member) -> Option<Arc<ServerSurvey>> {
    // A module that was installed on another server a moment ago is checked too. The picture tells of a missing majority.
    let _ = member.consensus.read_index(CATCH_UP_MAX).await;
    let mut round = 0;
    member.surveys_asked.send_modify(|asked| {
        *asked += 1;
        round = *asked;
    });
    let mut surveys = member.survey.subscribe();
    let answered = timeout(ANSWER_MAX, surveys.wait_for(|each| each.round >= round));
    let survey = Arc::clone(&*answered.await.ok()?.ok()?);
    Some(survey)
}

/// New surveys of all members that count as up and give one.
pub(in crate::services) async fn renewed_everywhere(
    member: &Member,
) -> BTreeMap<ServerId, Arc<ServerSurvey>> {
    let ask = |server: ServerId| async move {
        if server == member.id() {
            return Some((server, renewed(member).await?));
        }
        let mut client = ReporterClient::new(dial(member, server).await.ok()?);
        let reply = timeout(ANSWER_MAX, client.survey_server(SurveyRequest {})).await;
        Some((server, Arc::new(reply.ok()?.ok()?.into_inner())))
    };
    let state = member.state();
    let up = state.members.values().filter(|each| !each.is_down);
    let asked: Vec<_> = up.map(|each| ask(each.id)).collect();
    join_all(asked).await.into_iter().flatten().collect()
}

/// The survey of this server for a module that is not installed. There is none below our own mounts, which may wait for this daemon.
pub(super) async fn try_out(member: &Member, needs: &Needs) -> Option<ModuleSurvey> {
    let state = member.state();
    let mut ours = state.modules.values().flat_map(|each| &each.directories);
    let is_below = |mount: &String| {
        let mut directories = needs.directories.iter();
        directories.any(|each| std::path::Path::new(each).starts_with(mount))
    };
    if ours.any(is_below) {
        return None;
    }
    let machine = Machine::default();
    let mut survey = machine.survey(needs, Roots::ByPath, WALK_MAX).await?;
    system::add_to(&mut survey, &member.paths, needs).await;
    Some(survey)
}

/// The findings that `package` would have on `servers`, each with its remedy. The status tells those of a server that does not answer now.
pub(in crate::services) async fn notices(
    member: &Member,
    module: &str,
    package: &Package,
    servers: &[ServerId],
) -> Vec<String> {
    let needs = &needs::of(package);
    let ask = |server: ServerId| async move {
        let survey = if server == member.id() {
            try_out(member, needs).await?
        } else {
            let mut client = ReporterClient::new(dial(member, server).await.ok()?);
            let reply = timeout(ANSWER_MAX, client.survey_needs(needs.clone())).await;
            reply.ok()?.ok()?.into_inner()
        };
        Some((member.name_of(server), survey))
    };
    let asked: Vec<_> = servers.iter().copied().map(ask).collect();
    let answers = join_all(asked).await;
    let surveys = answers.iter().flatten();
    let surveys: Vec<Surveyed<'_>> = surveys.map(|(name, each)| (name.as_str(), each)).collect();
    let findings = foreseen(module, &surveys).into_iter();
    findings
        .filter_map(|each| Some(format!("{}; next: {}", each.what?.text, each.next_command)))
        .collect()
}
