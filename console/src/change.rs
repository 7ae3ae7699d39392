//! What every change carries: who asks, `dry_run`, `wait`, `If-Match` and `Idempotency-Key`.

use crate::app::App;
use crate::clock::unix_ms;
use crate::crypto::sha256;
use crate::daemon::{CHANGE_DEADLINE, answer, answer_within};
use crate::extract::{attached, flag, number};
use crate::login::person::Person;
use crate::outcome::Outcome;
use crate::problem::{Problem, REFUSED};
use api::console::v1::{EditRequest, ModuleView, edit_request::Edit};
use axum::extract::FromRequestParts;
use http::request::Parts;
use http::{HeaderMap, StatusCode};
use std::sync::Arc;
use std::time::Duration;

const WAIT_DEFAULT_S: u64 = 30;
const WAIT_MAX_S: u64 = 600;
/// The daemon waits this much longer than the client, so that a repeated request can still get the result.
const WAIT_BEYOND_S: u64 = 60;

pub(crate) struct Change {
    pub(crate) app: Arc<App>,
    pub(crate) person: Person,
    pub(crate) is_dry_run: bool,
    /// 0: any.
    pub(crate) expected_epoch: u64,
    /// A hash of the `Idempotency-Key` and its sender, which is the same on every server.
    pub(crate) key: Option<String>,
    wait_s: u64,
}

impl Change {
    pub(crate) fn read(parts: &Parts, app: &Arc<App>) -> Result<Change, Problem> {
        let person: Person = attached(parts)?;
        let is_dry_run = flag(&parts.uri, "dry_run")?;
        let key = parts
            .headers
            .get("idempotency-key")
            .filter(|key| !key.is_empty() && !is_dry_run);
        Ok(Change {
            app: Arc::clone(app),
            key: key.map(|key| sha256(&[person.id().as_bytes(), b"\n", key.as_bytes()].concat())),
            expected_epoch: expected_epoch(&parts.headers)?,
            wait_s: number(&parts.uri, "wait", WAIT_MAX_S)?.unwrap_or(WAIT_DEFAULT_S),
            person,
            is_dry_run,
        })
    }

    /// Awaits the daemon's response to `call`. `command` holds the arguments with which `skcli` does the same.
    pub(crate) async fn outcome(
        &self,
        command: &[&str],
        call: impl Future<Output = Result<tonic::Response<api::v1::ChangeReply>, tonic::Status>> + Send,
    ) -> Result<Outcome, Problem> {
        let reply = answer_within(CHANGE_DEADLINE, call).await?;
        Ok(Outcome::new(reply, self.is_dry_run, command))
    }

    /// After this time the client gets 202. With `wait=0` it still waits for the daemon to accept or refuse.
    pub(crate) fn patience(&self) -> Duration {
        Duration::from_secs(if self.wait_s == 0 {
            WAIT_DEFAULT_S
        } else {
            self.wait_s
        })
    }

    /// How long the daemon waits for the servers to reach the new state.
    pub(crate) fn daemon_wait_s(&self) -> u64 {
        if self.wait_s == 0 {
            0
        } else {
            self.wait_s + WAIT_BEYOND_S
        }
    }

    /// Guards all that runs as root or lets somebody in, because a tab that was left open must not give the servers away.
    pub(crate) fn require_fresh(&self) -> Result<(), Problem> {
        let ticket = self.person.ticket();
        if self.is_dry_run || ticket.is_none_or(|ticket| ticket.is_fresh(unix_ms())) {
            return Ok(());
        }
        let why = "this change can give access to the servers, so it needs your password again";
        Err(Problem::unauthenticated("nothing was changed", why)
            .kind("password-needed")
            .next("log in again, and repeat the change"))
    }

    /// Changes users, tokens, channels or directories. The next request to this console sees the change.
    pub(crate) async fn edit(&self, edit: Edit) -> Result<Outcome, Problem> {
        if matches!(
            edit,
            Edit::PutUser(_) | Edit::PutToken(_) | Edit::PutLdap(_) | Edit::PutOpenid(_)
        ) {
            self.require_fresh()?;
        }
        let request = self.person.request(EditRequest {
            edit: Some(edit),
            dry_run: self.is_dry_run,
            author: self.person.author(),
        });
        let reply = answer(self.app.daemon.access().edit(request)).await?;
        if !self.is_dry_run {
            self.app.setup.refresh().await;
        }
        Ok(Outcome::new(reply, self.is_dry_run, &[]))
    }

    pub(crate) fn module(&self, name: &str) -> Option<ModuleView> {
        let overview = self.app.picture.now().overview?;
        overview
            .modules
            .iter()
            .find(|module| module.name == name)
            .cloned()
    }

    /// Checks `If-Match` by the picture, for calls that carry no epoch. The picture may lag, so only a later epoch is refused.
    pub(crate) fn check_epoch(&self, module: &str) -> Result<(), Problem> {
        let (seen, epoch) = (
            self.expected_epoch,
            self.module(module).map_or(0, |module| module.epoch),
        );
        if seen == 0 || epoch <= seen {
            return Ok(());
        }
        let why = format!("the roles of {module} have changed since you last read them");
        let problem = Problem::new(StatusCode::PRECONDITION_FAILED, "nothing was changed", why);
        Err(problem
            .kind("stale-epoch")
            .next(format!("skcli module explain {module}")))
    }
}

fn expected_epoch(headers: &HeaderMap) -> Result<u64, Problem> {
    let Some(tag) = headers.get("if-match").filter(|tag| *tag != "*") else {
        return Ok(0);
    };
    let epoch = tag
        .to_str()
        .ok()
        .and_then(|tag| tag.trim_matches('"').parse().ok());
    epoch.ok_or_else(|| {
        Problem::invalid(
            REFUSED,
            "If-Match must be the epoch of the module, such as \"41\"",
        )
    })
}

impl FromRequestParts<Arc<App>> for Change {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Problem> {
        Change::read(parts, app)
    }
}
