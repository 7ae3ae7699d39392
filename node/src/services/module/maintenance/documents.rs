//! Edits the documents about planned work, which several members may write at the same time.

use std::sync::Arc;

use api::features::Feature;
use consensus::state::command::{NoteOnModule, WriteDocument};
use consensus::state::{ClusterState, Command, ModuleName, Note};

use crate::core::cluster::maintenance::{DaemonRun, JsonDocument};
use crate::member::Member;
use crate::services::module::setup::preflight::{ask_release, check_releases, too_old};
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::state_for_change;
use crate::services::rpc::refusal::{Refusal, chain};

const ATTEMPTS_MAX: u32 = 20;

pub(crate) fn own_run(member: &Member) -> DaemonRun {
    DaemonRun {
        server: member.id().0,
        incarnation: member.incarnation.0,
    }
}

/// Refuses while a member runs a release that would ignore these documents. One that is down is asked only before the first document.
pub(crate) async fn require_release(member: &Arc<Member>, what: &str) -> Result<(), Refusal> {
    let state = member.state();
    if state.documents.is_empty() {
        return check_releases(member, what, "maintenance or backup", Feature::Maintenance).await;
    }
    for other in state
        .members
        .values()
        .filter(|it| it.id != member.id() && !it.is_down)
    {
        if !ask_release(member, what, other.id)
            .await?
            .supports(Feature::Maintenance)
        {
            return Err(too_old(
                what,
                other.name.as_str(),
                "take part in maintenance or backups",
            ));
        }
    }
    Ok(())
}

/// Refuses the first document while a reachable member could not read it. An alert after a failover cannot wait for the lost server.
pub(crate) async fn require_documents(member: &Arc<Member>, what: &str) -> Result<(), Refusal> {
    let state = member.state();
    for other in state
        .members
        .values()
        .filter(|it| it.id != member.id() && !it.is_down)
    {
        if state.documents.is_empty()
            && !ask_release(member, what, other.id)
                .await?
                .supports(Feature::Documents)
        {
            return Err(too_old(what, other.name.as_str(), "read documents"));
        }
    }
    Ok(())
}

pub(crate) struct Editor<'a> {
    pub(crate) member: &'a Arc<Member>,
    pub(crate) what: &'a str,
    pub(crate) author: &'a str,
    /// The module in whose history the notes appear.
    pub(crate) module: Option<&'a ModuleName>,
}

impl Editor<'_> {
    /// Applies `edit` to the newest version. Returns whether that has changed it; only then is `note` recorded.
    pub(crate) async fn edit<D: JsonDocument>(
        &self,
        note: Option<Note>,
        edit: impl Fn(&mut D),
    ) -> Result<bool, Refusal> {
        let version =
            |state: &ClusterState| state.documents.get(D::NAME).map_or(0, |it| it.version);
        let mut change = VerbChange::new(self.member, self.what, self.author, false)
            .because("")
            .awaited();
        let mut state = state_for_change(self.member, self.what).await?;
        for attempt in 1.. {
            let mut document = D::of(&state);
            edit(&mut document);
            if document == D::of(&state) {
                return Ok(false);
            }
            document.prune(&state);
            let content = serde_json::to_vec(&document)
                .map_err(|error| Refusal::failed(self.what, chain(error)))?;
            let (name, replaces, note) = (
                D::NAME.to_owned(),
                version(&state),
                note.clone().filter(|_| self.module.is_none()),
            );
            let Err(refusal) = change
                .make(Command::WriteDocument(WriteDocument {
                    name,
                    replaces,
                    content,
                    note,
                }))
                .await
            else {
                break;
            };
            state = state_for_change(self.member, self.what).await?;
            if version(&state) == replaces || attempt == ATTEMPTS_MAX {
                return Err(refusal);
            }
        }
        if let Some((module, note)) = self.module.cloned().zip(note) {
            // The change stands without its event.
            let _ = change
                .make(Command::NoteOnModule(NoteOnModule { module, note }))
                .await;
        }
        Ok(true)
    }
}
