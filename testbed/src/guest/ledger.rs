//! A client that commits rows to PostgreSQL in the guests, and remembers which commits were acknowledged.
//!
//! The recorder of the namespace labs gives up on an answer sooner than an emulated guest gives one.

use super::mirror::Recipe;
use super::{Guests, until};
use crate::lab::topology::address_v4;
use crate::wait;
use anyhow::{Context as _, ensure};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::{Client, NoTls};

/// The last byte of the database's address.
const HOST: u8 = 100;
/// A commit without an answer in this time has an unknown outcome.
const ANSWER_DEADLINE: Duration = Duration::from_secs(4);
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// Leaves the one processor of a guest time for its daemon.
const COMMIT_PAUSE: Duration = Duration::from_millis(25);
/// So many commits show that the database serves.
const COMMITS: usize = 50;

pub(super) fn recipe() -> Recipe {
    Recipe {
        name: "ledger",
        template: format!(
            "--template postgresql --set ADDRESS={}",
            address_v4(1, HOST)
        ),
        preparation: "[ $HOSTNAME != s1 ] || cp -a /var/lib/postgresql/ledger /srv/ledger/data",
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    acknowledged: Mutex<Vec<i64>>,
}

impl Ledger {
    /// Commits row after row while `story` runs.
    pub(super) fn under_load<T>(
        &self,
        guests: &Guests,
        story: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    if let Err(error) = as_client(guests, self.write(&is_over)) {
                        tracing::trace!(%error, "the client connects again");
                        std::thread::sleep(RECONNECT_PAUSE);
                    }
                }
            });
            let result = story();
            is_over.store(true, Ordering::Relaxed);
            result
        })
    }

    async fn write(&self, is_over: &AtomicBool) -> anyhow::Result<()> {
        let client = connect().await?;
        while !is_over.load(Ordering::Relaxed) {
            let mark = i64::try_from(wait::boot_ns())?;
            let insert = format!("INSERT INTO ledger (mark) VALUES ({mark})");
            timeout(ANSWER_DEADLINE, client.batch_execute(&insert)).await??;
            self.acknowledged.lock().push(mark);
            tokio::time::sleep(COMMIT_PAUSE).await;
        }
        Ok(())
    }

    pub(super) fn wait_commits(&self) -> anyhow::Result<()> {
        let before = self.acknowledged.lock().len();
        until("commits", || {
            let count = self.acknowledged.lock().len() - before;
            ensure!(count >= COMMITS, "{count} of {COMMITS}");
            Ok(())
        })
    }

    /// Checks that the database has every acknowledged row. Returns their number.
    pub(super) fn audit(&self, guests: &Guests) -> anyhow::Result<usize> {
        let read = || async {
            let client = connect().await?;
            let rows = timeout(
                super::DEADLINE,
                client.query("SELECT mark FROM ledger", &[]),
            )
            .await??;
            Ok(rows.iter().map(|row| row.get(0)).collect::<BTreeSet<i64>>())
        };
        // The load may continue meanwhile.
        let acknowledged = self.acknowledged.lock().clone();
        let present = until("reading the rows", || as_client(guests, read()))?;
        let lost = acknowledged
            .iter()
            .filter(|mark| !present.contains(mark))
            .count();
        ensure!(
            lost == 0,
            "{lost} of {} acknowledged rows are lost",
            acknowledged.len()
        );
        Ok(acknowledged.len())
    }
}

fn as_client<T: Send>(
    guests: &Guests,
    work: impl Future<Output = anyhow::Result<T>> + Send,
) -> anyhow::Result<T> {
    guests.client_network()?.within(|| {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(work)
    })
}

async fn connect() -> anyhow::Result<Client> {
    let target = format!("host={} user=postgres", address_v4(1, HOST));
    let (client, connection) = timeout(ANSWER_DEADLINE, tokio_postgres::connect(&target, NoTls))
        .await
        .context("no connection in time")??;
    tokio::spawn(connection);
    Ok(client)
}
