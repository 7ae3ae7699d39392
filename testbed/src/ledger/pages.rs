//! The pages of `testbed ledger --mixed-access`. Each commit writes the next stamp to a page first, and records it in the database.

use crate::mixed_access::{Access, MixedFile, SLOTS, slot_offset};
use anyhow::bail;
use rusqlite::{Connection, Transaction};
use std::path::Path;

const LAST_STAMP: &str = "user_version";

pub(super) struct Pages {
    file: MixedFile,
    syncs: bool,
}

impl Pages {
    pub(super) fn open(directory: &Path, syncs: bool) -> std::io::Result<Pages> {
        let file = MixedFile::open(&directory.join("pages"))?;
        Ok(Pages { file, syncs })
    }

    /// Returns the transaction that records the stamp.
    pub(super) fn write_next<'a>(
        &self,
        database: &'a Connection,
    ) -> anyhow::Result<Transaction<'a>> {
        let stamp = last_stamp(database)? + 1;
        // The next write would hide a lost one.
        self.verify_page(stamp.saturating_sub(SLOTS), stamp % SLOTS, stamp)?;
        let access = Access::ALL[stamp as usize % Access::ALL.len()];
        self.file.write(access, slot_offset(stamp % SLOTS), stamp)?;
        // Nothing else acknowledges a change of a mapping.
        if self.syncs || access == Access::Mapped {
            self.file.sync()?;
        }
        if stamp.is_multiple_of(10) {
            self.file.evict()?;
        }
        let transaction = database.unchecked_transaction()?;
        transaction.pragma_update(None, LAST_STAMP, u32::try_from(stamp)?)?;
        Ok(transaction)
    }

    /// Fails unless every kind of read returns the last committed stamp of each page.
    pub(super) fn verify(&self, database: &Connection) -> anyhow::Result<()> {
        let last = last_stamp(database)?;
        (last.saturating_sub(SLOTS - 1)..=last)
            .try_for_each(|stamp| self.verify_page(stamp, stamp % SLOTS, last + 1))
    }

    /// A failure may have come between the write of `uncommitted` and its commit.
    fn verify_page(&self, stamp: u64, slot: u64, uncommitted: u64) -> anyhow::Result<()> {
        let first = Access::ALL[uncommitted as usize / 3 % Access::ALL.len()];
        match self
            .file
            .find_stale(first, slot_offset(slot), &[stamp, uncommitted])?
        {
            Some(stale) => bail!("a committed page is lost: {stale}"),
            None => Ok(()),
        }
    }
}

fn last_stamp(database: &Connection) -> rusqlite::Result<u64> {
    database
        .pragma_query_value(None, LAST_STAMP, |row| row.get::<_, u32>(0))
        .map(u64::from)
}
