//! `follow="on"`: copies the settings of a healthy primary, wherever `skcli module match` would need no decision.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use api::v1::MatchRequest;
use consensus::state::{ModuleName, Note, ServerId};
use module::Matching;
use protect::fallback::{Fallback, FindFallback, StoreFallback};
use protect::inventory::Inspect;

use super::adjustment::{Adjustment, Numbers};
use super::matching::require_safe;
use crate::core::cluster::replacement::joined_late;
use crate::member::Member;
use crate::services::observer::probes::records;
use crate::services::rpc::lookup::newest_mirror;
use crate::services::rpc::refusal::Refusal;
use crate::services::rpc::task;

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
    fn inspection(&self) -> Inspect {
        Inspect {
            matching: self.matching.clone(),
            ..Inspect::default()
        }
    }

    /// Gives both servers the last settings with which the application has started, unless their digest is `stored`. Returns that digest.
    pub(in crate::services) async fn store_fallback(
        &self,
        stored: Option<[u8; 32]>,
    ) -> Result<[u8; 32], Refusal> {
        let (member, module) = (self.member, self.module.to_string());
        let find = |server| {
            task::run(
                member,
                server,
                WHAT,
                FindFallback {
                    module: module.clone(),
                    matching: self.matching.clone(),
                },
            )
        };
        let mut found = find(member.id()).await?;
        if found.is_none() {
            found = find(self.standby).await?;
        }
        let fallback = match found {
            Some(fallback) => fallback,
            // They were edited within a minute of `protect`, whose copy the standby still has.
            None => Fallback {
                tops: self.matching.files.clone(),
                snapshot: task::run(member, self.standby, WHAT, self.inspection())
                    .await?
                    .snapshot,
            },
        };
        let digest = fallback.snapshot.digest(&self.key);
        if stored != Some(digest) {
            for server in [member.id(), self.standby] {
                task::run(
                    member,
                    server,
                    WHAT,
                    StoreFallback {
                        module: module.clone(),
                        fallback: fallback.clone(),
                    },
                )
                .await?;
            }
        }
        Ok(digest)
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

    /// Copies the settings if they still have this `digest`. `agreed` is the last digest that both servers had.
    pub(in crate::services) async fn copy(
        &self,
        digest: [u8; 32],
        agreed: Option<[u8; 32]>,
    ) -> Result<(), Refusal> {
        let _turn = turn().await?;
        let (member, module) = (self.member, self.module.as_str());
        let adjustment = Adjustment::plan(
            member,
            WHAT,
            [member.id(), self.standby],
            self.inspection(),
            Numbers::OfOwners,
        )
        .await?;
        let (state, record) = newest_mirror(member, WHAT, module).await?;
        let (source, target) = (&adjustment.source.has, &adjustment.target.has);
        if record.primary != Some(member.id())
            || source.snapshot.digest(&self.key) != digest
            || !adjustment.has_files()
        {
            return Ok(());
        }
        if source.software.versions != target.software.versions {
            return Err(Refusal::not_now(
                WHAT,
                "the servers have different versions of its packages",
            ));
        }
        if agreed != Some(target.snapshot.digest(&self.key)) {
            require_safe(
                &adjustment,
                &MatchRequest {
                    module: module.to_owned(),
                    ..MatchRequest::default()
                },
                joined_late(&state, &record, member.id()),
            )?;
        }
        self.store_fallback(None).await?;
        let (steps, server) = (adjustment.steps(), adjustment.target.name.clone());
        adjustment.apply(member, WHAT, module, Vec::new()).await?;
        tracing::info!(module, ?steps, "copied the settings");
        let detail = String::from_iter(steps.join("; ").chars().take(NOTE_CHARACTERS_MAX));
        let note = Note::new(
            "settings_copied",
            &[("server", &server)],
            format!("the settings were copied: {detail}"),
        );
        // The event also makes both servers survey the module.
        records::record(
            member,
            self.module,
            &format!("server {}", member.name()),
            &|_| {},
            Some(note),
        )
        .await
    }
}

async fn turn() -> Result<tokio::sync::MutexGuard<'static, ()>, Refusal> {
    super::try_turn()
        .await
        .ok_or_else(|| Refusal::not_now(WHAT, "a command is changing the servers"))
}
