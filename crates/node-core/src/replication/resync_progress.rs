//! The progress of a reintegration as operators see it, over all its sessions.
//!
//! A session that follows a cut begins at the last resume point, so its totals may be smaller. Progress is therefore derived from what
//! is left, and never goes back.

use std::collections::VecDeque;
use std::time::Duration;

use fs_mirror::{Progress, ResyncLimit, ResyncPhase};

/// Speed and limit are those of the last samples, which lie at least this far apart.
const SAMPLE_EVERY: Duration = Duration::from_millis(500);
const SAMPLES_MAX: usize = 30;

/// What operators see.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct ShownProgress {
    /// The furthest that any session has come, and the bytes that all of them have sent.
    pub reached: Progress,
    /// `None` while the total still grows. 100 only when the copy counts.
    pub percent: Option<u64>,
    /// Until the last sync begins; `None` while the total or the speed is not known.
    pub time_left: Option<Duration>,
    /// What took most of the time lately.
    pub limit: Option<ResyncLimit>,
    /// Sessions that were lost.
    pub interruptions: u64,
    /// A session runs.
    pub has_stream: bool,
}

/// The running or last reintegration of one tenure.
#[derive(Debug, Default)]
pub struct Reintegration {
    shown: Option<ShownProgress>,
    sent_before: u64,
    samples: VecDeque<Progress>,
}

impl Reintegration {
    /// Begins one, unless one is under way.
    pub fn begin(&mut self) {
        if self
            .shown
            .is_none_or(|shown| shown.reached.phase == ResyncPhase::Done)
        {
            self.shown = Some(ShownProgress::default());
        }
    }

    /// A session has begun that compares.
    pub fn on_attached(&mut self) {
        self.begin();
        self.samples.clear();
        let shown = self.shown.get_or_insert_default();
        (self.sent_before, shown.has_stream) = (shown.reached.bytes_sent, true);
    }

    /// The session has ended with these figures.
    pub fn on_lost(&mut self, last: Progress) {
        self.look(last, false);
        // The figures of a complete resync would describe a copy that is now falling behind.
        self.shown
            .take_if(|shown| shown.reached.phase == ResyncPhase::Done);
        if let Some(shown) = self.shown.as_mut().filter(|shown| shown.has_stream) {
            shown.interruptions += 1;
            (shown.has_stream, shown.time_left, shown.limit) = (false, None, None);
        }
    }

    /// Takes the figures of the running session. `counts`: the record names the peer.
    pub fn look(&mut self, now: Progress, counts: bool) -> Option<ShownProgress> {
        let shown = self.shown.as_mut()?;
        if !shown.has_stream {
            return self.shown;
        }
        shown.raise(now, self.sent_before);
        if self
            .samples
            .back()
            .is_none_or(|last| now.elapsed >= last.elapsed + SAMPLE_EVERY)
        {
            self.samples.push_back(now);
        }
        if self.samples.len() > SAMPLES_MAX {
            self.samples.pop_front();
        }
        let earlier = self.samples.front().filter(|earlier| {
            now.phase < ResyncPhase::Done && now.elapsed >= earlier.elapsed + SAMPLE_EVERY
        });
        shown.limit = earlier.and_then(|earlier| limit(earlier, &now));
        shown.time_left = time_left(&self.samples, &now);
        if counts && now.phase == ResyncPhase::Done {
            shown.complete();
        }
        self.shown
    }
}

impl ShownProgress {
    fn raise(&mut self, now: Progress, sent_before: u64) {
        let reached = &mut self.reached;
        reached.phase = reached.phase.max(now.phase.min(ResyncPhase::Finishing));
        reached.bytes_total = reached.bytes_total.max(now.bytes_total);
        reached.bytes_done = reached.bytes_done.max(now.bytes_done);
        reached.bytes_sent = reached.bytes_sent.max(sent_before + now.bytes_sent);
        reached.entries = reached.entries.max(now.entries);
        reached.files_total = reached.files_total.max(now.files_total);
        reached.files_done = reached.files_done.max(now.files_done);
        if now.phase > ResyncPhase::Examining {
            reached.is_from_journals = now.is_from_journals;
        }
        if now.phase > ResyncPhase::Listing {
            let bytes_left = now.bytes_total.saturating_sub(now.bytes_done);
            let files_left = now.files_total.saturating_sub(now.files_done);
            reached.bytes_done = reached.bytes_done.max(reached.bytes_total - bytes_left);
            reached.files_done = reached.files_done.max(reached.files_total - files_left);
            let percent = reached
                .bytes_done
                .saturating_mul(100)
                .checked_div(reached.bytes_total);
            self.percent = self.percent.max(percent.map(|percent| percent.min(99)));
        }
    }

    fn complete(&mut self) {
        let reached = &mut self.reached;
        reached.phase = ResyncPhase::Done;
        (reached.bytes_done, reached.files_done) = (reached.bytes_total, reached.files_total);
        (self.percent, self.has_stream) = (Some(100), false);
    }
}

fn limit(earlier: &Progress, now: &Progress) -> Option<ResyncLimit> {
    let lately = |limit: &ResyncLimit| {
        now.spent[*limit as usize].saturating_sub(earlier.spent[*limit as usize])
    };
    [
        ResyncLimit::Reading,
        ResyncLimit::Peer,
        ResyncLimit::Bandwidth,
    ]
    .into_iter()
    .max_by_key(lately)
}

