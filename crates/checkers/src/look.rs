//! One look at one thing, whose end, failure or silence is an answer.

use crate::words;
use async_trait::async_trait;
use std::time::Duration;

/// What a look has found, in words. `Ok`: as it should be.
pub(crate) type Found = Result<String, Fault>;

/// Why a look has not found what it should, in words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The thing is not as it should be.
    Down(String),
    /// The look could not be made, or the thing is between two states. That must not move a service.
    Unclear(String),
    /// The application responds, but refuses new clients. A restart would not fix that.
    Refusing(String),
}

impl Fault {
    fn within(self, limit: Duration) -> Fault {
        let said = |what| format!("{what} within {}", words::duration(limit));
        match self {
            Fault::Down(what) => Fault::Down(said(what)),
            Fault::Unclear(what) => Fault::Unclear(said(what)),
            Fault::Refusing(what) => Fault::Refusing(said(what)),
        }
    }
}

/// Something that can be looked at.
#[async_trait]
pub(crate) trait Look: Send + Sync {
    /// Looks once.
    async fn look(&self) -> Found;

    /// What it means when the look takes too long, for example that `10.0.0.1 does not answer`.
    fn silence(&self) -> Fault;

    /// Called before the first check after a start of the application.
    fn reset(&self) {}
}

/// Looks once, for no longer than `timeout`.
pub(crate) async fn once(thing: &dyn Look, timeout: Duration) -> Found {
    match tokio::time::timeout(timeout, thing.look()).await {
        Ok(found) => found,
        Err(_) => Err(thing.silence().within(timeout)),
    }
}
