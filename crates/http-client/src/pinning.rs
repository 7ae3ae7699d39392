//! TLS 1.3 and HTTP/2 to a console. There is no way to skip the check of its certificate.

use std::sync::Arc;
use std::{fmt, io};

use ring::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, PeerIncompatible, RootCertStore,
    SignatureScheme,
};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::connection::tcp_outward;
use crate::proxy::Proxies;

/// By what a console is recognised. `skcli` stores it in its contexts.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConsoleTrust {
    /// In PEM. The certificate must also name the host.
    Authorities(String),
    /// The SHA-256 of the certificate, in small hexadecimal digits.
    Fingerprint(String),
}

impl ConsoleTrust {
    /// `None`: the text has no certificate.
    pub fn authorities(pem: String) -> Option<ConsoleTrust> {
        (!roots(&pem).is_empty()).then_some(ConsoleTrust::Authorities(pem))
    }

    /// `None`: the text is not 64 hexadecimal digits, with or without colons.
    pub fn fingerprint(text: &str) -> Option<ConsoleTrust> {
        let digits = text.replace([':', ' '], "").to_ascii_lowercase();
        let is_good = digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_good.then_some(ConsoleTrust::Fingerprint(digits))
    }

    /// Connects, in a tunnel if the environment names a proxy for `host`, and checks the certificate.
    ///
    /// # Errors
    /// Those of [`tcp_outward`] and of [`ConsoleTrust::secure`].
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<TlsStream<TcpStream>> {
        let proxies = Proxies::from_environment();
        let stream = tcp_outward(host, port, &proxies).await?;
        self.secure(host, stream).await
    }

    /// Starts TLS as the client, whichever side has opened `stream`.
    ///
    /// # Errors
    /// The handshake failed. [`certificate_refusal`] tells whether the certificate is the reason.
    pub async fn secure(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let builder = ClientConfig::builder_with_provider(crate::crypto_provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(io::Error::other)?;
        let verifier = match self {
            ConsoleTrust::Authorities(pem) => crate::tls::verifier(roots(pem)),
            ConsoleTrust::Fingerprint(digits) => {
                let digits = digits.clone();
                // The names and dates of the certificate do not count.
                pinned_verifier(move |certificate, _, _| {
                    if hex::encode(digest(&SHA256, certificate.as_ref())) != digits {
                        return Err(CertificateError::ApplicationVerificationFailure.into());
                    }
                    Ok(())
                })
            }
        };
        let mut config = builder
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        stream.set_nodelay(true)?;
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
    }
}

fn roots(pem: &str) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
    roots.add_parsable_certificates(certificates.map_while(Result::ok));
    roots
}

/// Why the certificate was refused, if that is the error.
pub fn certificate_refusal(error: &io::Error) -> Option<String> {
    let Error::InvalidCertificate(fault) = error.get_ref()?.downcast_ref::<Error>()? else {
        return None;
    };
    let why = match fault {
        CertificateError::ApplicationVerificationFailure => {
            "it has a different fingerprint".to_owned()
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "it is signed by a different authority".to_owned()
        }
        other => other.to_string(),
    };
    Some(format!(
        "its certificate is refused, and the token was not sent: {why}"
    ))
}

/// A verifier for TLS 1.3 that trusts a server if `check` accepts its certificate, the intermediates and the time. The requested name
/// is ignored. The server must still prove that it has the key of that certificate.
pub fn pinned_verifier(
    check: impl Fn(&CertificateDer<'_>, &[CertificateDer<'_>], UnixTime) -> Result<(), Error>
    + Send
    + Sync
    + 'static,
) -> Arc<dyn ServerCertVerifier> {
    let algorithms = crate::crypto_provider().signature_verification_algorithms;
    Arc::new(Pinned { check, algorithms })
}

struct Pinned<F> {
    check: F,
    algorithms: WebPkiSupportedAlgorithms,
}

impl<F> fmt::Debug for Pinned<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pinned")
    }
}

impl<F> ServerCertVerifier for Pinned<F>
where
    F: Fn(&CertificateDer<'_>, &[CertificateDer<'_>], UnixTime) -> Result<(), Error> + Send + Sync,
{
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        (self.check)(end_entity, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOfferedOrEnabled.into())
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
