//! The links between the members of a cluster in one process: plain TCP on loopback, with faults.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use consensus::state::ServerId;
use consensus::{BoxStream, Dialer, Peer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::sleep;
use tonic::transport::server::Connected;

use super::harness::LANS;

/// An open connection: from, to, LAN, and its fault.
type Open = (u64, u64, usize, Arc<Trouble>);

/// The fault of a connection.
#[derive(Default)]
struct Trouble {
    /// Nothing gets through.
    is_cut: AtomicBool,
    /// Requests get through, answers do not.
    is_deaf: AtomicBool,
}

/// All links between members.
#[derive(Default)]
pub(crate) struct Wires {
    cut: Mutex<BTreeSet<(u64, u64, usize)>>,
    open: Mutex<Vec<Open>>,
    /// New connections are delayed while this is locked.
    pub(crate) dialling: tokio::sync::Mutex<()>,
    /// The time that each new connection takes.
    pub(crate) handshake: Mutex<Option<Duration>>,
}

impl Wires {
    /// Cuts `a` from `b` on the LANs: data under way are lost, and new connections hang.
    pub(crate) fn cut(&self, a: u64, b: u64, lans: &[usize]) {
        let mut cut = self.cut.lock();
        for lan in lans {
            cut.extend([(a, b, *lan), (b, a, *lan)]);
        }
        for (from, to, lan, trouble) in &*self.open.lock() {
            if cut.contains(&(*from, *to, *lan)) {
                trouble.is_cut.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Lets requests of `a` to `b` arrive over open connections, but no answer; new connections of `a` hang.
    pub(crate) fn deafen(&self, a: u64, b: u64) {
        let mut cut = self.cut.lock();
        for (from, to, lan, trouble) in &*self.open.lock() {
            if (*from, *to) == (a, b) {
                trouble.is_deaf.store(true, Ordering::Relaxed);
            }
            cut.insert((a, b, *lan));
        }
    }

    /// Makes new connections of `caller` to `callee` hang, and keeps the open ones.
    pub(crate) fn refuse_new(&self, caller: u64, callee: u64) {
        self.cut
            .lock()
            .extend((0..LANS).map(|lan| (caller, callee, lan)));
    }

    /// Lets no call of `caller` reach `callee`, whose own calls still get their responses.
    pub(crate) fn close_port(&self, caller: u64, callee: u64) {
        self.refuse_new(caller, callee);
        for (from, to, _, trouble) in &*self.open.lock() {
            if (*from, *to) == (caller, callee) {
                trouble.is_cut.store(true, Ordering::Relaxed);
            }
        }
    }

    pub(crate) fn heal(&self) {
        self.cut.lock().clear();
    }

    /// Kills all open connections of `server`, because its power has failed. Later connections work.
    pub(crate) fn drop_all(&self, server: u64) {
        for (from, to, _, trouble) in &*self.open.lock() {
            if *from == server || *to == server {
                trouble.is_cut.store(true, Ordering::Relaxed);
            }
        }
    }

    async fn connect(
        &self,
        from: u64,
        to: u64,
        lan: usize,
        address: SocketAddr,
    ) -> io::Result<Wire> {
        if self.cut.lock().contains(&(from, to, lan)) {
            std::future::pending::<()>().await;
        }
        drop(self.dialling.lock().await);
        let handshake = *self.handshake.lock();
        if let Some(duration) = handshake {
            sleep(duration).await;
        }
        let mut stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        stream.write_u64(from).await?;
        let trouble = Arc::new(Trouble::default());
        self.open.lock().push((from, to, lan, trouble.clone()));
        Ok(Wire { stream, trouble })
    }
}

/// A connection that stays silent once it has been cut, as a real wire does.
struct Wire {
    stream: TcpStream,
    trouble: Arc<Trouble>,
}

impl Wire {
    fn is_cut(&self) -> bool {
        self.trouble.is_cut.load(Ordering::Relaxed)
    }

    fn hears(&self) -> bool {
        !self.is_cut() && !self.trouble.is_deaf.load(Ordering::Relaxed)
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.hears() {
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.is_cut() {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// The accepting end; the first eight bytes name the caller, as a certificate would.
pub(crate) struct Incoming {
    pub(crate) stream: TcpStream,
    pub(crate) peer: Peer,
}

impl Connected for Incoming {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer
    }
}

impl AsyncRead for Incoming {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Incoming {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

pub(crate) struct PlainDialer {
    pub(crate) me: u64,
    pub(crate) wires: Arc<Wires>,
}

#[async_trait]
impl Dialer for PlainDialer {
    async fn dial(&self, peer: ServerId, lan: usize, address: SocketAddr) -> io::Result<BoxStream> {
        Ok(Box::new(
            self.wires.connect(self.me, peer.0, lan, address).await?,
        ))
    }
}
