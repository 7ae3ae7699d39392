//! Tells one watcher the difference between the last picture that it has read and the newest one, so that nothing queues up for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::console::v1::update::Change;
use api::console::v1::{Beat, Gone, Overview, Update};
use futures_util::StreamExt as _;
use futures_util::stream::{BoxStream, iter, unfold};
use tonic::Status;

use super::overview::Picture;
use crate::on_demand::Subscription;
use crate::services::rpc::facts;

const EVENTS_IN_OVERVIEW: usize = 50;

pub(super) fn stream(
    pictures: Subscription<Picture>,
) -> BoxStream<'static, Result<Update, Status>> {
    let batches = unfold(
        (pictures, None::<Arc<Picture>>),
        |(mut pictures, sent)| async move {
            let now = pictures.changed().await?;
            Some((iter(batch(sent.as_deref(), &now)), (pictures, Some(now))))
        },
    );
    batches
        .flatten()
        .map(|change| Update {
            change: Some(change),
        })
        .map(Ok)
        .boxed()
}

fn batch(sent: Option<&Picture>, now: &Picture) -> Vec<Change> {
    let overview = &now.overview;
    let mut changes = match sent.filter(|sent| is_continued(sent, now)) {
        Some(sent) => differences(sent, now),
        None => {
            let events = now.state.events.iter().rev().take(EVENTS_IN_OVERVIEW);
            vec![Change::Overview(Overview {
                events: events.map(facts::event).collect(),
                ..overview.clone()
            })]
        }
    };
    changes.push(Change::Beat(Beat {
        at_unix_ms: overview.at_unix_ms,
        age_ms: overview.age_ms,
        has_majority: overview.has_majority,
        headline: overview.headline.clone(),
        tiebreaker: overview.tiebreaker.clone(),
    }));
    changes
}

fn is_continued(sent: &Picture, now: &Picture) -> bool {
    sent.overview.cluster == now.overview.cluster
        && sent.overview.answered_by == now.overview.answered_by
        && (!sent.is_catching_up || sent.state.last_event == now.state.last_event)
}

fn differences(sent: &Picture, now: &Picture) -> Vec<Change> {
    let (old, new) = (&sent.overview, &now.overview);
    let known = now
        .state
        .events
        .partition_point(|event| event.id <= sent.state.last_event);
    let mut changes = replaced(
        "member",
        &old.members,
        &new.members,
        |each| &each.name,
        Change::Member,
    );
    changes.extend(replaced(
        "module",
        &old.modules,
        &new.modules,
        |each| &each.name,
        Change::Module,
    ));
    changes.extend(replaced(
        "trouble",
        &old.troubles,
        &new.troubles,
        |each| &each.id,
        Change::Trouble,
    ));
    changes.extend(
        now.state
            .events
            .range(known..)
            .map(facts::event)
            .map(Change::Event),
    );
    changes
}

fn replaced<T: Clone + PartialEq>(
    kind: &str,
    old: &[T],
    new: &[T],
    id: fn(&T) -> &String,
    change: fn(T) -> Change,
) -> Vec<Change> {
    let mut old: BTreeMap<&String, &T> = old.iter().map(|each| (id(each), each)).collect();
    let changed = new
        .iter()
        .filter(|each| old.remove(id(each)) != Some(*each));
    let changed: Vec<Change> = changed.cloned().map(change).collect();
    let gone = old.into_keys().map(|id| {
        Change::Gone(Gone {
            kind: kind.to_owned(),
            id: id.clone(),
        })
    });
    gone.chain(changed).collect()
}

#[cfg(test)]
mod tests {
    use api::console::v1::ModuleView;

    use super::*;
    use crate::services::story::{S1, Story};

    fn picture(story: &Story, modules: &[(&str, u64)]) -> Picture {
        let view = |&(name, epoch): &(&str, u64)| ModuleView {
            name: name.to_owned(),
            epoch,
            ..ModuleView::default()
        };
        let mut picture = Picture {
            state: Arc::new(story.state.clone()),
            ..Picture::default()
        };
        picture.overview.modules = modules.iter().map(view).collect();
        picture
    }

    #[test]
    fn a_slow_watcher_gets_each_changed_object_once_and_every_event() {
        let mut story = Story::mirrored();
        let mut sent = picture(&story, &[("same", 1), ("moved", 1), ("gone", 1)]);
        assert!(matches!(batch(Some(&sent), &sent)[..], [Change::Beat(_)]));
        (0..70).for_each(|number| story.rename(S1, &format!("name{number}")));
        let now = picture(&story, &[("same", 1), ("moved", 9)]);
        let changes = batch(Some(&sent), &now);
        let [
            Change::Gone(gone),
            Change::Module(moved),
            events @ ..,
            Change::Beat(_),
        ] = &changes[..]
        else {
            panic!("{changes:?}")
        };
        assert_eq!(
            (gone.id.as_str(), moved.epoch, events.len()),
            ("gone", 9, 70)
        );
        sent.overview.cluster = "other".to_owned();
        assert!(
            matches!(&batch(Some(&sent), &now)[0], Change::Overview(whole) if whole.events.len() == 50)
        );
    }
}
