//! One other cluster. All its servers are followed at once, so the loss of one delays no news of the takeover.

use super::file::{Address, SERVERS_MAX, SiteSettings};
use super::frames::FrameReader;
use super::summary::{FleetRow, Summary};
use crate::problem::cut;
use crate::text::visible;
use anyhow::{Context as _, anyhow, ensure};
use axum::body::Body;
use http::{Request, Response};
use http_client::{Proxies, tcp_outward};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
/// A beat comes every two seconds.
const LATE_AFTER: Duration = Duration::from_millis(2500);
const SILENT_AFTER: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Each refusal is a line in the history of that cluster.
const RETRY_REFUSED_AFTER: Duration = Duration::from_secs(60);
const HEAD_BYTES_MAX: u32 = 16 << 10;
/// The window of the connection is larger than those of all its streams, so a tab that does not read stops no other.
const STREAM_WINDOW_BYTES: u32 = 64 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
const FAULT_CHARS_MAX: usize = 300;

/// A connection to a console whose certificate is checked.
pub(crate) type Link = SendRequest<Body>;

pub(crate) struct Site {
    settings: SiteSettings,
    /// One for each address, or for each server that may dial in.
    views: Mutex<Vec<View>>,
}

/// What one server of the site has said.
#[derive(Clone, Default)]
struct View {
    link: Option<Link>,
    summary: Summary,
    heard: Option<Instant>,
    /// Why it was lost. The next summary clears it.
    fault: Option<String>,
}

impl View {
    fn is_heard_within(&self, span: Duration, now: Instant) -> bool {
        self.fault.is_none()
            && self
                .heard
                .is_some_and(|heard| now.duration_since(heard) < span)
    }

    /// The higher, the more its word counts.
    fn worth(&self, now: Instant) -> (bool, bool) {
        let is_live = self.is_heard_within(SILENT_AFTER, now);
        (is_live, is_live && self.summary.has_majority)
    }
}

impl Site {
    pub(super) fn follow(settings: SiteSettings) -> Arc<Site> {
        let (count, dialed) = if settings.dials_in {
            (SERVERS_MAX, Vec::new())
        } else {
            (settings.addresses.len(), settings.addresses.clone())
        };
        let views = Mutex::new(vec![View::default(); count]);
        let site = Arc::new(Site { settings, views });
        for (index, address) in dialed.into_iter().enumerate() {
            tokio::spawn(Arc::clone(&site).keep_dialing(index, address));
        }
        site
    }

    pub(super) fn row(&self, now: Instant) -> FleetRow {
        let views = self.views.lock();
        let best = views
            .iter()
            .max_by_key(|view| (view.worth(now), view.heard, view.fault.is_some()));
        let best = best.expect("a site has an address, or dials in");
        let usual = match (best.heard, self.settings.dials_in) {
            (Some(_), _) => "it does not respond",
            (None, true) => "it has not dialed in yet",
            (None, false) => "it has not responded yet",
        };
        let fault = (!best.is_heard_within(SILENT_AFTER, now))
            .then(|| best.fault.clone().unwrap_or_else(|| usual.to_owned()));
        let age_ms = best
            .heard
            .map(|heard| now.duration_since(heard).as_millis() as u64);
        best.summary.row(&self.settings.name, age_ms, fault)
    }

    /// The same server as long as it is well, because it remembers the keys of repeated requests.
    pub(crate) fn link(&self) -> Option<Link> {
        let (views, now) = (self.views.lock(), Instant::now());
        let linked = views.iter().filter(|view| view.link.is_some());
        let best =
            linked.max_by_key(|view| (view.worth(now), view.is_heard_within(LATE_AFTER, now)));
        best.and_then(|view| view.link.clone())
    }

    /// Adds the token, and sends the request once. Its URI is a path.
    pub(crate) async fn send(
        &self,
        mut link: Link,
        mut request: Request<Body>,
    ) -> anyhow::Result<Response<Body>> {
        // The certificate has proved the host, and a console does not look at its name.
        *request.uri_mut() = format!("https://sidekick{}", request.uri()).parse::<http::Uri>()?;
        let token = self.settings.authorization.clone();
        request.headers_mut().insert("authorization", token);
        let answer = link.send_request(request).await;
        Ok(answer
            .ok()
            .context("the connection was lost")?
            .map(Body::new))
    }

