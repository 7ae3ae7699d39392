//! `skcli cluster events`.

use std::pin::Pin;
use std::sync::Arc;

use api::v1::{EventReply, EventsRequest};
use consensus::Applied;
use consensus::state::{ClusterState, Event, EventId, ModuleName};
use futures_util::Stream;
use tokio::sync::watch;
use tonic::Status;

use crate::daemon::Daemon;
use crate::services::module::status::explain::headline;
use crate::services::rpc::arguments::parse;
use crate::services::rpc::lookup::require_member;
use crate::services::rpc::refusal::Refusal;

/// Events sent when the caller gives no number.
const EVENTS_DEFAULT: usize = 50;

pub(super) type EventStream = Pin<Box<dyn Stream<Item = Result<EventReply, Status>> + Send>>;

pub(super) fn stream(
    daemon: &Arc<Daemon>,
    request: &EventsRequest,
) -> Result<EventStream, Refusal> {
    const WHAT: &str = "there are no events to show";
    let member = require_member(daemon, WHAT)?;
    let module = match request.module.as_str() {
        "" => None,
        name => Some(parse::<ModuleName>(WHAT, "module name", name)?),
    };
    let newest = match request.newest {
        0 => EVENTS_DEFAULT,
        newest => usize::try_from(newest).unwrap_or(usize::MAX),
    };
    let applied = member.consensus.watch();
    let stream = events(applied, module, newest, request.follow);
    Ok(Box::pin(stream))
}

/// The newest events, oldest first; with `follow` the stream goes on as entries are applied.
fn events(
    applied: watch::Receiver<Applied>,
    module: Option<ModuleName>,
    newest: usize,
    follow: bool,
) -> impl Stream<Item = Result<EventReply, Status>> + Send {
    // Take the first events and the last number from one state. An event applied between two looks would be lost.
    let state = Arc::clone(&applied.borrow().state);
    let first = select(&state, module.as_ref(), None);
    let skipped = first.len().saturating_sub(newest);
    let first: Vec<Event> = first.into_iter().skip(skipped).collect();
    let last = state.events.back().map(|event| event.id);
    let start = (applied, first.into_iter(), last);
    futures_util::stream::unfold(start, move |(mut applied, mut batch, mut last)| {
        let module = module.clone();
        async move {
            loop {
                if let Some(event) = batch.next() {
                    return Some((Ok(reply(&event)), (applied, batch, last)));
                }
                if !follow || applied.changed().await.is_err() {
                    return None;
                }
                let state = Arc::clone(&applied.borrow_and_update().state);
                batch = select(&state, module.as_ref(), last).into_iter();
                last = state.events.back().map(|event| event.id).or(last);
            }
        }
    })
}

fn select(state: &ClusterState, module: Option<&ModuleName>, after: Option<EventId>) -> Vec<Event> {
    state
        .events
        .iter()
        .filter(|event| after.is_none_or(|after| event.id > after))
        .filter(|event| module.is_none() || event.module.as_ref() == module)
        .cloned()
        .collect()
}

fn reply(event: &Event) -> EventReply {
    EventReply {
        id: event.id.0,
        at_unix_ms: event.at_unix_ms,
        module: event
            .module
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        epoch: event.epoch.map_or(0, |epoch| epoch.0),
        text: headline(event),
        author: event.author.clone(),
        evidence: evidence::for_people(&event.evidence).to_owned(),
        cause: event.cause.map_or(0, |cause| cause.0),
        entry: event.entry,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use consensus::LogPosition;
    use consensus::state::Wanted;
    use futures_util::StreamExt as _;

    use super::*;
    use crate::services::story::{S2, Story};

    /// Events made while followers begin. The state keeps many more.
    const CHANGES: u64 = 300;
    const FOLLOWERS: usize = 2000;

    fn applied(story: &Story) -> Applied {
        Applied {
            position: LogPosition {
                term: 1,
                index: story.index,
            },
            state: Arc::new(story.state.clone()),
        }
    }

    /// A follower missed an event that was applied while it began to follow.
    #[tokio::test]
    async fn regression_a_follower_misses_no_event() {
        let mut story = Story::mirrored();
        let (sender, receiver) = watch::channel(applied(&story));
        let changing = std::thread::spawn(move || {
            for turn in 0..CHANGES {
                story.want(
                    S2,
                    match turn % 2 {
                        0 => Wanted::Stopped,
                        _ => Wanted::Started,
                    },
                );
                sender.send_replace(applied(&story));
                std::thread::sleep(Duration::from_micros(50));
            }
            story.state.last_event.0
        });
        let following: Vec<_> = (0..FOLLOWERS)
            .map(|_| events(receiver.clone(), None, usize::MAX, true))
            .collect();
        let newest = changing.join().expect("the changes are accepted");
        // The stream ends with its sender.
        for stream in following {
            let told: Vec<u64> = stream
                .map(|event| event.expect("an event").id)
                .collect()
                .await;
            assert_eq!(told, (1..=newest).collect::<Vec<_>>());
        }
    }
}
