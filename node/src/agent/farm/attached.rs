//! The filter of a farm on this server's interface, and what the server learns from the LAN about its addresses.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use api::v1::FilterReply;
use consensus::liveness::BootTime;
use consensus::state::{FarmRecord, ModuleName};
use farm_filter::{
    BUCKETS, BucketSet, Delivery, Filter, GROUPS_MAX, Health, HookChoice, Mac, SelfTest, Settings,
};
use module::Configuration;
use parking_lot::{Mutex, RecursiveRwLock};

use crate::core::farm::table::{rules_of, table_of};
use crate::member::Member;
use crate::shell::addresses::{
    AddressError, Interface, PROBE_WAIT, UdpReplies, VirtualAddress, common_interface,
    probe_for_strangers, reset_connections,
};

/// How long the other servers may take to answer a self-test.
const SELF_TEST_WAIT: Duration = Duration::from_millis(300);
/// Every so many patrols ask the LAN.
const PATROLS_PER_QUESTION: u64 = 5;
/// After a change of the servers each patrol announces the addresses for this long, because a frame may be lost.
const ANNOUNCES_FOR: Duration = Duration::from_secs(3);
const NO_FLOODING: &str = "the switch does not flood frames for the virtual MAC to this server, so its clients would get no response; allow unknown unicast on its port, or write type=\"vmac_directed\" in <virtual_interface>";

/// An attached filter. Its functions block, except `steer` and those that only read a field.
pub(super) struct Attached {
    /// The hardware address of the interface.
    pub(super) mac: Mac,
    lan: FarmLan,
    delivery: Delivery,
    /// [`FarmRecord::layout`] of its rules.
    layout: u64,
    /// `None` once it is detached.
    filter: RecursiveRwLock<Option<Filter>>,
    known: Mutex<Findings>,
    _replies: Vec<UdpReplies>,
}

/// The place of a farm on the LAN.
struct FarmLan {
    member: Arc<Member>,
    module: ModuleName,
    interface: Interface,
    addresses: Vec<module::VirtualAddress>,
    virtual_mac: Mac,
}

struct Findings {
    /// The record whose table the filter has.
    record: Option<FarmRecord>,
    dealt_at: Instant,
    announced_at: Instant,
    self_test: SelfTest,
    strangers: BTreeMap<IpAddr, String>,
    health: Health,
}

impl Attached {
    /// Attaches a closed filter, or leaves everything as it was.
    pub(super) fn new(
        member: Arc<Member>,
        farm: &FarmRecord,
        configuration: &Configuration,
    ) -> anyhow::Result<Attached> {
        let balancing = configuration
            .balancing
            .as_ref()
            .context("the module is not a farm")?;
        let here = farm
            .servers
            .get(&member.id())
            .context("the module is not installed on this server")?;
        let lan = FarmLan::find(member, farm, configuration, balancing.virtual_mac)?;
        if let Some(in_use) = lan.strangers()?.into_values().next() {
            bail!("{in_use}; the module starts as soon as that machine releases it");
        }
        let delivery = match balancing.delivery {
            module::Delivery::Directed => Delivery::Directed,
            module::Delivery::Flooded => Delivery::Flooded,
        };
        let (mut filter, self_test) = attach_tested(Settings {
            name: farm.name.to_string(),
            interface: lan.interface.name.clone(),
            virtual_mac: lan.virtual_mac,
            delivery,
            slot: here.share.slot,
            rules: rules_of(farm, balancing),
            run_dir: lan.member.paths.run(),
        })?;
        for each in &lan.addresses {
            if let (IpAddr::V4(ip), Some(length)) = (each.addr, each.routes.prefix_length) {
                filter.add_network(ip, length)?;
            }
        }

        tracing::info!(module = %farm.name, interface = lan.interface.name, hook = %filter.hook(), "the filter is attached");
        let now = Instant::now();
        Ok(Attached {
            mac: filter.mac(),
            _replies: Vec::from_iter(configuration.addresses().into_iter().map(UdpReplies::of)),
            lan,
            delivery,
            layout: farm.layout,
            filter: RecursiveRwLock::new(Some(filter)),
            known: Mutex::new(Findings {
                record: None,
                dealt_at: now,
                announced_at: now,
                self_test,
                strangers: BTreeMap::new(),
                health: Health::Intact,
            }),
        })
    }

    /// The number of the interface.
    pub(super) fn interface(&self) -> u32 {
        self.lan.interface.index
    }

