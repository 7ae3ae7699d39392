//! The changes to this machine that outlive the process, and their undoing.
//!
//! The addresses come last and go first, so an address is never there without its filter.

pub(crate) mod flows;
mod journal;
pub(crate) mod links;
pub(crate) mod routes;
mod sysctl;
mod tc;

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use host_net::{NLM_F_CREATE, NLM_F_EXCL, Netlink};

use crate::error::During;
use crate::kernel::{EGRESS, INGRESS, Programs};
use crate::{AttachError, SystemError};
use journal::{Change, Journal};
use routes::Route;
use sysctl::{Sysctl, Sysctls};
use tc::Side;

/// Flags of a request that makes something new.
const CREATE: u16 = NLM_F_CREATE | NLM_F_EXCL;

/// The network namespace in which this was opened, as one farm changes it.
pub(crate) struct Host {
    farm: String,
    run_dir: PathBuf,
    pub(crate) route: Netlink,
    sysctls: Sysctls,
    /// The journal's lines of this farm, so that the farm can stop even when the file is lost.
    changes: Vec<Change>,
}

pub(crate) fn has_journal(run_dir: &Path) -> bool {
    Journal::exists(run_dir)
}

/// Turns these errors of the kernel into success.
fn unless(harmless: &[i32], result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if harmless.contains(&error.raw_os_error().unwrap_or(0)) => Ok(()),
        result => result,
    }
}

impl Host {
    pub(crate) fn open(farm: &str, run_dir: &Path) -> Result<Host, SystemError> {
        Ok(Host {
            farm: farm.to_owned(),
            run_dir: run_dir.to_owned(),
            route: Netlink::open().during("open netlink")?,
            sysctls: Sysctls::open().during("open the settings net.ipv4.conf.all")?,
            changes: Vec::new(),
        })
    }

    fn journal(&self) -> Result<Journal<'_>, SystemError> {
        Journal::open(&self.farm, &self.run_dir).during(format!(
            "open the journal of farms in {}",
            self.run_dir.display()
        ))
    }

    /// Replaces what an earlier process left of this farm. After an error, [`Host::undo`] removes the part that was done.
    pub(crate) fn install(
        &mut self,
        interface: u32,
        programs: &Programs,
        addresses: &[IpAddr],
    ) -> Result<(), AttachError> {
        let mut journal = self.journal()?;
        self.undo_journal(&mut journal)?;
        let result = self.apply(&mut journal, interface, programs, addresses);
        self.changes = journal.own().to_vec();
        result
    }

    fn apply(
        &self,
        journal: &mut Journal<'_>,
        interface: u32,
        programs: &Programs,
        addresses: &[IpAddr],
    ) -> Result<(), AttachError> {
        let present = links::addresses(&self.route).during("list the addresses")?;
        if let Some(address) = addresses.iter().find(|each| present.contains(each)) {
            return Err(AttachError::AddressPresent(*address));
        }
        if addresses.iter().any(IpAddr::is_ipv4) {
            for which in Sysctl::ALL {
                let (name, value) = (which.name(), which.needed());
                self.raise(journal, which)
                    .during(format!("set net.ipv4.conf.all.{name} to {value}"))?;
            }
        }
        self.add_clsact(journal, interface)
            .during("add the qdisc clsact, which needs the kernel module sch_ingress")?;
        self.add_filters(journal, interface, programs)
            .during("add a tc filter, which needs the kernel module cls_bpf")?;
        for address in addresses {
            journal
                .record(Change::Address(*address))
                .and_then(|()| links::add_address(&self.route, *address))
                .during(format!("add {address} to lo"))?;
        }
        Ok(())
    }

    fn raise(&self, journal: &mut Journal<'_>, which: Sysctl) -> io::Result<()> {
        let before = self.sysctls.get(which)?;
        let shared = journal.of_others().find(
            |change| matches!(change, Change::Sysctl { which: other, .. } if *other == which),
        );
        if before >= which.needed() {
            return shared.map_or(Ok(()), |change| journal.record(change));
        }
        journal.record(shared.unwrap_or(Change::Sysctl { which, before }))?;
        self.sysctls.set(which, which.needed())
    }

    fn add_clsact(&self, journal: &mut Journal<'_>, interface: u32) -> io::Result<()> {
        let change = Change::Clsact { interface };
        if tc::qdisc(&self.route, interface)?.is_none() {
            journal.record(change)?;
            tc::add_clsact(&self.route, interface)?;
        } else if journal.of_others().any(|other| other == change) {
            journal.record(change)?;
        }
        Ok(())
    }

    fn add_filters(
        &self,
        journal: &mut Journal<'_>,
        interface: u32,
        programs: &Programs,
    ) -> io::Result<()> {
        journal.record(Change::Filters { interface })?;
        for (side, program) in [(Side::Ingress, INGRESS), (Side::Egress, EGRESS)] {
            tc::add_filter(
                &self.route,
                interface,
                side,
                &self.farm,
                programs.fd(program),
            )?;
        }
        Ok(())
    }

    pub(crate) fn add_route(&mut self, route: Route) -> Result<(), SystemError> {
        self.journal()?
            .record(Change::Route(route))
            .during("write the journal of farms")?;
        self.changes.push(Change::Route(route));
        self.keep_routes()
    }

    pub(crate) fn keep_routes(&self) -> Result<(), SystemError> {
        for change in &self.changes {
            if let Change::Route(route) = change {
                route
                    .add(&self.route)
                    .during(format!("add the route to the network of {}", route.address))?;
            }
        }
        Ok(())
    }

    /// True while the filters and the addresses of [`Host::install`] are there.
    pub(crate) fn is_installed(&self, interface: u32, addresses: &[IpAddr]) -> io::Result<bool> {
        let present = links::addresses(&self.route)?;
        Ok(addresses.iter().all(|address| present.contains(address))
            && tc::has_filters(&self.route, interface, &self.farm)?)
    }

    /// Undoes [`Host::install`], once.
    pub(crate) fn undo(&mut self) -> Result<(), SystemError> {
        let changes = std::mem::take(&mut self.changes);
        if changes.is_empty() {
            return Ok(());
        }
        self.undo_changes(&mut self.journal()?, &changes)
    }

    /// Undoes what an earlier process did.
    pub(crate) fn remove_leftovers(&self) -> Result<(), SystemError> {
        self.undo_journal(&mut self.journal()?)
    }

    fn undo_journal(&self, journal: &mut Journal<'_>) -> Result<(), SystemError> {
        let changes = journal.own().to_vec();
        self.undo_changes(journal, &changes)
    }

    /// Stops at the first error, because an address that stays still needs its filter. Each step can be repeated.
    fn undo_changes(
        &self,
        journal: &mut Journal<'_>,
        changes: &[Change],
    ) -> Result<(), SystemError> {
        let route = &self.route;
        for change in changes.iter().rev() {
            match *change {
                Change::Address(address) => links::remove_address(route, address)
                    .during(format!("remove {address} from lo")),
                Change::Route(added) => added.remove(route).during("remove a route"),
                Change::Filters { interface } => {
                    tc::remove_filters(route, interface, &self.farm).during("remove the tc filters")
                }
                Change::Clsact { interface } => {
                    tc::remove_unused_clsact(route, interface).during("remove the qdisc clsact")
                }
                Change::Sysctl { .. } if journal.of_others().any(|other| other == *change) => {
                    Ok(())
                }
                Change::Sysctl { which, before } => self
                    .sysctls
                    .restore(which, before)
                    .during(format!("restore net.ipv4.conf.all.{}", which.name())),
            }?;
        }
        journal.forget_own().during("write the journal of farms")
    }
}
