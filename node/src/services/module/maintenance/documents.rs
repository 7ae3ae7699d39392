//! Edits the documents about planned work, which several members may write at the same time.

use std::sync::Arc;

use consensus::state::command::NoteOnModule;
use consensus::state::{ClusterState, Command, ModuleName, Note};

use crate::core::cluster::maintenance::{DaemonRun, JsonDocument};
use crate::member::Member;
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

pub(crate) struct Editor<'a> {
    pub(crate) member: &'a Arc<Member>,
    pub(crate) what: &'a str,
    pub(crate) author: &'a str,
    pub(crate) module: Option<&'a ModuleName>,
}

impl<'a> Editor<'a> {
    pub(crate) fn new(member: &'a Arc<Member>, what: &'a str, author: &'a str) -> Editor<'a> {
        Editor {
            member,
            what,
            author,
            module: None,
        }
    }

    /// Its notes appear in the history of `module`.
    pub(crate) fn noting_in(self, module: &'a ModuleName) -> Editor<'a> {
        Editor {
            module: Some(module),
            ..self
        }
    }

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
            let own_note = note.clone().filter(|_| self.module.is_none());
            let write = state.replacing(D::NAME, content, own_note);
            let replaces = write.replaces;
            let Err(refusal) = change.make(Command::WriteDocument(write)).await else {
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
