//! One HTTP request to a bucket or a container, on a connection of its own.
//!
//! No proxy is used and no redirect followed. Errors name the host and the store's code, never the URL or the store's message: both
//! can hold a signature.

mod reply;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use chrono::{DateTime, Utc};
use http::Method;
use http_client::{Connection, Origin, Step, system_roots, trusting};
use parking_lot::Mutex;

use super::{CONTENT_BYTES_MAX, Key, Request, blob, bucket};
use crate::secret::SecretFile;
use crate::{Error, Place, settings};
use reply::Reply;

/// The authorities of the system. They are read again after a failed handshake, so one that was added needs no restart.
#[derive(Default)]
pub(crate) struct Trust(Mutex<Option<http_client::Trust>>);

impl Trust {
    fn config(&self) -> http_client::Trust {
        if let Some(config) = self.0.lock().clone() {
            return config;
        }
        let config = trusting(system_roots());
        self.0.lock().insert(config).clone()
    }
}

/// A request that can still be signed.
pub(super) struct Draft {
    pub(super) method: Method,
    /// Path and query.
    pub(super) target: String,
    /// Names are in lower case.
    pub(super) headers: BTreeMap<&'static str, String>,
    pub(super) body: Bytes,
}

/// A request that is ready to go.
pub(super) struct Call {
    request: http::Request<Bytes>,
    /// With the port, if the URL has one.
    host: String,
    origin: Origin,
    addresses: Vec<SocketAddr>,
    tls: Option<http_client::Trust>,
    trust: Arc<Trust>,
}

impl Call {
    /// Blocks: reads files, and looks the host up.
    pub(super) fn prepare(
        place: &Place,
        key: &Key,
        request: &Request,
        trust: Arc<Trust>,
        now: DateTime<Utc>,
    ) -> Result<Call, Error> {
        let (base, secret_file, region) = match place {
            Place::Bucket {
                endpoint,
                region,
                bucket,
                prefix,
                secret_file,
            } => (
                format!("{}/{prefix}", bucket::url(endpoint, bucket)),
                secret_file,
                Some(region),
            ),
            Place::Blob { url, secret_file } => (url.clone(), secret_file, None),
            Place::Share { .. } => unreachable!("a share is not asked over HTTP"),
        };
        let url = settings::url(&format!("{}/{}", base.trim_end_matches('/'), key.path()))?;
        let host = url.authority().map(ToString::to_string).unwrap_or_default();
        let secret = SecretFile::read(secret_file)?;
        let mut draft = Draft::new(request, &host, url.path());
        match region {
            Some(region) => bucket::sign(&mut draft, region, &secret, now)?,
            None => blob::sign(&mut draft, &secret)?,
        }
        let request = draft.finish().map_err(|_| {
            secret.error("holds characters that no key has: copy the key into it again")
        })?;

        let unreachable = |cause| Error::Unreachable {
            host: host.clone(),
            cause,
        };
        let origin = Origin::of(&url).map_err(unreachable)?;
        let addresses = origin.look_up().map_err(unreachable)?;
        let tls = origin.is_tls().then(|| trust.config());
        Ok(Call {
            request,
            host,
            origin,
            addresses,
            tls,
            trust,
        })
    }

    pub(super) async fn send(self) -> Result<Reply, Error> {
        let failed = |http_client::Error { step, cause }| {
            let host = self.host.clone();
            if matches!(step, Step::Tls(_)) {
                self.trust.0.lock().take();
                Error::Tls { host, cause }
            } else {
                Error::Unreachable { host, cause }
            }
        };
        let connection = Connection::direct(&self.origin, &self.addresses, self.tls)
            .await
            .map_err(failed)?;
        let answer = connection.send(self.request).await.map_err(failed)?;
        let answer = answer.read(CONTENT_BYTES_MAX).await.map_err(failed)?;
        Ok(Reply {
            status: answer.status().as_u16(),
            body: answer.into_body(),
        })
    }
}

impl Draft {
    fn new(request: &Request, host: &str, path: &str) -> Draft {
        let mut headers = BTreeMap::from([("host", host.to_owned())]);
        let (method, body) = match request {
            Request::Create(content) => {
                headers.insert("if-none-match", "*".to_owned());
                headers.insert("content-length", content.len().to_string());
                (Method::PUT, content.clone())
            }
            Request::Read => (Method::GET, Bytes::new()),
            Request::Remove => (Method::DELETE, Bytes::new()),
        };
        Draft {
            method,
            target: path.to_owned(),
            headers,
            body,
        }
    }

    fn finish(self) -> http::Result<http::Request<Bytes>> {
        let mut request = http::Request::builder()
            .method(self.method)
            .uri(self.target);
        for (name, value) in self.headers {
            request = request.header(name, value);
        }
        request.body(self.body)
    }
}
