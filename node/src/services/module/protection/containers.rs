//! Supplies a standby with the images of containers, and serves the parts of commands that concern them.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use api::peer::v1::ImagePart;
use api::peer::v1::reporter_client::ReporterClient;
use api::v1::ProjectView;
use bytes::BytesMut;
use consensus::state::ServerId;
use futures_util::stream;
use module::Engine;
use protect::compose::Stack;
use protect::compose::engine::Client;
use protect::compose::observation::{FindNeeds, ListProjects, ObserveStack};
use protect::compose::standby::{Image, Needs, PrepareStandby};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tonic::Streaming;

use crate::member::Member;
use crate::services::observer::dial;
use crate::services::rpc::refusal::{Refusal, chain};
use crate::services::rpc::task;

const PART_BYTES: usize = 256 << 10;
/// How long an export may take to exit after its transfer.
const ENGINE_WAIT_MAX: Duration = Duration::from_secs(10);

/// One image at a time, because the mirrors share the network.
static TRANSFER: Mutex<()> = Mutex::const_new(());

/// An engine that is down must not hide the services. `protect --compose` reports it.
pub(super) async fn list(member: &Member) -> Vec<ProjectView> {
    let projects = task::run(member, member.id(), "", ListProjects)
        .await
        .unwrap_or_default();
    Vec::from_iter(projects.into_iter().map(|it| ProjectView {
        name: it.name,
        engine: it.engine.name().to_owned(),
        services: it.services.into_iter().collect(),
    }))
}

/// Prepares the standby, and copies the images that it lacks.
pub(in crate::services) async fn supply(
    member: &Member,
    standby: ServerId,
    what: &str,
    stack: Stack,
    needs: Needs,
) -> Result<(), Refusal> {
    let (client, name) = (Client(stack.settings.engine), member.name_of(standby));
    let request = PrepareStandby {
        stack,
        needs,
        is_dry_run: false,
        pulls: false,
    };
    let missing = async |pulls| {
        task::run(
            member,
            standby,
            what,
            PrepareStandby {
                pulls,
                ..request.clone()
            },
        )
        .await
        .map(|it| it.missing)
    };
    let failed = |image: &Image, why: &str| {
        Refusal::failed(
            what,
            format!("could not copy the image {} to {name}: {why}", image.name),
        )
        .next(format!("{} system df", client.0.name()))
    };
    if missing(false).await?.is_empty() {
        return Ok(());
    }
    let _turn = TRANSFER.lock().await;
    for image in missing(false).await? {
        send(member, standby, client, &image)
            .await
            .map_err(|it| failed(&image, &it))?;
        tracing::info!(
            module = request.stack.module,
            image = image.name,
            to = name,
            "copied an image"
        );
    }
    missing(true).await?.first().map_or(Ok(()), |it| {
        Err(failed(
            it,
            "it has arrived without its layers or with another digest, and could not be pulled there; build or pull it again here, with the same version of the engine on both servers",
        ))
    })
}

/// A planned switchover waits for the images, which a failover cannot do. The copy continues after `wait`.
pub(in crate::services) async fn before_switchover(
    daemon: &crate::daemon::Daemon,
    member: &Arc<Member>,
    what: &'static str,
    module: &str,
    wait: Duration,
) -> Result<(), Refusal> {
    let containers = || {
        let (state, name) = (member.state(), module.parse().ok()?);
        let configuration = daemon
            .agent(&name)?
            .report()
            .borrow()
            .configuration
            .clone()?;
        let record = state
            .modules
            .get(&name)
            .filter(|record| record.in_sync.len() == 2)?;
        Stack::of(module, &configuration).zip(record.peer_of(member.id()))
    };
    let Some((stack, standby)) = containers() else {
        return Ok(());
    };
    let needs = async {
        // After a failure, the standby starts what was recorded before.
        let _ = task::run(
            member,
            member.id(),
            what,
            ObserveStack::passive(stack.clone()),
        )
        .await;
        task::run(member, member.id(), what, FindNeeds(stack.clone())).await
    };
    let needs = tokio::time::timeout(wait, needs).await.map_err(|_| {
        Refusal::not_now(
            what,
            "the engine does not respond, so the standby may lack an image",
        )
        .next(format!(
            "skcli module stop {} --server {}    # switches over regardless",
            stack.module,
            member.name()
        ))
    })?;
    // A failed engine may be the reason for the switchover.
    let Ok(needs) = needs else { return Ok(()) };
    let late = Refusal::not_now(
        what,
        format!(
            "images are still being copied to {}",
            member.name_of(standby)
        ),
    )
    .next(format!(
        "skcli module switchover {} --wait 900    # waits for them",
        stack.module
    ));
    let member = Arc::clone(member);
    let supplied = tokio::spawn(async move { supply(&member, standby, what, stack, needs).await });
    tokio::time::timeout(wait, supplied)
        .await
        .ok()
        .and_then(Result::ok)
        .unwrap_or(Err(late))
}

fn spawn(command: std::process::Command) -> Result<Child, String> {
    let mut command = Command::from(command);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
        .spawn()
        .map_err(|it| format!("could not run the engine: {it}"))
}

async fn finish(client: Client, child: Child) -> Result<(), String> {
    let output = child.wait_with_output().await.map_err(chain)?;
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| client.failure(&String::from_utf8_lossy(&output.stderr)))
}

async fn send(
    member: &Member,
    standby: ServerId,
    client: Client,
    image: &Image,
) -> Result<(), String> {
    let mut peer = ReporterClient::new(dial(member, standby).await.map_err(chain)?);
    let mut export = spawn(image.export(client))?;
    let parts = stream::unfold(export.stdout.take(), move |mut archive| async move {
        let mut data = BytesMut::with_capacity(PART_BYTES);
        // Heartbeats share these threads.
        tokio::task::yield_now().await;
        archive
            .as_mut()?
            .read_buf(&mut data)
            .await
            .ok()
            .filter(|it| *it > 0)?;
        Some((
            ImagePart {
                data: data.freeze(),
                is_for_podman: client.0 == Engine::Podman,
            },
            archive,
        ))
    });
    let loaded = peer
        .load_image(parts)
        .await
        .map_err(|it| it.message().to_owned());
    // A failure on either side also ends the other one, so both are reported.
    let exported = tokio::time::timeout(ENGINE_WAIT_MAX, finish(client, export)).await;
    loaded.map(drop).map_err(|why| match exported {
        Ok(Err(here)) => format!("{why}; here: {here}"),
        Ok(Ok(())) | Err(_) => why,
    })
}

/// The other end of [`send`].
pub(in crate::services) async fn receive(mut parts: Streaming<ImagePart>) -> Result<(), String> {
    let mut next = parts.message().await.map_err(chain)?;
    let is_for_podman = next.as_ref().ok_or("the archive is empty")?.is_for_podman;
    let client = Client(if is_for_podman {
        Engine::Podman
    } else {
        Engine::Docker
    });
    let mut import = spawn(client.command(&["load", "--quiet"]).into_command())?;
    let mut input = import.stdin.take().ok_or("the engine has no input")?;
    let fed = async move {
        // The engine says why it has stopped reading.
        while let Some(part) = next
            && input.write_all(&part.data).await.is_ok()
        {
            tokio::task::yield_now().await;
            next = parts.message().await.map_err(chain)?;
        }
        Ok(())
    };
    tokio::try_join!(fed, finish(client, import)).map(drop)
}
