//! A module for tests that write their own scripts, on the real kernel, in a cgroup of its own. The tests of the daemon include this file too.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use module::{VirtualHost, When};

use super::{Cgroup, ScriptEnvironment, ScriptOutcome, Scripts};

pub(crate) const LOG_BYTES: u64 = 2 << 20;
pub(crate) const LONG: Duration = Duration::from_secs(20);

/// A module in a temporary folder, with a cgroup that is killed at the end.
pub(crate) struct Module {
    folder: tempfile::TempDir,
    pub(crate) scripts: Arc<Scripts>,
}

impl Module {
    pub(crate) fn new(log_bytes_max: u64) -> Module {
        let folder = tempfile::tempdir().unwrap();
        let root = needs::made(Cgroup::of_root(folder.path()), "cgroups");
        fs::create_dir_all(folder.path().join("package/bin")).unwrap();
        let environment = environment_in(folder.path());
        let scripts = Scripts::new(root.child("shop").unwrap(), environment, log_bytes_max);
        Module {
            folder,
            scripts: Arc::new(scripts),
        }
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn script(&self, name: &str, body: &str) {
        let path = self.folder.path().join("package/bin").join(name);
        fs::write(&path, format!("#!/bin/sh\n{body}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    pub(crate) async fn run(
        &self,
        name: &str,
        arguments: &[&str],
        deadline: Duration,
    ) -> (ScriptOutcome, String) {
        let run = self.scripts.run(name, arguments, deadline).await.unwrap();
        let text = run.log.map(|log| fs::read_to_string(log).unwrap());
        (run.outcome, text.unwrap_or_default())
    }

    pub(crate) fn members(&self) -> Vec<i32> {
        self.scripts.cgroup().members().unwrap()
    }
}

impl Drop for Module {
    fn drop(&mut self) {
        let root = Cgroup::of_root(self.folder.path()).unwrap();
        root.kill_blocking(Duration::from_secs(5)).unwrap();
    }
}

/// What the scripts of the module `shop` see.
pub(super) fn environment_in(folder: &Path) -> ScriptEnvironment {
    ScriptEnvironment {
        module: "shop".to_owned(),
        safe: folder.to_owned(),
        root: folder.to_owned(),
        programs: "/opt/sidekick/bin".into(),
        package: folder.join("package"),
        state: folder.join("var"),
        module_state: folder.join("var/shop"),
        directories: vec!["/srv/shop".into(), "/srv/logs".into()],
        variables: BTreeMap::from([
            ("PORT".to_owned(), "5432".to_owned()),
            ("SAFEMODULE".to_owned(), "not this".to_owned()),
        ]),
        virtual_host: Some(VirtualHost {
            name: "shop-db".to_owned(),
            env_file: Some("vhostenv".to_owned()),
            when: When::Prim,
            has_units: false,
        }),
    }
}

pub(crate) async fn eventually(what: &str, condition: impl AsyncFn() -> bool) {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < LONG, "never: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
