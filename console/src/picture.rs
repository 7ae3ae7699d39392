//! The one `Watch` of the console: the newest overview, and its changes for all event streams.
//!
//! Changes count when the beat ends their batch, so nobody sees half of one. Each batch is encoded once.

use crate::daemon::{Daemon, RETRY_AFTER};
use crate::text::frame;
use api::console::v1::update::Change;
use api::console::v1::{Overview, WatchRequest};
use bytes::Bytes;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{broadcast, watch};

/// The daemon sends a beat every two seconds.
const SILENT_AFTER: Duration = Duration::from_millis(3500);
const SILENCE_TOLD_EVERY: Duration = Duration::from_millis(500);
/// A stream that is further behind gets the whole picture instead.
const BATCHES_BEHIND_MAX: usize = 64;
/// One change arrives as several batches, and each costs a write to every stream. So the more streams are open, the longer they wait for
/// the rest: 100 ms with 200 streams.
const DELAY_PER_STREAM: Duration = Duration::from_micros(500);
/// One TLS record. Larger batches are not copied for each stream.
const MERGED_BYTES_MAX: usize = 16 << 10;
const EVENTS_KEPT: usize = 50;

/// What the daemon said last.
#[derive(Clone)]
pub(crate) struct Seen {
    /// `None` until the daemon has answered once.
    pub(crate) overview: Option<Arc<Overview>>,
    heard: Instant,
    is_connected: bool,
}

impl Seen {
    /// For how long the daemon has not answered. `None`: it answers.
    pub(crate) fn silence(&self) -> Option<Duration> {
        Some(self.heard.elapsed()).filter(|age| !self.is_connected || *age >= SILENT_AFTER)
    }

    /// The overview, unless it is stale.
    pub(crate) fn live(&self) -> Option<Arc<Overview>> {
        self.overview.clone().filter(|_| self.silence().is_none())
    }

    fn silence_frame(&self) -> Option<String> {
        let silent_ms = self.silence()?.as_millis() as u64;
        Some(frame(
            "daemon",
            &serde_json::json!({ "silent_ms": silent_ms }),
        ))
    }
}

#[derive(Clone)]
pub(crate) struct Picture {
    seen: watch::Sender<Seen>,
    batches: broadcast::Sender<Bytes>,
}

impl Picture {
    pub(crate) fn follow(daemon: Daemon) -> Picture {
        let picture = Picture {
            seen: watch::Sender::new(Seen {
                overview: None,
                heard: Instant::now(),
                is_connected: false,
            }),
            batches: broadcast::Sender::new(BATCHES_BEHIND_MAX),
        };
        tokio::spawn(picture.clone().keep_watching(daemon));
        tokio::spawn(picture.clone().tell_silence());
        picture
    }

    pub(crate) fn now(&self) -> Seen {
        self.seen.borrow().clone()
    }

    /// The whole picture as server-sent events, and exactly the batches that follow it.
    pub(crate) fn frames(&self) -> (Bytes, broadcast::Receiver<Bytes>) {
        let (seen, batches) = {
            let seen = self.seen.borrow();
            (seen.clone(), self.batches.subscribe())
        };
        let whole = seen
            .overview
            .as_deref()
            .map(|overview| frame("overview", overview));
        let frames: String = whole.into_iter().chain(seen.silence_frame()).collect();
        (frames.into(), batches)
    }

    /// The writes for `first` and the batches that closely follow it. `None` if the stream has fallen behind.
    pub(crate) async fn burst(
        &self,
        first: Bytes,
        batches: &mut broadcast::Receiver<Bytes>,
    ) -> Option<Vec<Bytes>> {
        tokio::time::sleep(DELAY_PER_STREAM * self.batches.receiver_count() as u32).await;
        merged(first, batches)
    }

