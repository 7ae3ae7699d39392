//! The file in which a server remembers when it last served a mirror successfully, and on which ports.

use std::path::PathBuf;

use api::peer::v1::ServedRecord;
use consensus::state::PackageHash;
use prost::Message as _;
use store::StateFile;

use crate::member::unix_ms;
use crate::shell::blocking::blocking;

/// After a crash, the time on record is too early by this much at most.
const SAVE_EVERY_MS: u64 = 600_000;

pub(super) struct Served {
    path: PathBuf,
    pub(super) record: ServedRecord,
    saved: ServedRecord,
}

impl Served {
    /// A missing or damaged file means that nothing is known.
    pub(super) async fn load(directory: PathBuf) -> Served {
        blocking(move || {
            let path = directory.join("served");
            let bytes = std::fs::read(&path).unwrap_or_default();
            let record = ServedRecord::decode(bytes.as_slice()).unwrap_or_default();
            Served {
                path,
                saved: record.clone(),
                record,
            }
        })
        .await
    }

    pub(super) fn confirm(&mut self, package: PackageHash, ports: Vec<u32>) {
        self.record = ServedRecord {
            at_unix_ms: unix_ms(),
            package_hash: package.to_string(),
            ports,
            lost_ports: None,
            ..std::mem::take(&mut self.record)
        };
    }

    /// While the module is serving, a new time alone is not worth a sync.
    pub(super) async fn save_if_due(&mut self, is_serving: bool) {
        let (now, saved) = (&self.record, &self.saved);
        let is_same = ServedRecord {
            at_unix_ms: saved.at_unix_ms,
            ..now.clone()
        } == *saved;
        let unit_ms = if is_serving { SAVE_EVERY_MS } else { 60_000 };
        if is_same && now.at_unix_ms / unit_ms == saved.at_unix_ms / unit_ms {
            return;
        }
        let (path, bytes) = (self.path.clone(), now.encode_to_vec());
        match blocking(move || StateFile::new(&path).write(&bytes)).await {
            Ok(()) => self.saved = self.record.clone(),
            Err(error) => tracing::debug!(%error, "could not save when the module last served"),
        }
    }
}

/// The ports on record, unless the module has been reconfigured since.
pub(super) fn ports(record: &ServedRecord, package: PackageHash) -> &[u32] {
    if record.package_hash == package.to_string() {
        &record.ports
    } else {
        &[]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_sample_of_version_1_opens_and_a_change_is_saved() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(
            directory.path().join("served"),
            b"\x08\x07\x12\x02ab\x1a\x01\x50",
        )
        .unwrap();
        let mut served = Served::load(directory.path().into()).await;
        assert_eq!(
            served.record,
            ServedRecord {
                at_unix_ms: 7,
                package_hash: "ab".into(),
                ports: vec![80],
                ..ServedRecord::default()
            }
        );
        let package = PackageHash([1; 32]);
        assert!(ports(&served.record, package).is_empty());
        served.confirm(package, vec![443]);
        served.save_if_due(true).await;
        assert_eq!(
            ports(&Served::load(directory.path().into()).await.record, package),
            [443]
        );
    }
}
