//! Holds one virtual address: a thread of [`super::timer`] renews it while the server has the right to it, and announces it.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fs_mirror::tick::until_tick;
use host_net::Netlink;
use parking_lot::Mutex;
use tracing::{info, warn};

use super::timer::{Slot, Timers};
use super::{AddressError, Interface, configure};
use crate::announce::{Announcer, Schedule};
use node_core::vip::lifetime::{EXPIRY_ALONE, EXPIRY_MAX, Renewal};

/// The lifetime that the kernel gets. One second is its smallest unit.
const LIFETIME_S: u32 = 1;
/// How often the lifetime is renewed: three attempts before it ends.
pub const RENEW_EVERY: Duration = Duration::from_millis(300);
/// How soon the thread tries again when too little of the right was left for a renewal, because the next heartbeat may extend it.
const ASK_AGAIN: Duration = Duration::from_millis(50);
const LOCK_RETRY: Duration = Duration::from_millis(5);

static TIMERS: Timers = Timers::new();

/// A virtual address on this server, held until [`drop_now`](AddressKeeper::drop_now), until the
/// right to it ends, or until this value is dropped.
pub struct AddressKeeper {
    ip: IpAddr,
    interface: Interface,
    /// The thread and a caller that drops the address take turns, because a renewal under way must not bring a dropped address back.
    held: Arc<Mutex<HeldAddress>>,
    _slot: Slot,
}

struct HeldAddress {
    netlink: Netlink,
    interface: u32,
    ip: IpAddr,
    may_renew: Box<dyn Fn() -> Renewal + Send>,
    is_wanted: bool,
    is_failing: bool,
    renewed_at: Instant,
    renew_at: Instant,
    announcer: Option<Announcer>,
    schedule: Schedule,
    added_at: Instant,
}

impl AddressKeeper {
    /// Adds and announces the address before it returns, then renews it as long as `may_renew` allows. The thread calls `may_renew` at each
    /// renewal, so it must only read atomics. It may return a `bool`.
    ///
    /// # Errors
    /// `NotAllowed` when the first answer is no; `System` when the kernel refuses the address.
    pub fn start<A: Into<Renewal>>(
        interface: &Interface,
        ip: IpAddr,
        may_renew: impl Fn() -> A + Send + 'static,
    ) -> Result<AddressKeeper, AddressError> {
        let announcer = Announcer::new(interface, ip).map_err(AddressError::during(
            "open a packet socket for announcements",
        ))?;
        let mut held = HeldAddress {
            netlink: Netlink::open().map_err(AddressError::during("open netlink"))?,
            interface: interface.index,
            ip,
            may_renew: Box::new(move || may_renew().into()),
            is_wanted: true,
            is_failing: false,
            renewed_at: Instant::now(),
            renew_at: Instant::now() + RENEW_EVERY,
            announcer,
            schedule: Schedule::default(),
            added_at: Instant::now(),
        };
        match (held.may_renew)() {
            Renewal::Renew => held
                .hold()
                .map_err(AddressError::during("add a virtual address"))?,
            Renewal::Skip | Renewal::Drop => return Err(AddressError::NotAllowed { address: ip }),
        }
        // The process may have been frozen for long in between, and then it must not announce the address.
        if (held.may_renew)() == Renewal::Drop {
            held.let_go();
            return Err(AddressError::NotAllowed { address: ip });
        }
        // Announce here and not in the thread, which a busy machine may start late. The neighbours must hear of the address before the
        // steps that follow.
        held.added_at = held.renewed_at;
        held.announce_if_due();
        let held = Arc::new(Mutex::new(held));
        let of_job = Arc::downgrade(&held);
        // A caller that is preempted with the lock must not delay the other addresses of the thread.
        let job = move || match of_job.upgrade()?.try_lock() {
            Some(mut held) => held.run_due(),
            None => Some(Instant::now() + LOCK_RETRY),
        };
        let slot = TIMERS
            .start(Box::new(job))
            .inspect_err(|_| held.lock().let_go())
            .map_err(AddressError::during(
                "start the thread that renews an address",
            ))?;
        info!(address = %ip, interface = %interface.name, "virtual address added");
        Ok(AddressKeeper {
            ip,
            interface: interface.clone(),
            held,
            _slot: slot,
        })
    }

