//! Reads and writes the documents of the console. They are sealed, so a witness keeps them and cannot read them.

use std::sync::Arc;

use api::console::v1::{KeptCertificate, Notifications, Outbox, People};
use api::v1::ChangeReply;
use consensus::state::command::NoteOnModule;
use consensus::state::{
    ClusterState, Command, DOCUMENT_BYTES_MAX, Document, ModuleName, Note, Rejection,
};
use prost::Message;

use super::Console;
use crate::core::access::{Context, EditError};
use crate::member::{Member, unix_ms};
use crate::security::ServerSecret;
use crate::services::rpc::change::VerbChange;
use crate::services::rpc::lookup::{CHANGE_DEADLINE, newest_state, require_member};
use crate::services::rpc::refusal::{Refusal, chain};

/// A message that is the content of a document.
pub(super) trait Content: Message + Default {
    const NAME: &'static str;
}

impl Content for People {
    const NAME: &'static str = "people";
}

impl Content for Notifications {
    const NAME: &'static str = "notifications";
}

impl Content for Outbox {
    const NAME: &'static str = "outbox";
}

impl Content for KeptCertificate {
    const NAME: &'static str = "certificate";
}

/// One change, decided on the newest state.
pub(super) struct Writing<'a> {
    member: Arc<Member>,
    pub(super) state: Arc<ClusterState>,
    what: &'a str,
    author: &'a str,
    is_dry_run: bool,
    _turn: tokio::sync::MutexGuard<'a, ()>,
}

impl Console {
    /// The newest content that this server knows, without asking anybody.
    pub(super) fn read<T: Content>(&self) -> Result<T, Refusal> {
        let Some(member) = self.daemon.member() else {
            return Ok(T::default());
        };
        open(&member, self.newest(&member.state(), T::NAME))
    }

    pub(super) fn newest<'a>(
        &'a self,
        state: &'a ClusterState,
        name: &str,
    ) -> Option<&'a Document> {
        let known = [self.remembered.get(name), state.documents.get(name)];
        // The file is of a log that this server has given up, so its versions do not compare (R21).
        if let Some(member) = self.daemon.member().filter(|_| self.has_given_up_log) {
            return known[usize::from(!member.consensus.is_rejoining())];
        }
        known
            .into_iter()
            .flatten()
            .max_by_key(|document| document.version)
    }

    /// `what` begins every refusal and says what was not done.
    pub(super) async fn writing<'a>(
        &'a self,
        what: &'a str,
        author: &'a str,
        is_dry_run: bool,
    ) -> Result<Writing<'a>, Refusal> {
        self.refuse_witness(what)?;
        let member = require_member(&self.daemon, what)?;
        // This waits outside of the turn, because without a majority each caller waits until the deadline.
        newest_state(&member, what).await?;
        let _turn = self.turn.lock().await;
        Ok(Writing {
            state: member.state(),
            member,
            what,
            author,
            is_dry_run,
            _turn,
        })
    }
}

impl Writing<'_> {
    pub(super) fn read<T: Content>(&self) -> Result<T, Refusal> {
        open(&self.member, self.state.documents.get(T::NAME))
    }

    /// The content after `edit`, and the note about it. Nothing is written.
    pub(super) fn tried<T: Content>(
        &self,
        edit: impl FnOnce(&mut T, &Context) -> Result<Note, EditError>,
    ) -> Result<(T, Note), Refusal> {
        let context = Context {
            now_unix_ms: unix_ms(),
            modules: self
                .state
                .outlines()
                .map(|module| module.name.to_string())
                .collect(),
            generation: hex::encode(rand::random::<[u8; 8]>()),
        };
        let mut content = self.read()?;
        let note = edit(&mut content, &context).map_err(|error| refusal(self.what, &error))?;
        Ok((content, note))
    }

    pub(super) async fn change<T: Content>(
        &self,
        edit: impl FnOnce(&mut T, &Context) -> Result<Note, EditError>,
    ) -> Result<ChangeReply, Refusal> {
        let (content, note) = self.tried(edit)?;
        self.write(&content, Some(note)).await
    }

    pub(super) async fn write<T: Content>(
        &self,
        content: &T,
        note: Option<Note>,
    ) -> Result<ChangeReply, Refusal> {
        let name = T::NAME.to_owned();
        let sealed = secret_of(&self.member)?.seal(&name, content.encode_to_vec());
        let content = sealed.map_err(|error| Refusal::failed(self.what, chain(error)))?;
        // A refused command stands in the log too, so one that is too large is not even proposed.
        if content.len() > DOCUMENT_BYTES_MAX {
            return Err(Refusal::not_now(
                self.what,
                Rejection::NoRoomForDocument { name }.to_string(),
            ));
        }
        let done = note.iter().map(|note| note.text.clone()).collect();
        let mut change =
            VerbChange::new(&self.member, self.what, self.author, self.is_dry_run).awaited();
        let write = self.state.replacing(&name, content, note);
        change.make(Command::WriteDocument(write)).await?;
        Ok(ChangeReply::new(change.lines_or(done), 0))
    }
}

