//! The promotion that a start causes: checks the copies, and lets [`start_choice`] choose between two.

use std::sync::Arc;

use api::peer::v1::CopyCheckDepth;
use api::plan::Line;
use api::v1::CopyCheck;
use consensus::state::{ClusterState, MirrorRecord, ServerId, Wanted};

use super::copy_check;
use super::former_copies::{Objection, objection};
use crate::core::mirror::start_choice::{self, Candidate};
use crate::daemon::Daemon;
use crate::member::Member;
use crate::services::rpc::refusal::Refusal;

const EMPTIED: &str = "it has no files, but the other copy has";
const ALL_REMOVED: &str = "all its files were removed while the module was stopped";
const MODIFIED: &str = "only its copy was modified while the module was stopped";

/// The server that is to become primary.
pub(super) struct Choice {
    pub(super) server: ServerId,
    /// The copies may differ, so the other server must not be promoted instead.
    pub(super) is_binding: bool,
    /// It wins because its copy was modified, so the other copy is saved whole.
    pub(super) replaces_last_primary: bool,
    /// The reason and the risks.
    pub(super) lines: Vec<Line>,
}

/// A `module start` of a mirror.
pub(super) struct Start<'a> {
    pub(super) daemon: &'a Daemon,
    pub(super) member: &'a Arc<Member>,
    pub(super) state: &'a ClusterState,
    pub(super) record: &'a MirrorRecord,
    pub(super) what: &'a str,
}

/// Checks the copy of a `server` that an operator promotes with `prim`. If that replaces the served data with files that were modified while
/// the module was stopped, returns the risk; the other copy must then be saved whole. A restore on the last primary is no such case.
pub(super) async fn check_chosen(
    daemon: &Daemon,
    member: &Arc<Member>,
    state: &ClusterState,
    record: &MirrorRecord,
    server: ServerId,
    what: &str,
) -> Result<Option<Line>, Refusal> {
    copy_check::require(daemon, member, record, server, what).await?;
    let start = Start {
        daemon,
        member,
        state,
        record,
        what,
    };
    let is_stopped = record.wanted_on(server) == Wanted::Stopped;
    let Some(peer) = start.filled_peer(server).filter(|_| is_stopped) else {
        return Ok(None);
    };
    let own = start.check(server, CopyCheckDepth::Changes).await?;
    let was_primary = start_choice::last_primary(state, record) == Some(server);
    let is_restore = was_primary && own.has_files != Some(false);
    Ok((own.is_modified == Some(true) && !is_restore).then(|| start.risk_of_replacing(peer)))
}

