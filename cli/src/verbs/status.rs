//! `skcli status` and `skcli cluster check`.

use crate::connection::{DaemonClient, answer};
use crate::failure::{Failure, NOT_READY};
use crate::output::Output;
use crate::render::status::{json, text};
use api::console::v1::update::Change;
use api::console::v1::{CheckRequest, ModuleView, Overview, WatchRequest};
use std::time::Duration;

/// The daemon sends a beat every two seconds. An old picture must not stay on the screen as if it were true.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const EVENTS_MAX: usize = 50;
/// The daemon waits this long for the surveys of the servers.
const CHECK_WAIT_S: u64 = 30;

pub(crate) async fn check(daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let overview = checked(daemon).await?;
    output.answer(|| json(&overview), || text(&overview))?;
    Ok(if problems(&overview).is_empty() {
        0
    } else {
        NOT_READY
    })
}

/// Runs all checks now.
pub(super) async fn checked(daemon: &DaemonClient) -> Result<Overview, Failure> {
    answer(
        CHECK_WAIT_S,
        daemon.observer().await?.check(CheckRequest {}),
    )
    .await
}

/// What is not healthy, each with its next command.
pub(super) fn problems(overview: &Overview) -> Vec<String> {
    let open = overview.troubles.iter().filter(|it| it.accepted.is_none());
    let mut all = Vec::from_iter(open.map(|it| {
        let what = it.what.as_ref().map_or(&it.kind, |what| &what.text);
        format!("{}; next: {}", what.replace('\n', " "), it.next_command)
    }));
    let headline = overview.headline.clone().unwrap_or_default();
    if all.is_empty() && !["ready", "off"].contains(&headline.sign.as_str()) {
        let sentences = Vec::from_iter(headline.sentences.into_iter().map(|it| it.text));
        all.push(format!("{}; next: skcli status", sentences.join(". ")));
    }
    all
}

pub(crate) async fn status(
    watches: bool,
    is_plugin: bool,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let mut updates = answer(0, daemon.observer().await?.watch(WatchRequest {})).await?;
    let (mut overview, mut shown) = (Overview::default(), None);
    loop {
        let next = tokio::time::timeout(SILENCE_MAX, updates.message()).await;
        let update = next.map_err(|_| Failure::Silent { after: SILENCE_MAX })?;
        let Some(change) = update.ok().flatten().ok_or(Failure::Broken)?.change else {
            continue;
        };
        let is_whole = matches!(change, Change::Beat(_));
        apply(&mut overview, change);
        if !is_whole {
            continue;
        }
        if is_plugin {
            return Ok(output.plugin_result(&crate::render::nagios::of(&overview)));
        }
        if !watches {
            return output.answer(|| json(&overview), || text(&overview));
        }
        let now = Some((
            text(&overview),
            overview.events.first().map(|event| event.id),
        ));
        if now != shown {
            output.screen(|| json(&overview), || text(&overview))?;
            shown = now;
        }
    }
}

/// One module as the status has it; `None` if the daemon gives no status.
pub(super) async fn module_view(daemon: &DaemonClient, name: &str) -> Option<ModuleView> {
    let mut updates = answer(0, daemon.observer().await.ok()?.watch(WatchRequest {}))
        .await
        .ok()?;
    let first = tokio::time::timeout(SILENCE_MAX, updates.message()).await;
    let Change::Overview(overview) = first.ok()?.ok()??.change? else {
        return None;
    };
    overview.modules.into_iter().find(|it| it.name == name)
}

fn apply(overview: &mut Overview, change: Change) {
    match change {
        Change::Overview(whole) => *overview = whole,
        Change::Module(module) => put(&mut overview.modules, module, |each| &each.name),
        Change::Member(member) => put(&mut overview.members, member, |each| &each.name),
        Change::Trouble(trouble) => put(&mut overview.troubles, trouble, |each| &each.id),
        Change::Event(event) => {
            overview.events.insert(0, event);
            overview.events.truncate(EVENTS_MAX);
        }
        Change::Gone(gone) => match gone.kind.as_str() {
            "module" => overview.modules.retain(|each| each.name != gone.id),
            "member" => overview.members.retain(|each| each.name != gone.id),
            "trouble" => overview.troubles.retain(|each| each.id != gone.id),
            _of_a_later_release => {}
        },
        Change::Beat(beat) => {
            (overview.at_unix_ms, overview.age_ms) = (beat.at_unix_ms, beat.age_ms);
            (overview.has_majority, overview.headline) = (beat.has_majority, beat.headline);
            overview.tiebreaker = beat.tiebreaker;
        }
    }
}

fn put<T>(all: &mut Vec<T>, new: T, id: fn(&T) -> &String) {
    match all.iter_mut().find(|each| id(each) == id(&new)) {
        Some(old) => *old = new,
        None => all.push(new),
    }
}
