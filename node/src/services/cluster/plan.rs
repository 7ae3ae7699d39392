//! `skcli cluster plan`: gathers the record and the figures of all servers for the planner.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::peer::v1::relay_reply::Outcome;
use api::peer::v1::relay_request::Call;
use api::peer::v1::{CopyUsage, ModuleUsage, UsageReply, UsageRequest};
use api::v1::{ClusterPlanReply, MemberReply};
use consensus::state::{ClusterState, MemberKind, Outline, ServerId, Wanted};
use tokio::sync::Semaphore;

use crate::agent::Report;
use crate::core::placement::{Placement, PlanMember, PlanModule, ThirdVote};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::agents::open_copy;
use crate::services::rpc::arguments::millis;
use crate::services::rpc::forward;
use crate::shell::blocking::blocking;
use crate::shell::cgroup::Cgroup;
use crate::shell::usage::{self, Ticks};

/// The use of the processors is the mean over this time.
const SAMPLE: Duration = Duration::from_millis(500);
/// A server counts the files of its copies for this time at most.
const COUNTING_MAX: Duration = Duration::from_secs(2);
/// The figures of a server that takes longer are not known.
const USAGE_DEADLINE: Duration = Duration::from_secs(5);
/// Limits the threads that a hanging disk can hold. Further callers wait until their deadline.
static MEASURING: Semaphore = Semaphore::const_new(4);

pub(crate) async fn plan(
    daemon: &Daemon,
    member: &Arc<Member>,
    members: &[MemberReply],
) -> ClusterPlanReply {
    let state = &member.state();
    let asked = state.members.values().map(|each| async move {
        let is_witness = each.kind == MemberKind::Witness;
        let usage = match is_witness || each.is_down {
            true => None,
            false => tokio::time::timeout(USAGE_DEADLINE, usage_of(daemon, member, each.id))
                .await
                .ok()
                .flatten(),
        };
        let is_voter = members
            .iter()
            .any(|shown| shown.id == each.id.0 && shown.is_voter);
        (
            each.name.to_string(),
            PlanMember {
                is_witness,
                is_voter,
                is_down: each.is_down,
                usage,
            },
        )
    });
    let placement = Placement {
        members: futures_util::future::join_all(asked)
            .await
            .into_iter()
            .collect(),
        modules: state
            .outlines()
            .map(|record| on_record(state, &record))
            .collect(),
        third_vote: match (state.vote_holder(), state.tiebreaker()) {
            (Some(holder), _) => ThirdVote::HeldBy(state.name_of(holder)),
            (None, Some(_)) => ThirdVote::Free,
            (None, None) => ThirdVote::Missing,
        },
    };
    ClusterPlanReply {
        applied_age_ms: member.majority_age().map_or(u64::MAX, millis),
        ..blocking(move || placement.plan()).await
    }
}

fn on_record(state: &ClusterState, record: &Outline) -> PlanModule {
    let name = |server| state.name_of(server);
    let mirror = state.modules.get(&record.name);
    PlanModule {
        name: record.name.to_string(),
        mode: state
            .farm(&record.name)
            .map_or("mirror", |farm| farm.mode()),
        servers: record.hosts().map(name).collect(),
        started: record
            .hosts()
            .filter(|host| record.wanted_on(*host) == Wanted::Started)
            .map(name)
            .collect(),
        active: record.active.iter().copied().map(name).collect(),
        in_sync: mirror
            .iter()
            .flat_map(|mirror| &mirror.in_sync)
            .copied()
            .map(name)
            .collect(),
        needs_majority: mirror.map_or(!record.addresses.is_empty(), |mirror| {
            mirror.in_sync.len() > 1 || !mirror.has_files()
        }),
    }
}

async fn usage_of(daemon: &Daemon, member: &Arc<Member>, server: ServerId) -> Option<UsageReply> {
    if server == member.id() {
        return here(daemon, member).await;
    }
    let asked = forward::ask(
        member,
        server,
        Call::Usage(UsageRequest {}),
        "there are no metrics",
    );
    let Outcome::Usage(usage) = asked.await.ok()? else {
        return None;
    };
    Some(usage)
}

/// A module of this server that is about to be measured.
struct Measured {
    name: String,
    report: Report,
    /// One of its copies is not in sync, so their sizes matter.
    is_behind: bool,
}

/// The figures of this server; `None`: the kernel does not give them.
pub(crate) async fn here(daemon: &Daemon, member: &Member) -> Option<UsageReply> {
    let permit = MEASURING.acquire().await.ok()?;
    let (state, root) = (member.state(), member.paths.root().to_owned());
    let _open =
        futures_util::future::join_all(state.modules.keys().map(|it| open_copy(daemon, it))).await;
    let measured = |record: Outline| {
        Some(Measured {
            name: record.name.to_string(),
            report: daemon.agent(&record.name)?.report().borrow().clone(),
            is_behind: state
                .modules
                .get(&record.name)
                .is_some_and(|mirror| mirror.in_sync.len() < 2),
        })
    };
    let modules: Vec<Measured> = state.outlines().filter_map(measured).collect();
    blocking(move || {
        let _permit = permit;
        measure(&Cgroup::of_root(&root).ok()?, &modules)
    })
    .await
}

fn measure(top: &Cgroup, modules: &[Measured]) -> Option<UsageReply> {
    let times = || -> Vec<Option<u64>> {
        modules
            .iter()
            .map(|module| usage::processor_us(&top.existing_child(&module.name)?))
            .collect()
    };
    let (began, ticks_before, before) = (Instant::now(), Ticks::read()?, times());
    std::thread::sleep(SAMPLE);
    let (passed_ms, ticks, after) = (millis(began.elapsed()), Ticks::read()?, times());
    let count_until = Instant::now() + COUNTING_MAX;
    let modules = modules
        .iter()
        .zip(before)
        .zip(after)
        .map(|((module, before), after)| {
            let used_us = after
                .zip(before)
                .and_then(|(after, before)| after.checked_sub(before));
            (
                module.name.clone(),
                module.usage(top, used_us.map(|us| us / passed_ms), count_until),
            )
        });
    let (memory_bytes_used, memory_bytes) = usage::memory()?;
    Some(UsageReply {
        memory_bytes,
        memory_bytes_used,
        millicores: ticks.millicores,
        millicores_used: ticks.millicores_since(ticks_before)?,
        modules: modules.collect(),
    })
}

impl Measured {
    fn usage(&self, top: &Cgroup, millicores: Option<u64>, count_until: Instant) -> ModuleUsage {
        let memory_bytes = top
            .existing_child(&self.name)
            .as_ref()
            .and_then(usage::memory_bytes);
        let service = self.report.service.as_ref();
        ModuleUsage {
            memory_bytes,
            // An empty cgroup does not mean an idle application, which may be a unit of systemd.
            millicores: memory_bytes.and(millicores),
            copies: self.copies(count_until).unwrap_or_default(),
            home: service.and_then(|service| service.default_primary.clone()),
            exclusive: service.and_then(|service| service.exclusive.clone()),
            excluded_by: self.report.excluded_by.as_ref().map(ToString::to_string),
            failover_off: service.is_some_and(|service| !service.failover),
        }
    }

    fn copies(&self, count_until: Instant) -> Option<Vec<CopyUsage>> {
        let (group, until) = (
            self.report.copies.upgrade()?,
            self.is_behind.then_some(count_until),
        );
        group
            .copies()
            .iter()
            .map(|copy| usage::copy(copy.directory(), copy.root(), until))
            .collect()
    }
}