    /// True when this filter is in place, and sorts packets as those of the other servers do.
    pub(super) fn fits(&self, farm: &FarmRecord) -> bool {
        self.layout == farm.layout && self.known.lock().health != Health::Removed
    }

    /// Gives the filter the table of `record`, and only then the lease.
    pub(super) fn steer(&self, record: Option<&FarmRecord>, BootTime(until): BootTime) {
        self.with(|filter| {
            let Some(farm) = record.filter(|farm| self.fits(farm)) else {
                return filter.set_lease(0);
            };
            let mut known = self.known.lock();
            let is_new_deal = known
                .record
                .as_ref()
                .is_none_or(|known| known.granted != farm.granted);
            if known.record.as_ref() != Some(farm) {
                filter.set_table(&table_of(farm));
                known.record = Some(farm.clone());
            }
            filter.set_lease(until);
            if is_new_deal {
                known.dealt_at = Instant::now();
                self.announce(filter, &mut known);
            }
        });
    }

    /// Looks whether the filter is in place, repeats announcements, and now and then asks for other owners of the addresses and tests the switch.
    pub(super) fn patrol(&self, round: u64) {
        self.with(|filter| {
            self.look_at_health(filter);
            let mut known = self.known.lock();
            let (dealt, announced) = (known.dealt_at.elapsed(), known.announced_at.elapsed());
            let mut asked = self
                .lan
                .addresses
                .iter()
                .filter_map(|each| each.announcements);
            if dealt < ANNOUNCES_FOR
                || announced >= crate::shell::announce::ANNOUNCE_EVERY
                || asked.any(|asked| dealt <= asked.lasting && announced >= asked.every)
            {
                self.announce(filter, &mut known);
            }
        });
        if round.is_multiple_of(PATROLS_PER_QUESTION)
            && let Err(error) = self.ask_lan()
        {
            tracing::debug!(module = %self.lan.module, error = format!("{error:#}"), "could not probe the LAN");
        }
    }

    fn look_at_health(&self, filter: &Filter) {
        let module = &self.lan.module;
        if let Err(error) = filter.keep_networks() {
            tracing::debug!(%module, %error, "could not keep the routes of the farm");
        }
        match filter.health() {
            Ok(health) => {
                let before = std::mem::replace(&mut self.known.lock().health, health);
                if health == Health::Removed && before != health {
                    tracing::warn!(%module, "the filter, an address or the interface was removed: the module restarts");
                }
            }
            Err(error) => tracing::debug!(%module, %error, "could not check the filter"),
        }
    }

    fn ask_lan(&self) -> anyhow::Result<()> {
        let before = self.trouble();
        let strangers = self.lan.strangers()?;
        self.known.lock().strangers = strangers;
        if let Some(found) = self.with(|filter| filter.self_test(SELF_TEST_WAIT)) {
            self.known.lock().self_test = found?;
        }
        if let Some(trouble) = self.trouble().filter(|now| before.as_ref() != Some(now)) {
            tracing::error!(module = %self.lan.module, "{trouble}");
        }
        Ok(())
    }

    fn announce(&self, filter: &Filter, known: &mut Findings) {
        known.announced_at = Instant::now();
        if let Err(error) = filter.announce() {
            tracing::info!(module = %self.lan.module, %error, "could not announce the addresses");
        }
    }

    /// For each group, the buckets with connections. All of them when the kernel does not say, so that no connection breaks.
    pub(super) fn used_buckets(&self) -> Vec<BucketSet> {
        match self.with(Filter::flows) {
            None => Vec::new(),
            Some(Ok(flows)) => flows.buckets,
            Some(Err(error)) => {
                tracing::warn!(module = %self.lan.module, %error, "could not list the connections");
                vec![(0..BUCKETS).collect(); GROUPS_MAX]
            }
        }
    }

    pub(super) fn strangers(&self) -> BTreeMap<IpAddr, String> {
        self.known.lock().strangers.clone()
    }

    pub(super) fn trouble(&self) -> Option<String> {
        self.strangers()
            .into_values()
            .next()
            .or_else(|| self.why_deaf())
    }

    /// Why the packets of clients do not reach this server.
    pub(super) fn why_deaf(&self) -> Option<String> {
        let known = self.known.lock();
        if known.health == Health::NoCarrier {
            return Some(format!(
                "{} has no link, so this server takes no clients",
                self.lan.interface.name
            ));
        }
        (!reaches(self.delivery, known.self_test)).then(|| NO_FLOODING.to_owned())
    }

