//! The encoding on disk and on the wire: one version byte, then postcard. Large values are cut into records.

use std::io;

use openraft::EntryPayload;
use serde::Serialize;
use serde::de::DeserializeOwned;
use store::{Batch, Tree, VALUE_BYTES_MAX};
use thiserror::Error;

use super::types::Entry;
use crate::state::{ClusterState, Facts};

/// Version of the encoding. History: 1 = first; 2 = a module may ask for shorter leases.
const VERSION: u8 = 2;
/// Version of a cluster state that has its farms behind the rest.
const VERSION_WITH_FARMS: u8 = 3;
/// Version of a cluster state that has its documents behind the farms.
const VERSION_WITH_DOCUMENTS: u8 = 4;
/// Version of a cluster state that has its third vote behind the documents.
const VERSION_WITH_THIRD_VOTE: u8 = 5;

/// Why bytes could not be decoded.
#[derive(Debug, Error)]
pub enum DecodeError {
    /// The message is empty, without even a version byte.
    #[error("empty message")]
    Empty,
    /// A release that this one does not understand wrote the message.
    #[error("encoding version {found}, known {VERSION}")]
    Version {
        /// Version in the message.
        found: u8,
    },
    /// The content is malformed.
    #[error("malformed message")]
    Malformed(#[from] postcard::Error),
}

impl From<DecodeError> for io::Error {
    fn from(error: DecodeError) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// # Errors
/// A value postcard cannot represent: none of our types is one.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, postcard::Error> {
    postcard::to_extend(value, vec![VERSION])
}

/// # Errors
/// [`DecodeError`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes.split_first() {
        None => Err(DecodeError::Empty),
        Some((&VERSION, body)) => Ok(postcard::from_bytes(body)?),
        Some((&found, _)) => Err(DecodeError::Version { found }),
    }
}

/// The signature follows the entry.
pub(crate) fn encode_entry(entry: &Entry) -> Result<Vec<u8>, postcard::Error> {
    let mut bytes = encode(entry)?;
    if let EntryPayload::Normal(record) = &entry.payload {
        bytes.extend_from_slice(&record.1);
    }
    Ok(bytes)
}

pub(crate) fn decode_entry(bytes: &[u8]) -> Result<Entry, DecodeError> {
    let (&version, body) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if version != VERSION {
        return Err(DecodeError::Version { found: version });
    }
    let (mut entry, signature): (Entry, _) = postcard::take_from_bytes(body)?;
    if let EntryPayload::Normal(record) = &mut entry.payload {
        record.1 = signature.to_vec().into();
    }
    Ok(entry)
}

/// The facts come last, as JSON.
pub(crate) fn encode_state(state: &ClusterState) -> io::Result<Vec<u8>> {
    let parts = (state, &state.farms, &state.documents, &state.third_vote);
    let mut bytes =
        postcard::to_extend(&parts, vec![VERSION_WITH_THIRD_VOTE]).map_err(io::Error::other)?;
    serde_json::to_writer(&mut bytes, &state.facts)?;
    Ok(bytes)
}

pub(crate) fn decode_state(bytes: &[u8]) -> Result<ClusterState, DecodeError> {
    let (&version, body) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if !(VERSION..=VERSION_WITH_THIRD_VOTE).contains(&version) {
        return Err(DecodeError::Version { found: version });
    }
    let (mut state, mut rest): (ClusterState, _) = postcard::take_from_bytes(body)?;
    if version >= VERSION_WITH_FARMS {
        (state.farms, rest) = postcard::take_from_bytes(rest)?;
    }
    if version >= VERSION_WITH_DOCUMENTS {
        (state.documents, rest) = postcard::take_from_bytes(rest)?;
    }
    if version >= VERSION_WITH_THIRD_VOTE {
        (state.third_vote, rest) = postcard::take_from_bytes(rest)?;
    }
    state.facts = serde_json::from_slice(rest).unwrap_or_else(|_| Facts::of(&state.events));
    Ok(state)
}

/// Adds `bytes` to `batch` as records `prefix || number` of `tree`. Records left there by a longer value must be removed first
/// ([`delete_chunks`]).
pub(crate) fn put_chunks(batch: &mut Batch, tree: &Tree, prefix: &[u8], bytes: &[u8]) {
    for (number, chunk) in (0_u32..).zip(bytes.chunks(VALUE_BYTES_MAX)) {
        batch.put(tree, &chunk_key(prefix, number), chunk);
    }
}

/// Removes all chunks of `prefix`.
pub(crate) fn delete_chunks(batch: &mut Batch, tree: &Tree, prefix: &[u8]) -> io::Result<()> {
    for record in
        tree.range(chunk_key(prefix, 0).as_slice()..=chunk_key(prefix, u32::MAX).as_slice())
    {
        batch.delete(tree, &record.map_err(io::Error::other)?.0);
    }
    Ok(())
}

