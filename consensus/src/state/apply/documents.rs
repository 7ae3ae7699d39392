//! Applies the commands about documents and notes.

use super::{EntryContext, cut};
use crate::state::command::{NoteOnModule, WriteDocument};
use crate::state::{
    Accepted, ClusterState, DOCUMENT_BYTES_MAX, DOCUMENTS_MAX, Document, EventKind, Note, Rejection,
};

impl ClusterState {
    /// A write that replaces the version of the document `name` that this state has.
    #[must_use]
    pub fn replacing(&self, name: &str, content: Vec<u8>, note: Option<Note>) -> WriteDocument {
        WriteDocument {
            name: name.to_owned(),
            replaces: self
                .documents
                .get(name)
                .map_or(0, |document| document.version),
            content,
            note,
        }
    }

    pub(super) fn write_document(
        &mut self,
        entry: EntryContext<'_>,
        write: &WriteDocument,
    ) -> Result<Accepted, Rejection> {
        let (name, present) = (write.name.clone(), self.documents.get(&write.name));
        if present.map_or(0, |document| document.version) != write.replaces {
            return Err(Rejection::StaleDocument { name });
        }
        if write.content.len() > DOCUMENT_BYTES_MAX
            || present.is_none() && self.documents.len() >= DOCUMENTS_MAX
        {
            return Err(Rejection::NoRoomForDocument { name });
        }
        self.documents.insert(
            name,
            Document {
                version: entry.index,
                content: write.content.clone(),
            },
        );
        if let Some(note) = &write.note {
            self.record(entry, None, noted(note), None);
        }
        Ok(Accepted::Done)
    }

    /// A state without documents takes no note, because it is stored in a format that has none.
    pub(super) fn note_on_module(
        &mut self,
        entry: EntryContext<'_>,
        command: &NoteOnModule,
    ) -> Accepted {
        let Some(module) = self
            .outline(&command.module)
            .filter(|_| !self.documents.is_empty())
        else {
            return Accepted::Unchanged;
        };
        self.record(
            entry,
            Some((&module.name, module.epoch)),
            noted(&command.note),
            None,
        );
        Accepted::Done
    }
}

pub(super) fn noted(note: &Note) -> EventKind {
    EventKind::Noted {
        kind: cut(&note.kind),
        fields: note
            .fields
            .iter()
            .map(|(name, value)| (cut(name), cut(value)))
            .collect(),
        text: cut(&note.text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::script::Script;
    use crate::state::{Command, Proposal};

    fn write(replaces: u64, bytes: usize) -> Proposal {
        let note = Some(Note::new(
            "user_added",
            &[("name", "night")],
            "night was added".to_owned(),
        ));
        let write = WriteDocument {
            name: "people".to_owned(),
            replaces,
            content: vec![7; bytes],
            note,
        };
        Proposal {
            command: Command::WriteDocument(write),
            author: "root".to_owned(),
            evidence: String::new(),
            at_unix_ms: 1,
        }
    }

    fn with_document() -> ClusterState {
        let mut script = Script::new();
        script.set_up("cluster s1 s2 w3");
        script.state.apply(100, &write(0, 3)).unwrap();
        script.state
    }

    #[test]
    fn of_two_changes_to_one_version_only_the_first_counts() {
        let (mut state, name) = (with_document(), "people".to_owned());
        assert_eq!(
            state.apply(101, &write(0, 4)),
            Err(Rejection::StaleDocument { name: name.clone() })
        );
        assert_eq!(
            state.apply(102, &write(100, DOCUMENT_BYTES_MAX + 1)),
            Err(Rejection::NoRoomForDocument { name })
        );
        assert_eq!(state, with_document());
        state.apply(103, &write(100, 4)).unwrap();
        assert_eq!(
            state.documents["people"],
            Document {
                version: 103,
                content: vec![7; 4]
            }
        );
    }

    #[test]
    fn the_stored_state_with_a_document_opens() {
        use crate::raft::codec::decode_state;
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/state-4.bin");
        let stored = std::fs::read(path).unwrap();
        assert_eq!(decode_state(&stored).unwrap(), with_document());
    }
}
