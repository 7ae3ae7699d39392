//! The configuration of a module, read from `userconfig.xml`.
//!
//! One file per section of the language. A section reads itself from its element; the shared tools (`reading`) refuse
//! unknown words, expand macros and keep the notices.

mod balancing;
mod built_in;
mod check;
mod cluster;
mod compose;
mod errd;
mod failover;
mod farm;
mod gathering;
mod guest;
mod heart;
mod matching;
mod mending;
mod names;
mod probe_protocol;
mod reading;
mod rfs;
mod routes;
mod service;
mod system;
mod systemd;
mod test;
mod user;
mod value;
mod vhost;
mod vip;
mod watching;
mod workload;

pub use balancing::{Balancing, BalancingRule, Delivery, Group, Protocol, Spread};
pub use built_in::{BuiltIn, MirrorFact, OwnFact};
pub use cluster::{Cluster, Server};
pub use compose::{Compose, Engine};
pub use gathering::is_program_name;
pub use guest::{Guest, MoveMethod};
pub use heart::{Heart, Heartbeat};
pub use matching::Matching;
pub use names::{NameUse, Names};
pub use probe_protocol::ProbeProtocol;
pub(crate) use reading::is_macro_name;
pub use rfs::{AckMode, DIRECTORIES_MAX, NotReplicated, Replication, ReplicationTuning, Schedule};
pub use routes::Routes;
pub use service::{Boot, Mode, Service};
pub use system::System;
pub use systemd::{Units, is_system_unit, unit_name, unit_stem};
pub use test::Test;
pub use user::User;
pub use vhost::VirtualHost;
pub use vip::{Announcements, VirtualAddress};
pub use watching::{
    Action, Checker, Condition, Operand, Origin, Probe, ProcessProbe, ResourceName, ResourceState,
    Rule, Watching, When, Which,
};
pub use workload::Parts;

use crate::error::{ConfigError, ConfigErrors, Problem};
use crate::hosts::Hosts;
use crate::notice::Notice;
use crate::text;
use crate::xml::{self, Document, Element};
use reading::Reading;
use serde::Serialize;
use std::net::IpAddr;

/// Attributes of `<safe>` that tell an editor where the words are described, such as `docs/userconfig.xsd`.
const OF_EDITORS: &[&str] = &["xmlns", "xmlns:xsi", "xsi:nonamespaceschemalocation"];

/// The configuration of one module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Configuration {
    /// Kind of module.
    pub mode: Mode,
    /// `<service>`: behaviour of the module as a whole.
    pub service: Service,
    /// `<heart>`: the LANs that the module names.
    pub heart: Heart,
    /// `<vip>`: addresses that follow the primary, or that all servers of a farm have, in the order of the file.
    pub virtual_addresses: Vec<VirtualAddress>,
    /// `<vip>` of a farm: how its servers share the clients.
    pub balancing: Option<Balancing>,
    /// `<rfs>`: the replicated directories, and when a write is acknowledged. Only a mirror has directories.
    pub rfs: Replication,
    /// `<user>`: the scripts; without it none is run.
    pub user: Option<User>,
    /// `<systemd>`: the units that run on the primary.
    #[serde(skip_serializing_if = "Units::is_empty")]
    pub units: Units,
    /// `<guest>`: the virtual machine that runs on the primary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guest: Option<Guest>,
    /// `<compose>`: the containers that run on the primary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compose: Option<Compose>,
    /// `<system>`: the whole server that runs on the primary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub system: Option<System>,
    /// `<match>`: what must be the same on both servers.
    #[serde(skip_serializing_if = "Matching::is_empty")]
    pub matching: Matching,
    /// `<vhost>`: the host name that the scripts and the application see.
    pub virtual_host: Option<VirtualHost>,
    /// `<errd>`, `<check>` and `<failover>`: the checkers, and the rules that turn their results into actions.
    pub watching: Watching,
    /// The names of hosts in all sections.
    #[serde(skip_serializing_if = "Names::is_empty")]
    pub names: Names,
}

impl Configuration {
    /// Reads the bytes of a `userconfig.xml`: UTF-8, or what its byte order mark or its declaration says. The notices name the words
    /// that were understood but have no effect.
    ///
    /// # Errors
    /// All mistakes, each with its place. A word that would be ignored is refused, not accepted. Bytes that are not XML are one
    /// mistake, since nothing can be read behind it.
    pub fn read(bytes: &[u8]) -> Result<(Configuration, Vec<Notice>), ConfigErrors> {
        Configuration::read_with(bytes, &Hosts::new())
    }

    /// As [`Configuration::read`], with the addresses that are `kept` for its names.
    pub(crate) fn read_with(
        bytes: &[u8],
        kept: &Hosts,
    ) -> Result<(Configuration, Vec<Notice>), ConfigErrors> {
        let document = xml::parse(&text::decode(bytes)?)?;
        Configuration::of(&document, kept).map_err(|first| {
            mending::all(document, first, |mended| {
                Configuration::of(mended, kept).err()
            })
        })
    }

    /// As [`Configuration::read`], for text that is decoded already.
    ///
    /// # Errors
    /// The first mistake that is found.
    pub fn parse(text: &str) -> Result<(Configuration, Vec<Notice>), ConfigError> {
        Configuration::of(&xml::parse(text)?, &Hosts::new())
    }

    /// The name of `<vhost>`, if the application of the primary sees it.
    #[must_use]
    pub fn primary_host_name(&self) -> Option<String> {
        self.virtual_host
            .clone()
            .filter(|it| it.when != When::Second)
            .map(|it| it.name)
    }

    /// The name of `<vhost>`, if its units see it.
    #[must_use]
    pub fn host_name_of_units(&self) -> Option<String> {
        self.virtual_host
            .clone()
            .filter(|it| it.has_units)
            .map(|it| it.name)
    }

