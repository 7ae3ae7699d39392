//! Brings a virtual address to this server and keeps it here. The thread asks the LAN first, adds the address when it is free, and then
//! goes on asking and listening. `crates/node-core/src/vip/conflict.rs` decides; the thread of this file acts.
//!
//! It is a thread of its own, so that no step of the agent delays the address, and no silent neighbour delays the agent. It starts before
//! the copy is mounted, so that the answer is known when the address is wanted.

mod wakeup;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fs_mirror::tick::until_tick;
use host_net::Mac;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use super::lan::{Lan, LanMessage};
use super::routes::RouteKeeper;
use super::{
    AddressError, AddressKeeper, Interface, RENEW_EVERY, UdpReplies, VipOptions, VirtualAddress,
    connections, find_interface,
};
use node_core::vip::conflict::{Inquiry, Reaction};
use node_core::vip::lifetime::Renewal;
use wakeup::Wakeup;

/// Pause before an address that could not be added is tried again.
const RETRY: Duration = Duration::from_millis(100);
/// The longest wait while the address is missing, or has routes or repeated announcements.
const LISTEN_MAX: Duration = Duration::from_millis(250);

/// A problem with an address that a primary should have to itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressTrouble {
    /// The problem and the way out, for operators.
    pub text: String,
    /// How urgent it is.
    pub urgency: Urgency,
}

/// How urgent a problem is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The problem is over, but its cause may bring it back.
    Mended,
    /// The problem may pass by itself within seconds, when the kernel of a lost primary drops the address.
    Passing,
    /// The problem lasts until an operator acts.
    Lasting,
}

/// A virtual address that this server holds or wants to hold, until [`let_go`](AddressHolder::let_go) or until this value is
/// dropped.
pub struct AddressHolder {
    shared: Arc<AddressHolding>,
    is_settled: watch::Receiver<bool>,
}

struct AddressHolding {
    wanted: VirtualAddress,
    may_renew: Arc<dyn Fn() -> Renewal + Send + Sync>,
    started_at: Instant,
    /// The address is not added earlier, because it may still be in the former primary's kernel.
    from: Instant,
    state: Mutex<InquiryState>,
    settled: watch::Sender<bool>,
    wakeup: Arc<Wakeup>,
    /// Here, so that the thread waits for the kernel to unload it, and not the agent.
    _replies: UdpReplies,
}

#[derive(Default)]
struct InquiryState {
    inquiry: Inquiry,
    /// The interface on which the thread asks, and on which it adds the address.
    place: Option<Interface>,
    /// The last machine that answered.
    other: Option<Mac>,
    keeper: Option<AddressKeeper>,
    manners: VipOptions,
    routes: RouteKeeper,
    /// When the address was added, and when it was last announced beyond the first few times.
    added_at: Duration,
    repeated_at: Duration,
    is_wanted: bool,
    /// Why the last attempt failed.
    failure: Option<String>,
    /// The next attempt.
    retry_at: Option<Instant>,
    /// The problem that was logged last.
    told: Option<AddressTrouble>,
    has_ended: bool,
}

impl AddressHolder {
    /// Begins to ask whether another machine has the address. Adds nothing before [`want`](AddressHolder::want), nor before `from`.
    ///
    /// # Errors
    /// `System` when no thread can be started.
    pub fn ask(
        wanted: VirtualAddress,
        from: Instant,
        may_renew: impl Fn() -> Renewal + Send + Sync + 'static,
    ) -> Result<AddressHolder, AddressError> {
        let (settled, is_settled) = watch::channel(false);
        let shared = Arc::new(AddressHolding {
            _replies: UdpReplies::of(wanted.ip),
            wanted,
            may_renew: Arc::new(may_renew),
            started_at: Instant::now(),
            from,
            state: Mutex::default(),
            settled,
            wakeup: Arc::new(Wakeup::new().map_err(AddressError::during("create an eventfd"))?),
        });
        let of_thread = Arc::clone(&shared);
        std::thread::Builder::new()
            .name("sk-lan".to_owned())
            .spawn(move || of_thread.run())
            .map_err(AddressError::during(
                "start the thread that monitors an address",
            ))?;
        Ok(AddressHolder { shared, is_settled })
    }

