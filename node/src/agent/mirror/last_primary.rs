//! With `failover="off"` only the server that led last may lead. Each server keeps for itself whether that is so.

use std::path::Path;

use consensus::state::MirrorRecord;
use module::Service;
use store::StateFile;

use super::context::Context;
use crate::core::mirror::failover_off::is_chosen;

/// A file that exists on the server that led last, or that an operator has chosen.
pub(super) struct LastPrimary {
    file: StateFile,
    is_here: bool,
}

impl LastPrimary {
    pub(super) fn load(module_dir: &Path) -> Self {
        let file = StateFile::new(module_dir.join("led-last"));
        // In doubt, an operator must choose this server.
        let is_here = file.exists().unwrap_or(false);
        Self { file, is_here }
    }

    /// Durable on return.
    fn set(&mut self, is_here: bool) {
        if self.is_here == is_here {
            return;
        }
        self.is_here = is_here;
        let written = tokio::task::block_in_place(|| match is_here {
            true => self.file.write(""),
            false => self.file.remove(),
        });
        if let Err(error) = written {
            tracing::warn!(%error, "could not save in {} which server was primary last: after a restart of the daemon this server may wrongly wait or be promoted", self.file.path().display());
        }
    }

    /// Notes that this server leads, or that an operator has chosen it.
    pub(super) fn follow(
        &mut self,
        cx: &Context,
        service: &Service,
        record: Option<&MirrorRecord>,
        is_primary: bool,
    ) {
        let Some(record) = record.filter(|_| !service.failover && !self.is_here) else {
            return;
        };
        if is_primary || is_chosen(&cx.member.state(), record, cx.me()) {
            self.set(true);
        }
    }

    /// Notes that the other server leads: it has opened its stream.
    pub(super) fn note_other_leads(&mut self) {
        self.set(false);
    }

    /// True when this server takes no role by itself, because `failover="off"` and another one led last.
    pub(super) fn is_bystander(&self, cx: &Context, service: &Service) -> bool {
        !service.failover && !self.is_here && !has_last_copy(cx)
    }

    /// True when the role stays on record with this server although it does not lead, because no other one would take it.
    pub(super) fn keeps_role(&self, service: &Service) -> bool {
        !service.failover && self.is_here
    }
}

/// True when only this copy is whole although the other server is up: nobody else could ever lead.
fn has_last_copy(cx: &Context) -> bool {
    let (state, me) = (cx.member.state(), cx.me());
    let Some(record) = state.modules.get(&cx.module) else {
        return false;
    };
    let is_up = |peer| state.is_up(peer);
    record.in_sync.len() == 1
        && record.in_sync.contains(&me)
        && record.peer_of(me).is_some_and(is_up)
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
