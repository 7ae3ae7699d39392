//! The clients of a farm: connections that stay open, and a steady stream of new ones.

use super::web::SOON;
use crate::lab::topology::{virtual_v4, virtual_v6};
use crate::scenario::Arena;
use crate::wait;
use anyhow::{Context as _, ensure};
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

/// The kernel repeats a SYN after one second, so a slower connection has lost one.
const LOST_A_PACKET: Duration = Duration::from_millis(900);
const VISIT_EVERY: Duration = Duration::from_millis(5);
/// The stream of new connections ends by itself after so many.
const VISITS_MAX: usize = 20_000;

/// An open connection, and the server that answered on it.
pub(super) struct Visitor {
    stream: TcpStream,
    pub(super) server: String,
}

impl Visitor {
    /// Connects from the calling thread's network, and asks for a page.
    pub(super) fn new(from: Option<IpAddr>, to: IpAddr, patience: Duration) -> io::Result<Visitor> {
        let service = SocketAddr::new(to, 80);
        let socket = Socket::new(Domain::for_address(service), Type::STREAM, None)?;
        if let Some(from) = from {
            socket.bind(&SocketAddr::new(from, 0).into())?;
        }
        socket.connect_timeout(&service.into(), patience)?;
        socket.set_read_timeout(Some(SOON))?;
        let stream = socket.into();
        Ok(Visitor {
            server: ask(&stream)?,
            stream,
        })
    }
}

/// The name of the server that answers.
fn ask(mut stream: &TcpStream) -> io::Result<String> {
    stream.write_all(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n")?;
    let mut answer = Vec::new();
    BufReader::new(stream).read_until(b'>', &mut answer)?;
    let answer = String::from_utf8_lossy(&answer);
    let (_, name) = answer.split_once('<').ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok(name.trim_end_matches('>').to_owned())
}

fn address(number: usize) -> IpAddr {
    [virtual_v4(), virtual_v6()][number % 2]
}

/// Opens 400 connections, which must reach all of `servers` and no other one.
pub(super) fn residents(arena: &Arena, servers: &[&str]) -> anyhow::Result<Vec<Visitor>> {
    let open = || {
        (0..400)
            .map(|number| {
                Visitor::new(None, address(number), SOON)
                    .with_context(|| format!("connect to {}", address(number)))
            })
            .collect()
    };
    let all: Vec<Visitor> = arena.lab().client_network()?.within(open)?;
    let reached: std::collections::BTreeSet<&str> =
        all.iter().map(|each| each.server.as_str()).collect();
    ensure!(
        reached.iter().eq(servers),
        "{reached:?} answered instead of {servers:?}"
    );
    Ok(all)
}

/// Checks that every connection works, except those to a `lost` server: they must end with a reset and not hang.
pub(super) fn verify_residents(all: &[Visitor], lost: Option<&str>) -> anyhow::Result<()> {
    for Visitor { stream, server } in all {
        let answer = ask(stream).map_err(|error| error.kind());
        let expected = if lost == Some(server) {
            Err(io::ErrorKind::ConnectionReset)
        } else {
            Ok(server.clone())
        };
        ensure!(
            answer == expected,
            "a connection to {server} from {:?} got {answer:?}",
            stream.local_addr()
        );
    }
    Ok(())
}

/// How the new connections have fared.
#[derive(Debug, Default, Clone)]
pub(super) struct Tally {
    pub(super) answered: u32,
    /// Their first SYN got no answer.
    pub(super) waited: u32,
    /// They were refused, or broke.
    pub(super) failed: u32,
    /// Boot time at which the last one began that was not answered at once.
    pub(super) last_miss_ns: u64,
}

/// Opens a new connection every few milliseconds until it is dropped.
pub(super) struct Visits(Arc<Mutex<Tally>>);

impl Visits {
    pub(super) fn start(arena: &Arena) -> anyhow::Result<Visits> {
        let (network, tally) = (arena.lab().client_network()?, Arc::new(Mutex::default()));
        let shared = Arc::downgrade(&tally);
        std::thread::spawn(move || {
            network.enter()?;
            for number in (0..VISITS_MAX).take_while(|_| shared.strong_count() > 0) {
                let shared = shared.clone();
                std::thread::spawn(move || visit(address(number), &shared));
                std::thread::sleep(VISIT_EVERY);
            }
            anyhow::Ok(())
        });
        let visits = Visits(tally);
        visits.wait_for(100)?;
        Ok(visits)
    }

    /// Waits until so many more connections were answered.
    pub(super) fn wait_for(&self, more: u32) -> anyhow::Result<Tally> {
        let goal = self.0.lock().answered + more;
        Ok(wait::until("answers to new connections", SOON, || {
            let tally = self.0.lock().clone();
            if tally.answered >= goal {
                Ok(tally)
            } else {
                Err(format!("{tally:?}"))
            }
        })?)
    }
}

fn visit(to: IpAddr, tally: &std::sync::Weak<Mutex<Tally>>) {
    let began = wait::boot_ns();
    let outcome = Visitor::new(None, to, LOST_A_PACKET);
    let Some(tally) = tally.upgrade() else { return };
    let mut tally = tally.lock();
    match outcome {
        Ok(_) => return tally.answered += 1,
        Err(error) if error.kind() == io::ErrorKind::TimedOut => tally.waited += 1,
        Err(_) => tally.failed += 1,
    }
    tally.last_miss_ns = tally.last_miss_ns.max(began);
}
