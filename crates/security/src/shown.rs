//! The certificate and key that a member shows to others, ready for TLS. They are replaced together.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::tls::{ALPN_GRPC, ALPN_MIRROR};
use super::{SecurityError, authority, sha256};

/// The time in which a certificate is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// Its first second.
    pub from: SystemTime,
    /// Its last second.
    pub until: SystemTime,
}

impl Validity {
    /// When the certificate is due for renewal: after two thirds of its life, so that a month of failed attempts does no harm.
    #[must_use]
    pub fn renew_at(&self) -> SystemTime {
        let life = self.until.duration_since(self.from).unwrap_or_default();
        self.from + life * 2 / 3
    }

    /// True when the certificate is due for renewal at `now`. A certificate that is not valid yet is due too: the clock was set back, and
    /// the others may refuse it.
    #[must_use]
    pub fn is_due(&self, now: SystemTime) -> bool {
        now < self.from || now >= self.renew_at()
    }

    /// How long the certificate has been expired at `now`; `None` while it is valid.
    #[must_use]
    pub fn over_for(&self, now: SystemTime) -> Option<Duration> {
        now.duration_since(self.until).ok()
    }
}

/// A certificate and its key, in PEM.
#[derive(Clone, Copy)]
pub(super) struct PemMaterial<'a> {
    pub(super) ca_certificate_pem: &'a str,
    pub(super) certificate_pem: &'a str,
    pub(super) key_pem: &'a str,
}

pub(super) struct ShownCertificate {
    pub(super) validity: Validity,
    pub(super) fingerprint: [u8; 32],
    pub(super) certified: Arc<CertifiedKey>,
    pub(super) grpc: Arc<ClientConfig>,
    pub(super) mirror: Arc<ClientConfig>,
}

impl ShownCertificate {
    pub(super) fn new(
        provider: &Arc<CryptoProvider>,
        roots: &Arc<RootCertStore>,
        material: PemMaterial<'_>,
    ) -> Result<ShownCertificate, SecurityError> {
        let ca = authority::der("the authority's certificate", material.ca_certificate_pem)?;
        let certificate = authority::der("this server's certificate", material.certificate_pem)?;
        let what = "this server's key";
        let key = PrivateKeyDer::from_pem_slice(material.key_pem.as_bytes())
            .map_err(|source| SecurityError::Pem { what, source })?;
        let validity =
            validity_of(&certificate).ok_or(SecurityError::NotOurs("it has no validity period"))?;
        let fingerprint = sha256(&certificate);
        // Show the authority as well, because a joiner knows only its fingerprint.
        let chain = vec![certificate, ca];
        let certified = CertifiedKey::from_der(chain, key, provider)
            .map_err(SecurityError::tls("use this server's certificate"))?;
        let certified = Arc::new(certified);
        let client = |protocol: &[u8]| member_client(provider, roots, &certified, protocol);
        Ok(ShownCertificate {
            validity,
            fingerprint,
            grpc: client(ALPN_GRPC)?,
            mirror: client(ALPN_MIRROR)?,
            certified,
        })
    }
}

fn validity_of(certificate: &[u8]) -> Option<Validity> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let at = |time: x509_parser::time::ASN1Time| {
        let seconds = u64::try_from(time.timestamp()).ok()?;
        UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
    };
    Some(Validity {
        from: at(parsed.validity().not_before)?,
        until: at(parsed.validity().not_after)?,
    })
}

fn member_client(
    provider: &Arc<CryptoProvider>,
    roots: &Arc<RootCertStore>,
    certified: &Arc<CertifiedKey>,
    protocol: &[u8],
) -> Result<Arc<ClientConfig>, SecurityError> {
    let mut config = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&TLS13])
        .map_err(SecurityError::tls("set up TLS 1.3"))?
        .with_root_certificates(Arc::clone(roots))
        .with_client_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(Arc::clone(
            certified,
        ))));
    config.alpn_protocols = vec![protocol.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// Shows the newest certificate in each handshake.
pub(super) struct Showing(pub(super) Arc<ArcSwap<ShownCertificate>>);

impl std::fmt::Debug for Showing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Showing").finish_non_exhaustive()
    }
}

impl ResolvesServerCert for Showing {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.load().certified))
    }
}
