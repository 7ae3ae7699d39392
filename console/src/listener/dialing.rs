//! A site behind NAT opens the connection itself, and then serves it like any other: the other end needs a token.

use super::Server;
use crate::extract::Peer;
use crate::fleet::CALL;
use crate::fleet::file::DialOut;
use http_client::{Proxies, tcp_outward};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{sleep, timeout};

const CONNECT_DEADLINE: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_secs(2);

pub(super) async fn keep_dialing(server: Arc<Server>, dial_out: DialOut) {
    let mut has_complained = false;
    loop {
        match call(&server, &dial_out).await {
            Ok(()) => has_complained = false,
            Err(_) if has_complained => {}
            Err(error) => {
                tracing::warn!(
                    "cannot dial out to {}, will keep trying: {error}",
                    dial_out.to.host
                );
                has_complained = true;
            }
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Returns when the connection has ended.
async fn call(server: &Arc<Server>, dial_out: &DialOut) -> io::Result<()> {
    let DialOut { to, name } = dial_out;
    let proxies = Proxies::from_environment();
    let connecting = tcp_outward(&to.host, to.port, &proxies);
    let mut stream = timeout(CONNECT_DEADLINE, connecting).await??;
    let mut greeting = vec![CALL, name.len() as u8];
    greeting.extend_from_slice(name.as_bytes());
    stream.write_all(&greeting).await?;
    let peer = Peer(stream.peer_addr()?.ip().to_canonical());
    let has_asked = Arc::new(AtomicBool::new(false));
    Arc::clone(server)
        .connection(stream, peer, Arc::clone(&has_asked))
        .await;
    if has_asked.load(Ordering::Relaxed) {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "it closed the connection; its fleet file needs [clusters.{name}] with dials_in and the certificate of this cluster"
    )))
}
