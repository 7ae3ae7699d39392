//! A client that fetches the page of a farm again and again, each time on a new connection.

use super::fleet::DEADLINE;
use crate::lab::Lab;
use crate::oracle::answers::AnswerCapture;
use crate::topology::Module;
use crate::wait;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

/// So many visits in a row reach every server of a small farm.
const STREAK: usize = 20;
const PATIENCE: Duration = Duration::from_millis(300);
const REST: Duration = Duration::from_millis(20);

/// Runs until it is dropped.
pub(super) struct Visitor {
    farm: Module,
    /// The boot time and the answer of the newest visits since one failed.
    streak: Arc<Mutex<VecDeque<(u64, String)>>>,
    pub(super) capture: AnswerCapture,
}

impl Visitor {
    pub(super) fn start(lab: &Lab, farm: &Module) -> anyhow::Result<Visitor> {
        let capture = AnswerCapture::start(&lab.switch_network()?)?;
        let streak = Arc::new(Mutex::new(VecDeque::new()));
        let (shared, network) = (Arc::downgrade(&streak), lab.client_network()?);
        let address = SocketAddr::from((farm.address(), farm.port));
        std::thread::spawn(move || {
            network.enter()?;
            while let Some(streak) = shared.upgrade() {
                match (wait::boot_ns(), fetch(address)) {
                    (asked_ns, Ok(page)) if page.contains("is served by") => {
                        streak.lock().push_front((asked_ns, page))
                    }
                    _failed => streak.lock().clear(),
                }
                streak.lock().truncate(STREAK);
                std::thread::sleep(REST);
            }
            anyhow::Ok(())
        });
        Ok(Visitor {
            farm: farm.clone(),
            streak,
            capture,
        })
    }

    /// Waits for a whole streak after a boot time, and returns the boot time of its first visit.
    pub(super) fn wait_served(&self, after_ns: u64) -> anyhow::Result<u64> {
        Ok(wait::until("an answer to every visit", DEADLINE, || {
            let streak = self.streak.lock();
            let first = streak.get(STREAK - 1).map(|(asked_ns, _)| *asked_ns);
            first
                .filter(|asked_ns| *asked_ns >= after_ns)
                .ok_or_else(|| format!("{} in a row", streak.len()))
        })?)
    }

    /// Waits until every server of the farm takes clients.
    pub(super) fn wait_shared(&self) -> anyhow::Result<()> {
        Ok(wait::until("a page from every server", DEADLINE, || {
            let streak = self.streak.lock();
            let is_silent = |server: &&String| {
                !streak
                    .iter()
                    .any(|(_, page)| page.ends_with(&self.farm.page(server)))
            };
            self.farm
                .servers
                .iter()
                .find(is_silent)
                .map_or(Ok(()), |server| Err(format!("none from {server}")))
        })?)
    }
}

fn fetch(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    io::read_to_string(stream)
}
