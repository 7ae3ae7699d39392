//! A site for one test: the network and the mounts of its thread are its own, so servers have fixed ports and reach nothing else.
#![expect(
    unsafe_code,
    reason = "moving a thread to another namespace is unsafe in rustix"
)]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::thread::{UnshareFlags, unshare_unsafe};
use tempfile::TempDir;

use crate::Error;

pub(crate) struct Site {
    directory: TempDir,
    servers: Vec<Child>,
}

impl Site {
    pub(crate) fn new(programs: &[&str]) -> Site {
        needs::programs(programs);
        // SAFETY: no memory or descriptor is shared differently afterwards.
        let entered = unsafe { unshare_unsafe(UnshareFlags::NEWNET | UnshareFlags::NEWNS) };
        needs::made(entered, "network and mount namespaces");
        let directory = tempfile::tempdir().unwrap();
        run(&format!(
            "mount --make-rprivate /; mount -t tmpfs site {}; ip link set lo up",
            directory.path().display()
        ));
        Site {
            directory,
            servers: Vec::new(),
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs a script in the site's directory.
    pub(crate) fn run(&self, script: &str) {
        run(&format!("cd {}; {script}", self.directory.path().display()));
    }

    /// Empties the system's trust store for this site.
    pub(crate) fn distrust_all(&self) {
        let mut chosen = ["SSL_CERT_FILE", "SSL_CERT_DIR"]
            .into_iter()
            .filter_map(std::env::var_os);
        needs::that(
            chosen.all(|path| PathBuf::from(path).starts_with("/etc/ssl/certs")),
            "SSL_CERT_FILE and SSL_CERT_DIR unset, or in /etc/ssl/certs",
        );
        self.run("mount -t tmpfs roots /etc/ssl/certs");
    }

    /// Writes a file that only root can read, or run.
    pub(crate) fn private(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
        path
    }

    /// Returns the id of the process, which ends with the site.
    pub(crate) fn start(&mut self, server: &mut Command) -> u32 {
        let server = server
            .current_dir(self.directory.path())
            .env("HOME", self.directory.path());
        let server = server
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let id = server.id();
        self.servers.push(server);
        id
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _ = server.kill();
            let _ = server.wait();
        }
        succeeds(&format!(
            "umount --lazy {}",
            self.directory.path().display()
        ));
    }
}

#[track_caller]
pub(crate) fn run(script: &str) {
    let output = Command::new("sh").args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

pub(crate) fn succeeds(script: &str) -> bool {
    Command::new("sh")
        .args(["-ec", script])
        .output()
        .unwrap()
        .status
        .success()
}

#[track_caller]
pub(crate) fn until(what: &str, mut is_there: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_there() {
        assert!(
            began.elapsed() < Duration::from_secs(60),
            "waited in vain for {what}"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Asserts that `result` is an error that says `words`. Every secret of these tests contains "hush".
#[track_caller]
pub(crate) fn refusal<T>(result: Result<T, Error>, words: &str) {
    let Err(error) = result else {
        panic!("no error that says: {words}");
    };
    assert!(error.to_string().contains(words), "{error}");
    assert!(!format!("{error} {error:?}").contains("hush"), "{error:?}");
}
