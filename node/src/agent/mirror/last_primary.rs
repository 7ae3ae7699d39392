//! With `failover="off"` only the server that led last may lead. Each server keeps for itself whether that is so.

use std::path::{Path, PathBuf};

use consensus::state::{MirrorRecord, Wanted};

use super::{MirrorAgent, Role};
use crate::core::mirror::failover_off::is_chosen;
use crate::core::mirror::planner::MayLead;
use crate::shell::durable_file::replace_durably;

/// A file that exists on the server that led last, or that an operator has chosen.
pub(crate) struct LastPrimary {
    path: PathBuf,
    is_here: bool,
}

impl LastPrimary {
    pub(crate) fn load(module_dir: &Path) -> Self {
        let path = module_dir.join("led-last");
        let is_here = path.exists();
        Self { path, is_here }
    }

    /// Durable on return.
    fn set(&mut self, is_here: bool) {
        if self.is_here == is_here {
            return;
        }
        self.is_here = is_here;
        let written = tokio::task::block_in_place(|| match is_here {
            true => replace_durably(&self.path, b""),
            false => std::fs::remove_file(&self.path),
        });
        if let Err(error) = written {
            tracing::warn!(%error, "could not save in {} which server led last: after a restart of the daemon this server may wait, or lead, wrongly", self.path.display());
        }
    }
}

impl MirrorAgent {
    pub(crate) fn has_failover(&self) -> bool {
        self.installed.configuration.service.failover
    }

    /// Notes that this server leads, or that an operator has chosen it.
    pub(super) fn note_choice(&mut self, record: Option<&MirrorRecord>) {
        let Some(record) = record.filter(|_| !self.has_failover() && !self.last_primary.is_here)
        else {
            return;
        };
        let state = self.member.state();
        let events = &mut state.events.iter().rev();
        let cause = events.find(|event| event.id == record.last_cause);
        let is_leading = matches!(self.local, Role::Primary(_));
        if is_leading || is_chosen(record, self.member.id(), cause.map(|event| &event.kind)) {
            self.last_primary.set(true);
        }
    }

    /// Notes that the other server leads: it has opened its stream.
    pub(crate) fn note_other_leads(&mut self) {
        self.last_primary.set(false);
    }

    /// True when this server takes no role by itself, because `failover="off"` and another one led last.
    pub(crate) fn is_bystander(&self) -> bool {
        !self.has_failover() && !self.last_primary.is_here && !self.has_last_copy()
    }

    /// True when only this copy is whole although the other server is up: nobody else could ever lead.
    fn has_last_copy(&self) -> bool {
        let (state, me) = (self.member.state(), self.member.id());
        let Some(record) = state.modules.get(&self.module) else {
            return false;
        };
        let is_up = |peer| state.members.get(&peer).is_some_and(|each| !each.is_down);
        record.in_sync.len() == 1
            && record.in_sync.contains(&me)
            && record.peer_of(me).is_some_and(is_up)
    }

    /// True when the role stays on record with this server although it does not lead, because no other one would take it.
    pub(crate) fn keeps_role(&self) -> bool {
        !self.has_failover() && self.last_primary.is_here
    }

    /// What `failover` and the failover rules say about leading.
    pub(super) fn may_lead(&self) -> MayLead {
        match self.waiting_role.may_lead() {
            _ if self.is_bystander() => MayLead::No,
            by_rules => by_rules,
        }
    }

    /// True when this server gives back a role that it must not take.
    pub(super) fn gives_back(&self, record: &MirrorRecord) -> bool {
        self.is_bystander() && record.wanted_on(self.member.id()) == Wanted::Started
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn who_led_last_is_known_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let load = || LastPrimary::load(directory.path());
        assert!(!load().is_here);
        for is_here in [true, false, false, true] {
            load().set(is_here);
            assert_eq!(load().is_here, is_here);
        }
    }
}
