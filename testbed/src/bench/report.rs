//! The table of the benches.

use super::cost_line::CostLine;
use super::farm::FarmLine;
use super::load::Measurement;
use super::many::{AtRest, MODULES};
use super::round_trips::{self, TripColumn};
use super::stand::Trip;
use super::{Figure, TableLine};
use crate::cluster::package::Cache;
use std::io::Write as _;

/// MiB of one write of the lines that are judged by [`Figure::ShippedShare`].
const SHIPPED_MIB: f64 = 0.125;

/// With `cache="writebehind"`, each line that writes is at least so many times as fast as GlusterFS.
const TIMES_GLUSTER_MIN: f64 = 2.0;

/// Everything that was measured.
#[derive(Debug, Default)]
pub(super) struct BenchReport {
    /// [`Trip::Small`].
    ping_us: f64,
    /// [`Trip::Large`].
    shipping_us: f64,
    rows: Vec<FigureRow>,
    memory: Vec<(String, f64)>,
    at_rest: Vec<AtRest>,
    farm: Vec<FarmLine>,
    coming_back: Vec<CostLine>,
    round_trips: Vec<TripColumn>,
    slow_peer: Vec<CostLine>,
    comparisons: Vec<CostLine>,
}

#[derive(Debug)]
struct FigureRow {
    name: String,
    cache: Cache,
    unit: &'static str,
    plain: f64,
    pass: f64,
    mirror: f64,
    verdict: String,
    /// The speed of the mirror by that of GlusterFS, where that is installed.
    times_gluster: Option<f64>,
    is_met: bool,
    is_goal: bool,
    cpu_s_per_gib: f64,
}

impl BenchReport {
    pub(super) fn trip(&mut self, trip: Trip, measured: &Measurement) {
        match trip {
            Trip::Small => self.ping_us = measured.p50_us,
            Trip::Large => self.shipping_us = measured.p50_us,
        }
    }

    pub(super) fn memory(&mut self, memory: &[(String, f64)]) {
        self.memory = memory.to_vec();
    }

    pub(super) fn at_rest(&mut self, servers: Vec<AtRest>) {
        self.at_rest = servers;
    }

    pub(super) fn coming_back(&mut self, lines: Vec<CostLine>) {
        self.coming_back = lines;
    }

    pub(super) fn round_trips(&mut self, columns: Vec<TripColumn>) {
        self.round_trips = columns;
    }

    pub(super) fn slow_peer(&mut self, lines: Vec<CostLine>) {
        self.slow_peer = lines;
    }

    pub(super) fn compare(&mut self, lines: impl IntoIterator<Item = CostLine>) {
        self.comparisons.extend(lines);
    }

    pub(super) fn farm(&mut self, lines: Vec<FarmLine>) {
        self.farm = lines;
    }

    pub(super) fn line(
        &mut self,
        line: &TableLine,
        cache: Cache,
        [plain, pass, mirror, gluster]: &[Measurement; 4],
        cpu_s_per_gib: f64,
    ) {
        type Key = fn(&Measurement) -> f64;
        let own_goal = line.writebehind.filter(|_| cache == Cache::Writebehind);
        let figure = own_goal.unwrap_or(line.figure);
        let (unit, key): (_, Key) = match figure {
            Figure::LatencyAdded(_) | Figure::LatencyFactor(_) => ("us p50", |m| m.p50_us),
            Figure::RateShare(_) | Figure::PlainShare(_) => ("/s", |m| m.per_s),
            Figure::ThroughputShare(_) | Figure::ShippedShare(_) => ("MiB/s", |m| m.mib_per_s),
        };
        let times_gluster = (gluster.per_s > 0.0).then(|| mirror.per_s / gluster.per_s);
        let (plain, pass, mirror) = (key(plain), key(pass), key(mirror));
        let (mut verdict, mut is_met) = self.judge(figure, plain, pass, mirror);
        if own_goal.is_some() && times_gluster.is_some_and(|times| times < TIMES_GLUSTER_MIN) {
            verdict += &format!("; not {TIMES_GLUSTER_MIN} times GlusterFS");
            is_met = false;
        }
        let name = match cache {
            Cache::Writethrough => line.name.to_owned(),
            Cache::Writeback | Cache::Writebehind => format!("{}, {}", line.name, cache.name()),
        };
        self.rows.push(FigureRow {
            name,
            cache,
            unit,
            plain,
            pass,
            mirror,
            verdict,
            times_gluster,
            is_met,
            is_goal: line.is_goal || own_goal.is_some(),
            cpu_s_per_gib,
        });
    }

