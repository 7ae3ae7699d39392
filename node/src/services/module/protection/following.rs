//! `follow="on"`: copies the settings of a healthy primary, wherever `skcli module match` would need no decision.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use consensus::state::{ModuleName, Note, ServerId};
use module::Matching;
use protect::fallback::starts::Known;
use protect::files::Choice;
use protect::inventory::Inspect;

use super::adjustment::{Adjustment, Numbers};
use super::copying::Route;
use super::matching::require_numbers;
use crate::member::Member;
use crate::services::observer::probes::records;
use crate::services::rpc::lookup::newest_mirror;
use crate::services::rpc::refusal::Refusal;

const WHAT: &str = "the settings were not copied";
const NOTE_CHARACTERS_MAX: usize = 300;

pub(in crate::services) struct Follower<'a> {
    pub(in crate::services) member: &'a Arc<Member>,
    pub(in crate::services) module: &'a ModuleName,
    pub(in crate::services) matching: &'a Matching,
    pub(in crate::services) standby: ServerId,
    pub(in crate::services) key: [u8; 32],
}

impl Follower<'_> {
    fn route(&self) -> Route<'_> {
        Route {
            member: self.member,
            what: WHAT,
            module: self.module.as_str(),
            servers: [self.member.id(), self.standby],
        }
    }

    /// Gives both servers the fallback, and the sets with which the application has started.
    pub(in crate::services) async fn share_starts(
        &self,
        known: [&Known; 2],
    ) -> Result<(), Refusal> {
        self.route().share_starts(known, true).await
    }

    /// Creates those of these `directories` that the standby lacks, without their files.
    pub(in crate::services) async fn create(
        &self,
        directories: &BTreeSet<PathBuf>,
    ) -> Result<(), Refusal> {
        let plan = || {
            let wanted = Inspect {
                directories: directories.iter().cloned().collect(),
                ..Inspect::default()
            };
            Adjustment::plan(
                self.member,
                WHAT,
                [self.member.id(), self.standby],
                wanted,
                Numbers::OfOwners,
            )
        };
        // Usually nothing is missing, and then there is no need to wait for a command that changes the servers.
        if !plan().await?.has_new_directories() {
            return Ok(());
        }
        let _turn = turn().await?;
        plan()
            .await?
            .apply(self.member, WHAT, self.module.as_str(), Vec::new())
            .await
    }

    /// Records the files that are equal. With `proven`, it also copies the primary's changes if its settings still have that digest.
    /// Returns what an operator must decide or repair.
    pub(in crate::services) async fn compare(
        &self,
        proven: Option<[u8; 32]>,
    ) -> Result<Option<Refusal>, Refusal> {
        let _turn = match proven {
            Some(_) => Some(turn().await?),
            None => None,
        };
        let (member, module, route) = (self.member, self.module.as_str(), self.route());
        let wanted = Inspect {
            matching: self.matching.clone(),
            module: module.to_owned(),
            ..Inspect::default()
        };
        let mut adjustment =
            Adjustment::plan(member, WHAT, route.servers, wanted, Numbers::OfOwners).await?;
        adjustment.choose(&Choice::None);
        let (source, target) = (&adjustment.source.has, &adjustment.target.has);
        let damage = route.require_sound(&adjustment.files).err();
        let is_due = damage.is_none()
            && proven == Some(source.snapshot.digest(&self.key))
            && adjustment.files.update.paths().next().is_some()
            && source.software.versions == target.software.versions
            && newest_mirror(member, WHAT, module).await?.1.primary == Some(member.id());
        let obstacle = damage.or(route.require_decided(&adjustment.files).err());
        let done = if is_due {
            Box::pin(self.copy(adjustment)).await
        } else {
            adjustment.files.postpone();
            route.copy(adjustment.files).await
        };
        match done {
            Err(refusal) if refusal.is_unavailable() => Err(refusal),
            done => Ok(done.err().or(obstacle)),
        }
    }

    async fn copy(&self, adjustment: Adjustment) -> Result<(), Refusal> {
        let (member, module) = (self.member, self.module.as_str());
        require_numbers(&adjustment)?;
        let (steps, server) = (adjustment.steps(), adjustment.target.name.clone());
        adjustment.apply(member, WHAT, module, Vec::new()).await?;
        if steps.is_empty() {
            return Ok(());
        }
        tracing::info!(module, ?steps, "copied the settings");
        let detail = String::from_iter(steps.join("; ").chars().take(NOTE_CHARACTERS_MAX));
        let note = Note::new(
            "settings_copied",
            &[("server", &server)],
            format!("the settings were copied: {detail}"),
        );
        // The event also makes both servers survey the module.
        records::record(member, self.module, &member.author(), &|_| {}, Some(note)).await
    }
}

async fn turn() -> Result<tokio::sync::MutexGuard<'static, ()>, Refusal> {
    super::try_turn()
        .await
        .ok_or_else(|| Refusal::not_now(WHAT, "a command is changing the servers"))
}