    /// A caller without the certificate displaces no server. It can only change the reason why the site is not heard.
    pub(super) async fn take_call(self: Arc<Self>, stream: TcpStream) {
        let settings = &self.settings;
        if !settings.dials_in {
            return;
        }
        let first = settings.addresses.first();
        let host = first.map_or("sidekick", |address| address.host.as_str());
        let link = match self.open(host, stream).await {
            Ok(link) => link,
            Err(error) => {
                let mut views = self.views.lock();
                for view in views.iter_mut().filter(|view| view.link.is_none()) {
                    view.fault = Some(fault_of(&anyhow!(
                        "an incoming connection in its name failed: {error}"
                    )));
                }
                return;
            }
        };
        let mut views = self.views.lock();
        if let Some(index) = views.iter().position(|view| view.link.is_none()) {
            views[index].link = Some(link.clone());
            let site = Arc::clone(&self);
            tokio::spawn(async move { site.watch(index, link).await });
        }
    }

    async fn keep_dialing(self: Arc<Self>, index: usize, address: Address) {
        loop {
            match self.dial(&address).await {
                Ok(link) => {
                    self.views.lock()[index].link = Some(link.clone());
                    self.watch(index, link).await;
                }
                Err(error) => self.lose(index, &error),
            }
            sleep(RETRY_AFTER).await;
        }
    }

    async fn dial(&self, address: &Address) -> anyhow::Result<Link> {
        let (host, port) = (address.host.as_str(), address.port);
        let proxies = Proxies::from_environment();
        let stream = timeout(CONNECT_DEADLINE, tcp_outward(host, port, &proxies))
            .await
            .map_err(|_| anyhow!("{host} does not respond on port {port}"))?
            .map_err(|error| anyhow!("cannot connect to {host} on port {port}: {error}"))?;
        self.open(host, stream).await
    }

    async fn open(&self, host: &str, stream: TcpStream) -> anyhow::Result<Link> {
        let stream = timeout(CONNECT_DEADLINE, self.settings.trust.secure(host, stream))
            .await
            .map_err(|_| anyhow!("it did not complete the TLS handshake"))?
            .map_err(|error| match http_client::certificate_refusal(&error) {
                Some(why) => anyhow!(why),
                None => anyhow!("TLS failed: {error}"),
            })?;
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .keep_alive_interval(SILENT_AFTER)
            .keep_alive_timeout(SILENT_AFTER)
            .keep_alive_while_idle(true)
            .max_header_list_size(HEAD_BYTES_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let handshake = builder.handshake::<_, Body>(TokioIo::new(stream));
        let (link, connection) = timeout(CONNECT_DEADLINE, handshake).await??;
        tokio::spawn(connection);
        Ok(link)
    }

    /// Returns when the server is lost, and its view is free again.
    async fn watch(&self, index: usize, link: Link) {
        let Err(error) = self.copy(index, link).await;
        self.lose(index, &error);
    }

    async fn copy(&self, index: usize, link: Link) -> anyhow::Result<Infallible> {
        let silent = || anyhow!("it does not respond");
        let request = Request::get("/api/v1/watch").body(Body::empty())?;
        let answer = timeout(SILENT_AFTER, self.send(link, request)).await;
        let answer = answer.map_err(|_| silent())??;
        let status = answer.status();
        if status == 401 {
            let why = "it refuses the token, which may have expired";
            self.views.lock()[index].fault = Some(why.to_owned());
            sleep(RETRY_REFUSED_AFTER).await;
            return Err(anyhow!(why));
        }
        ensure!(status == 200, "it responded with {status}");
        let mut frames = FrameReader::new(answer.into_body());
        let mut summary = Summary::default();
        loop {
            let batch = timeout(SILENT_AFTER, read_batch(&mut frames, &mut summary)).await;
            batch.map_err(|_| silent())??;
            self.show(index, &summary);
        }
    }

    fn show(&self, index: usize, summary: &Summary) {
        let mut views = self.views.lock();
        let view = &mut views[index];
        view.summary.clone_from(summary);
        (view.heard, view.fault) = (Some(Instant::now()), None);
    }

    fn lose(&self, index: usize, error: &anyhow::Error) {
        let mut views = self.views.lock();
        let view = &mut views[index];
        (view.link, view.fault) = (None, Some(fault_of(error)));
    }
}

/// The pause bounds the work that a site can cause with many small batches.
async fn read_batch(frames: &mut FrameReader, summary: &mut Summary) -> anyhow::Result<()> {
    while !summary.take(&frames.next().await?)? {}
    sleep(Duration::from_millis(5)).await;
    Ok(())
}

fn fault_of(error: &anyhow::Error) -> String {
    visible(&cut(&error.to_string(), FAULT_CHARS_MAX))
}
