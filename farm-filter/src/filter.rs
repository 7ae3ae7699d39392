//! One farm on one interface, from attaching to detaching.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use aya::programs::XdpMode;
use host_net::{Netlink, SocketTable};

use crate::error::During;
use crate::host::links::{balances_by_arp, find_link};
use crate::host::routes::Route;
use crate::host::{self, Host, flows};
use crate::kernel::Programs;
use crate::kernel::layout::Constants;
use crate::lan::Lan;
use crate::{
    AttachError, Counters, Delivery, Flows, Hook, HookChoice, Mac, SelfTest, Settings, SystemError,
    Table, WhyTc,
};

/// An attached filter with the farm's addresses. Dropping it detaches it.
///
/// It acts in the network namespace where it was attached, whichever thread calls it. When the process dies, the filter and the
/// addresses stay, the lease runs out, and [`remove_leftovers`] removes them.
pub struct Filter {
    settings: Settings,
    hook: Hook,
    programs: Programs,
    host: Host,
    lan: Lan,
    socket_table: SocketTable,
}

/// The state of an attached filter, which other programs and cables can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// It works.
    Intact,
    /// Its interface is down, or has no link.
    NoCarrier,
    /// Somebody has removed the filter or an address, or replaced the interface. It must be attached anew.
    Removed,
}

impl Filter {
    /// Attaches a closed filter, which has no lease and no buckets. It replaces the leftovers of a filter with the same name.
    ///
    /// # Errors
    /// See [`AttachError`]. Nothing stays half done.
    pub fn attach(settings: Settings) -> Result<Filter, AttachError> {
        Filter::attach_with(settings, HookChoice::Automatic)
    }

    /// [`Filter::attach`] with a say in the hook. [`Filter::hook`] tells what came of it.
    ///
    /// # Errors
    /// Those of [`Filter::attach`].
    pub fn attach_with(settings: Settings, choice: HookChoice) -> Result<Filter, AttachError> {
        let host = Host::open(&settings.name, &settings.run_dir)?;
        let link = find_link(&host.route, &settings.interface)?;
        settings.check(link.mac)?;
        if settings.delivery == Delivery::Directed
            && balances_by_arp(&host.route, link.index).during("list the interfaces")?
        {
            return Err(AttachError::BalancesByArp(settings.interface));
        }
        let mut filter = Filter {
            hook: choice.on(&link, settings.delivery),
            programs: Programs::load(&Constants::new(&settings, link.mac))?,
            lan: Lan::join(&link, &settings).during(format!("listen on {}", settings.interface))?,
            socket_table: SocketTable::open().during("open the socket table")?,
            host,
            settings,
        };
        filter
            .flows()
            .during("list connections, which needs the kernel module tcp_diag")?;
        let addresses = &filter.settings.rules.addresses;
        filter
            .host
            .install(link.index, &filter.programs, addresses)?;
        if filter.hook == Hook::Xdp {
            filter.try_xdp(link.index);
        }
        Ok(filter)
    }

    fn try_xdp(&mut self, index: u32) {
        let loaded = self.programs.load_early();
        let reason = if loaded.is_ok() {
            WhyTc::XdpRefused
        } else {
            WhyTc::XdpUnsupported
        };
        if let Err(error) = loaded.and_then(|early| early.attach(index, XdpMode::Driver)) {
            tracing::info!(
                interface = self.settings.interface,
                ?error,
                "the farm filter runs without XDP"
            );
            self.hook = Hook::Tc(reason);
        }
    }

    /// Switches to another table with one store. Every packet that arrives after the call follows it.
    pub fn set_table(&self, table: &Table) {
        self.programs.set_table(table, self.settings.slot);
    }

    /// Lets the server receive and send for the farm until `CLOCK_BOOTTIME` of this process shows this time; 0 closes the filter.
    /// This is one store, without a lock or a system call.
    pub fn set_lease(&self, until_boot_ns: u64) {
        self.programs.set_lease(until_boot_ns);
    }

    /// The real MAC that the interface had when the filter was attached.
    pub fn mac(&self) -> Mac {
        self.lan.own_mac
    }

    /// Where the packets of other servers are dropped.
    pub fn hook(&self) -> Hook {
        self.hook
    }