    fn judge(&self, figure: Figure, plain: f64, pass: f64, mirror: f64) -> (String, bool) {
        match figure {
            Figure::LatencyAdded(allowed) => {
                let added = mirror - pass - self.ping_us;
                let text = format!("pass-through + ping-pong {added:+.0} us (at most +{allowed})");
                (text, added <= f64::from(allowed))
            }
            Figure::RateShare(least) | Figure::ThroughputShare(least) => {
                let share = Share::new(mirror, pass, least);
                (format!("{share}"), share.is_met())
            }
            Figure::LatencyFactor(most) => {
                let (factor, most) = (mirror / pass, f64::from(most) / 100.0);
                (
                    format!("{factor:.2} times pass-through (at most {most:.2})"),
                    factor <= most,
                )
            }
            Figure::PlainShare(least) => {
                let share = Share::new(mirror, plain, least);
                (
                    format!(
                        "{:.2} of plain (at least {:.2})",
                        share.reached, share.least
                    ),
                    share.is_met(),
                )
            }
            Figure::ShippedShare(least) => {
                let share = Share::new(mirror, pass, least);
                let pass_us = SHIPPED_MIB * 1e6 / pass.max(f64::MIN_POSITIVE);
                let left = pass_us / (pass_us + self.shipping_us);
                let text = format!("{share}; bare TCP alone leaves {left:.2}");
                (text, share.is_met())
            }
        }
    }

    /// With `only_regressions`, a missed goal does not fail the run.
    pub(super) fn has_passed(&self, only_regressions: bool) -> bool {
        match only_regressions {
            true => !self.comparisons.iter().any(|it| it.is_regression),
            false => self.all_goals_met(),
        }
    }

    fn all_goals_met(&self) -> bool {
        let lines = self.rows.iter().all(|row| row.is_met || !row.is_goal);
        lines
            && self.round_trips.iter().all(TripColumn::is_met)
            && self.comparisons.iter().all(CostLine::is_met)
            && self.slow_peer.iter().all(CostLine::is_met)
            && self.coming_back.iter().all(CostLine::is_met)
            && self.farm.iter().all(|line| line.met)
            && self.at_rest.iter().all(AtRest::is_within_goals)
    }

    pub(super) fn print(&self, is_json: bool) -> anyhow::Result<()> {
        let mut out = std::io::stdout();
        if !self.memory.is_empty() {
            self.print_mirror(&mut out)?;
        }
        if !self.round_trips.is_empty() {
            writeln!(out, "{}", round_trips::table(&self.round_trips))?;
        }
        for line in self
            .comparisons
            .iter()
            .chain(&self.slow_peer)
            .chain(&self.coming_back)
        {
            writeln!(out, "{line}")?;
        }
        for line in &self.farm {
            writeln!(out, "{line}")?;
        }
        if is_json {
            writeln!(out, "{}", self.json())?;
        }
        Ok(())
    }

    fn print_mirror(&self, out: &mut std::io::Stdout) -> anyhow::Result<()> {
        let mut table = comfy_table::Table::new();
        table.load_style(comfy_table::presets::UTF8_FULL_CONDENSED);
        table.set_header(vec![
            "",
            "unit",
            "plain",
            "pass-through",
            "mirror",
            "verdict",
            "CPU s/GiB, both",
            "times GlusterFS (goal 4, writebehind 2)",
        ]);
        for row in &self.rows {
            let mark = match (row.is_goal, row.is_met) {
                (false, _) => "",
                (true, true) => "met: ",
                (true, false) => "MISSED: ",
            };
            table.add_row(vec![
                row.name.clone(),
                row.unit.to_owned(),
                format!("{:.0}", row.plain),
                format!("{:.0}", row.pass),
                format!("{:.0}", row.mirror),
                format!("{mark}{}", row.verdict),
                format!("{:.1}", row.cpu_s_per_gib),
                row.times_gluster
                    .map_or("not installed".to_owned(), |times| format!("{times:.1}")),
            ]);
        }
        writeln!(
            out,
            "over the same wire, bare TCP: 4 KiB ping-pong {:.0} us p50, 128 KiB and an answer {:.0} us p50",
            self.ping_us, self.shipping_us
        )?;
        writeln!(out, "{table}")?;
        if self.rows.iter().any(|row| row.cache != Cache::Writethrough) {
            writeln!(
                out,
                "the rates of writeback and writebehind include a last sync, which waits for all that is queued"
            )?;
        }
        for (name, mib) in &self.memory {
            writeln!(out, "resident memory of sknode on {name}: {mib:.0} MiB")?;
        }
        for each in &self.at_rest {
            let mark = if each.is_within_goals() {
                "met"
            } else {
                "MISSED"
            };
            writeln!(
                out,
                "{MODULES} modules at rest, {}: {:.1} % of a core, {:.0} MiB ({mark}: {})",
                each.server,
                each.core_share * 100.0,
                each.memory_mib,
                AtRest::goals()
            )?;
        }
        Ok(())
    }