    /// True when the switch must flood, and no other server is there to test that.
    pub(super) fn is_untested(&self) -> bool {
        (self.delivery, self.known.lock().self_test) == (Delivery::Flooded, SelfTest::NoPeer)
    }

    pub(super) fn figures(&self) -> io::Result<FilterReply> {
        let read = self
            .with(|filter| io::Result::Ok((filter.hook(), filter.counters()?, filter.flows()?)));
        let (hook, counters, flows) = read.ok_or(io::ErrorKind::NotConnected)??;
        let member = &self.lan.member;
        let lease_age = member.lease_remaining().and(member.majority_age());
        let self_test = match self.known.lock().self_test {
            SelfTest::Floods => "the switch floods",
            SelfTest::DoesNotFlood => "the switch does not flood",
            SelfTest::NoPeer => "no other server has responded",
        };
        Ok(FilterReply {
            hook: format!("{}: {hook}", self.lan.interface.name),
            self_test: self_test.to_owned(),
            flows: flows.count,
            packets_taken: counters.taken(),
            packets_left: counters.left(),
            verdicts: counters
                .by_verdict()
                .into_iter()
                .map(|(name, count)| (name.to_owned(), count))
                .collect(),
            lease_age_ms: lease_age.and_then(|age| u64::try_from(age.as_millis()).ok()),
        })
    }

    /// Closes the filter and puts everything back as it was.
    pub(super) fn detach(&self) -> anyhow::Result<()> {
        for address in self
            .lan
            .addresses
            .iter()
            .filter(|each| each.resets_connections)
        {
            if let Err(error) = reset_connections(address.addr) {
                tracing::info!(module = %self.lan.module, %error, "could not reset the connections to {}", address.addr);
            }
        }
        let filter = self
            .filter
            .write()
            .take()
            .context("the filter is detached already")?;
        filter.set_lease(0);
        Ok(filter.detach()?)
    }

    /// A reader does not queue behind `detach`, which may be waiting for the end of a self-test.
    fn with<T>(&self, work: impl FnOnce(&Filter) -> T) -> Option<T> {
        self.filter.read().as_ref().map(work)
    }
}

impl FarmLan {
    fn find(
        member: Arc<Member>,
        farm: &FarmRecord,
        configuration: &Configuration,
        mac: Option<[u8; 6]>,
    ) -> anyhow::Result<FarmLan> {
        let addresses = configuration.virtual_addresses.clone();
        let wanted: Vec<VirtualAddress> = addresses
            .iter()
            .map(|each| VirtualAddress {
                ip: each.addr,
                interface: each.interface.clone(),
            })
            .collect();
        let first = addresses
            .first()
            .context("the module has no virtual address")?;
        Ok(FarmLan {
            member,
            module: farm.name.clone(),
            interface: common_interface(&wanted)?,
            virtual_mac: mac.map_or_else(|| Mac::virtual_for(first.addr), Mac),
            addresses,
        })
    }

    /// Asks which addresses a machine outside the farm has.
    fn strangers(&self) -> Result<BTreeMap<IpAddr, String>, AddressError> {
        let mut found = BTreeMap::new();
        for address in &self.addresses {
            match probe_for_strangers(&self.interface, address.addr, PROBE_WAIT, |mac| {
                self.is_stranger(mac)
            }) {
                Err(in_use @ AddressError::InUse { .. }) => {
                    _ = found.insert(address.addr, in_use.to_string())
                }
                asked => asked?,
            }
        }
        Ok(found)
    }

    fn is_stranger(&self, mac: [u8; 6]) -> bool {
        let state = self.member.state();
        let mut servers = state
            .farm(&self.module)
            .into_iter()
            .flat_map(|farm| farm.servers.values());
        mac != self.virtual_mac.0 && servers.all(|server| server.mac != Some(mac))
    }
}

/// Tests the switch before it turns to XDP, because some drivers reset the link for XDP, and a failed test is repeated every few seconds.
fn attach_tested(settings: Settings) -> anyhow::Result<(Filter, SelfTest)> {
    let trial = Filter::attach_with(settings.clone(), HookChoice::Tc)?;
    let self_test = trial.self_test(SELF_TEST_WAIT).context("test the switch")?;
    trial.detach()?;
    ensure!(reaches(settings.delivery, self_test), NO_FLOODING);
    Ok((Filter::attach(settings)?, self_test))
}

/// True unless the self-test has shown that packets do not reach this server in this way.
fn reaches(delivery: Delivery, self_test: SelfTest) -> bool {
    (delivery, self_test) != (Delivery::Flooded, SelfTest::DoesNotFlood)
}
