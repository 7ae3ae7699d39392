//! Channels and quiet times in the REST API.

use std::sync::Arc;

use api::console::v1::edit_request::Edit;
use api::console::v1::{Channel, Notifications, QuietRequest, QuietTime};
use api::plan::Line;
use axum::Json;
use axum::extract::{Path, State};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::message::{Fact, Message, Occasion};
use super::words::Writer;
use super::{channel, webhook};
use crate::app::{App, Routes};
use crate::change::Change;
use crate::channel_states::{ChannelFailure, Health};
use crate::clock::unix_ms;
use crate::crypto::random;
use crate::daemon::answer;
use crate::extract::{DryRun, JsonBody};
use crate::login::person::Person;
use crate::outcome::Outcome;
use crate::problem::Problem;
use crate::setup::people;
use crate::text::fill;

const USUAL_QUIET_MS: u64 = 2 * 3_600_000;

pub(crate) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(list_channels))
        .routes(routes!(put_channel, remove_channel))
        .routes(routes!(test_channel))
        .routes(routes!(list_quiet_times, set_quiet_time))
}

/// A channel with an empty `secret` and `refresh_token`, and its delivery status.
#[derive(Serialize, ToSchema)]
struct ChannelView {
    #[serde(flatten)]
    channel: Channel,
    has_secret: bool,
    /// The number of messages that are not delivered yet.
    waiting: usize,
    failure: Option<ChannelFailure>,
}

