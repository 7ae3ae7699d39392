//! The state of a mirror as checkers and failover rules see it: its moment, and its built-in resources.

use checkers::Moment;
use consensus::state::{MirrorRecord, Wanted};
use module::MirrorFact;
use module::ResourceState::{Down, Unknown, Up};

use super::Role;
use super::context::Context;
use super::copy::health::CopyHealth;
use super::installed::Installed;
use super::script_states::leading_state;
use crate::agent::checks::built_in::{Shown, either};
use crate::core::app::script_order::ScriptState;
use crate::core::mirror::plan::Stage;

/// The state of the module that decides which checkers look.
pub(super) fn moment(installed: &Installed, role: &Role, record: Option<&MirrorRecord>) -> Moment {
    let application = &installed.application;
    let is_changing = application.is_busy() || application.is_changing_beside();
    match role {
        _ if application.state() == ScriptState::Stop => Moment::Stopped,
        // `prestart` still runs.
        Role::Nothing if application.is_busy() => Moment::Stopped,
        Role::Primary(primary) if primary.stage() == Stage::Serving => {
            match installed.checks.moment() {
                // The application goes on while the scripts of a secondary that came or went run.
                before @ (Moment::Alone | Moment::Prim)
                    if !application.is_busy() && is_changing =>
                {
                    before
                }
                _ if is_changing => Moment::Waiting,
                _ if leading_state(record) == ScriptState::Prim => Moment::Prim,
                _ => Moment::Alone,
            }
        }
        Role::Secondary(_) if application.state() == ScriptState::Second && !is_changing => {
            Moment::Second
        }
        Role::Primary(_) | Role::Secondary(_) | Role::Nothing => Moment::Waiting,
    }
}

/// Updates all built-in resources of a mirror.
pub(super) fn show_built_in(
    cx: &Context,
    installed: &Installed,
    health: &CopyHealth,
    record: &MirrorRecord,
    moment: Moment,
) {
    installed.checks.show_own(&installed.configuration, moment);
    installed.checks.show_mirror(|fact| match fact {
        MirrorFact::Heartbeat(lan) => heartbeat(cx, record, lan),
        MirrorFact::UpToDate => either(
            record.in_sync.contains(&cx.me()),
            "this copy is in sync",
            "this copy is not in sync",
        ),
        MirrorFact::Synced => either(
            record.in_sync.len() >= 2,
            "both copies are in sync",
            "a copy is not in sync",
        ),
        MirrorFact::Degraded => either(
            health.is_degraded(),
            "this copy has failed",
            "good: this copy works",
        ),
        MirrorFact::ResyncFailed => either(
            health.has_resync_failed(record),
            "this copy cannot be brought up to date",
            "good: no resync has failed",
        ),
        MirrorFact::RemoteState => remote_state(cx, record),
        MirrorFact::Failover => either(installed.service().failover, "on", "off"),
    });
}

fn heartbeat(cx: &Context, record: &MirrorRecord, lan: Option<usize>) -> Shown {
    let peer = record.peer_of(cx.me());
    let (consensus, within) = (&cx.member.consensus, cx.member.lease_length_max());
    let Some(is_heard) = peer.and_then(|peer| consensus.has_heard(peer, lan, within)) else {
        return (
            Unknown,
            "the two servers exchange no heartbeats on this LAN",
        );
    };
    either(
        is_heard,
        "the other server is reachable",
        "the other server is unreachable",
    )
}

fn remote_state(cx: &Context, record: &MirrorRecord) -> Shown {
    let state = cx.member.state();
    let peer = record
        .peer_of(cx.me())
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
