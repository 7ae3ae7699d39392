//! Takes a system out of Sidekick: it continues as an ordinary container, or its conversion is undone.

use std::path::Path;
use std::time::{Duration, Instant};

use program::Program;
use serde::{Deserialize, Serialize};

use super::{Conversion, OWN_FILES, POLL_INTERVAL, STATE, Stage};
use crate::error::Result;
use crate::guard::Guard;
use crate::profile::Profile;
use crate::system::runtime::AwaitBoot;
use crate::system::{System, dependents, observation};
use crate::systemd::Systemd;
use crate::{processes, tree};

/// After an undo, the services of the host get this time to open their ports.
const RETURN_DEADLINE: Duration = Duration::from_secs(30);

/// Runs the system without Sidekick, once its directories are uncovered. Returns why it did not start, if it did not.
#[derive(Serialize, Deserialize)]
pub struct ReleaseSystem {
    /// The system.
    pub system: System,
    /// One that has not passed its proof becomes the services of the host again.
    pub is_undo: bool,
}

impl ReleaseSystem {
    pub(crate) fn run(self, root: &Path) -> Result<Option<String>> {
        let system = &self.system;
        let Some(mut conversion) = Conversion::read(&system.settings.directory)? else {
            return Ok(None);
        };
        if conversion.stage == Stage::Proven
            || conversion.stage == Stage::Committed && !self.is_undo
        {
            conversion.directories.clone_from(&system.directories);
            conversion.advance(Stage::Proven)?;
            system.install()?;
            system.set_released(true)?;
            if let Err(error) = Systemd::of(root).start(&[system.unit()]) {
                return Ok(Some(error.why));
            }
            let started = AwaitBoot(system.clone())
                .run(root)
                .and_then(|()| observation::start_recorded(root, system));
            return Ok(started.err().map(|error| error.why));
        }
        system.uninstall()?;
        conversion.files.move_out()?;
        if conversion.stage == Stage::Committed {
            conversion
                .files
                .copy_back(conversion.copied_unix_s, &OWN_FILES)?;
            conversion.advance(Stage::Moving)?;
        }
        if conversion.lan.is_configured {
            conversion.lan.restore(system.settings.address)?;
        }
        Guard::new(root, &system.module)
            .former()
            .write_drop_ins(&[])?;
        // One transaction starts them in their order. Each is then started again, in case it has failed for want of another one.
        let _ = Program::new("systemctl", &["start", "--"])
            .args(&conversion.stopped)
            .within(Duration::MAX)
            .run();
        let systemd = Systemd::of(root);
        let failed = systemd
            .show(&conversion.stopped)?
            .into_iter()
            .filter(|unit| unit.state() == "failed");
        let failure = systemd
            .start(&Vec::from_iter(failed.map(|unit| unit.id().to_owned())))
            .err();
        let failure = failure.or(dependents::start_here(&conversion.dependents).err());
        for directory in system.directories.iter().rev() {
            tree::remove(&directory.join(STATE))?;
        }
        Ok(failure
            .map(|error| error.why)
            .or_else(|| await_ports(&conversion.profile)))
    }
}

/// Names a port that this server does not open again. Only a boot repeats a job of cron, for example.
fn await_ports(profile: &Profile) -> Option<String> {
    let began = Instant::now();
    loop {
        let open = processes::listeners(&processes::all());
        let is_closed = |port: &&u16| !open.iter().any(|(bound, _)| bound.port() == **port);
        let port = profile.ports.keys().find(is_closed)?;
        if began.elapsed() > RETURN_DEADLINE {
            return Some(format!(
                "port {port} is still closed, so its program must be started manually"
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