    fn json(&self) -> serde_json::Value {
        let lines: Vec<_> = self
            .rows
            .iter()
            .map(|row| {
                serde_json::json!({
                    "name": row.name, "unit": row.unit, "plain": row.plain, "pass_through": row.pass,
                    "mirror": row.mirror, "goal": row.is_goal, "met": row.is_met,
                    "cpu_s_per_gib": row.cpu_s_per_gib, "times_gluster": row.times_gluster,
                    "cache": row.cache.name(),
                })
            })
            .collect();
        serde_json::json!({
            "ping_pong_us": self.ping_us,
            "shipping_us": self.shipping_us,
            "passed": self.all_goals_met(),
            "lines": lines,
            "at_rest": self.at_rest,
            "farm": self.farm, "coming_back": self.coming_back,
            "round_trips": self.round_trips, "slow_peer": self.slow_peer,
            "comparisons": self.comparisons,
            "memory_mib": self.memory.iter().cloned().collect::<std::collections::BTreeMap<_, _>>(),
        })
    }
}

/// Part of the pass-through's figure that the mirror reaches.
#[derive(Debug, Clone, Copy)]
struct Share {
    reached: f64,
    least: f64,
}

impl Share {
    fn new(mirror: f64, pass: f64, least_hundredths: u32) -> Share {
        Share {
            reached: mirror / pass.max(f64::MIN_POSITIVE),
            least: f64::from(least_hundredths) / 100.0,
        }
    }

    fn is_met(self) -> bool {
        self.reached >= self.least
    }
}

impl std::fmt::Display for Share {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Share { reached, least } = self;
        write!(f, "{reached:.2} of pass-through (at least {least:.2})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The name of the row of a mirror that reaches `per_s` of the pass-through's 100, and whether the run has passed.
    fn judged(cache: Cache, per_s: f64, gluster_per_s: f64) -> (String, bool) {
        let line = TableLine {
            name: "create",
            arguments: &[],
            figure: Figure::RateShare(40),
            is_goal: true,
            writebehind: Some(Figure::RateShare(60)),
        };
        let middles = [200.0, 100.0, per_s, gluster_per_s].map(|per_s| Measurement {
            per_s,
            ..Measurement::default()
        });
        let mut report = BenchReport::default();
        report.line(&line, cache, &middles, 0.0);
        (report.rows[0].name.clone(), report.all_goals_met())
    }

    #[test]
    fn only_a_line_that_is_slower_in_every_round_is_a_regression() {
        let passes = |rates: &[f64]| {
            let mut report = BenchReport::default();
            let ratios = crate::bench::cost_line::Ratios::of(rates, &[100.0; 3]);
            report.compare([CostLine::against_earlier("create", ratios)]);
            [true, false].map(|only_regressions| report.has_passed(only_regressions))
        };
        assert_eq!(passes(&[60.0, 95.0, 100.0]), [true, true]);
        assert_eq!(passes(&[60.0, 70.0, 100.0]), [true, false]);
        assert_eq!(passes(&[75.0, 79.0, 70.0]), [false, false]);
    }

    #[test]
    fn writebehind_has_its_own_goal_and_must_double_gluster() {
        let default = judged(Cache::Writethrough, 50.0, 40.0);
        assert_eq!(default, ("create".to_owned(), true));
        let behind = judged(Cache::Writebehind, 50.0, 0.0);
        assert_eq!(behind, ("create, writebehind".to_owned(), false));
        assert!(judged(Cache::Writebehind, 70.0, 0.0).1);
        assert!(judged(Cache::Writebehind, 70.0, 30.0).1);
        assert!(!judged(Cache::Writebehind, 70.0, 40.0).1);
    }
}
