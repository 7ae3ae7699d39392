//! The standby's part of a live migration.

use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::TunnelMessage;
use consensus::state::{ModuleName, ServerId};
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use protect::guest::Guest;
use protect::guest::guard::{Flag, GuestGuard};
use protect::guest::migration::{DiscardGuest, ExpectGuest};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::agent::Request;
use crate::daemon::Daemon;
use crate::member::Member;
use crate::modules::workload::tunnel;
use crate::shell::task;

/// How long a paused guest waits for the promotion. The scripts and units of its module stop and start meanwhile.
const PROMOTION_MAX: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Only the primary of a module with a guest reaches libvirt, and only on its in-sync standby.
pub(in crate::services) async fn accept(
    daemon: &Daemon,
    member: &Arc<Member>,
    caller: ServerId,
    mut incoming: Streaming<TunnelMessage>,
) -> Result<BoxStream<'static, Result<TunnelMessage, Status>>, String> {
    let first = incoming.message().await.ok().flatten().unwrap_or_default();
    let state = member.state();
    let record = first
        .module
        .parse::<ModuleName>()
        .ok()
        .and_then(|it| state.modules.get(&it));
    let record = record.filter(|it| {
        it.primary == Some(caller) && it.epoch.0 == first.epoch && it.in_sync.contains(&member.id())
    });
    let agent = record
        .and_then(|it| daemon.agent(&it.name))
        .ok_or("it is not the in-sync standby")?;
    let guest = agent
        .report()
        .borrow()
        .configuration
        .as_ref()
        .and_then(|it| Guest::of(&first.module, it))
        .ok_or("its module has no guest")?;
    let (done, expected) = oneshot::channel();
    agent.ask(Request::ExpectGuest { done });
    expected.await.map_err(|_| "its module is not ready")??;
    let ((outgoing, queued), (done, prepared)) =
        (mpsc::channel(tunnel::QUEUED_MAX), oneshot::channel());
    let (root, ticket) = (member.paths.root().to_owned(), first.ticket);
    let (member, module, epoch) = (
        Arc::clone(member),
        record.map(|it| it.name.clone()),
        first.epoch,
    );
    let (mut applied, name) = (member.consensus.watch(), module.clone());
    let has_stayed = move || {
        module.as_ref().is_some_and(|name| {
            member
                .state()
                .modules
                .get(name)
                .is_none_or(|it| it.epoch.0 != epoch && it.primary == Some(caller))
        })
    };
    // The cleanup must run even if the caller disconnects.
    tokio::spawn(async move {
        let socket =
            match task::run_attached(&root, ExpectGuest(guest.clone(), ticket.clone())).await {
                Ok(()) => connect_to_libvirt().await,
                Err(why) => Err(why),
            };
        let _ = done.send(socket.as_ref().map(drop).map_err(String::clone));
        if let Ok(socket) = socket {
            let is_over = applied.wait_for(|it| {
                let record = name.as_ref().and_then(|name| it.state.modules.get(name));
                record.is_none_or(|it| it.epoch.0 != epoch)
            });
            // A deposed primary may not know it yet, and must not keep its access to libvirt.
            tokio::select! {
                () = tunnel::relay(socket, incoming, outgoing) => {}
                _ = is_over => {}
            }
        }
        let (guard, began) = (GuestGuard::new(&root, &guest.module), Instant::now());
        while guard.get(Flag::Arriving).as_ref() == Some(&ticket) {
            if guard.process().is_none() || has_stayed() || began.elapsed() >= PROMOTION_MAX {
                if let Err(why) =
                    task::run_attached(&root, DiscardGuest(guest.clone(), ticket)).await
                {
                    tracing::warn!(
                        module = guest.module,
                        why,
                        "could not discard the guest of a failed move"
                    );
                }
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    });
    prepared.await.map_err(|it| it.to_string())??;
    Ok(ReceiverStream::new(queued).map(Ok).boxed())
}

async fn connect_to_libvirt() -> Result<UnixStream, String> {
    match UnixStream::connect("/run/libvirt/virtqemud-sock").await {
        Ok(socket) => Ok(socket),
        Err(_) => UnixStream::connect("/run/libvirt/libvirt-sock")
            .await
            .map_err(|it| format!("could not connect to libvirt: {it}")),
    }
}
