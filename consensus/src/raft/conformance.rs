//! Runs openraft's conformance suite on our storage.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use store::Store;
use tempfile::TempDir;

use super::flusher::Flusher;
use super::log::{RaftLog, SnapshotStore};
use super::machine::Machine;
use super::recent::Recent;
use super::types::TypeConfig;

struct Builder;

impl StoreBuilder<TypeConfig, RaftLog, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, RaftLog, Machine), StorageError<TypeConfig>> {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        let flusher = Flusher::start().unwrap();
        let (machine, _) = Machine::new(
            SnapshotStore::new(&store, flusher.clone()),
            Recent::default(),
        );
        Ok((directory, RaftLog::new(&store, flusher).unwrap(), machine))
    }
}

#[tokio::test]
async fn storage_conforms_to_openraft() {
    Suite::test_all(Builder).await.unwrap();
}

#[tokio::test]
async fn large_entries_go_to_a_member_in_small_batches() {
    use openraft::RaftLogReader;
    use openraft::entry::RaftEntry;
    use openraft::storage::RaftLogStorageExt;

    use super::types::{Entry, LogId, Record};
    use crate::state::command::WriteDocument;
    use crate::state::{Command, Proposal};

    let (_directory, mut log, _) = Builder.build().await.unwrap();
    let write = WriteDocument {
        name: "people".to_owned(),
        replaces: 0,
        content: vec![7; 100_000],
        note: None,
    };
    let proposal = Proposal {
        command: Command::WriteDocument(write),
        author: String::new(),
        evidence: String::new(),
        at_unix_ms: 0,
    };
    let entries: Vec<_> = (0..5)
        .map(|index| {
            Entry::new_normal(
                LogId::new_term_index(1, index),
                Record::unsigned(proposal.clone()),
            )
        })
        .collect();
    log.blocking_append(entries).await.unwrap();
    assert_eq!(log.limited_get_log_entries(0, 5).await.unwrap().len(), 2);
    assert_eq!(log.limited_get_log_entries(4, 5).await.unwrap().len(), 1);
    assert_eq!(log.try_get_log_entries(..).await.unwrap().len(), 5);
}
