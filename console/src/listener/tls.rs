//! TLS with the certificate of the newest setup. Connections that are open keep theirs.

use api::console::v1::Setup;
use arc_swap::ArcSwapOption;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

#[derive(Debug, Default)]
struct Newest(ArcSwapOption<CertifiedKey>);

impl ResolvesServerCert for Newest {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.load_full()
    }
}

pub(super) fn acceptor(setups: watch::Receiver<Arc<Setup>>) -> Result<TlsAcceptor, rustls::Error> {
    let newest = Arc::new(Newest::default());
    tokio::spawn(follow(setups, Arc::clone(&newest)));
    let mut config = ServerConfig::builder_with_provider(http_client::crypto_provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(newest);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

async fn follow(mut setups: watch::Receiver<Arc<Setup>>, newest: Arc<Newest>) {
    let mut known = String::new();
    while let Ok(setup) = setups
        .wait_for(|setup| setup.certificate_pem != known)
        .await
        .map(|setup| setup.clone())
    {
        known.clone_from(&setup.certificate_pem);
        match certified(&setup) {
            Ok(key) => newest.0.store(Some(Arc::new(key))),
            Err(error) => tracing::error!(
                "cannot use the new certificate: {error:#}; next: skcli console certificate --help"
            ),
        }
    }
}

fn certified(setup: &Setup) -> anyhow::Result<CertifiedKey> {
    let chain = CertificateDer::pem_slice_iter(setup.certificate_pem.as_bytes());
    let key = PrivateKeyDer::from_pem_slice(setup.key_pem.as_bytes())?;
    Ok(CertifiedKey::from_der(
        chain.collect::<Result<_, _>>()?,
        key,
        &http_client::crypto_provider(),
    )?)
}
