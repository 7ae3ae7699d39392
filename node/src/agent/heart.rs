//! `pulse` and `permanent_arp` of `<heart>`, which each server follows by itself.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

use consensus::Pulse;
use consensus::state::ModuleName;
use fs_mirror::tick::until_tick;
use module::Heart;

use crate::member::Member;
use crate::shell::addresses::pin_neighbours;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Keeps the words in force until it is dropped.
pub(crate) struct HeartWords {
    _pulse: Option<Pulse>,
    _pinning: Sender<Infallible>,
}

impl HeartWords {
    pub(super) fn follow(
        member: &Arc<Member>,
        module: &ModuleName,
        heart: &Heart,
    ) -> io::Result<HeartWords> {
        let (pinning, ended) = mpsc::channel();
        if heart.pins_neighbours {
            let (member, module) = (Arc::clone(member), module.clone());
            std::thread::Builder::new()
                .name("neighbours".into())
                .spawn(move || keep_pinned(&member, &module, &ended))?;
        }
        Ok(HeartWords {
            _pulse: heart.pulse.map(|every| member.consensus.ask_pulse(every)),
            _pinning: pinning,
        })
    }
}

/// The entry of a silent server goes, because that server may come back with another network card.
fn keep_pinned(member: &Member, module: &ModuleName, ended: &Receiver<Infallible>) {
    let (mut pinned, mut is_failing, mut is_over) = (Vec::new(), false, false);
    while !is_over {
        is_over = ended.recv_timeout(until_tick(LOOK_EVERY)) != Err(RecvTimeoutError::Timeout);
        let wanted = if is_over {
            Vec::new()
        } else {
            heard(member, module)
        };
        match pin_neighbours(&wanted, |ip| pinned.contains(ip)) {
            Ok(()) => (pinned, is_failing) = (wanted, false),
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(%module, %error, "could not set the neighbour entries of permanent_arp");
                }
                pinned.retain(|ip| !wanted.contains(ip));
                pinned.extend(wanted);
            }
        }
    }
}

/// The addresses at which the other server of the module is heard.
fn heard(member: &Member, module: &ModuleName) -> Vec<IpAddr> {
    let state = member.state();
    let hosts = state
        .modules
        .get(module)
        .into_iter()
        .flat_map(|record| record.hosts());
    let others = hosts
        .filter(|id| *id != member.id())
        .filter_map(|id| state.members.get(&id));
    let lans = others.flat_map(|other| {
        other
            .addresses
            .iter()
            .enumerate()
            .filter(|(lan, _)| member.consensus.hears(other.id, *lan))
    });
    lans.map(|(_, address)| address.ip()).collect()
}