    /// Removes the address before it returns, whatever the thread is doing.
    pub fn drop_now(&self) {
        self.held.lock().let_go();
    }

    /// Announces the address once more, if this server still has it.
    pub fn announce_again(&self) {
        let mut held = self.held.lock();
        if held.run_due().is_some() {
            held.announce();
        }
    }

    /// True while the address is held and was renewed within its lifetime.
    #[must_use]
    pub fn is_held(&self) -> bool {
        let held = self.held.lock();
        held.is_wanted && held.renewed_at.elapsed() < EXPIRY_ALONE
    }

    /// The address.
    #[must_use]
    pub fn ip(&self) -> IpAddr {
        self.ip
    }

    /// The interface that has it.
    #[must_use]
    pub fn interface(&self) -> &Interface {
        &self.interface
    }
}

impl Drop for AddressKeeper {
    fn drop(&mut self) {
        self.drop_now();
        // Closing a packet socket is slow. It must happen neither on the shared thread nor under the lock.
        let announcer = self.held.lock().announcer.take();
        drop(announcer);
    }
}

impl HeldAddress {
    fn hold(&mut self) -> io::Result<()> {
        configure::hold(&self.netlink, self.interface, self.ip, LIFETIME_S)?;
        self.renewed_at = Instant::now();
        Ok(())
    }

    fn let_go(&mut self) {
        if !self.is_wanted {
            return;
        }
        self.is_wanted = false;
        match configure::remove(&self.netlink, self.interface, self.ip) {
            Ok(()) => info!(address = %self.ip, "virtual address removed"),
            Err(error) => {
                warn!(address = %self.ip, %error, "could not remove the virtual address, it expires within {EXPIRY_MAX:?}");
            }
        }
    }

    /// Renews and announces the address if that is due. Returns the next such time, or `None` once the address has been removed.
    fn run_due(&mut self) -> Option<Instant> {
        // Check this first, because a thread that slept for long must not announce anything.
        while self.is_wanted && Instant::now() >= self.renew_at {
            let pause = self.renew();
            self.renew_at = Instant::now() + pause;
        }
        if !self.is_wanted {
            return None;
        }
        self.announce_if_due();
        let next = self.next_announcement();
        Some(next.map_or(self.renew_at, |at| at.min(self.renew_at)))
    }

    /// Renews the address once and returns the pause until the next renewal. It checks the right before and after, because a process that
    /// is frozen in between and wakes much later would bring back an address that has moved to another server. The remaining race lasts
    /// microseconds; in that time the address is not announced and no write is served.
    fn renew(&mut self) -> Duration {
        match (self.may_renew)() {
            Renewal::Renew => {
                let had_expired = self.renewed_at.elapsed() >= EXPIRY_ALONE;
                let outcome = self.hold();
                if (self.may_renew)() == Renewal::Drop {
                    self.let_go();
                } else {
                    self.on_renewed(outcome, had_expired);
                }
                until_tick(RENEW_EVERY)
            }
            Renewal::Skip => ASK_AGAIN,
            Renewal::Drop => {
                self.let_go();
                RENEW_EVERY
            }
        }
    }

    fn on_renewed(&mut self, outcome: io::Result<()>, had_expired: bool) {
        match outcome {
            Ok(()) => {
                if had_expired || self.is_failing {
                    // The address was gone for a while, and neighbours that asked for it got no answer.
                    self.schedule = Schedule::default();
                    self.added_at = Instant::now();
                    warn!(address = %self.ip, "virtual address had expired and was added again");
                }
                self.is_failing = false;
            }
            Err(error) => {
                if !self.is_failing {
                    warn!(address = %self.ip, %error, "could not renew the virtual address, still trying");
                }
                self.is_failing = true;
            }
        }
    }

    fn next_announcement(&self) -> Option<Instant> {
        self.announcer.as_ref()?;
        Some(self.added_at + self.schedule.next())
    }

    fn announce_if_due(&mut self) {
        if self.schedule.take_due(self.added_at.elapsed()) {
            self.announce();
        }
    }

    fn announce(&self) {
        let Some(announcer) = &self.announcer else {
            return;
        };
        if let Err(error) = announcer.send() {
            warn!(%error, "could not announce the virtual address");
        }
    }
}