/// The result of a test.
#[derive(Serialize, ToSchema)]
struct ChannelTest {
    delivered: bool,
    /// The response of the mail server, the webhook or the command.
    answer: String,
    /// The server that tried.
    server: String,
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct QuietOrder {
    /// Empty: the whole cluster.
    modules: Vec<String>,
    /// Missing: in two hours. 0 ends the quiet time of these modules.
    #[serde(alias = "until")]
    until_unix_ms: Option<u64>,
}

fn settings(app: &App) -> Notifications {
    app.setup.now().notifications.clone().unwrap_or_default()
}

/// The channels, and which of them fail
#[utoipa::path(get, path = "/api/v1/channels", security(("bearer" = ["administrator"])), responses((status = 200, body = Vec<ChannelView>)))]
async fn list_channels(State(app): State<Arc<App>>) -> Json<Vec<ChannelView>> {
    let view = |mut channel: Channel| {
        let Health {
            waiting, failure, ..
        } = app
            .channels
            .health
            .lock()
            .get(&channel.name)
            .cloned()
            .unwrap_or_default();
        channel.refresh_token.clear();
        let has_secret = !std::mem::take(&mut channel.secret).is_empty();
        ChannelView {
            channel,
            has_secret,
            waiting,
            failure,
        }
    };
    Json(settings(&app).channels.into_iter().map(view).collect())
}

/// Adds or changes a channel
///
/// `kind` and `to` suffice. An empty `secret` or `refresh_token` keeps the current one.
#[utoipa::path(put, path = "/api/v1/channels/{name}", security(("bearer" = ["Access/Edit"])), request_body = Channel)]
async fn put_channel(
    State(app): State<Arc<App>>,
    change: Change,
    Path(name): Path<String>,
    JsonBody(mut channel): JsonBody<Channel>,
) -> Result<Outcome, Problem> {
    const WHAT: &str = "the channel was not saved";
    fill(&mut channel.name, &name);
    if channel.name != name {
        return Err(Problem::invalid(
            WHAT,
            "its name differs from the one in the path",
        ));
    }
    channel::complete(&mut channel, &app.root)
        .map_err(|error| Problem::invalid(WHAT, format!("{error:#}")))?;
    let risk = webhook::risk(&channel);
    let mut outcome = change.edit(Edit::PutChannel(channel)).await?;
    match &mut outcome {
        Outcome::Plan(plan) => plan.risks.extend(risk),
        Outcome::Done(done) => risk.into_iter().for_each(|it| done.add(&Line::risk(it))),
    }
    Ok(outcome)
}

/// Removes a channel, and its queued messages
#[utoipa::path(delete, path = "/api/v1/channels/{name}", security(("bearer" = ["Access/Edit"])))]
async fn remove_channel(change: Change, Path(name): Path<String>) -> Result<Outcome, Problem> {
    change.edit(Edit::RemoveChannel(name)).await
}

/// Sends a test from this server, and shows the response
#[utoipa::path(post, path = "/api/v1/channels/{name}/test", security(("bearer" = ["administrator"])), responses((status = 200, body = ChannelTest)))]
async fn test_channel(
    State(app): State<Arc<App>>,
    person: Person,
    Path(name): Path<String>,
) -> Result<Json<ChannelTest>, Problem> {
    const WHAT: &str = "no test was sent";
    // The daemon cannot refuse this, because it gets no call.
    if people(&app.setup.now()).changes_off {
        return Err(
            Problem::forbidden(WHAT, "changes through the console are disabled")
                .kind("changes-off")
                .next("skcli console set --changes on"),
        );
    }
    let channel = settings(&app)
        .channels
        .into_iter()
        .find(|channel| channel.name == name);
    let channel =
        channel.ok_or_else(|| Problem::unknown(WHAT, format!("there is no channel {name:?}")))?;
    let _place = app
        .channels
        .tests
        .try_acquire()
        .map_err(|_| Problem::slow_down(WHAT, "other tests are in progress"))?;
    let overview = app.picture.now().overview.unwrap_or_default();
    let letter = Writer::of(&overview, &channel).write(&test_message(&person));
    let outcome = channel::deliver(&channel, &letter, &app.root).await;
    let delivered = outcome.is_ok();
    if delivered && let Some(health) = app.channels.health.lock().get_mut(&name) {
        (health.is_tested, health.failure) = (true, None);
    }
    let (Ok(answer) | Err(answer)) = outcome;
    Ok(Json(ChannelTest {
        delivered,
        answer,
        server: overview.answered_by.clone(),
    }))
}

fn test_message(person: &Person) -> Message {
    let (id, at_unix_ms) = (hex::encode(random::<12>()), unix_ms());
    let fact = Fact {
        kind: "test".into(),
        fields: [("author".into(), person.id())].into(),
        at_unix_ms,
        count: 1,
        ..Fact::default()
    };
    Message {
        thread: id.clone(),
        id,
        occasion: Occasion::Test,
        at_unix_ms,
        facts: vec![fact],
        count: 1,
        ..Message::default()
    }
}

/// The active quiet times
#[utoipa::path(get, path = "/api/v1/quiet", security(("bearer" = ["reader"])), responses((status = 200, body = Vec<QuietTime>)))]
async fn list_quiet_times(State(app): State<Arc<App>>) -> Json<Vec<QuietTime>> {
    let mut quiet = settings(&app).quiet;
    quiet.retain(|quiet| unix_ms() < quiet.until_unix_ms);
    Json(quiet)
}

/// Starts or ends a quiet time
#[utoipa::path(post, path = "/api/v1/quiet", security(("bearer" = ["Access/Quiet"])), request_body = QuietOrder)]
async fn set_quiet_time(
    State(app): State<Arc<App>>,
    person: Person,
    DryRun(dry_run): DryRun,
    JsonBody(order): JsonBody<QuietOrder>,
) -> Result<Outcome, Problem> {
    let until_unix_ms = order
        .until_unix_ms
        .unwrap_or_else(|| unix_ms() + USUAL_QUIET_MS);
    let request = QuietRequest {
        modules: order.modules,
        until_unix_ms,
        dry_run,
        author: person.author(),
    };
    let reply = answer(app.daemon.access().quiet(person.request(request))).await?;
    app.setup.refresh().await;
    Ok(Outcome::new(reply, dry_run, &[]))
}
