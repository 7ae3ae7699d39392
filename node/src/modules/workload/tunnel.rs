//! Carries a connection between two libvirt daemons in a gRPC stream, so that a migration needs no further port or credentials.

use api::peer::v1::TunnelMessage;
use bytes::BytesMut;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tonic::Streaming;

/// Messages that wait for the network. Whatever is queued prolongs the pause of the guest.
pub(crate) const QUEUED_MAX: usize = 2;
const CHUNK_BYTES: usize = 256 << 10;

/// Returns when either side has closed.
pub(crate) async fn relay(
    mut socket: UnixStream,
    mut incoming: Streaming<TunnelMessage>,
    outgoing: mpsc::Sender<TunnelMessage>,
) {
    let (mut reader, mut writer) = socket.split();
    let send = async {
        let mut buffer = BytesMut::with_capacity(CHUNK_BYTES);
        while reader.read_buf(&mut buffer).await.is_ok_and(|it| it > 0)
            && outgoing
                .send(TunnelMessage {
                    data: buffer.split().freeze(),
                    ..TunnelMessage::default()
                })
                .await
                .is_ok()
        {
            buffer.reserve(CHUNK_BYTES);
            // Heartbeats share these threads.
            tokio::task::yield_now().await;
        }
    };
    let receive = async {
        while let Ok(Some(message)) = incoming.message().await
            && writer.write_all(&message.data).await.is_ok()
        {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        () = send => {}
        () = receive => {}
    }
}
