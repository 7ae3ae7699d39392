//! A daemon without a cluster: most of its replies repeat the request, so that a test sees what `skcli` sent.
//!
//! `cluster` and `module` have a function for each call of the administration API.

mod cluster;
mod module;

use api::v1::ChangeReply;
use api::v1::cluster_server::ClusterServer;
use api::v1::module_server::ModuleServer;
use std::path::Path;
use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Response, Status};

/// Ends when dropped.
pub(crate) struct FakeDaemon {
    root: TempDir,
    _runtime: tokio::runtime::Runtime,
}

impl FakeDaemon {
    pub(crate) fn start() -> FakeDaemon {
        FakeDaemon::answering(cluster::Calls::new(true))
    }

    /// A daemon that says so when it is asked for its cluster.
    pub(crate) fn without_cluster() -> FakeDaemon {
        FakeDaemon::answering(cluster::Calls::new(false))
    }

    fn answering(calls: cluster::Calls) -> FakeDaemon {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("run/sidekick");
        std::fs::create_dir_all(&directory).unwrap();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        // Listen before `start` returns, so that no test has to wait for the socket.
        let listener = runtime
            .block_on(async { UnixListener::bind(directory.join("control.sock")) })
            .unwrap();
        let modules = ModuleServer::new(module::Calls).max_decoding_message_size(17 << 20);
        let server = tonic::transport::Server::builder()
            .add_service(ClusterServer::new(calls))
            .add_service(modules);
        runtime.spawn(server.serve_with_incoming(UnixListenerStream::new(listener)));
        FakeDaemon {
            root,
            _runtime: runtime,
        }
    }

    pub(crate) fn root(&self) -> &Path {
        self.root.path()
    }
}

type Stream<T> = tokio_stream::Iter<std::vec::IntoIter<Result<T, Status>>>;

fn stream<T>(items: Vec<T>) -> Response<Stream<T>> {
    Response::new(tokio_stream::iter(
        items.into_iter().map(Ok).collect::<Vec<_>>(),
    ))
}

/// A reply to a change, with one line.
fn said(line: String) -> Result<Response<ChangeReply>, Status> {
    Ok(Response::new(ChangeReply::new([line], 0)))
}
