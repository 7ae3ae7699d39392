//! Packages by hash: every server of a module keeps them, and fetches missing ones from another member.

use std::io;
use std::path::Path;
use std::sync::Arc;

use api::peer::v1::FetchPackageRequest;
use api::peer::v1::peer_client::PeerClient;
use bytes::Bytes;
use consensus::state::{ModuleName, PackageHash};
use module::Package;
use store::StateFile;

use crate::member::Member;
use crate::shell::blocking::blocking;

/// Largest package, bytes.
pub const PACKAGE_BYTES_MAX: usize = 16 << 20;

/// Why a package is not here.
#[derive(Debug, thiserror::Error)]
pub enum PackageUnavailable {
    /// The state directory cannot be read or written.
    #[error("failed to store the package")]
    Io(#[from] io::Error),
    /// It is not a package, or its configuration is wrong.
    #[error("failed to read the package")]
    Bad(#[from] Box<module::PackageError>),
    /// No server that answers has it.
    #[error("no reachable server has package {0}")]
    Nowhere(PackageHash),
}

/// Saves `bytes` under their hash; durable on return. Unpacking and syncing run on a thread that may block.
///
/// # Errors
/// The bytes are no package, or cannot be written.
pub async fn keep(member: &Arc<Member>, bytes: Bytes) -> Result<PackageHash, PackageUnavailable> {
    let member = Arc::clone(member);
    blocking(move || {
        let package = Package::read(&bytes).map_err(Box::new)?;
        let hash = PackageHash(package.hash());
        StateFile::new(member.paths.package(&hash)).write(&bytes)?;
        Ok::<_, PackageUnavailable>(hash)
    })
    .await
}

/// The bytes of the package at `path`; `None` when this server lacks it. It blocks.
///
/// # Errors
/// The file cannot be read.
pub fn read(path: &Path) -> io::Result<Option<Bytes>> {
    Ok(StateFile::new(path).read()?.map(Bytes::from))
}

/// The bytes of a package: from this server, or fetched from another member and saved here.
///
/// # Errors
/// No member that answers has it.
pub async fn bytes(member: &Arc<Member>, hash: &PackageHash) -> Result<Bytes, PackageUnavailable> {
    let path = member.paths.package(hash);
    if let Some(bytes) = blocking(move || read(&path)).await? {
        return Ok(bytes);
    }
    let bytes = fetch(member, hash).await?;
    keep(member, bytes.clone()).await?;
    Ok(bytes)
}

/// The package, unpacked for `module` on this server; fetched from another member when it is not here.
///
/// # Errors
/// No member that answers has it, or it cannot be unpacked.
pub async fn unpacked(
    member: &Arc<Member>,
    module: &ModuleName,
    hash: &PackageHash,
) -> Result<(Package, std::path::PathBuf), PackageUnavailable> {
    let bytes = bytes(member, hash).await?;
    let (member, module, hash) = (Arc::clone(member), module.clone(), *hash);
    blocking(move || {
        let package = Package::read(&bytes).map_err(Box::new)?;
        let directory = member.paths.unpacked(&module, &hash);
        if !directory.exists() {
            member.module_dir(&module)?;
            package.extract(&directory).map_err(Box::new)?;
        }
        Ok::<_, PackageUnavailable>((package, directory))
    })
    .await
}

/// The bytes of a package from another member. It touches no disk here.
///
/// # Errors
/// No member that answers has it.
pub async fn fetch(member: &Arc<Member>, hash: &PackageHash) -> Result<Bytes, PackageUnavailable> {
    let state = member.state();
    let others = state
        .members
        .values()
        .filter(|other| other.id != member.id());
    // Ask witnesses too, because the operator may have installed the package through one.
    for other in others {
        let channel = match member.dialer.channel(other.id, &other.addresses).await {
            Ok(channel) => channel,
            Err(error) => {
                tracing::debug!(%error, "cannot ask server {} for a package", other.id);
                continue;
            }
        };
        let mut client =
            PeerClient::new(channel).max_decoding_message_size(PACKAGE_BYTES_MAX + (1 << 20));
        let request = FetchPackageRequest {
            hash: hash.0.to_vec().into(),
        };
        match client.fetch_package(request).await {
            Ok(reply) => {
                let bytes = reply.into_inner().package;
                let sent = bytes.clone();
                let found =
                    blocking(move || Package::read(&sent).ok().map(|package| package.hash()));
                if found.await == Some(hash.0) {
                    return Ok(bytes);
                }
                tracing::warn!("server {} sent a package other than {hash}", other.id);
            }
            Err(status) => {
                tracing::debug!(%status, "server {} does not have package {hash}", other.id)
            }
        }
    }
    Err(PackageUnavailable::Nowhere(*hash))
}
