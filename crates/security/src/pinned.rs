//! A joiner recognises the cluster by the fingerprint of its authority in the token.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::{CertificateError, Error, OtherError, RootCertStore};

use super::JoinToken;
use super::peer::{PeerIdentity, server_name};

/// The other end belongs to another cluster than the token.
#[derive(Debug, thiserror::Error)]
#[error("the certificate authority is not the one that the token names")]
struct OtherAuthority;

/// True when a certificate was refused because its authority is not the token's.
pub(crate) fn is_other_authority(reason: &CertificateError) -> bool {
    matches!(reason, CertificateError::Other(OtherError(inner)) if inner.is::<OtherAuthority>())
}

/// Accepts any member of the cluster whose authority `token` names: finds that authority among the received certificates, and verifies
/// the member's certificate against it. `None` accepts any authority, for a handshake that only learns which one it is.
pub(super) fn verifier(
    token: Option<JoinToken>,
    provider: Arc<CryptoProvider>,
) -> Arc<dyn ServerCertVerifier> {
    http_client::pinned_verifier(move |end_entity, intermediates, now| {
        let authority = intermediates
            .iter()
            .find(|it| token.as_ref().is_none_or(|token| token.names_authority(it)))
            .ok_or_else(|| CertificateError::Other(OtherError(Arc::new(OtherAuthority))))?;
        let peer = PeerIdentity::of(end_entity).ok_or(CertificateError::BadEncoding)?;
        // It could use the token itself, or respond in the name of another cluster.
        if peer.is_restricted && token.is_some() {
            return Err(Error::General(
                "a restricted witness admits no member: name a server".to_owned(),
            ));
        }
        let name = server_name(peer.cluster_id, peer.server);
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone().into_owned())?;
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
            .build()
            .map_err(|error| Error::General(error.to_string()))?
            .verify_server_cert(end_entity, intermediates, &name, &[], now)
            .map(drop)
    })
}
