//! Server-sent events. A stream counts against the limits while it is open, and ends with the right to read it.

use crate::app::{App, STREAMS_MAX, STREAMS_OF_USER_MAX};
use crate::clock::unix_ms;
use crate::login::person::Person;
use crate::problem::Problem;
use crate::quota::Full;
use crate::text::frame;
use api::rights::{Role, allows};
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

/// The clock may be set while a stream waits for the end of its ticket.
const RECHECK_MS_MAX: u64 = 60_000;
const LAST_WORD_DEADLINE: Duration = Duration::from_secs(1);

/// Sending waits while the client does not read.
pub(crate) type Frames = mpsc::Sender<Bytes>;

/// Answers with what `fill` sends. With `module`, the person must remain a reader of that module.
pub(crate) fn open(
    app: &Arc<App>,
    person: Person,
    module: Option<String>,
    fill: impl FnOnce(Frames) -> BoxFuture<'static, ()>,
) -> Result<Response, Problem> {
    let permit = app
        .streams
        .take(person.id())
        .map_err(|full| too_many(&full, &person))?;
    let (frames, sent) = mpsc::channel(1);
    let (app, filling) = (Arc::clone(app), fill(frames.clone()));
    tokio::spawn(async move {
        let problem = tokio::select! {
            biased;
            problem = end_of_right(&app, &person, module.as_deref()) => problem,
            () = frames.closed() => return,
            () = filling => return,
        };
        // A client that misses this reads the same when it connects again.
        let _ = frames
            .send_timeout(frame("problem", &problem).into(), LAST_WORD_DEADLINE)
            .await;
        drop(permit);
    });
    let body = Body::from_stream(ReceiverStream::new(sent).map(Ok::<_, Infallible>));
    let headers = [
        ("content-type", "text/event-stream"),
        ("x-accel-buffering", "no"),
    ];
    Ok((headers, body).into_response())
}

pub(crate) async fn end_of_right(app: &App, person: &Person, module: Option<&str>) -> Problem {
    let mut setups = app.setup.subscribe();
    loop {
        let (setup, now_ms) = (setups.borrow_and_update().clone(), unix_ms());
        let person =
            match Person::holding(person.credential.clone(), person.address, &setup, now_ms) {
                Ok(person) => person,
                Err(stranger) => return stranger.into(),
            };
        if !allows(&person.grants, Role::Reader, module) {
            return Problem::forbidden(
                "the stream was closed",
                "you may no longer read this module",
            );
        }
        let left_ms = (person.until_unix_ms - now_ms).min(RECHECK_MS_MAX);
        tokio::select! {
            Ok(()) = setups.changed() => {}
            () = tokio::time::sleep(Duration::from_millis(left_ms)) => {}
        }
    }
}

pub(crate) fn too_many(full: &Full, person: &Person) -> Problem {
    let why = match full {
        Full::Holder => format!(
            "{} has {STREAMS_OF_USER_MAX} streams open on this server, which is the limit",
            person.id()
        ),
        Full::Total => format!("this server has {STREAMS_MAX} streams open, which is the limit"),
    };
    Problem::slow_down("the stream was not opened", why)
        .kind("too-many-streams")
        .next("close a tab, or use the console of another server")
}
