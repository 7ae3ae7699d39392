//! The limit on connections. A new one always gets in, and the address with the most loses one. So a flood only hits its sender.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::task::JoinHandle;

const CONNECTIONS_MAX: usize = 512;

#[derive(Default)]
pub(super) struct Connections {
    /// The oldest of each address first.
    open: BTreeMap<IpAddr, Vec<Connection>>,
}

struct Connection {
    has_asked: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Connections {
    pub(super) async fn add(
        &mut self,
        address: IpAddr,
        has_asked: Arc<AtomicBool>,
        task: JoinHandle<()>,
    ) {
        self.open.retain(|_, connections| {
            connections.retain(|connection| !connection.task.is_finished());
            !connections.is_empty()
        });
        if self.open.values().map(Vec::len).sum::<usize>() >= CONNECTIONS_MAX {
            self.evict().await;
        }
        self.open
            .entry(address)
            .or_default()
            .push(Connection { has_asked, task });
    }

    /// Prefers a connection that has sent no request. Returns when its descriptor is free.
    async fn evict(&mut self) {
        let Some(most) = self
            .open
            .values_mut()
            .max_by_key(|connections| connections.len())
        else {
            return;
        };
        let idle = most
            .iter()
            .position(|each| !each.has_asked.load(Ordering::Relaxed));
        let task = most.remove(idle.unwrap_or(0)).task;
        task.abort();
        let _aborted = task.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_flood_only_ends_its_own_idle_connections() {
        let (mut connections, mut tasks) = (Connections::default(), Vec::new());
        let flood = std::iter::repeat_n((2, false), 600);
        for (host, has_asked) in [(1, false), (2, true)].into_iter().chain(flood) {
            let task = tokio::spawn(std::future::pending());
            tasks.push(task.abort_handle());
            connections
                .add([10, 0, 0, host].into(), Arc::new(has_asked.into()), task)
                .await;
        }
        let ended = (0..tasks.len()).filter(|index| tasks[*index].is_finished());
        assert!(ended.eq(2..2 + tasks.len() - CONNECTIONS_MAX));
    }
}
