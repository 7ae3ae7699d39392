//! Whose certificates count.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

/// The settings of TLS for a client. A clone is cheap.
pub type Trust = Arc<ClientConfig>;

/// The cryptography of every TLS configuration. It is never installed as the default of the process, so that no library can choose another one.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but the other provider of rustls is a large C library"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Trusts these authorities alone.
pub fn trusting(roots: RootCertStore) -> Trust {
    let config = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .expect("ring has the default versions")
        .dangerous()
        .with_custom_certificate_verifier(verifier(roots))
        .with_no_client_auth();
    Arc::new(config)
}

/// The authorities of the system. Blocks: reads their files.
pub fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// The usual checks, except that a server may present a trusted root itself. `openssl req -x509` marks a self-signed certificate as a CA.
pub(crate) fn verifier(roots: RootCertStore) -> Arc<dyn ServerCertVerifier> {
    let algorithms = crypto_provider().signature_verification_algorithms;
    Arc::new(Verifier { roots, algorithms })
}

#[derive(Debug)]
struct Verifier {
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Compares subject and key. The holder of that key could issue a certificate for any name, unless the root has constraints.
    fn is_root(&self, certificate: &CertificateDer<'_>) -> bool {
        webpki::anchor_from_trusted_cert(certificate).is_ok_and(|anchor| {
            anchor.name_constraints.is_none() && self.roots.roots.contains(&anchor.to_owned())
        })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        ) {
            // webpki has checked the dates before it reports this.
            Err(Error::InvalidCertificate(CertificateError::Other(error)))
                if error.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity) =>
            {
                if !self.is_root(end_entity) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            verified => verified?,
        }
        verify_server_name(&parsed, server_name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn self_signed_ca(until_year: i32) -> CertificateDer<'static> {
        let mut parameters = rcgen::CertificateParams::new(["nas".to_owned()]).unwrap();
        parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        parameters.not_after = rcgen::date_time_ymd(until_year, 1, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        parameters.self_signed(&key).unwrap().into()
    }

    #[test]
    fn a_self_signed_ca_is_accepted_only_if_trusted_current_and_named() {
        let [trusted, untrusted, expired] = [2999, 2999, 2001].map(self_signed_ca);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates([trusted.clone(), expired.clone()]);
        let verifier = verifier(roots);
        let verify = |certificate, name: &str| {
            verifier.verify_server_cert(
                certificate,
                &[],
                &name.try_into().unwrap(),
                &[],
                UnixTime::now(),
            )
        };
        verify(&trusted, "nas").unwrap();
        for (certificate, name, reason) in [
            (&trusted, "other", "not valid for name"),
            (&untrusted, "nas", "UnknownIssuer"),
            (&expired, "nas", "expired"),
        ] {
            let error = verify(certificate, name).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