/// Joins the chunks of `prefix`; `None` when there are none.
pub(crate) fn get_chunks(tree: &Tree, prefix: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let mut joined = None;
    for record in
        tree.range(chunk_key(prefix, 0).as_slice()..=chunk_key(prefix, u32::MAX).as_slice())
    {
        let (_, chunk) = record.map_err(io::Error::other)?;
        joined
            .get_or_insert_with(Vec::new)
            .extend_from_slice(&chunk);
    }
    Ok(joined)
}

pub(crate) fn chunk_key(prefix: &[u8], number: u32) -> Vec<u8> {
    [prefix, &number.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::script::Script;

    fn cluster() -> Script {
        let mut script = Script::new();
        script.set_up("cluster s1 s2 w3");
        script.set_up("module db s1 s2");
        script
    }

    #[test]
    fn a_state_of_the_first_release_opens() {
        let state = cluster().state;
        assert_eq!(decode_state(&encode(&state).unwrap()).unwrap(), state);
    }

    #[test]
    fn the_facts_outlast_their_events_in_a_snapshot() {
        let mut script = cluster();
        script.set_up("running db s1 s2");
        script.state.events.clear();
        assert_ne!(script.state.facts, Facts::default());
        assert_eq!(
            decode_state(&encode_state(&script.state).unwrap()).unwrap(),
            script.state
        );
    }

    #[test]
    fn the_stored_state_with_a_third_vote_opens() {
        let mut script = Script::new();
        script.set_up("cluster s1 s2");
        let lines = [
            "tiebreaker store",
            "take s1",
            "return s1",
            "seize s2 off",
            "take s2",
            "rejoin s1",
        ];
        lines.into_iter().for_each(|line| script.must(line));
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/state-5.bin");
        let stored = std::fs::read(path).unwrap();
        assert_eq!(decode_state(&stored).unwrap(), script.state);
        assert!(encode_state(&script.state).unwrap().starts_with(&stored));
    }

    #[test]
    fn the_stored_note_of_the_third_vote_opens() {
        let stored = [
            2, 1, 9, 2, 1, 3, 7, 1, 1, 2, 10, 1, 1, 2, 4, 8, 1, 2, b'd', b'b', 0,
        ];
        let note: crate::liveness::VoteNote = decode(&stored).unwrap();
        assert_eq!((note.lineage.seizures, note.lineage.by), (1, 2));
        assert_eq!(
            note.claim.map(|claim| (claim.weight, claim.is_returning)),
            Some((3, true))
        );
        assert_eq!(note.yields_to.map(|lineage| lineage.seizures), Some(2));
        assert_eq!(note.rejoin.as_ref().map(|rejoin| rejoin.epoch.0), Some(8));
        assert_eq!(encode(&note).unwrap(), stored);
        let newer_takeover: Option<_> = decode(&[2, 1, 2, 10, 1]).unwrap();
        assert_eq!(newer_takeover, note.yields_to);
    }

    #[test]
    fn the_stored_change_of_directories_opens() {
        let mut stored = [
            &[2, 38, 2, b'd', b'b'][..],
            &[7; 32],
            &[0, 1, 2, b'/', b'a', 0, 0, 3],
        ]
        .concat();
        let crate::state::Command::ChangeDirectories(change) = decode(&stored).unwrap() else {
            panic!("another command")
        };
        stored[1] = 39;
        let served = crate::state::Command::ChangeServedDirectories(change.clone());
        assert_eq!(decode::<crate::state::Command>(&stored).unwrap(), served);
        assert_eq!(
            (change.source.0, change.configuration.directories),
            (3, vec!["/a".to_owned()])
        );
    }

    #[test]
    fn the_stored_entry_of_a_restricted_witness_opens() {
        // Term 7, index 42, `RemoveMember` 3 by "a", then the signature.
        let stored = [&[2, 7, 42, 1, 4, 3, 1, b'a', 0, 9][..], &[5; 32]].concat();
        let entry = decode_entry(&stored).unwrap();
        let EntryPayload::Normal(record) = &entry.payload else {
            panic!("{entry:?}")
        };
        assert_eq!((&record.0.author[..], &record.1[..]), ("a", &[5; 32][..]));
        assert_eq!(encode_entry(&entry).unwrap(), stored);
        assert_eq!(decode::<Entry>(&stored).unwrap().log_id, entry.log_id);
    }

    #[test]
    fn the_stored_state_with_a_farm_opens() {
        let mut script = cluster();
        script.set_up("serving web s1 s2");
        script.must("drain s2");
        script.must("confirm web s2 stragglers=5");
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/state-3.bin");
        let stored = std::fs::read(path).unwrap();
        assert_eq!(decode_state(&stored).unwrap(), script.state);
    }
}