fn refusal(what: &str, error: &EditError) -> Refusal {
    let why = error.to_string();
    match error {
        EditError::Malformed { .. } | EditError::SecretWouldMove => {
            Refusal::invalid(what, why).next("correct that, and send it again")
        }
        EditError::Unknown { .. } => Refusal::unknown(what, why).next("check the name"),
        EditError::TooMany(_) => Refusal::not_now(what, why),
        EditError::LastAdministrator => {
            Refusal::not_now(what, why).next("add another administrator first")
        }
    }
}

const UNREAD: &str = "the console settings cannot be read";

pub(super) fn secret_of(member: &Member) -> Result<ServerSecret, Refusal> {
    ServerSecret::of(&member.security)
        .ok_or_else(|| Refusal::not_now(UNREAD, "a witness has no key for them"))
}

pub(super) fn open<T: Content>(member: &Member, document: Option<&Document>) -> Result<T, Refusal> {
    let Some(document) = document else {
        return Ok(T::default());
    };
    let bytes = secret_of(member)?.open(T::NAME, &document.content);
    let content = bytes.and_then(|bytes| T::decode(bytes.as_slice()).ok());
    content.ok_or_else(|| {
        Refusal::failed(
            UNREAD,
            format!(
                "the document {} cannot be decrypted with the key of this server",
                T::NAME
            ),
        )
    })
}

/// The notification channels whose last delivery has failed.
pub(in crate::services) fn failing_channels(member: &Member, state: &ClusterState) -> Vec<String> {
    let outbox: Outbox = open(member, state.documents.get(Outbox::NAME)).unwrap_or_default();
    let settings: Notifications =
        open(member, state.documents.get(Notifications::NAME)).unwrap_or_default();
    let names = settings.channels.into_iter().map(|it| it.name);
    names
        .filter(|it| outbox.failing_channels.contains(it))
        .collect()
}

/// When the certificate of the consoles ends; `None`: the cluster has none, or this member cannot read it.
pub(in crate::services) fn console_certificate_until(
    member: &Member,
    state: &ClusterState,
) -> Option<u64> {
    let document = state.documents.get(KeptCertificate::NAME)?;
    let kept: KeptCertificate = open(member, Some(document)).ok()?;
    Some(kept.until_unix_ms)
}

/// Records a verb that leaves no event of its own. Nobody waits for that, because such verbs work without a majority.
/// A cluster that does not use the console records nothing, because it may have members that cannot read the entry.
pub(in crate::services) fn note_on_module(
    member: &Arc<Member>,
    module: &ModuleName,
    author: &str,
    note: Note,
) {
    if member.state().documents.is_empty() {
        return;
    }
    let (member, module) = (Arc::clone(member), module.clone());
    let cause = match author == member.author() {
        true => "",
        false => evidence::Cause::COMMAND,
    };
    let command = Command::NoteOnModule(NoteOnModule { module, note });
    let proposal = member.proposal_by(command, author, cause);
    tokio::spawn(async move {
        if let Err(error) = member
            .consensus
            .propose(proposal.clone(), CHANGE_DEADLINE)
            .await
        {
            tracing::warn!(%error, author = proposal.author, "this is missing from the history: {:?}", proposal.command);
        }
    });
}
