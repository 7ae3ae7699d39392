//! Answers the streams that the primary opens to this copy.

use std::time::Duration;

use consensus::state::{MirrorRecord, ServerId};
use fs_mirror::{Hello, Link, RefusalReason, SecondaryGroup, Start, StreamName};
use tokio::time::Instant;

use super::directories::Directories;
use super::health::CopyHealth;
use crate::agent::mirror::context::Context;
use crate::core::mirror::start_choice::may_have_lost_to_modified;

/// How long a stream may wait until this server has applied the record that its primary has.
const RECORD_PATIENCE: Duration = Duration::from_millis(700);

/// Decides which streams reach the secondary.
#[derive(Default)]
pub(crate) struct Sessions {
    /// A stream from a primary that has applied a newer record than this server, and the end of its wait.
    early: Option<(Link, Hello, Instant)>,
}

impl Sessions {
    /// Answers the primary's stream; true when a session has begun. Blocks until the session before has ended and the epoch is persisted.
    pub(crate) fn answer(
        &mut self,
        cx: &Context,
        secondary: Option<&SecondaryGroup>,
        directories: &mut Directories,
        health: &CopyHealth,
        link: Link,
        hello: Hello,
    ) -> bool {
        let (me, record) = (cx.me(), cx.record());
        let record = record.as_ref();
        // A session that resumes over another link was accepted before.
        let begins = !matches!(hello.start, Start::Resume { .. });
        if begins && !is_applied(&hello, record) && secondary.is_some() {
            // Wait for the record: only it says whether a force left this copy behind, whose files must then be set aside before they
            // change.
            let until = Instant::now() + RECORD_PATIENCE;
            if let Some((earlier, ..)) = self.early.replace((link, hello, until)) {
                refuse(cx, earlier);
            }
            return false;
        }
        let is_credible = hello.start != Start::Identical
            || directories.has_cover_held()
                && record.is_some_and(|record| is_in_step(record, &hello, me));
        // When a record at least as new names another primary, this caller must not even end the running session.
        let is_usurped = record.is_some_and(|record| {
            let named = record.primary.map(|primary| primary.0);
            record.epoch.0 >= hello.epoch.0 && named != Some(hello.from)
        });
        let is_welcome = is_credible && !is_usurped && !health.refuses_sessions();
        let Some(secondary) = secondary.filter(|it| is_welcome && !it.is_paused()) else {
            refuse(cx, link);
            return false;
        };
        let since = record.and_then(|record| record.diverged.get(&me).copied());
        let is_peer_modified = record.zip(since).is_some_and(|(record, since)| {
            may_have_lost_to_modified(&cx.member.state(), record, since)
        });
        let diverged_since = since.map(|since| fs_mirror::Epoch(since.0));
        if begins
            && let Some(since) = diverged_since
            && !health.save_diverged(since, is_peer_modified)
        {
            // The primary dials again.
            refuse(cx, link);
            return false;
        }
        let accepted =
            tokio::task::block_in_place(|| secondary.accept(link, &hello, diverged_since));
        if let Err(error) = accepted {
            let error = format!("{:#}", anyhow::Error::new(error));
            tracing::info!(module = %cx.module, error, "could not start a session with the primary");
            // A session that cannot resume says nothing about this copy, because the primary begins another one.
            if begins {
                health.note_refused(&error);
            }
            return false;
        }
        // Once for each session: a failure of the first directory must outlast the greeting of the second.
        if StreamName::of(&hello.module).directory == 0 && hello.start == Start::Compare {
            health.forget_failures();
            directories.set_compared();
        }
        true
    }

    /// Gives up the stream that was ahead of the record, once the record is there; refuses it when that takes too long.
    pub(crate) fn take_early(
        &mut self,
        cx: &Context,
        record: Option<&MirrorRecord>,
    ) -> Option<(Link, Hello)> {
        let (link, hello, _) = self
            .early
            .take_if(|(_, hello, until)| is_applied(hello, record) || Instant::now() >= *until)?;
        if is_applied(&hello, record) {
            return Some((link, hello));
        }
        refuse(cx, link);
        None
    }

    /// When that stream has waited long enough.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        self.early.as_ref().map(|(_, _, until)| *until)
    }
}

fn refuse(cx: &Context, link: Link) {
    let refused = tokio::task::block_in_place(|| link.refuse(RefusalReason::NotSecondary));
    if let Err(error) = refused {
        tracing::debug!(module = %cx.module, %error, "the primary disconnected");
    }
}

/// True when this server has applied the record that the primary has, or a newer one.
fn is_applied(hello: &Hello, record: Option<&MirrorRecord>) -> bool {
    hello.epoch.0 <= record.map_or(0, |record| record.epoch.0)
}

/// The primary's claim that both copies are identical, checked against what is committed.
fn is_in_step(record: &MirrorRecord, hello: &Hello, me: ServerId) -> bool {
    record.epoch.0 == hello.epoch.0
        && record.identical
        && record.in_sync.contains(&me)
        && record
            .primary
            .is_some_and(|primary| primary.0 == hello.from)
}