    /// The address that this holder is for.
    pub fn wanted(&self) -> &VirtualAddress {
        &self.shared.wanted
    }

    /// Sets what happens beside holding the address, from now on.
    pub fn set_manners(&self, manners: VipOptions) {
        self.shared.state.lock().manners = manners;
        self.shared.wakeup.notify();
    }

    /// Notes that the address belongs here, and adds it at once when it is known to be free.
    pub fn want(&self) {
        let mut state = self.shared.state.lock();
        state.is_wanted = true;
        self.shared.add_if_free(&mut state);
    }

    /// Returns when the address is here, when the reason against it is known, or after `patience`.
    pub async fn settled(&mut self, patience: Duration) {
        let settled = self.is_settled.wait_for(|is_settled| *is_settled);
        // The end of the thread settles it as well; the caller does not use the answer.
        let _ = tokio::time::timeout(patience, settled).await;
    }

    /// Removes the address before it returns; the address may be wanted again.
    pub fn let_go(&self) {
        let mut state = self.shared.state.lock();
        state.is_wanted = false;
        self.shared.hand_back(&mut state);
    }

    /// The problem with an address that is wanted here.
    pub fn trouble(&self) -> Option<AddressTrouble> {
        let state = self.shared.state.lock();
        state.is_wanted.then(|| self.shared.trouble(&state))?
    }
}

impl Drop for AddressHolder {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.has_ended = true;
        state.is_wanted = false;
        self.shared.hand_back(&mut state);
    }
}

impl InquiryState {
    fn lose_keeper(&mut self) {
        if let Some(keeper) = self.keeper.take() {
            keeper.drop_now();
            self.inquiry.on_gone();
        }
    }
}