    /// Puts the network of `address` on the link of the interface, until the filter is detached.
    ///
    /// # Errors
    /// The interface is gone, or the kernel refused.
    pub fn add_network(&mut self, address: Ipv4Addr, prefix_length: u8) -> Result<(), AttachError> {
        let interface = find_link(&self.host.route, &self.settings.interface)?.index;
        Ok(self.host.add_route(Route {
            interface,
            address,
            prefix_length,
        })?)
    }

    /// Adds those networks again, because an interface that goes down loses its routes.
    ///
    /// # Errors
    /// The kernel refused.
    pub fn keep_networks(&self) -> Result<(), SystemError> {
        self.host.keep_routes()
    }

    /// Asks the kernel whether everything is still in place.
    ///
    /// # Errors
    /// The kernel did not answer.
    pub fn health(&self) -> Result<Health, SystemError> {
        let link = match find_link(&self.host.route, &self.settings.interface) {
            Ok(link) if link.mac == self.mac() => link,
            Err(AttachError::System(error)) => return Err(error),
            Ok(_) | Err(_) => return Ok(Health::Removed),
        };
        let is_installed = self
            .host
            .is_installed(link.index, &self.settings.rules.addresses);
        Ok(
            match (
                is_installed.during("list filters and addresses")?,
                link.has_carrier,
            ) {
                (false, _) => Health::Removed,
                (true, false) => Health::NoCarrier,
                (true, true) => Health::Intact,
            },
        )
    }

    /// The packets so far.
    ///
    /// # Errors
    /// The kernel did not answer.
    pub fn counters(&self) -> io::Result<Counters> {
        self.programs.counters()
    }

    /// The connections that this server holds. The kernel walks all its TCP sockets for it.
    ///
    /// # Errors
    /// The kernel did not answer.
    pub fn flows(&self) -> io::Result<Flows> {
        flows::list(&self.socket_table, &self.settings.rules)
    }

    /// Tells the neighbours where to send. Does nothing without a lease or without buckets, because a server that is closed or
    /// about to leave must not draw clients to itself.
    ///
    /// # Errors
    /// The link is down, or its queue is full.
    pub fn announce(&self) -> io::Result<()> {
        if self.programs.is_serving() {
            for address in &self.settings.rules.addresses {
                self.lan.announce(*address)?;
            }
        }
        Ok(())
    }

    /// Asks the other servers to send a frame to the virtual MAC and one to the real MAC. Their filters answer, closed ones too.
    /// Blocks for `wait` unless the switch floods.
    ///
    /// # Errors
    /// The link is down, or its queue is full.
    pub fn self_test(&self, wait: Duration) -> io::Result<SelfTest> {
        self.lan.self_test(wait)
    }

    /// Closes the filter and puts everything back as it was.
    ///
    /// # Errors
    /// A step failed. What remains is closed, and [`remove_leftovers`] tries again.
    pub fn detach(mut self) -> Result<(), SystemError> {
        self.close_and_undo()
    }

    fn close_and_undo(&mut self) -> Result<(), SystemError> {
        self.set_lease(0);
        self.host.undo()
    }
}

impl Drop for Filter {
    fn drop(&mut self) {
        if let Err(error) = self.close_and_undo() {
            tracing::warn!(
                farm = self.settings.name,
                ?error,
                "the farm filter is closed, but not removed"
            );
        }
    }
}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Filter")
            .field("name", &self.settings.name)
            .field("hook", &self.hook)
            .finish_non_exhaustive()
    }
}

/// Removes what a killed process left of the filter with this name, if anything. No such [`Filter`] may exist.
///
/// # Errors
/// A step failed. The call can be repeated.
pub fn remove_leftovers(name: &str, run_dir: &Path) -> Result<(), SystemError> {
    if !host::has_journal(run_dir) {
        return Ok(());
    }
    Host::open(name, run_dir)?.remove_leftovers()
}

/// Checks the interface and the kernel, and changes nothing. Returns the hook that a flooded farm would try; only attaching shows
/// whether a driver accepts XDP.
///
/// # Errors
/// Those of [`Filter::attach`] that are about the interface or about eBPF.
pub fn check_support(interface: &str) -> Result<Hook, AttachError> {
    let route = Netlink::open().during("open netlink")?;
    let link = find_link(&route, interface)?;
    Programs::load(&Constants::EMPTY)?;
    Ok(HookChoice::Automatic.on(&link, Delivery::Flooded))
}