    /// The virtual addresses alone.
    #[must_use]
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.virtual_addresses
            .iter()
            .map(|virtual_address| virtual_address.addr)
            .collect()
    }

    fn of(document: &Document, kept: &Hosts) -> Result<(Configuration, Vec<Notice>), ConfigError> {
        let root = &document.root;
        if root.name != "safe" {
            let found = root.written.clone();
            let expected = "safe";
            return Err(Problem::Root { found, expected }.at(root.at));
        }
        let mut reading = Reading::new(document.notices.clone());
        reading.names.kept.clone_from(kept);
        reading.is_created_by_protect = document.is_created_by_protect;
        reading.attributes(root, OF_EDITORS)?;
        reading.children(root, &["macro", "service"], &[])?;
        for definition in reading.all(root, "macro") {
            reading.define(definition)?;
        }
        let service = reading.required(root, "service")?;
        let configuration = Configuration::of_service(service, &mut reading)?;
        Ok((configuration, reading.notices()))
    }

    fn of_service(element: &Element, reading: &mut Reading) -> Result<Configuration, ConfigError> {
        let (mode, service) = Service::read(element, reading)?;
        let known = [
            "heart", "farm", "vip", "rfs", "user", "vhost", "errd", "check", "failover", "systemd",
            "match", "guest", "compose", "system",
        ];
        reading.children(element, &known, &[])?;
        farm::refuse_other_modes(element, mode)?;
        let heart = match (
            reading.optional(element, "heart")?,
            reading.optional(element, "farm")?,
        ) {
            (Some(heart), _) => Heart::read(heart, reading)?,
            (None, Some(farm)) => farm::read(farm, reading)?,
            (None, None) => Heart::default(),
        };
        let (virtual_addresses, brought) = match reading.optional(element, "vip")? {
            Some(vip) => vip::read(vip, mode, reading)?,
            None => Default::default(),
        };
        let balancing = (mode == Mode::Farm)
            .then(|| Balancing::read(element, &virtual_addresses, reading))
            .transpose()?;
        let user = match reading.optional(element, "user")? {
            Some(user) => Some(User::read(user, reading)?),
            None => None,
        };
        let virtual_host = match reading.optional(element, "vhost")? {
            Some(vhost) => Some(VirtualHost::read(vhost, reading)?),
            None => None,
        };
        let (units, unit_checks) = match reading.optional(element, "systemd")? {
            Some(systemd) => Units::read(systemd, reading)?,
            None => Default::default(),
        };
        let matching = match reading.optional(element, "match")? {
            Some(matching) => Matching::read(matching, mode, reading)?,
            None => Matching::default(),
        };
        let mut watching = gathering::read(
            element,
            user.is_some() || !units.is_empty() || reading.optional(element, "compose")?.is_some(),
            unit_checks,
            &virtual_addresses,
            brought,
            &BuiltIn::of(mode, &heart),
            reading,
        )?;
        let rfs = match mode {
            Mode::Mirror => read_replication(element, &service, &mut watching, reading)?,
            Mode::Farm | Mode::Light => {
                farm::note_words_of_mirrors(element, &watching, reading);
                Replication::default()
            }
        };
        let guest = reading
            .optional(element, "guest")?
            .map(|it| Guest::read(it, &rfs, reading))
            .transpose()?;
        let compose = reading
            .optional(element, "compose")?
            .map(|it| Compose::read(it, &rfs, reading))
            .transpose()?;
        let system = reading
            .optional(element, "system")?
            .map(|system| System::read(system, &rfs, &virtual_addresses, reading))
            .transpose()?;
        Ok(Configuration {
            system,
            compose,
            guest,
            mode,
            service,
            heart,
            virtual_addresses,
            balancing,
            rfs,
            user: user.map(|user| reading.names.fill_in(user)),
            units,
            matching,
            virtual_host,
            watching,
            names: std::mem::take(&mut reading.names),
        })
    }
}

fn read_replication(
    element: &Element,
    service: &Service,
    watching: &mut Watching,
    reading: &mut Reading,
) -> Result<Replication, ConfigError> {
    let Some(section) = reading.optional(element, "rfs")? else {
        return without_files(element, service, reading);
    };
    let (mut rfs, to_check) = Replication::read(section, reading)?;
    rfs::mount_check::read(section, &rfs.directories, reading, watching)?;
    gathering::wait_for_paths(to_check, watching);
    if !service.failover && rfs.ack == AckMode::Disk {
        // The cluster state then keeps the copy of a lost primary in the in-sync set, so that it can lead again.
        rfs.ack = AckMode::Receipt;
        let works = "failover=\"off\" of <service> implies async=\"second\": a write returns when the secondary has received it, a sync when both disks have it; a primary that lost power becomes primary again with what was synced";
        reading.notice(element.at, works);
    }
    Ok(rfs)
}

/// A mirror without `<rfs>`. It always gets a notice, because the section may have been lost by mistake.
fn without_files(
    element: &Element,
    service: &Service,
    reading: &mut Reading,
) -> Result<Replication, ConfigError> {
    if !service.failover {
        return Err(value::not_yet(
            element.at,
            "failover=\"off\" in a mirror without <rfs>".to_owned(),
            "to move it only manually, leave the module stopped on the other server",
        ));
    }
    let nothing = "this mirror has no <rfs>, so nothing is replicated: after a failover the application finds the files of the other server; if it keeps data, add <rfs><replicated dir=\"DIRECTORY\"/></rfs>";
    reading.notice(element.at, nothing);
    Ok(Replication {
        is_left_out: true,
        ..Replication::default()
    })
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod words;
