//! A TCP proxy before the store, which delays, loses and holds back what passes.

use crate::lab::namespaces::NetworkHandle;
use parking_lot::Mutex;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

/// The delay of [`StoreFault::Slow`].
const SLOW: Duration = Duration::from_secs(5);
/// The store answers a request that was held within this time.
const ANSWER_DEADLINE: Duration = Duration::from_secs(20);

/// A way in which a store misbehaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreFault {
    /// It ends every connection.
    Gone,
    /// It acts at once, and answers after 5 s.
    Slow,
    /// It acts, and never answers.
    LosesAnswers,
    /// It answers reads, and acts on a write only long after its sender has given up.
    ActsLate,
    /// It does not accept the key of the servers.
    WrongKey,
    /// Its disk is full.
    Full,
}

#[derive(Debug, Default)]
struct Shared {
    fault: Mutex<Option<StoreFault>>,
    held: Mutex<Vec<Vec<u8>>>,
}

/// A running proxy.
#[derive(Debug)]
pub(super) struct Proxy {
    shared: Arc<Shared>,
    listener: TcpListener,
    network: NetworkHandle,
    store: SocketAddr,
}

impl Proxy {
    /// Both addresses are those of `network`.
    pub(super) fn start(
        network: NetworkHandle,
        listen: SocketAddr,
        store: SocketAddr,
    ) -> anyhow::Result<Proxy> {
        let shared = Arc::new(Shared::default());
        // A thread has the network of the one that made it.
        let listener = network.within(|| {
            let listener = TcpListener::bind(listen)?;
            let (accepting, shared) = (listener.try_clone()?, Arc::clone(&shared));
            std::thread::spawn(move || {
                for client in accepting.incoming().map_while(Result::ok) {
                    let shared = Arc::clone(&shared);
                    std::thread::spawn(move || relay(&client, store, &shared));
                }
            });
            Ok(listener)
        })?;
        Ok(Proxy {
            shared,
            listener,
            network,
            store,
        })
    }

    pub(super) fn set(&self, fault: Option<StoreFault>) {
        *self.shared.fault.lock() = fault;
    }

    pub(super) fn deliver_held(&self) -> anyhow::Result<usize> {
        let held = std::mem::take(&mut *self.shared.held.lock());
        self.network.within(|| {
            for request in &held {
                let mut store = TcpStream::connect(self.store)?;
                store.set_read_timeout(Some(ANSWER_DEADLINE))?;
                store.write_all(request)?;
                store.read_exact(&mut [0])?;
            }
            Ok(held.len())
        })
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // This ends the thread that accepts.
        let _already_closed = socket2::SockRef::from(&self.listener).shutdown(Shutdown::Both);
    }
}

fn relay(client: &TcpStream, store: SocketAddr, shared: &Shared) -> io::Result<()> {
    let store = TcpStream::connect(store)?;
    client.set_nodelay(true)?;
    store.set_nodelay(true)?;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _broken = pass_answers(&store, client, shared);
            let _already_closed = client.shutdown(Shutdown::Both);
        });
        let _broken = pass_requests(client, &store, shared);
        store.shutdown(Shutdown::Both)
    })
}

fn pass_requests(mut client: &TcpStream, mut store: &TcpStream, shared: &Shared) -> io::Result<()> {
    let mut buffer = [0; 16 << 10];
    while let count @ 1.. = client.read(&mut buffer)? {
        let (bytes, fault) = (&buffer[..count], *shared.fault.lock());
        match fault {
            Some(StoreFault::Gone) => break,
            Some(StoreFault::ActsLate) if bytes.starts_with(b"PUT ") => {
                let mut request = bytes.to_vec();
                let _given_up = client.read_to_end(&mut request);
                shared.held.lock().push(request);
            }
            _ => store.write_all(bytes)?,
        }
    }
    Ok(())
}

fn pass_answers(mut store: &TcpStream, mut client: &TcpStream, shared: &Shared) -> io::Result<()> {
    let mut buffer = [0; 16 << 10];
    while let count @ 1.. = store.read(&mut buffer)? {
        let (bytes, fault) = (&buffer[..count], *shared.fault.lock());
        match fault {
            // Not even the end of the connection gets through, until the client gives up.
            Some(StoreFault::LosesAnswers) => {
                return io::copy(&mut client, &mut io::sink()).map(drop);
            }
            Some(StoreFault::Slow) if bytes.starts_with(b"HTTP/") => std::thread::sleep(SLOW),
            _ => {}
        }
        client.write_all(bytes)?;
    }
    Ok(())
}
