//! Connections that the console opens itself: to webhooks, token endpoints and directories.
//!
//! A request has a time limit and its answer a size limit. It goes through the proxy that the environment names.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use http::{Request, Response};
use http_client::{Connection, Origin, Proxies, Trust, system_roots, trusting};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// From the look-up of the name to the last byte of the answer.
const EXCHANGE_MAX: Duration = Duration::from_secs(15);
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Trusts the authorities in `ca_pem`, or those of the system when it is empty.
pub(crate) fn tls(ca_pem: &str) -> anyhow::Result<Trust> {
    if ca_pem.trim().is_empty() {
        return Ok(trusting(system_roots()));
    }
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
        roots
            .add(certificate.context("read ca_pem")?)
            .context("read ca_pem")?;
    }
    ensure!(!roots.is_empty(), "ca_pem contains no certificate");
    Ok(trusting(roots))
}

/// True for a name or an address of this machine's loopback.
pub(crate) fn is_local(host: &str) -> bool {
    let is_loopback = |address: IpAddr| address.is_loopback();
    host == "localhost" || host.parse().is_ok_and(is_loopback)
}

/// True when nobody on the network can read a request to this URL.
pub(crate) fn is_private(url: &url::Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    url.scheme() == "https" || url.scheme() == "http" && is_local(host)
}

/// Sends a request with an absolute `http` or `https` URL, and returns the answer whatever its status is.
pub(crate) async fn send(request: Request<Bytes>, ca_pem: &str) -> anyhow::Result<Response<Bytes>> {
    let origin = Origin::of(request.uri())?;
    let trust = origin.is_tls().then(|| tls(ca_pem)).transpose()?;
    let proxies = Proxies::from_environment();
    let answer = async {
        let connection = Connection::outward(&origin, &proxies, trust).await?;
        connection.send(request).await?.read(ANSWER_BYTES_MAX).await
    };
    let (host, seconds) = (origin.host(), EXCHANGE_MAX.as_secs());
    let answer = tokio::time::timeout(EXCHANGE_MAX, answer)
        .await
        .map_err(|_| anyhow!("{host} did not respond within {seconds} s"))?;
    Ok(answer?)
}