impl AddressHolding {
    fn ip(&self) -> IpAddr {
        self.wanted.ip
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn run(&self) {
        let mut lan = None;
        while !self.state.lock().has_ended {
            match self.place().and_then(|place| self.listen(&place, &mut lan)) {
                Ok(()) => {}
                Err(error) => {
                    lan = None;
                    self.note_failure(error);
                    std::thread::sleep(RETRY);
                }
            }
        }
    }

    /// Ends the connections of the address if the module wants that, then removes the address.
    fn hand_back(&self, state: &mut InquiryState) {
        if state.keeper.is_some() && state.manners.resets_connections {
            match connections::reset(self.ip()) {
                Ok(0) => {}
                Ok(count) => info!(address = %self.ip(), count, "connections closed"),
                Err(error) => {
                    warn!(address = %self.ip(), %error, "could not close the connections of the virtual address")
                }
            }
        }
        state.lose_keeper();
        self.wakeup.notify();
    }

    /// Announces the address once more when the module wants that for longer than usual.
    fn repeat_if_due(&self, state: &mut InquiryState) {
        let (Some(keeper), Some(repeats)) = (&state.keeper, state.manners.repeats) else {
            return;
        };
        let now = self.now();
        let (since_added, since_last) = (now - state.added_at, now - state.repeated_at);
        if repeats.is_due(since_added, since_last) {
            state.repeated_at = now;
            keeper.announce_again();
        }
    }

    /// The interface that has the address, or should have it. Searches again while the address is not here, because interfaces come and go.
    fn place(&self) -> Result<Interface, AddressError> {
        let held = {
            let mut state = self.state.lock();
            if state
                .keeper
                .as_ref()
                .is_some_and(|keeper| !keeper.is_held())
            {
                // The address expired with a lease that may come back, or its interface is gone.
                state.lose_keeper();
            }
            state
                .keeper
                .as_ref()
                .map(|keeper| keeper.interface().clone())
        };
        held.map_or_else(|| find_interface(&self.wanted), Ok)
    }

    /// Asks once when a question is due, and handles the frames that arrive before the next one.
    fn listen(
        &self,
        place: &Interface,
        lan: &mut Option<(Interface, Option<Lan>)>,
    ) -> Result<(), AddressError> {
        if lan.as_ref().is_none_or(|(of, _)| of != place) {
            *lan = Some((place.clone(), Lan::open(place, self.ip())?));
        }
        let lan = lan.as_ref().and_then(|(_, lan)| lan.as_ref());
        let wake_at = {
            let mut state = self.state.lock();
            state.place = Some(place.clone());
            if self.now() >= state.inquiry.ask_at() {
                if let Some(lan) = lan {
                    lan.ask()
                        .map_err(AddressError::during("probe for the owner of an address"))?;
                }
                state.inquiry.on_asked(self.now());
                if state.keeper.is_some() {
                    state.failure = None;
                }
            }
            self.add_if_free(&mut state);
            self.repeat_if_due(&mut state);
            let now = self.now();
            // Wake up at that moment even when the address is not wanted yet: a caller that wants it slightly earlier relies on this
            // thread.
            let add_at = self
                .add_at(&state)
                .filter(|at| state.is_wanted || *at > now);
            // Only the socket reports that the interface is gone.
            let is_idle = state.keeper.is_some()
                && lan.is_some()
                && state.manners.repeats.is_none()
                && state.manners.routes == module::Routes::default();
            let look_at = match is_idle {
                true => Duration::MAX,
                false => now + until_tick(LISTEN_MAX),
            };
            state
                .inquiry
                .ask_at()
                .min(add_at.unwrap_or(look_at))
                .min(look_at)
        };
        let mut wait = wake_at.saturating_sub(self.now());
        if wait > RENEW_EVERY {
            // Round up to a renewal, for which the processor wakes anyway.
            let first = until_tick(RENEW_EVERY);
            wait = first + RENEW_EVERY * (wait - first).div_duration_f32(RENEW_EVERY).ceil() as u32;
        }
        let heard = self
            .wakeup
            .wait(lan.map(Lan::socket), wait)
            .and_then(|is_ready| {
                lan.filter(|_| is_ready)
                    .map_or(Ok(None), |it| it.hear(Duration::ZERO))
            })
            .map_err(AddressError::during("listen for the owner of an address"))?;
        match heard {
            Some(LanMessage::Claim(mac)) => self.on_claim(mac),
            Some(LanMessage::Probe) => self.on_probe(),
            None => {}
        }
        Ok(())
    }

    fn on_claim(&self, mac: Mac) {
        let mut state = self.state.lock();
        state.other = Some(mac);
        match state.inquiry.on_claim(self.now()) {
            Reaction::Note => {}
            Reaction::GiveWay => state.lose_keeper(),
            Reaction::Defend => {
                if let Some(keeper) = &state.keeper {
                    keeper.announce_again();
                }
            }
        }
        self.settle(&mut state);
    }

    /// Answers a machine that asks for the address. It may have had the address until now, or be about to take it, so the announcement goes
    /// to all neighbours.
    fn on_probe(&self) {
        let mut state = self.state.lock();
        if state.inquiry.on_probe(self.now())
            && let Some(keeper) = &state.keeper
        {
            keeper.announce_again();
        }
    }

    /// When the address can be added unless an answer arrives before; `None`: it is here, or in use.
    fn add_at(&self, state: &InquiryState) -> Option<Duration> {
        let free_at = state.inquiry.free_at().filter(|_| state.keeper.is_none())?;
        let not_before = state.retry_at.map_or(self.from, |at| at.max(self.from));
        Some(free_at.max(not_before.saturating_duration_since(self.started_at)))
    }

    /// Adds the address when it is wanted, due, and free, and keeps its routes.
    fn add_if_free(&self, state: &mut InquiryState) {
        let is_due = self.add_at(state).is_some_and(|at| self.now() >= at);
        if state.is_wanted
            && is_due
            && let Some(place) = state.place.clone()
        {
            state.failure = None;
            state.retry_at = Some(Instant::now() + RETRY);
            let (may_renew, wakeup) = (Arc::clone(&self.may_renew), Arc::clone(&self.wakeup));
            let may_renew = move || {
                let renewal = may_renew();
                if renewal != Renewal::Renew {
                    // The address may be lost, and then this thread must add it again.
                    wakeup.notify();
                }
                renewal
            };
            match AddressKeeper::start(&place, self.ip(), may_renew) {
                Ok(keeper) => {
                    state.keeper = Some(keeper);
                    state.routes = RouteKeeper::default();
                    state.inquiry.on_added(self.now());
                    (state.added_at, state.repeated_at) = (self.now(), self.now());
                }
                // The lease is between two heartbeats, or lost; the state of the module shows that itself.
                Err(AddressError::NotAllowed { .. }) => {}
                Err(error) => state.failure = Some(chain(error)),
            }
        }
        if let (Some(keeper), IpAddr::V4(ip)) = (&state.keeper, self.ip()) {
            state
                .routes
                .keep(keeper.interface().index, ip, state.manners.routes);
        }
        self.settle(state);
    }

    fn note_failure(&self, error: AddressError) {
        let mut state = self.state.lock();
        state.failure = Some(chain(error));
        self.settle(&mut state);
    }

    /// Wakes the callers that wait for the address, and logs a problem when it is new.
    fn settle(&self, state: &mut InquiryState) {
        if !state.is_wanted {
            return;
        }
        let trouble = self.trouble(state);
        // A response that is merely late makes the address look free for a moment.
        let is_settled = state.keeper.is_some() || trouble.is_some();
        if is_settled && trouble != state.told {
            match &trouble {
                None => {
                    info!(address = %self.ip(), "the problem with the virtual address is over")
                }
                Some(trouble) if trouble.urgency < Urgency::Lasting => {
                    info!(address = %self.ip(), "{}", trouble.text)
                }
                Some(trouble) => warn!(address = %self.ip(), "{}", trouble.text),
            }
            state.told.clone_from(&trouble);
        }
        self.settled
            .send_if_modified(|known| std::mem::replace(known, is_settled) != is_settled);
    }

    fn is_free(&self, state: &InquiryState) -> bool {
        state.inquiry.free_at().is_some_and(|at| self.now() >= at)
    }

    fn trouble(&self, state: &InquiryState) -> Option<AddressTrouble> {
        let ip = self.ip();
        let is_in_use = state.inquiry.is_in_use() && !self.is_free(state);
        let other = state.other.zip(state.place.as_ref()).filter(|_| is_in_use);
        match (other, &state.failure) {
            (Some((mac, place)), _) if state.keeper.is_some() => Some(AddressTrouble {
                text: format!(
                    "{ip} is here and on another machine too, {mac} on {}: clients reach one or the other until it is \
                     removed there",
                    place.name
                ),
                urgency: Urgency::Lasting,
            }),
            (Some((mac, place)), _) => Some(AddressTrouble {
                text: format!(
                    "runs without its address {ip}: {mac} on {} has it; it is added here as soon as it is free",
                    place.name
                ),
                urgency: if state.inquiry.is_lasting() {
                    Urgency::Lasting
                } else {
                    Urgency::Passing
                },
            }),
            (None, Some(failure)) if state.keeper.is_none() => Some(AddressTrouble {
                text: format!("runs without its address {ip}: {failure}"),
                urgency: Urgency::Lasting,
            }),
            (None, Some(failure)) => Some(AddressTrouble {
                text: format!("{ip} is configured here, but is unreachable: {failure}"),
                urgency: Urgency::Lasting,
            }),
            (None, None) => None,
        }
    }
}

fn chain(error: AddressError) -> String {
    format!("{:#}", anyhow::Error::new(error))
}

#[cfg(test)]
mod tests;