/// The time and the bytes of the longest run of `samples` at less than half the median speed.
fn longest_stall(samples: &[&Progress]) -> (Duration, u64) {
    let step = |pair: &[&Progress]| {
        (
            pair[1].elapsed.saturating_sub(pair[0].elapsed),
            pair[1].bytes_done.saturating_sub(pair[0].bytes_done),
        )
    };
    let steps = Vec::from_iter(samples.windows(2).map(step));
    let speed =
        |(took, bytes): &(Duration, u64)| u128::from(*bytes) * 1000 / took.as_millis().max(1);
    let mut speeds = Vec::from_iter(steps.iter().map(speed));
    speeds.sort_unstable();
    let median = speeds.get(speeds.len() / 2).copied().unwrap_or(0);
    let stalls = steps.split(|it| 2 * speed(it) >= median);
    let totals = stalls.map(|run| {
        (
            run.iter().map(|it| it.0).sum(),
            run.iter().map(|it| it.1).sum(),
        )
    });
    totals.max().unwrap_or_default()
}

/// A single stall, as when a disk flushes its cache, says nothing about the rest. Further ones count.
fn time_left(samples: &VecDeque<Progress>, now: &Progress) -> Option<Duration> {
    let samples = Vec::from_iter(
        samples
            .iter()
            .filter(|it| it.phase == ResyncPhase::Comparing),
    );
    let (earlier, (stalled_for, stalled_bytes)) = (samples.first()?, longest_stall(&samples));
    let took = now.elapsed.saturating_sub(earlier.elapsed + stalled_for);
    if now.phase != ResyncPhase::Comparing || took < SAMPLE_EVERY {
        return None;
    }
    let left = now.bytes_total.saturating_sub(now.bytes_done);
    let done = now
        .bytes_done
        .saturating_sub(earlier.bytes_done + stalled_bytes);
    let ms = (took.as_millis() * u128::from(left)).checked_div(done.into())?;
    u64::try_from(ms).ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64, phase: ResyncPhase, bytes_done: u64) -> Progress {
        let elapsed = Duration::from_secs(seconds);
        Progress {
            phase,
            elapsed,
            spent: [Duration::ZERO, elapsed, Duration::ZERO],
            entries: bytes_done / 10,
            bytes_total: 1000,
            bytes_done,
            bytes_sent: bytes_done,
            ..Progress::default()
        }
    }

    #[test]
    fn one_stall_is_not_extrapolated_but_repeated_ones_are() {
        let seconds_left = |done: &[u64]| {
            let sample = |(second, done): (u64, &u64)| Progress {
                phase: ResyncPhase::Comparing,
                elapsed: Duration::from_secs(second),
                bytes_done: *done,
                bytes_total: 1000,
                ..Progress::default()
            };
            let samples = VecDeque::from_iter((0..).zip(done).map(sample));
            time_left(&samples, samples.back().unwrap())
                .unwrap()
                .as_secs()
        };
        assert_eq!(seconds_left(&[0, 10, 20, 30, 31, 32, 42]), 95);
        assert_eq!(seconds_left(&[0, 10, 10, 20, 20, 30, 30, 40]), 144);
    }

    #[test]
    fn regression_a_disconnected_copy_is_not_shown_as_complete() {
        let (mut meter, done) = (Reintegration::default(), at(9, ResyncPhase::Done, 1000));
        meter.on_attached();
        assert_eq!(meter.look(done, true).unwrap().percent, Some(100));
        meter.on_lost(done);
        assert_eq!(meter.look(done, false), None);
    }

    #[test]
    fn a_resumed_session_continues_the_percentage() {
        let mut meter = Reintegration::default();
        meter.on_attached();
        meter.on_lost(at(6, ResyncPhase::Comparing, 600));
        meter.on_attached();
        let resumed = Progress {
            bytes_total: 450,
            ..at(1, ResyncPhase::Comparing, 150)
        };
        let shown = meter.look(resumed, false).unwrap();
        assert_eq!((shown.percent, shown.reached.bytes_done), (Some(70), 700));
    }

    #[test]
    fn a_cut_takes_nothing_back_and_the_time_left_knows_of_it() {
        let mut meter = Reintegration::default();
        meter.on_attached();
        let listing = meter.look(at(1, ResyncPhase::Listing, 100), false).unwrap();
        assert_eq!((listing.percent, listing.time_left), (None, None));
        meter.on_lost(at(6, ResyncPhase::Comparing, 600));
        meter.on_attached();
        meter.look(at(0, ResyncPhase::Comparing, 0), false);
        let again = meter
            .look(at(1, ResyncPhase::Comparing, 100), false)
            .unwrap();
        assert_eq!(
            (
                again.percent,
                again.reached.bytes_done,
                again.reached.bytes_sent
            ),
            (Some(60), 600, 700)
        );
        assert_eq!(again.reached.entries, 60);
        assert_eq!(
            (again.time_left, again.limit),
            (Some(Duration::from_secs(9)), Some(ResyncLimit::Peer))
        );
        let ends = [false, true].map(|counts| {
            meter
                .look(at(9, ResyncPhase::Done, 1000), counts)
                .unwrap()
                .percent
        });
        assert_eq!(ends, [Some(99), Some(100)]);
        meter.on_attached();
        assert_eq!(
            meter.look(Progress::default(), false).unwrap().reached,
            Progress::default()
        );
    }
}
