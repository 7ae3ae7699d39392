//! Holds one virtual address: its own thread renews it while the server has the right to it, and announces it.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fs_mirror::tick::until_tick;
use host_net::Netlink;
use parking_lot::{Condvar, Mutex};
use tracing::{info, warn};

use super::{AddressError, Interface, configure};
use crate::core::vip::lifetime::{EXPIRY_ALONE, EXPIRY_MAX, Renewal};
use crate::shell::announce::{Announcer, Schedule};

/// The lifetime that the kernel gets. One second is its smallest unit.
const LIFETIME_S: u32 = 1;
/// How often the lifetime is renewed: three attempts before it ends.
pub const RENEW_EVERY: Duration = Duration::from_millis(300);
/// How soon the thread tries again when too little of the right was left for a renewal, because the next heartbeat may extend it.
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// The thread has a higher priority than ordinary ones, because a busy machine must not lose its address.
const NICENESS: i32 = -10;

/// A virtual address on this server, held until [`drop_now`](AddressKeeper::drop_now), until the
/// right to it ends, or until this value is dropped.
pub struct AddressKeeper {
    ip: IpAddr,
    interface: Interface,
    shared: Arc<KeeperState>,
    thread: Option<JoinHandle<()>>,
}

/// The thread and a caller that drops the address take turns, because a renewal under way must not bring a dropped address back.
struct KeeperState {
    held: Mutex<HeldAddress>,
    wake: Condvar,
}

struct HeldAddress {
    netlink: Netlink,
    interface: u32,
    ip: IpAddr,
    is_wanted: bool,
    /// Another machine claims the address, so the thread must announce it again.
    is_challenged: bool,
    renewed_at: Instant,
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
            is_wanted: true,
            is_challenged: false,
            renewed_at: Instant::now(),
        };
        match may_renew().into() {
            Renewal::Renew => held
                .renew()
                .map_err(AddressError::during("add a virtual address"))?,
            Renewal::Skip | Renewal::Drop => return Err(AddressError::NotAllowed { address: ip }),
        }
        // The process may have been frozen for long in between, and then it must not announce the address.
        if may_renew().into() == Renewal::Drop {
            held.let_go();
            return Err(AddressError::NotAllowed { address: ip });
        }
        let shared = Arc::new(KeeperState {
            held: Mutex::new(held),
            wake: Condvar::new(),
        });
        let mut keeping = Keeping {
            shared: Arc::clone(&shared),
            announcer,
            schedule: Schedule::default(),
            added_at: Instant::now(),
            is_failing: false,
        };
        // Announce here and not in the thread, which a busy machine may start late. The neighbours must hear of the address before the
        // steps that follow.
        keeping.announce_if_due();
        let spawned = std::thread::Builder::new()
            .name("sk-address".to_owned())
            .spawn(move || keeping.run(|| may_renew().into()));
        let thread = match spawned {
            Ok(thread) => thread,
            Err(source) => {
                shared.held.lock().let_go();
                let action = "start the thread that renews an address";
                return Err(AddressError::System { action, source });
            }
        };
        info!(address = %ip, interface = %interface.name, "virtual address added");
        Ok(AddressKeeper {
            ip,
            interface: interface.clone(),
            shared,
            thread: Some(thread),
        })
    }

    /// Removes the address before it returns, whatever the thread is doing.
    pub fn drop_now(&self) {
        self.shared.held.lock().let_go();
        self.shared.wake.notify_all();
    }

    /// Announces the address once more, if this server still has it.
    pub fn announce_again(&self) {
        self.shared.held.lock().is_challenged = true;
        self.shared.wake.notify_all();
    }

    /// True while the address is held and was renewed within its lifetime.
    #[must_use]
    pub fn is_held(&self) -> bool {
        let held = self.shared.held.lock();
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
        if let Some(thread) = self.thread.take() {
            // The panic hook has reported a panic of the thread; the address is gone in either case.
            let _ = thread.join();
        }
    }
}

impl HeldAddress {
    fn renew(&mut self) -> io::Result<()> {
        configure::hold(&self.netlink, self.interface, self.ip, LIFETIME_S)?;
        self.renewed_at = Instant::now();
        Ok(())
    }

    fn let_go(&mut self) {
        if !self.is_wanted {
            return;
        }
        self.is_wanted = false;
        if let Err(error) = configure::remove(&self.netlink, self.interface, self.ip) {
            warn!(address = %self.ip, %error, "could not remove the virtual address, it expires within {EXPIRY_MAX:?}");
        }
    }
}

/// The state of the thread.
struct Keeping {
    shared: Arc<KeeperState>,
    announcer: Option<Announcer>,
    schedule: Schedule,
    added_at: Instant,
    is_failing: bool,
}

impl Keeping {
    fn run(mut self, may_renew: impl Fn() -> Renewal) {
        // Without permission for that, the thread is only less punctual under load.
        let _ = rustix::process::nice(NICENESS);
        let shared = Arc::clone(&self.shared);
        let mut held = shared.held.lock();
        let mut renew_at = held.renewed_at + RENEW_EVERY;
        while held.is_wanted {
            // Check this first, because a thread that slept for long must not announce anything.
            if Instant::now() >= renew_at {
                let pause = self.renew(&mut held, &may_renew);
                renew_at = Instant::now() + pause;
                continue;
            }
            self.announce_if_due();
            if std::mem::take(&mut held.is_challenged) {
                self.announce();
            }
            let wake_at = self
                .next_announcement()
                .map_or(renew_at, |at| at.min(renew_at));
            let _ = shared.wake.wait_until(&mut held, wake_at);
        }
        info!(address = %held.ip, "virtual address removed");
    }

    /// Renews the address once and returns the pause until the next renewal. It checks the right before and after, because a process that
    /// is frozen in between and wakes much later would bring back an address that has moved to another server. The remaining race lasts
    /// microseconds; in that time the address is not announced and no write is served.
    fn renew(&mut self, held: &mut HeldAddress, may_renew: &impl Fn() -> Renewal) -> Duration {
        match may_renew() {
            Renewal::Renew => {
                let had_expired = held.renewed_at.elapsed() >= EXPIRY_ALONE;
                let outcome = held.renew();
                if may_renew() == Renewal::Drop {
                    held.let_go();
                } else {
                    self.on_renewed(held.ip, outcome, had_expired);
                }
                until_tick(RENEW_EVERY)
            }
            Renewal::Skip => ASK_AGAIN,
            Renewal::Drop => {
                held.let_go();
                RENEW_EVERY
            }
        }
    }

    fn on_renewed(&mut self, ip: IpAddr, outcome: io::Result<()>, had_expired: bool) {
        match outcome {
            Ok(()) => {
                if had_expired || self.is_failing {
                    // The address was gone for a while, and neighbours that asked for it got no answer.
                    self.schedule = Schedule::default();
                    self.added_at = Instant::now();
                    warn!(address = %ip, "virtual address had expired and was added again");
                }
                self.is_failing = false;
            }
            Err(error) => {
                if !self.is_failing {
                    warn!(address = %ip, %error, "could not renew the virtual address, still trying");
                }
                self.is_failing = true;
            }
        }
    }

    fn next_announcement(&self) -> Option<Instant> {
        self.announcer.as_ref()?;
        Some(self.added_at + self.schedule.next()?)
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
