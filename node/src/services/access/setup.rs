//! Follows the documents of the console: for `skconsole`, and for a file on this server.
//!
//! A server that starts without a majority has applied little or nothing. The file lets people log in all the same, and keeps a user who
//! was removed from coming back while the log is applied again.

use std::fs;
use std::sync::Arc;

use api::console::v1::{KeptCertificate, Notifications, People, Setup};
use consensus::state::Documents;
use futures_util::{Stream, StreamExt, stream};
use tokio_stream::wrappers::WatchStream;
use tonic::Status;

use super::Console;
use super::documents::{Content, secret_of};

use crate::paths::Paths;
use crate::security::{files, sha256};
use crate::services::rpc::refusal::Refusal;
use crate::shell::blocking::blocking;

/// It lies beside the identity, so it is set aside when this server leaves its cluster.
const FILE: &str = "console";
const FILE_VERSION: u8 = 1;

/// The version, the SHA-256 of the rest, and the documents.
fn encode(documents: &Documents) -> Vec<u8> {
    let body = postcard::to_stdvec(documents).expect("documents are names, numbers and bytes");
    [&[FILE_VERSION], sha256(&body).as_slice(), &body].concat()
}

fn decode(bytes: &[u8]) -> Option<Documents> {
    let (hash, body) = bytes.strip_prefix(&[FILE_VERSION])?.split_first_chunk()?;
    postcard::from_bytes(body)
        .ok()
        .filter(|_| *hash == sha256(body))
}

/// A file that cannot be read counts as none, because the log has the same.
pub(super) fn remembered(paths: &Paths) -> Documents {
    fs::read(paths.identity().join(FILE))
        .ok()
        .and_then(|bytes| decode(&bytes))
        .unwrap_or_default()
}

impl Console {
    pub(super) async fn keep_remembered(self: Arc<Self>) {
        let mut states = WatchStream::new(self.daemon.until_member().await.consensus.watch());
        let mut saved = self.remembered.clone();
        while let Some(applied) = states.next().await {
            let names = [People::NAME, Notifications::NAME, KeptCertificate::NAME].into_iter();
            let newest: Documents = names
                .filter_map(|name| {
                    Some((name.to_owned(), self.newest(&applied.state, name)?.clone()))
                })
                .collect();
            if newest == saved {
                continue;
            }
            let (folder, bytes) = (self.daemon.paths.identity(), encode(&newest));
            match blocking(move || files::write(&folder, FILE, &bytes)).await {
                Ok(()) => saved = newest,
                Err(error) => {
                    tracing::warn!(%error, "could not save the console settings for a start without quorum")
                }
            }
        }
    }

    /// The setup at once, and again whenever it has changed.
    pub(super) fn setups(self: Arc<Self>) -> impl Stream<Item = Result<Setup, Status>> {
        let daemon = Arc::clone(&self.daemon);
        let states =
            stream::once(
                async move { WatchStream::new(daemon.until_member().await.consensus.watch()) },
            );
        let mut sent = None;
        stream::iter([()])
            .chain(states.flatten().map(drop))
            .filter_map(move |()| {
                std::future::ready(match self.setup() {
                    Ok(setup) if sent.as_ref() == Some(&setup) => None,
                    Ok(setup) => Some(Ok(sent.insert(setup).clone())),
                    Err(refusal) => Some(Err(refusal.into())),
                })
            })
    }

    fn setup(&self) -> Result<Setup, Refusal> {
        // A console that ran before this machine joined as a witness ends at this.
        self.refuse_witness("the console cannot continue")?;
        let certificate = self.certificate()?;
        let secret = self
            .daemon
            .member()
            .map(|member| secret_of(&member))
            .transpose()?;
        Ok(Setup {
            certificate_pem: certificate.certificate_pem,
            key_pem: certificate.key_pem,
            is_own_certificate: certificate.is_own,
            ticket_key: secret
                .map(|secret| secret.ticket_key().to_vec().into())
                .unwrap_or_default(),
            people: Some(self.read()?),
            notifications: Some(self.read()?),
            outbox: Some(self.read()?),
            knows_channel_formats: true,
        })
    }
}

#[cfg(test)]
mod tests {
    use consensus::state::Document;

    use super::*;

    #[test]
    fn the_stored_file_opens_unless_it_is_damaged() {
        let mut stored = hex::decode("01aac81e9f8434a418ea67c2b8ffce9bf07ab160d7c97350e4aa9f4817cb3853b1010670656f706c65090107").unwrap();
        let documents = Documents::from([(
            "people".to_owned(),
            Document {
                version: 9,
                content: vec![7],
            },
        )]);
        assert_eq!(encode(&documents), stored);
        assert_eq!(decode(&stored), Some(documents));
        *stored.last_mut().unwrap() ^= 1;
        assert_eq!(decode(&stored), None);
    }
}