    async fn keep_watching(self, daemon: Daemon) {
        loop {
            if let Err(error) = self.copy(&daemon).await {
                tracing::debug!(%error, "lost the status stream of the daemon");
            }
            self.seen
                .send_if_modified(|seen| std::mem::take(&mut seen.is_connected));
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn copy(&self, daemon: &Daemon) -> Result<(), tonic::Status> {
        let mut updates = daemon.observer().watch(WatchRequest {}).await?.into_inner();
        let mut batch = Vec::new();
        while let Some(update) = updates.message().await? {
            batch.extend(update.change);
            if matches!(batch.last(), Some(Change::Overview(_) | Change::Beat(_))) {
                self.publish(std::mem::take(&mut batch));
            }
        }
        Ok(())
    }

    fn publish(&self, batch: Vec<Change>) {
        let frames: String = batch.iter().map(frame_of).collect();
        self.seen.send_modify(|seen| {
            let overview = Arc::make_mut(seen.overview.get_or_insert_default());
            batch.into_iter().for_each(|change| apply(overview, change));
            (seen.heard, seen.is_connected) = (Instant::now(), true);
            self.broadcast(frames);
        });
    }

    async fn tell_silence(self) {
        loop {
            tokio::time::sleep(SILENCE_TOLD_EVERY).await;
            self.seen.send_if_modified(|seen| {
                let Some(frame) = seen.silence_frame() else {
                    return false;
                };
                self.broadcast(frame);
                true
            });
        }
    }

    /// Runs under the lock of `seen`, which `frames` relies on.
    fn broadcast(&self, frames: String) {
        // It fails only when no stream is open.
        let _ = self.batches.send(frames.into());
    }
}

fn merged(first: Bytes, batches: &mut broadcast::Receiver<Bytes>) -> Option<Vec<Bytes>> {
    let mut writes = vec![first];
    for _ in 0..batches.len() {
        writes.push(batches.try_recv().ok()?);
    }
    if writes.len() > 1 && writes.iter().map(Bytes::len).sum::<usize>() <= MERGED_BYTES_MAX {
        writes = vec![writes.concat().into()];
    }
    Some(writes)
}

fn frame_of(change: &Change) -> String {
    match change {
        Change::Overview(overview) => frame("overview", overview),
        Change::Module(module) => frame("module", module),
        Change::Member(member) => frame("member", member),
        Change::Event(event) => frame("event", event),
        Change::Trouble(trouble) => frame("trouble", trouble),
        Change::Gone(gone) => frame("gone", gone),
        Change::Beat(beat) => frame("beat", beat),
    }
}

fn apply(overview: &mut Overview, change: Change) {
    let Overview {
        modules,
        members,
        troubles,
        events,
        ..
    } = overview;
    match change {
        Change::Overview(whole) => *overview = whole,
        Change::Module(module) => {
            modules.retain(|each| each.name != module.name);
            modules.insert(
                modules.partition_point(|each| each.name < module.name),
                module,
            );
        }
        Change::Member(member) => {
            members.retain(|each| each.name != member.name);
            members.insert(members.partition_point(|each| each.id < member.id), member);
        }
        Change::Event(event) => {
            events.retain(|each| each.id != event.id);
            events.insert(events.partition_point(|each| each.id > event.id), event);
            events.truncate(EVENTS_KEPT);
        }
        Change::Trouble(trouble) => match troubles.iter_mut().find(|each| each.id == trouble.id) {
            Some(known) => *known = trouble,
            None => troubles.push(trouble),
        },
        Change::Gone(gone) => match gone.kind.as_str() {
            "module" => modules.retain(|each| each.name != gone.id),
            "member" => members.retain(|each| each.name != gone.id),
            "trouble" => troubles.retain(|each| each.id != gone.id),
            _ => {}
        },
        Change::Beat(beat) => {
            overview.at_unix_ms = beat.at_unix_ms;
            overview.age_ms = beat.age_ms;
            overview.has_majority = beat.has_majority;
            overview.headline = beat.headline;
            overview.tiebreaker = beat.tiebreaker;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::console::v1::{Event, Gone, ModuleView};

    #[test]
    fn small_batches_become_one_write_and_a_gap_is_detected() {
        let writes = |pending: &[&str]| {
            let (sender, mut batches) = broadcast::channel(2);
            for batch in pending {
                sender.send(Bytes::from(batch.to_string())).unwrap();
            }
            merged("a".into(), &mut batches)
        };
        let large = "x".repeat(MERGED_BYTES_MAX);
        assert_eq!(writes(&["b", "c"]).unwrap(), ["abc"]);
        assert_eq!(writes(&[&large]).unwrap(), ["a", large.as_str()]);
        assert_eq!(writes(&["b", "c", "d"]), None);
    }

    #[test]
    fn objects_replace_their_namesakes_and_stay_in_order() {
        let module = |name: &str, epoch| ModuleView {
            name: name.into(),
            epoch,
            ..ModuleView::default()
        };
        let mut overview = Overview::default();
        for (name, epoch) in [("web", 1), ("shop", 1), ("lab", 1), ("shop", 2)] {
            apply(&mut overview, Change::Module(module(name, epoch)));
        }
        apply(
            &mut overview,
            Change::Gone(Gone {
                kind: "module".into(),
                id: "lab".into(),
            }),
        );
        assert_eq!(overview.modules, [module("shop", 2), module("web", 1)]);
        for id in (1..=60).chain([59]) {
            apply(
                &mut overview,
                Change::Event(Event {
                    id,
                    ..Event::default()
                }),
            );
        }
        assert!(
            overview
                .events
                .iter()
                .map(|event| event.id)
                .eq((11..=60).rev())
        );
    }

    #[test]
    fn a_picture_is_stale_without_connection_or_beat() {
        let seen = |age, is_connected| Seen {
            overview: Some(Arc::default()),
            heard: Instant::now() - age,
            is_connected,
        };
        assert!(seen(Duration::ZERO, true).live().is_some());
        assert!(seen(Duration::ZERO, false).live().is_none());
        assert!(seen(SILENT_AFTER, true).live().is_none());
    }
}
