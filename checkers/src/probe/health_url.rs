//! `<module>` for a module outside this cluster: its health URL answers with 200. No proxy is used.

use super::host::{Host, fault_of};
use crate::blocking::Place;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use bytes::Bytes;
use http::Request;
use http::header::CONNECTION;
use http_client::{Connection, Origin, Trust, trusting};
use parking_lot::Mutex;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The authorities that the system trusts, on Debian, Red Hat and SUSE.
const BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

pub(super) struct HealthUrl {
    host: Host,
    port: u16,
    origin: Origin,
    path: String,
    url: String,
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
        let origin = Origin::new(is_secure, host.name(), Some(port));
        let path = format!("/var/modules/{module}/ready.txt");
        HealthUrl {
            host,
            port,
            url: format!("{origin}{path}"),
            origin,
            path,
            bundles: is_secure.then(|| BUNDLES.map(PathBuf::from).into()),
            place: Place::new(),
            interval,
            ready_at: Mutex::default(),
        }
    }

    /// Reads no further than the head of the answer, whatever the server sends.
    async fn ask(&self, to: SocketAddr, tls: Option<Trust>) -> Result<(), Fault> {
        let url = &self.url;
        let failed = |error: http_client::Error| {
            if error.is_other_protocol() {
                return Fault::Down(format!("{url}: the answer is not HTTP"));
            }
            let cause = error.innermost();
            fault_of(cause, format!("{url}: {cause}"))
        };
        let request = Request::get(self.path.as_str())
            .header(CONNECTION, "close")
            .body(Bytes::new())
            .map_err(|error| Fault::Unclear(format!("{url}: {error}")))?;
        let connection = Connection::direct(&self.origin, &[to], tls)
            .await
            .map_err(failed)?;
        let answer = connection.send(request).await.map_err(failed)?;
        match answer.status().as_u16() {
            200 => Ok(()),
            status => Err(Fault::Down(format!("{url} answers {status}"))),
        }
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
                Some(bundles) => Some(self.place.run(move || trust(&bundles)).await??),
                None => None,
            };
            self.host
                .try_all(self.port, |to| self.ask(to, tls.clone()))
                .await?;
            *self.ready_at.lock() = Some(Instant::now());
        }
        Ok(format!("{} answers 200", self.url))
    }

    fn silence(&self) -> Fault {
        self.host.silence(format!("{} does not answer", self.url))
    }
}

/// Reads the authorities for each question, so that one which an operator adds counts at once.
fn trust(bundles: &[PathBuf]) -> Result<Trust, Fault> {
    let mut roots = RootCertStore::empty();
    let files = bundles.iter().filter_map(|file| std::fs::read(file).ok());
    for pem in files {
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).map_while(Result::ok));
    }
    if roots.is_empty() {
        return Err(Fault::Unclear(
            "this server trusts no authority: install ca-certificates".to_owned(),
        ));
    }
    Ok(trusting(roots))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Nobody;
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use std::io;
    use std::sync::Arc;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    #[tokio::test]
    async fn only_a_200_of_a_trusted_server_is_up() {
        let [own, other] =
            [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
        let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        let config = ServerConfig::builder()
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
            (&own, "HTTP/1.0 404 Not Found", Some("answers 404")),
            (&own, "SSH-2.0- 200", Some("not HTTP")),
            (&other, "HTTP/1.1 200 OK", Some("certificate")),
        ] {
            std::fs::write(&bundle, trusted.cert.pem()).unwrap();
            let serve = async {
                let mut stream = acceptor.accept(listener.accept().await?.0).await?;
                stream.read_u8().await?;
                let head = format!("{answer}\r\n\r\n");
                stream.write_all(head.as_bytes()).await?;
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
