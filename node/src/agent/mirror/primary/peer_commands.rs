//! The orders that operators give to a primary about the other copy. `peer_sync/peer_jobs.rs` carries them out.

use std::sync::Arc;

use api::v1::VerificationReply;
use fs_mirror::primary::verify::{Verification, VerifyError};
use tokio::sync::{mpsc, oneshot};

use super::verify::Verifications;

/// Further callers wait.
const ORDERS_MAX: usize = 4;

/// Why an order was not carried out.
#[derive(Debug, thiserror::Error)]
pub enum PeerCommandError {
    /// The tenure is over.
    #[error("the server is no longer primary")]
    NotPrimary,
    /// Copies that are known to differ are not compared.
    #[error("the secondary is not in sync")]
    NotInSync,
    /// One runs at a time.
    #[error("another verification or resync is under way")]
    Busy,
    /// Such a primary drops nobody (R11).
    #[error("the disk of the primary has failed, so the other copy must stay in sync")]
    FailedDisk,
    /// The comparison did not reach its end.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// A journal cannot be removed.
    #[error("the journal cannot be removed: {0}")]
    Journal(std::io::Error),
}

pub(crate) type Done<T> = oneshot::Sender<Result<T, PeerCommandError>>;

pub(crate) enum Order {
    Verify(Arc<Verification>, Done<VerificationReply>),
    Resync(ResyncOrder),
}

pub(crate) struct ResyncOrder {
    pub(crate) author: String,
    pub(super) keeps_differing: bool,
    pub(crate) done: Done<()>,
}

/// How services reach one tenure.
#[derive(Clone)]
pub struct PeerCommands {
    orders: mpsc::Sender<Order>,
    /// The running verification, and the last one.
    pub verifications: Arc<Verifications>,
}

struct CancelOnDrop(Arc<Verification>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl PeerCommands {
    pub(crate) fn new() -> (PeerCommands, mpsc::Receiver<Order>) {
        let (orders, received) = mpsc::channel(ORDERS_MAX);
        (
            PeerCommands {
                orders,
                verifications: Arc::default(),
            },
            received,
        )
    }

    /// Compares the copies, as long as the caller waits.
    pub async fn verify(&self) -> Result<VerificationReply, PeerCommandError> {
        let found = CancelOnDrop(Arc::default());
        self.order(|done| Order::Verify(Arc::clone(&found.0), done))
            .await
    }

    /// Returns when the secondary does not count any more, and its next reintegration will compare everything.
    pub async fn resync(
        &self,
        author: &str,
        keeps_differing: bool,
    ) -> Result<(), PeerCommandError> {
        let author = author.to_owned();
        self.order(|done| {
            Order::Resync(ResyncOrder {
                author,
                keeps_differing,
                done,
            })
        })
        .await
    }

    async fn order<T>(&self, order: impl FnOnce(Done<T>) -> Order) -> Result<T, PeerCommandError> {
        let (done, answer) = oneshot::channel();
        self.orders
            .send(order(done))
            .await
            .map_err(|_| PeerCommandError::NotPrimary)?;
        answer.await.unwrap_or(Err(PeerCommandError::NotPrimary))
    }
}
