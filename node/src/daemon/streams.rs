//! Gives each mirror stream that a primary opens to the agent of its module.

use std::sync::Arc;
use std::time::Duration;

use consensus::state::{ModuleName, ServerId};
use fs_mirror::stream::link::LinkError;
use fs_mirror::{Link, RefusalReason, StreamName};

use super::Daemon;
use crate::agent::Request;
use crate::listener::MirrorConnection;

/// How long a primary that opened a stream may take to send its greeting. It opens those of several directories ahead, and greets in turn.
const GREETING_MAX: Duration = Duration::from_secs(10);

impl Daemon {
    /// Takes the stream that a primary opened; its greeting names the module.
    pub(super) fn on_mirror(self: &Arc<Self>, connection: MirrorConnection) {
        let daemon = Arc::clone(self);
        tokio::task::spawn_blocking(move || {
            let from = connection.peer;
            if let Err(error) = daemon.greet(connection) {
                tracing::warn!(%error, "the mirror stream from server {from} failed");
            }
        });
    }

    fn greet(&self, connection: MirrorConnection) -> Result<(), LinkError> {
        let from = connection.peer;
        let mut link = Link::server(connection.socket, connection.tls)?;
        let hello = link.read_hello(GREETING_MAX)?;
        let module = StreamName::of(&hello.module)
            .module
            .parse::<ModuleName>()
            .ok();
        match module.and_then(|module| self.agent(&module)) {
            None => link.refuse(RefusalReason::UnknownModule),
            Some(_) if hello.from != from.0 || !self.is_member(from) => {
                link.refuse(RefusalReason::NotSecondary)
            }
            Some(agent) => {
                if !agent.ask(Request::Session { link, hello }) {
                    tracing::debug!("the agent was too busy to take a stream");
                }
                Ok(())
            }
        }
    }

    fn is_member(&self, server: ServerId) -> bool {
        self.member()
            .is_some_and(|member| member.state().members.contains_key(&server))
    }
}
