//! Keys that every server of a cluster can derive and no witness can, because they come from the key of the authority.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::{hkdf, hmac};

use super::{Security, SecurityError, random};

/// The secret from which the keys are derived.
pub struct ServerSecret(hkdf::Prk);

impl ServerSecret {
    /// `None` on a witness.
    pub fn of(security: &Security) -> Option<ServerSecret> {
        security.ca_key_pem().map(ServerSecret::from_pem)
    }

    fn from_pem(key: &str) -> ServerSecret {
        ServerSecret(
            hkdf::Salt::new(hkdf::HKDF_SHA256, b"sidekick console").extract(key.as_bytes()),
        )
    }

    /// The key with which consoles sign tickets.
    pub fn ticket_key(&self) -> [u8; 32] {
        self.key(b"tickets")
    }

    /// The key of the digests by which servers compare configuration files.
    pub fn digest_key(&self) -> [u8; 32] {
        self.key(b"settings")
    }

    /// The key with which servers sign the entries of the log.
    pub(crate) fn entry_key(&self) -> [u8; 32] {
        self.key(b"entries")
    }

    fn key(&self, purpose: &[u8]) -> [u8; 32] {
        let mut key = [0; 32];
        self.0
            .expand(&[purpose], hmac::HMAC_SHA256)
            .and_then(|material| material.fill(&mut key))
            .expect("the key is one hash long");
        key
    }

    /// Encrypts the content of the document `name`: a random nonce, the cipher text, the tag.
    pub fn seal(&self, name: &str, mut content: Vec<u8>) -> Result<Vec<u8>, SecurityError> {
        let nonce = random::<NONCE_LEN>()?;
        self.sealing_key()
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(name),
                &mut content,
            )
            .expect("the cipher takes gigabytes");
        Ok([&nonce, content.as_slice()].concat())
    }

    /// `None` when the bytes were not sealed in this cluster under this name.
    pub fn open(&self, name: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk::<NONCE_LEN>()?;
        let mut rest = rest.to_vec();
        let opened = self.sealing_key().open_in_place(
            Nonce::assume_unique_for_key(*nonce),
            Aad::from(name),
            &mut rest,
        );
        Some(opened.ok()?.to_vec())
    }

    fn sealing_key(&self) -> LessSafeKey {
        let material = self
            .0
            .expand(&[b"documents"], &CHACHA20_POLY1305)
            .expect("the key is one hash long");
        LessSafeKey::new(UnboundKey::from(material))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_opens_only_in_its_cluster_and_under_its_name() {
        let ours = ServerSecret::from_pem("ours");
        let sealed = ours.seal("people", b"hash".to_vec()).unwrap();
        assert_eq!(ours.open("people", &sealed).unwrap(), b"hash");
        assert_eq!(ours.open("outbox", &sealed), None);
        assert_eq!(ours.open("people", &sealed[..5]), None);
        assert_eq!(
            ServerSecret::from_pem("theirs").open("people", &sealed),
            None
        );
    }

    #[test]
    fn a_stored_document_opens() {
        let sealed =
            hex::decode("c5fa2409cf6a7a8be1ffe4e83c095082a51439424bf63473e42c1564a3798d88")
                .unwrap();
        assert_eq!(
            ServerSecret::from_pem("ours")
                .open("people", &sealed)
                .unwrap(),
            b"hash"
        );
    }
}
