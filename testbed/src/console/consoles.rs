//! The `skconsole` of each server of a lab. They end with the power of their servers.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use crate::lab::{self, Lab, NodeKind, Server};
use crate::wait;

const END_DEADLINE: Duration = Duration::from_secs(10);
/// Notes the pid and becomes `nobody`. The capability stands in for the group `sidekick-console`, which only the package makes.
const WITHOUT_ROOT: &str = r#"echo $$ >"$0"
exec setpriv --reuid 65534 --regid 65534 --clear-groups --inh-caps +dac_override --ambient-caps +dac_override "$@""#;

#[derive(Default)]
pub(super) struct Consoles {
    /// For each server the process that has entered it, which ends when the console does.
    entered: BTreeMap<String, Child>,
}

pub(super) fn log(server: &Server) -> PathBuf {
    server.log().with_file_name("skconsole.log")
}

fn pid_file(server: &Server) -> PathBuf {
    log(server).with_extension("pid")
}

impl Consoles {
    /// Starts those that do not run. `SIDEKICK_PAGES` names a directory from which they serve the page.
    pub(super) fn mend(&mut self, lab: &Lab) -> anyhow::Result<()> {
        let options = std::env::var("SIDEKICK_PAGES")
            .map(|pages| vec!["--pages".to_owned(), pages])
            .unwrap_or_default();
        self.entered
            .retain(|_, child| matches!(child.try_wait(), Ok(None)));
        for server in lab.servers() {
            if server.node().kind == NodeKind::Server && !self.entered.contains_key(server.name()) {
                self.start(lab, server.name(), &options)?;
            }
        }
        Ok(())
    }

    pub(super) fn start(
        &mut self,
        lab: &Lab,
        name: &str,
        options: &[String],
    ) -> anyhow::Result<()> {
        let server = lab.server(name)?;
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(log(server))?;
        let mut command = lab.command(name, &["sh", "-c", WITHOUT_ROOT])?;
        command
            .arg(pid_file(server))
            .arg(lab::program("skconsole")?)
            .arg("--root")
            .arg(server.root())
            .args(options);
        // No proxy of this machine is reached from a lab.
        command.env("no_proxy", "*").env("NO_PROXY", "*");
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        self.entered.insert(name.to_owned(), child);
        Ok(())
    }

    pub(super) fn kill(&mut self, lab: &Lab, name: &str) -> anyhow::Result<()> {
        if self.entered.contains_key(name) {
            let pid = std::fs::read_to_string(pid_file(lab.server(name)?))?;
            lab.exec(name, &["kill", "-KILL", pid.trim()], END_DEADLINE)?;
        }
        self.reap(name)
    }

    /// Waits for the end of a console that was killed.
    pub(super) fn reap(&mut self, name: &str) -> anyhow::Result<()> {
        if let Some(mut child) = self.entered.remove(name) {
            wait::end_of(&mut child, END_DEADLINE)?;
        }
        Ok(())
    }
}
