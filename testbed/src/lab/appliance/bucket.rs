//! A bucket of MinIO on the appliance, behind a proxy that can misbehave.

use super::proxy::{Proxy, StoreFault};
use super::{address, write_private};
use crate::lab::namespaces::NetworkHandle;
use crate::lab::{APPLIANCE, Lab};
use crate::wait;
use anyhow::{Context as _, ensure};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

/// The only bucket that exists.
pub const BUCKET: &str = "ties";
const PORT: u16 = 9000;
/// On the appliance's own loopback.
const MINIO: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 9001));
/// In the appliance's own memory file system, which a scenario can fill.
const DATA: &str = "/dev/shm/minio";
const KEY_ID: &str = "sidekick-lab";
const KEY: &str = "a-secret-of-the-lab";
const START_DEADLINE: Duration = Duration::from_secs(60);

/// A running bucket.
#[derive(Debug)]
pub struct Bucket {
    /// For `--endpoint`.
    pub endpoint: String,
    /// For `--secret-file`.
    pub secret_file: PathBuf,
    proxy: Proxy,
}

impl Bucket {
    fn write_key(&self, key: &str) -> anyhow::Result<()> {
        let text = format!("access_key_id={KEY_ID}\nsecret_access_key={key}\n");
        write_private(&self.secret_file, 0o600, &text)
    }

    /// Passes the requests on that [`StoreFault::ActsLate`] has held, and waits for their answers. Returns their number.
    pub fn deliver_late_requests(&self) -> anyhow::Result<usize> {
        self.proxy.deliver_held()
    }
}

impl Lab {
    /// The bucket, which starts at the first call.
    ///
    /// # Errors
    /// `minio` is missing or does not start.
    pub fn bucket(&mut self) -> anyhow::Result<&Bucket> {
        if self.appliance()?.bucket.is_none() {
            let bucket = self.start_bucket()?;
            self.appliance()?.bucket = Some(bucket);
        }
        self.appliance()?.bucket.as_ref().context("no bucket")
    }

    fn start_bucket(&mut self) -> anyhow::Result<Bucket> {
        let script = format!(
            "HOME=/dev/shm MINIO_ROOT_USER={KEY_ID} MINIO_ROOT_PASSWORD={KEY} MINIO_BROWSER=off MINIO_UPDATE=off \
             exec minio server --quiet --address {MINIO} {DATA}"
        );
        self.start_service("minio", &["sh", "-c", &script])?;
        let network = NetworkHandle::of(self.appliance()?.pid())?;
        network.within(|| {
            let is_ready = || is_ready().map_err(|error| format!("{error:#}"));
            Ok(wait::until("the start of MinIO", START_DEADLINE, is_ready)?)
        })?;
        self.must(APPLIANCE, &["mkdir", &format!("{DATA}/{BUCKET}")])?;
        let listen = SocketAddr::from((address(), PORT));
        let bucket = Bucket {
            endpoint: format!("http://{listen}"),
            secret_file: self.appliance_directory().join("bucket.secret"),
            proxy: Proxy::start(network, listen, MINIO)?,
        };
        bucket.write_key(KEY)?;
        Ok(bucket)
    }

    /// Makes the bucket misbehave from now on, or with `None` behave.
    ///
    /// # Errors
    /// As `bucket`.
    pub fn set_store_fault(&mut self, fault: Option<StoreFault>) -> anyhow::Result<()> {
        let bucket = self.bucket()?;
        bucket.proxy.set(fault);
        bucket.write_key(match fault {
            Some(StoreFault::WrongKey) => "a-key-that-has-expired",
            _ => KEY,
        })?;
        let script = match fault {
            Some(StoreFault::Full) => {
                "mount -o remount,size=16m /dev/shm && ! cat /dev/zero >/dev/shm/filler"
            }
            _ => "rm -f /dev/shm/filler && mount -o remount,size=50% /dev/shm",
        };
        self.must(APPLIANCE, &["sh", "-c", script])
    }
}

fn is_ready() -> anyhow::Result<()> {
    let mut stream = TcpStream::connect(MINIO)?;
    stream.set_read_timeout(Some(START_DEADLINE))?;
    stream.write_all(b"GET /minio/health/cluster HTTP/1.0\r\nHost: minio\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    ensure!(answer.split(' ').nth(1) == Some("200"), "{answer}");
    Ok(())
}
