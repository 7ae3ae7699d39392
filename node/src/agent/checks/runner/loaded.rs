//! Whether the running application has the configuration that this server has loaded.

use std::sync::Arc;

use consensus::state::PackageHash;
use module::Package;

use crate::agent::Report;
use crate::core::app::checker_change::Launch;
use crate::core::app::script_order::ScriptState;

pub(crate) struct Loaded {
    package: PackageHash,
    configuration: Arc<module::Configuration>,
    newest: Launch,
    /// What the application was started with, if it has been running since before a change.
    running: Option<Launch>,
}

impl Loaded {
    pub(super) fn of(package: &Package) -> Loaded {
        Loaded {
            package: PackageHash(package.hash()),
            configuration: Arc::new(package.configuration().clone()),
            newest: Launch::of(package),
            running: None,
        }
    }

    pub(super) fn change_to(&mut self, next: &Loaded) {
        let former = std::mem::replace(&mut self.newest, next.newest.clone());
        let running = self.running.take().unwrap_or(former);
        self.running =
            Some(running).filter(|it| it.lacks(&next.newest).is_some() && !next.newest.is_updated);
        self.package = next.package;
        self.configuration = Arc::clone(&next.configuration);
    }

    pub(super) fn follow(&mut self, state: ScriptState) {
        match state {
            ScriptState::Stop | ScriptState::Wait | ScriptState::Second => self.running = None,
            ScriptState::Alone | ScriptState::Prim | ScriptState::Up => {}
        }
    }

    pub(super) fn publish(&self, report: &mut Report) {
        report.package = Some(self.package);
        report.configuration = Some(Arc::clone(&self.configuration));
        report.needs_restart = self.running.is_some();
    }
}
