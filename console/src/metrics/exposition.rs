//! The names of all metrics, and the text format of Prometheus.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use crate::text::visible;

/// Name without `sidekick_`, type and help. Names and labels are stable: they are only ever added.
const FAMILIES: &str = "\
build_info gauge Always 1. The label has the version of the daemon.
daemon_up gauge 1 while the daemon responds to the console.
has_majority gauge 1 while this server has quorum.
state_age_seconds gauge Time since this server last had quorum.
certificate_expiry_timestamp_seconds gauge When the member certificate of this server expires.
member_down gauge 1 while a quorum considers the member down.
lan_heard_age_seconds gauge Time since this server last received a heartbeat from the member on the LAN.
tiebreaker_info gauge Always 1. The label says how ties are broken.
tiebreaker_healthy gauge 1 while the last check of the tie-breaker by this server succeeded.
tiebreaker_ready gauge 1 while this server could take the third vote.
tiebreaker_vote_held gauge 1 while this server holds the third vote.
module_state gauge 1 for the state that the module has on this server.
module_ready gauge 1 while this server serves the module, or is its ready secondary.
module_evidence gauge 1 for the state of each health condition.
module_served_timestamp_seconds gauge When this server last served the mirror successfully.
module_primary gauge 1 while this server is PRIM or ALONE.
module_in_sync_copies gauge Copies that have every acknowledged write.
module_role_changes_total counter Changes of the primary by failover, switchover or force.
module_last_gap_seconds gauge Time without service at the last change of the primary.
module_sent_bytes_total counter Bytes that this primary has sent to its secondary.
module_unacknowledged_bytes gauge Bytes that the secondary has not acknowledged yet.
module_unacknowledged_age_seconds gauge Age of the oldest change that the secondary has not acknowledged yet.
module_acknowledge_seconds histogram Time until the secondary acknowledges a change.
module_reintegration_bytes gauge Size of the running resync of this copy.
module_reintegration_done_bytes gauge The part of the resync that is done.
module_reintegration_left_seconds gauge Time until the final sync to disk of the resync starts.
farm_buckets gauge Share of this server in the first group of the farm, of 1024.
farm_open gauge 1 while this server takes new clients of the farm.
trouble gauge 1 while the alert is open; absent otherwise.
finding_accepted gauge 1 while a finding that an operator has accepted still applies.
notifications_failed_total counter Deliveries by this console that have failed.
fleet_state gauge 1 for the state of each other cluster that this console shows.
fleet_age_seconds gauge Time since this console last reached the other cluster.
console_streams gauge Open event streams of this console.
logins_refused_total counter Logins that this console has refused.";

type Labels<'a> = &'a [(&'a str, &'a str)];

pub(super) fn families() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    FAMILIES.lines().filter_map(|line| {
        let mut parts = line.splitn(3, ' ');
        Some((parts.next()?, parts.next()?, parts.next()?))
    })
}

pub(super) struct Exposition {
    /// The labels of every sample.
    common: Vec<String>,
    series: BTreeSet<String>,
    /// The lines of each family.
    lines: BTreeMap<&'static str, String>,
}

impl Exposition {
    pub(super) fn new(common: Labels<'_>) -> Exposition {
        Exposition {
            common: pairs(common),
            series: BTreeSet::new(),
            lines: BTreeMap::new(),
        }
    }

    pub(super) fn flag(&mut self, family: &'static str, labels: Labels<'_>, holds: bool) {
        self.number(family, labels, holds.into());
    }

    pub(super) fn number(&mut self, family: &'static str, labels: Labels<'_>, value: u64) {
        self.sample(family, "", labels, &value);
    }

    /// `None` is not known, and is left out.
    pub(super) fn seconds(&mut self, family: &'static str, labels: Labels<'_>, ms: Option<u64>) {
        if let Some(ms) = ms {
            self.sample(family, "", labels, &(ms as f64 / 1e3));
        }
    }

    /// `None` is never.
    pub(super) fn age(&mut self, family: &'static str, labels: Labels<'_>, ms: Option<u64>) {
        match ms {
            Some(_) => self.seconds(family, labels, ms),
            None => self.sample(family, "", labels, &"+Inf"),
        }
    }

    /// A series is written once, because Prometheus refuses a second sample of it.
    pub(super) fn sample(
        &mut self,
        family: &'static str,
        suffix: &str,
        labels: Labels<'_>,
        value: &dyn Display,
    ) {
        let labels = [self.common.clone(), pairs(labels)].concat().join(",");
        let series = format!("sidekick_{family}{suffix}{{{labels}}}");
        if self.series.insert(series.clone()) {
            *self.lines.entry(family).or_default() += &format!("{series} {value}\n");
        }
    }

    pub(super) fn text(&self) -> String {
        let blocks = families().filter_map(|(name, kind, help)| {
            let lines = self.lines.get(name)?;
            Some(format!(
                "# HELP sidekick_{name} {help}\n# TYPE sidekick_{name} {kind}\n{lines}"
            ))
        });
        blocks.collect()
    }
}

fn pairs(labels: Labels<'_>) -> Vec<String> {
    let escaped = |value: &str| {
        visible(value)
            .replace('\\', r"\\")
            .replace('"', r#"\""#)
            .replace('\n', r"\n")
    };
    labels
        .iter()
        .map(|(name, value)| format!("{name}=\"{}\"", escaped(value)))
        .collect()
}
