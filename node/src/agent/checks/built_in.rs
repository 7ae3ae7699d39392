//! Gives the built-in resources their states. They are a view for rules and people: the record alone says which copy may lead.

use checkers::Moment;
use consensus::state::{MirrorRecord, Wanted};
use module::ResourceState::{self, Down, Unknown, Up};
use module::{Boot, Configuration, MirrorFact, Mode, OwnFact};

use super::runner::CheckRunner;
use crate::agent::mirror::MirrorAgent;

/// A state and its detail.
type Shown = (ResourceState, &'static str);

fn either(is_up: bool, up: &'static str, down: &'static str) -> Shown {
    if is_up { (Up, up) } else { (Down, down) }
}

impl CheckRunner {
    /// Updates the resources that modules of every kind have.
    pub(crate) fn show_own(&self, configuration: &Configuration, moment: Moment) {
        for (name, fact) in &self.built_in.own {
            let (state, detail) = match fact {
                OwnFact::State => local_state(configuration.mode, moment),
                OwnFact::Checkers => either(!self.is_off(), "on", "off"),
                OwnFact::Boot => match configuration.service.boot {
                    Boot::Started => (Up, "on"),
                    Boot::AsBefore => (Up, "auto"),
                    Boot::Stopped => (Down, "off"),
                },
                OwnFact::Encryption => (Up, "always on"),
            };
            self.resources().show(name, state, detail);
        }
    }
}

fn local_state(mode: Mode, moment: Moment) -> Shown {
    match moment {
        Moment::Stopped => (Down, "STOP"),
        Moment::Waiting => (Down, "WAIT"),
        Moment::Alone => (Up, "ALONE"),
        Moment::Prim if mode == Mode::Mirror => (Up, "PRIM"),
        Moment::Prim => (Up, "UP"),
        Moment::Second => (Up, "SECOND"),
    }
}

impl MirrorAgent {
    /// Updates all built-in resources of a mirror.
    pub(super) fn show_built_in(&self, record: &MirrorRecord, moment: Moment) {
        let checks = &self.installed.checks;
        checks.show_own(&self.installed.configuration, moment);
        for (name, fact) in &checks.built_in.of_mirror {
            let (state, detail) = self.mirror_fact(*fact, record);
            checks.resources().show(name, state, detail);
        }
    }

    fn mirror_fact(&self, fact: MirrorFact, record: &MirrorRecord) -> Shown {
        match fact {
            MirrorFact::Heartbeat(lan) => self.heartbeat(record, lan),
            MirrorFact::UpToDate => either(
                record.in_sync.contains(&self.member.id()),
                "this copy is in sync",
                "this copy is not in sync",
            ),
            MirrorFact::Synced => either(
                record.in_sync.len() >= 2,
                "both copies are in sync",
                "a copy is not in sync",
            ),
            MirrorFact::Degraded => either(
                self.is_degraded(),
                "this copy has failed",
                "good: this copy works",
            ),
            MirrorFact::ResyncFailed => either(
                self.has_resync_failed(record),
                "this copy cannot be brought up to date",
                "good: no reintegration has failed",
            ),
            MirrorFact::RemoteState => self.remote_state(record),
            MirrorFact::Failover => either(self.has_failover(), "on", "off"),
        }
    }

    pub(crate) fn is_degraded(&self) -> bool {
        let failures = self.failures();
        failures.disk.is_some() || failures.not_applied.is_some()
    }

    pub(crate) fn has_resync_failed(&self, record: &MirrorRecord) -> bool {
        !record.in_sync.contains(&self.member.id()) && self.copy_trouble.text().is_some()
    }

    fn heartbeat(&self, record: &MirrorRecord, lan: Option<usize>) -> Shown {
        let peer = record.peer_of(self.member.id());
        let (consensus, within) = (&self.member.consensus, self.member.lease_length_max());
        let Some(is_heard) = peer.and_then(|peer| consensus.has_heard(peer, lan, within)) else {
            return (
                Unknown,
                "the two servers exchange no heartbeats on this LAN",
            );
        };
        either(
            is_heard,
            "the other server is heard",
            "the other server is not heard",
        )
    }

    fn remote_state(&self, record: &MirrorRecord) -> Shown {
        let state = self.member.state();
        let peer = record
            .peer_of(self.member.id())
            .and_then(|peer| state.members.get(&peer));
        let Some(peer) = peer.filter(|peer| !peer.is_down).map(|peer| peer.id) else {
            return (Unknown, "the other server counts as down");
        };
        match record.primary {
            Some(primary) if primary == peer && record.in_sync.len() >= 2 => (Up, "PRIM"),
            Some(primary) if primary == peer => (Up, "ALONE"),
            _ if record.wanted_on(peer) == Wanted::Stopped => (Down, "STOP"),
            Some(_) => either(record.in_sync.contains(&peer), "SECOND", "not up to date"),
            None => (Down, "WAIT"),
        }
    }
}
