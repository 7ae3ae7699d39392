//! Whose certificates count.

use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};

/// The settings of TLS for a client. A clone is cheap.
pub type Trust = Arc<ClientConfig>;

/// Trusts these authorities alone.
pub fn trusting(roots: RootCertStore) -> Trust {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring has the default versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    Arc::new(config)
}

/// The authorities of the system. Blocks: reads their files.
pub fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}