impl Start<'_> {
    /// `None`: starting `servers` promotes none of them, or the record leaves no choice.
    pub(super) async fn prepare(&self, servers: &[ServerId]) -> Result<Option<Choice>, Refusal> {
        let record = self.record;
        let is_up = |id: &ServerId| self.state.is_up(*id);
        if record.primary.as_ref().is_some_and(is_up) {
            return Ok(None);
        }
        let is_new = record.in_sync.is_empty() && record.unfilled.is_empty();
        let eligible = servers.iter().copied().filter(is_up);
        let eligible = Vec::from_iter(eligible.filter(|it| is_new || record.in_sync.contains(it)));
        match eligible[..] {
            [first, second] if is_new => self.choose_first([first, second]).await.map(Some),
            [first, second] => self.choose_again([first, second]).await.map(Some),
            [server] if !is_new => {
                self.require_copy(server).await?;
                // If the events no longer name the last primary, it may have been the other server.
                let last =
                    start_choice::last_primary(self.state, record).or(record.peer_of(server));
                match last.filter(|it| *it != server && record.in_sync.contains(it)) {
                    Some(last) if record.primary.is_none() => {
                        self.start_secondary_first(server, last).await
                    }
                    _ => Ok(None),
                }
            }
            _ => Ok(None),
        }
    }

    async fn require_copy(&self, server: ServerId) -> Result<(), Refusal> {
        let record = self.record;
        let own = copy_check::require(self.daemon, self.member, record, server, self.what).await?;
        let Some(peer) = self
            .filled_peer(server)
            .filter(|_| own.has_files == Some(false))
        else {
            return Ok(());
        };
        let own = self.check(server, CopyCheckDepth::Changes).await?;
        let other = self.check(peer, CopyCheckDepth::Presence).await;
        let other = other.unwrap_or_default();
        if let Some(why) = failure(&own, &other).filter(|_| record.in_sync.contains(&peer)) {
            return Err(self.use_other(server, peer, why));
        }
        if own.is_modified == Some(true) && other.has_files != Some(false) {
            let refusal = self
                .missing(server, ALL_REMOVED)
                .kind(api::KIND_CHOOSE_COPY);
            return Err(refusal.next(format!(
                "restore the files and repeat the command; to serve the empty copy instead: skcli module promote {} --server {}",
                record.name,
                self.state.name_of(server)
            )));
        }
        Ok(())
    }

    /// The other server, if it has ever had a copy.
    fn filled_peer(&self, server: ServerId) -> Option<ServerId> {
        let peer = self.record.peer_of(server);
        peer.filter(|it| !self.record.in_sync.is_empty() && !self.record.unfilled.contains(it))
    }

    /// Only the last secondary is started. Changes since the stop, on either server, must not cost files silently.
    async fn start_secondary_first(
        &self,
        server: ServerId,
        last: ServerId,
    ) -> Result<Option<Choice>, Refusal> {
        let [own, other] = [server, last].map(|it| self.check(it, CopyCheckDepth::Changes));
        let (own, other) = tokio::join!(own, other);
        // The start does not need the last primary. Without its response, its changes are unknown.
        let (own, other) = (own?, other.unwrap_or_default());
        let (module, name) = (&self.record.name, |id| self.state.name_of(id));
        let why = match (own.has_modified_files, own.is_modified) {
            _ if other.has_modified_files == Some(true) => {
                format!("the copy of the last primary, {}, was modified", name(last))
            }
            (Some(false), Some(true)) if other.is_modified == Some(false) => format!(
                "directories of {} were modified, for example by removing files,",
                name(server)
            ),
            (_, Some(true)) => {
                let reason = "its copy was modified while the module was stopped";
                return Ok(Some(
                    self.replacing(self.choice(server, true, reason), last),
                ));
            }
            _ => return Ok(self.unchecked([(server, &own), (last, &other)])),
        };
        let why = format!("{why} while {module} was stopped");
        Err(Refusal::not_now(self.what, why).kind(api::KIND_CHOOSE_COPY).next(format!(
            "skcli module start {module} --all    # to serve the files of {}; `skcli module promote` overrides that",
            name(last)
        )))
    }

    /// The risks of promoting the last secondary when a copy could not be searched for changes; `None` when both were.
    fn unchecked(&self, [own, last]: [(ServerId, &CopyCheck); 2]) -> Option<Choice> {
        let module = &self.record.name;
        let [name, last_name] = [own.0, last.0].map(|id| self.state.name_of(id));
        let mut lines = Vec::new();
        if own.1.is_modified.is_none() {
            lines.push(Line::risk(format!(
                "the copy of {name} was not searched completely; any changes there since the stop replace the data that {module} last served on {last_name}"
            )));
        }
        if last.1.is_modified.is_none() {
            lines.push(Line::risk(format!(
                "the copy of the last primary, {last_name}, was not checked; a restore there since the stop is not served, and its files are saved (skcli module diverged {module})"
            )));
        }
        (self.record.has_files() && !lines.is_empty()).then_some(Choice {
            server: own.0,
            is_binding: false,
            replaces_last_primary: false,
            lines,
        })
    }

    /// The very first start.
    async fn choose_first(&self, servers: [ServerId; 2]) -> Result<Choice, Refusal> {
        let (checks, module) = (self.check_both(servers).await?, &self.record.name);
        for (server, check) in servers.into_iter().zip(&checks) {
            if check.failure.is_some() || check.has_files.is_none() {
                let why = check.failure.as_deref().unwrap_or("it is not open yet");
                return Err(self.missing(server, why));
            }
        }
        let candidates = [0, 1].map(|at| Candidate {
            server: servers[at],
            has_written: checks[at].has_files,
        });
        let winner = start_choice::choose(candidates, None).ok_or_else(|| {
            self.undecided(format!(
                "both servers have files in the directory of {module}"
            ))
        })?;
        let reason = match winner.has_written {
            Some(true) => "only it has files",
            Some(false) | None => "both directories are empty",
        };
        let mut choice = self.choice(winner.server, true, reason);
        match objection(self.daemon, self.member, self.record, winner.server).await {
            Some(Objection::Older(why)) => return Err(self.undecided(why)),
            Some(Objection::Unknown(why)) => choice.lines.push(Line::risk(why)),
            None => {}
        }
        Ok(choice)
    }

    /// Both copies were in sync when the module stopped.
    async fn choose_again(&self, servers: [ServerId; 2]) -> Result<Choice, Refusal> {
        let (checks, module) = (self.check_both(servers).await?, &self.record.name);
        let last = start_choice::last_primary(self.state, self.record);
        for (at, other) in [(0, 1), (1, 0)] {
            let Some(why) = failure(&checks[at], &checks[other]) else {
                continue;
            };
            if checks[other].failure.is_some() {
                return Err(self.missing(servers[at], why));
            }
            // The directory of the last primary may have been replaced by a restore.
            if last != Some(servers[other]) {
                return Err(self.use_other(servers[at], servers[other], why));
            }
            let reason = format!(
                "the copy of {} is missing: {why}",
                self.state.name_of(servers[at])
            );
            return Ok(self.choice(servers[other], true, &reason));
        }
        let candidates = [0, 1].map(|at| Candidate {
            server: servers[at],
            has_written: checks[at]
                .is_modified
                .or((!self.record.has_files()).then_some(false)),
        });
        // A secondary from which files were only removed has nothing that the last primary lacks.
        let contenders = [0, 1].map(|at| match checks[at].has_modified_files {
            Some(false) if last == Some(servers[1 - at]) => Candidate {
                has_written: Some(false),
                ..candidates[at]
            },
            _ => candidates[at],
        });
        let winner = start_choice::choose(contenders, last).ok_or_else(|| {
            self.undecided(format!("both copies of {module} may have been modified while it was stopped, and its last primary is not known"))
        })?;
        let reason = match winner.has_written {
            _ if last == Some(winner.server) => "it was the last primary",
            Some(false) => "either server could start first",
            Some(true) | None => MODIFIED,
        };
        let is_binding = candidates.iter().any(|it| it.has_written != Some(false));
        let mut choice = self.choice(winner.server, is_binding, reason);
        if last != Some(winner.server) && winner.has_written != Some(false) {
            let loser = servers[usize::from(servers[0] == winner.server)];
            choice = self.replacing(choice, loser);
        }
        for loser in candidates
            .iter()
            .filter(|it| it.server != winner.server && it.has_written != Some(false))
        {
            choice.lines.push(Line::risk(format!(
                "changes on {} since the stop are not served; files that were written there are saved (skcli module diverged {module})",
                self.state.name_of(loser.server)
            )));
        }
        Ok(choice)
    }

    async fn check(&self, server: ServerId, depth: CopyCheckDepth) -> Result<CopyCheck, Refusal> {
        copy_check::of(
            self.daemon,
            self.member,
            self.record,
            server,
            depth,
            self.what,
        )
        .await
    }

    async fn check_both(&self, servers: [ServerId; 2]) -> Result<[CopyCheck; 2], Refusal> {
        let [first, second] = servers.map(|server| self.check(server, CopyCheckDepth::Changes));
        tokio::try_join!(first, second).map(Into::into)
    }

    fn choice(&self, server: ServerId, is_binding: bool, reason: &str) -> Choice {
        let (module, name) = (&self.record.name, self.state.name_of(server));
        Choice {
            server,
            is_binding,
            replaces_last_primary: false,
            lines: vec![Line::info(format!(
                "module {module}: {name} starts first, because {reason}"
            ))],
        }
    }

    fn replacing(&self, mut choice: Choice, last: ServerId) -> Choice {
        choice.replaces_last_primary = true;
        choice.lines.push(self.risk_of_replacing(last));
        choice
    }

    fn risk_of_replacing(&self, loser: ServerId) -> Line {
        Line::risk(format!(
            "the modified files replace the data that {} last served; {} saves its copy first, and a critical alert names it",
            self.record.name,
            self.state.name_of(loser)
        ))
    }

    fn missing(&self, server: ServerId, why: &str) -> Refusal {
        copy_check::missing(self.member, self.record, server, why, self.what)
    }

    fn use_other(&self, server: ServerId, other: ServerId, why: &str) -> Refusal {
        let (module, other) = (&self.record.name, self.state.name_of(other));
        self.missing(server, why).kind(api::KIND_CHOOSE_COPY).next(format!(
            "skcli module start {module} --server {other}    # to use the files of {other} instead"
        ))
    }

    fn undecided(&self, why: String) -> Refusal {
        Refusal::not_now(self.what, why).kind(api::KIND_CHOOSE_COPY).next(format!(
            "skcli module promote {}    # on the server with the good files; then repeat the command",
            self.record.name
        ))
    }
}

/// Why a copy is not promoted. One that was emptied counts as missing, not as the newest.
fn failure<'a>(own: &'a CopyCheck, other: &CopyCheck) -> Option<&'a str> {
    let is_emptied = (own.has_files, other.has_files) == (Some(false), Some(true))
        && own.is_modified != Some(false);
    own.failure.as_deref().or(is_emptied.then_some(EMPTIED))
}
