//! The primary's part of a planned move: it checks the standby, and migrates or saves the guest.

use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::reporter_client::ReporterClient;
use api::peer::v1::{TaskMessage, TunnelMessage};
use consensus::state::{Epoch, ModuleName, ServerId};
use module::MoveMethod;
use protect::guest::Guest;
use protect::guest::guard::{Flag, GuestGuard};
use protect::guest::migration::{DiscardGuest, SendGuest};
use protect::guest::observation::ObserveGuest;
use protect::guest::requirements::{CheckHost, Requirements};
use protect::task::Task;
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::tunnel;
use crate::member::Member;
use crate::shell::task;

const CHECK_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Departure {
    pub(crate) member: Arc<Member>,
    pub(crate) module: ModuleName,
    pub(crate) guest: Guest,
    pub(crate) settings: module::Guest,
    pub(crate) epoch: Epoch,
    /// The server that takes over, if one does.
    pub(crate) successor: Option<ServerId>,
    /// The module or the daemon stops here, so the guest cannot stay.
    pub(crate) is_forced: bool,
    pub(crate) deadline: Instant,
}

/// Shows a move for as long as it lives.
struct Moving(GuestGuard);

impl Drop for Moving {
    fn drop(&mut self) {
        // The next move replaces them.
        let _ = self
            .0
            .set(Flag::Progress, None)
            .and(self.0.set(Flag::Tunnel, None));
    }
}

impl Departure {
    /// After an error the guest is as before. Otherwise the module can stop here.
    pub(crate) async fn run(self) -> Result<(), String> {
        let moving = Moving(GuestGuard::new(
            self.member.paths.root(),
            self.module.as_str(),
        ));
        let guard = &moving.0;
        guard
            .set(Flag::Cancel, None)
            .and(guard.set(Flag::Progress, (!self.is_forced).then_some("0")))
            .map_err(|it| it.to_string())?;
        match self.transfer(guard).await {
            Err(why) if guard.process().is_none() && !guard.has(Flag::Ready) => {
                tracing::warn!(module = %self.module, why, "the guest has lost its memory during the move, and will boot");
                Ok(())
            }
            result => result,
        }
    }

    async fn transfer(&self, guard: &GuestGuard) -> Result<(), String> {
        let found =
            task::run_attached(self.member.paths.root(), ObserveGuest(self.guest.clone())).await?;
        let Some(found) = found.filter(|it| it.failure.is_none()) else {
            return Ok(());
        };
        let mut destination = self
            .successor
            .filter(|_| found.can_migrate && self.settings.method == MoveMethod::Live);
        // A guest that is shut off must stay so, wherever the module goes.
        if let Some(successor) = self
            .successor
            .filter(|_| !self.is_forced || guard.process().is_some())
        {
            let intruder = found.intruder.filter(|_| !self.is_forced);
            found.obstacle.or(intruder).map_or(Ok(()), Err)?;
            let name = self.member.name_of(successor);
            match check_host(
                &self.member,
                successor,
                &self.module,
                &self.settings,
                found.requirements,
            )
            .await
            {
                Ok(lacks) if lacks.is_empty() => {}
                Ok(lacks) => {
                    return Err(format!("{name} cannot take it over: {}", lacks.join("; ")));
                }
                Err(_) if self.is_forced => destination = None,
                Err(why) => return Err(why),
            }
        }
        if self.settings.method == MoveMethod::Restart && guard.process().is_some() {
            return Ok(());
        }
        if let Some(destination) = destination {
            match self.migrate(guard, destination).await {
                Err(why) if self.is_forced && guard.process().is_some() => {
                    tracing::info!(module = %self.module, why, "the guest did not migrate, and is saved instead")
                }
                result => return result,
            }
        }
        self.send(None).await
    }

    async fn send(&self, ticket: Option<String>) -> Result<(), String> {
        let timeout = self.deadline.saturating_duration_since(Instant::now());
        task::run_attached(
            self.member.paths.root(),
            SendGuest {
                guest: self.guest.clone(),
                ticket,
                timeout,
                is_forced: self.is_forced,
            },
        )
        .await
    }

    async fn migrate(&self, guard: &GuestGuard, destination: ServerId) -> Result<(), String> {
        let ticket = format!("{:032x}", rand::random::<u128>());
        let listener = guard
            .set(Flag::Tunnel, None)
            .and_then(|()| UnixListener::bind(guard.path(Flag::Tunnel)))
            .map_err(|it| format!("could not create the tunnel: {it}"))?;
        let (outgoing, queued) = mpsc::channel(tunnel::QUEUED_MAX);
        let first = TunnelMessage {
            module: self.module.to_string(),
            epoch: self.epoch.0,
            ticket: ticket.clone(),
            ..TunnelMessage::default()
        };
        outgoing.send(first).await.map_err(|it| it.to_string())?;
        let incoming = connect(&self.member, destination)
            .await?
            .tunnel(ReceiverStream::new(queued))
            .await;
        let incoming = incoming
            .map_err(|it| {
                format!(
                    "{} does not accept it: {}",
                    self.member.name_of(destination),
                    it.message()
                )
            })?
            .into_inner();
        let (mut applied, module, epoch) = (
            self.member.consensus.watch(),
            self.module.clone(),
            self.epoch,
        );
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            if let Ok((socket, _)) = listener.accept().await {
                tokio::select! {
                    () = tunnel::relay(socket, incoming, outgoing) => {}
                    // The standby is no longer in sync.
                    _ = applied.wait_for(|it| it.state.modules.get(&module).is_none_or(|it| it.epoch != epoch)) => {}
                }
            }
        });
        let sent = self.send(Some(ticket.clone())).await;
        if sent.is_err() {
            // It may have arrived all the same. An unreachable standby discards it by itself.
            let (member, discard) = (
                Arc::clone(&self.member),
                DiscardGuest(self.guest.clone(), ticket),
            );
            tokio::spawn(async move { run_on(&member, destination, discard).await });
        }
        sent
    }
}

/// A connection of its own, on which a migration delays no other call.
async fn connect(member: &Member, server: ServerId) -> Result<ReporterClient<Channel>, String> {
    let addresses = member
        .state()
        .members
        .get(&server)
        .map(|it| it.addresses.clone())
        .unwrap_or_default();
    member
        .dialer
        .channel(server, &addresses)
        .await
        .map(ReporterClient::new)
        .map_err(|it| format!("{} is unreachable: {it}", member.name_of(server)))
}

/// What `server` lacks to run the guest. An error means that this is unknown.
pub(crate) async fn check_host(
    member: &Member,
    server: ServerId,
    module: &ModuleName,
    settings: &module::Guest,
    mut requirements: Requirements,
) -> Result<Vec<String>, String> {
    requirements
        .processor
        .take_if(|_| settings.method == MoveMethod::Restart);
    let checked = run_on(
        member,
        server,
        CheckHost {
            requirements,
            module: Some(module.to_string()),
        },
    )
    .await?;
    Ok(checked.unwrap_or_else(|it| vec![it.why]))
}

async fn run_on<T: Task>(
    member: &Member,
    server: ServerId,
    task: T,
) -> Result<protect::Result<T::Output>, String> {
    let json = task.encode().map_err(|it| it.why)?.into();
    match timeout(
        CHECK_MAX,
        connect(member, server)
            .await?
            .run_task(TaskMessage { json }),
    )
    .await
    {
        Ok(Ok(reply)) => Ok(T::decode(&reply.into_inner().json)),
        _ => Err(format!(
            "{} or its libvirt does not respond",
            member.name_of(server)
        )),
    }
}
