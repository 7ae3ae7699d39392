//! Asks the daemon for the parts of a support file, in the name of the person. Each function blocks its thread.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use api::console::v1::{
    DaemonLogRequest, Event, HistoryRequest, Overview, ServerLogRequest, Setup,
};
use api::v1::{ConfigurationReply, ConfigurationRequest, ExplainReply, ModuleRequest};
use futures_util::future::LocalBoxFuture;
use tokio::runtime::Handle;
use tonic::Status;

use crate::daemon::Daemon;
use crate::history;
use crate::login::person::Person;
use crate::problem::Problem;
use crate::text::utc;

const CALL_DEADLINE: Duration = Duration::from_secs(10);
/// No call begins after this time.
const TOTAL_DEADLINE: Duration = Duration::from_secs(60);
const EVENTS_MAX: u32 = 2000;
/// They have their own limit, because a scraper with an ended token would push everything else out.
const REFUSED_LOGINS_MAX: u32 = 100;
const LINES_MAX: u64 = 2000;
/// Older lines of a log are dropped.
const LOG_BYTES_MAX: usize = 1 << 20;

pub(super) struct Source {
    daemon: Daemon,
    pub setup: Arc<Setup>,
    pub overview: Arc<Overview>,
    /// `None`: the caller of `skcli`, over its own socket.
    person: Option<Person>,
    began: Instant,
    /// Servers that have let one call run out of time. They are not asked again.
    silent: RefCell<BTreeSet<String>>,
}

impl Source {
    pub(super) fn new(
        daemon: Daemon,
        setup: Arc<Setup>,
        person: Option<Person>,
        overview: Arc<Overview>,
    ) -> Source {
        Source {
            daemon,
            setup,
            overview,
            person,
            began: Instant::now(),
            silent: RefCell::default(),
        }
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        match &self.person {
            Some(person) => person.request(message),
            None => tonic::Request::new(message),
        }
    }

    /// `server` is empty when the daemon of this machine has the answer.
    fn ask<T>(
        &self,
        server: &str,
        call: LocalBoxFuture<'_, Result<T, Status>>,
    ) -> anyhow::Result<T> {
        ensure!(
            self.began.elapsed() < TOTAL_DEADLINE,
            "the time limit was reached"
        );
        ensure!(
            server.is_empty() || !self.silent.borrow().contains(server),
            "{server} does not respond"
        );
        match Handle::current().block_on(tokio::time::timeout(CALL_DEADLINE, call)) {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(status)) => bail!(Problem::from(status).detail),
            Err(_) => {
                self.silent.borrow_mut().insert(server.to_owned());
                bail!("no response within {} s", CALL_DEADLINE.as_secs())
            }
        }
    }

    pub(super) fn history(&self) -> anyhow::Result<Vec<Event>> {
        let mut events = self.events(HistoryRequest {
            limit: EVENTS_MAX,
            without_refused_logins: true,
            ..HistoryRequest::default()
        })?;
        events.extend(self.events(HistoryRequest {
            limit: REFUSED_LOGINS_MAX,
            kind: "login_refused".to_owned(),
            ..HistoryRequest::default()
        })?);
        events.sort_by_key(|event| Reverse(event.line));
        Ok(events)
    }

    fn events(&self, request: HistoryRequest) -> anyhow::Result<Vec<Event>> {
        let reading = history::read(&self.daemon, self.person.as_ref(), request, 0);
        let read = self.ask("", Box::pin(async { Ok(reading.await) }))?;
        Ok(read?.events)
    }

    pub(super) fn explanation(&self, module: &str) -> anyhow::Result<ExplainReply> {
        let request = self.request(ModuleRequest {
            module: module.to_owned(),
            ..ModuleRequest::default()
        });
        Ok(self
            .ask("", Box::pin(self.daemon.module().explain(request)))?
            .into_inner())
    }

    /// The version 0 is the one in force.
    pub(super) fn package(&self, module: &str, version: u64) -> anyhow::Result<ConfigurationReply> {
        let request = self.request(ConfigurationRequest {
            module: module.to_owned(),
            version,
        });
        Ok(self
            .ask("", Box::pin(self.daemon.module().configuration(request)))?
            .into_inner())
    }

    pub(super) fn daemon_log(&self, server: &str) -> anyhow::Result<String> {
        let request = self.request(DaemonLogRequest {
            server: server.to_owned(),
        });
        let reply = self.ask(server, Box::pin(self.daemon.observer().daemon_log(request)))?;
        let mut tail = Tail::default();
        let lines = reply.into_inner().lines.into_iter();
        lines.for_each(|line| tail.push(line + "\n"));
        Ok(tail.lines.into_iter().collect())
    }

    pub(super) fn module_log(&self, module: &str, server: &str) -> anyhow::Result<String> {
        let request = ServerLogRequest {
            module: module.to_owned(),
            server: server.to_owned(),
            newest: LINES_MAX,
            follow: false,
        };
        let reading = async {
            let mut lines = self
                .daemon
                .observer()
                .log(self.request(request))
                .await?
                .into_inner();
            let mut tail = Tail::default();
            while let Some(line) = lines.message().await? {
                let at = utc(line.at_unix_ms)
                    .replace(" UTC", &format!(".{:03} UTC", line.at_unix_ms % 1000));
                tail.push(format!(
                    "{at} {} {} {}\n",
                    line.level, line.script, line.text
                ));
            }
            Ok(tail.lines.into_iter().collect())
        };
        self.ask(server, Box::pin(reading))
    }
}

/// The end of a log. It keeps whole lines, because half a password would not be found.
#[derive(Default)]
struct Tail {
    lines: VecDeque<String>,
    bytes: usize,
}

impl Tail {
    fn push(&mut self, line: String) {
        self.bytes += line.len();
        self.lines.push_back(line);
        while self.bytes > LOG_BYTES_MAX
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}
