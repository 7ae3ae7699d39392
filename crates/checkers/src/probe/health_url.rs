//! `<module>` for a module outside this cluster: its health URL answers with 200.
//!
//! This is no HTTP client on purpose. A script behind xinetd or `nc` answers before it has read the request, often with half a head.
//! `http_client` would refuse that, and a rule would act on a module that is up. No proxy is used.

use super::host::{Host, fault_of};
use crate::blocking::Place;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use parking_lot::Mutex;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The authorities that the system trusts, on Debian, Red Hat and SUSE.
const BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

pub(super) struct HealthUrl {
    host: Host,
    port: u16,
    url: String,
    request: String,
    /// The files of trusted authorities; `None`: plain HTTP.
    bundles: Option<Vec<PathBuf>>,
    place: Place,
    /// A good answer counts for so long, because modules are looked at once a second.
    interval: Duration,
    ready_at: Mutex<Option<Instant>>,
}

impl HealthUrl {
    pub(super) fn new(
        host: Host,
        port: u16,
        is_secure: bool,
        module: &str,
        interval: Duration,
    ) -> HealthUrl {
        let server = match host.name() {
            name if name.contains(':') => format!("[{name}]:{port}"),
            name => format!("{name}:{port}"),
        };
        let scheme = if is_secure { "https" } else { "http" };
        let path = format!("/var/modules/{module}/ready.txt");
        HealthUrl {
            host,
            port,
            url: format!("{scheme}://{server}{path}"),
            request: format!("GET {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n\r\n"),
            bundles: is_secure.then(|| BUNDLES.map(PathBuf::from).into()),
            place: Place::new(),
            interval,
            ready_at: Mutex::default(),
        }
    }

    async fn ask(&self, to: SocketAddr, tls: Option<&TlsConnector>) -> Result<(), Fault> {
        match self.status_at(to, tls).await {
            Ok(200) => Ok(()),
            Ok(status) => Err(Fault::Down(format!("{} returns {status}", self.url))),
            Err(error) => Err(fault_of(&error, format!("{}: {error}", self.url))),
        }
    }

    async fn status_at(&self, to: SocketAddr, tls: Option<&TlsConnector>) -> io::Result<u16> {
        let stream = TcpStream::connect(to).await?;
        let Some(tls) = tls else {
            return status(stream, &self.request).await;
        };
        let name = ServerName::try_from(self.host.name().to_owned()).map_err(io::Error::other)?;
        status(tls.connect(name, stream).await?, &self.request).await
    }
}

#[async_trait]
impl Look for HealthUrl {
    async fn look(&self) -> Found {
        let is_due = self
            .ready_at
            .lock()
            .is_none_or(|at| at.elapsed() >= self.interval);
        if is_due {
            let tls = match self.bundles.clone() {
                Some(bundles) => Some(self.place.run(move || connector(&bundles)).await??),
                None => None,
            };
            self.host
                .try_all(self.port, |to| self.ask(to, tls.as_ref()))
                .await?;
            *self.ready_at.lock() = Some(Instant::now());
        }
        Ok(format!("{} returns 200", self.url))
    }

    fn silence(&self) -> Fault {
        self.host.silence(format!("{} does not respond", self.url))
    }
}

/// Reads the authorities for each question, so that one which an operator adds counts at once.
fn connector(bundles: &[PathBuf]) -> Result<TlsConnector, Fault> {
    let mut roots = RootCertStore::empty();
    let files = bundles.iter().filter_map(|file| std::fs::read(file).ok());
    for pem in files {
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).map_while(Result::ok));
    }
    if roots.is_empty() {
        return Err(Fault::Unclear(
            "this server trusts no certificate authority: install ca-certificates".to_owned(),
        ));
    }
    Ok(http_client::trusting(roots).into())
}

/// Reads no further than the status code, whatever the server sends.
async fn status(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> io::Result<u16> {
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut line = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut line).await?;
    let code = || {
        std::str::from_utf8(&line)
            .ok()?
            .strip_prefix("HTTP/1.")?
            .split_once(' ')?
            .1
            .parse()
            .ok()
    };
    code().ok_or_else(|| io::Error::other("the response is not HTTP"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Nobody;
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use std::sync::Arc;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    #[tokio::test]
    async fn only_a_200_of_a_trusted_server_is_up() {
        let [own, other] =
            [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let config = ServerConfig::builder_with_provider(http_client::crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key);
        let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let bundle = tempfile::NamedTempFile::new().unwrap();
        let mut url = HealthUrl::new(
            Host::new("127.0.0.1", Nobody::at_all()),
            port,
            true,
            "db",
            Duration::ZERO,
        );
        url.bundles = Some(vec![bundle.path().to_owned()]);
        for (trusted, answer, fault) in [
            (&own, "HTTP/1.1 200 OK", None),
            (&own, "HTTP/1.0 404 Not Found", Some("returns 404")),
            (&own, "SSH-2.0- 200", Some("not HTTP")),
            (&other, "HTTP/1.1 200 OK", Some("certificate")),
        ] {
            std::fs::write(&bundle, trusted.cert.pem()).unwrap();
            let serve = async {
                let mut stream = acceptor.accept(listener.accept().await?.0).await?;
                stream.write_all(answer.as_bytes()).await?;
                io::Result::Ok(stream)
            };
            match (tokio::join!(url.look(), serve).0, fault) {
                (Ok(_), None) => {}
                (Err(Fault::Down(said)), Some(fault)) if said.contains(fault) => {}
                wrong => panic!("{answer}: {wrong:?}"),
            }
        }
    }
}
