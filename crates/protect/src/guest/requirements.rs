//! What a guest needs from a host, and whether this one has it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};

use procfs_core::{FromRead as _, Meminfo};
use serde::{Deserialize, Serialize};

use super::domain::{Domain, child, child_attribute};
use super::guard::{Flag, GuestGuard, process_of};
use super::virsh::{self, Virsh};
use crate::error::{Context as _, Result};
use crate::tree;

/// What a guest needs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Requirements {
    /// As it runs, and as it boots next.
    pub(super) domains: Vec<String>,
    /// The `<cpu>` that its memory depends on.
    pub processor: Option<String>,
    /// The read-only media outside the mirror, with their sizes.
    pub(super) media: BTreeMap<PathBuf, u64>,
    /// The memory that must be available.
    pub memory_bytes: u64,
}

/// Returns what this server lacks.
#[derive(Serialize, Deserialize)]
pub struct CheckHost {
    /// What the guest needs.
    pub requirements: Requirements,
    /// Its module, once that is installed.
    pub module: Option<String>,
}

impl CheckHost {
    pub(crate) fn run(self, root: &Path) -> Result<Vec<String>> {
        let (guests, needs, mut lacks) = (virsh::guests()?, self.requirements, BTreeSet::new());
        let guard = self
            .module
            .map(|it| GuestGuard::new(root, &it))
            .filter(|it| it.has(Flag::Name));
        let is_arriving = guard
            .as_ref()
            .is_some_and(|it| it.has(Flag::Arriving) || it.has(Flag::Primary));
        let domains = needs
            .domains
            .iter()
            .map(|it| Domain::parse(it))
            .collect::<Result<Vec<_>>>()?;
        if let Some(domain) = domains.first() {
            let name = domain.text("name");
            if guests.iter().any(|it| it == name)
                && Virsh::of(name).run("domuuid", &[])? != domain.text("uuid")
            {
                lacks.insert(format!("it has another guest named {name}"));
            } else if !is_arriving && process_of(name).is_some() {
                lacks.insert(format!("{name} is running there too"));
            }
            guard.iter().try_for_each(|it| it.install(name))?;
            if !is_arriving && available_bytes(domain)? < needs.memory_bytes {
                lacks.insert(format!(
                    "less than {} MiB of memory is available",
                    needs.memory_bytes >> 20
                ));
            }
        }
        for machine in BTreeSet::from_iter(domains.iter().map(machine_of)) {
            lacks.extend(virsh::run(&machine).err().map(|it| it.why));
        }
        for domain in &domains {
            lacks.extend(missing_devices(domain)?);
        }
        lacks.extend(
            require_processor(needs.processor.as_deref())
                .err()
                .map(|it| it.why),
        );
        let missing = needs
            .media
            .iter()
            .filter(|(path, size)| path.metadata().map(|it| it.len()).ok() != Some(**size));
        lacks.extend(missing.map(|it| format!("{} is missing or differs", it.0.display())));
        Ok(Vec::from_iter(lacks))
    }
}

fn available_bytes(domain: &Domain<'_>) -> Result<u64> {
    let memory = Meminfo::from_file("/proc/meminfo").at("read", "/proc/meminfo")?;
    Ok(match domain.all("hugepages").next() {
        Some(_) => memory.hugepages_free.unwrap_or(0) * memory.hugepagesize.unwrap_or(0),
        None => memory.mem_available.unwrap_or(memory.mem_free),
    })
}

/// The command that fails without the guest's accelerator, emulator or machine type.
fn machine_of<'a>(domain: &'a Domain<'_>) -> Vec<&'a str> {
    let of_os = |name| child_attribute(child(domain.root(), "os")?, "type", name);
    let options = [
        ("--virttype", domain.root().attribute("type")),
        (
            "--emulatorbin",
            domain.all("emulator").find_map(|it| it.text()),
        ),
        ("--arch", of_os("arch")),
        ("--machine", of_os("machine")),
    ];
    std::iter::once("domcapabilities")
        .chain(
            options
                .into_iter()
                .filter_map(|it| Some([it.0, it.1?]))
                .flatten(),
        )
        .collect()
}

fn missing_interface(name: &str) -> Option<String> {
    (!Path::new("/sys/class/net").join(name).exists())
        .then(|| format!("the bridge or interface {name} is missing"))
}

/// libvirt does not reveal a private value, but stores it in a file beside the definition.
fn has_secret(uuid: &str) -> bool {
    let is_value = |path: &PathBuf| {
        tree::name(path)
            .strip_prefix(uuid)
            .is_some_and(|it| it != ".xml")
    };
    tree::children("/etc/libvirt/secrets".as_ref())
        .iter()
        .any(is_value)
        || virsh::run(&["secret-get-value", "--", uuid]).is_ok()
}

pub(super) fn missing_devices(domain: &Domain<'_>) -> Result<Vec<String>> {
    let mut lacks = Vec::new();
    for source in domain.all("interface").filter_map(|it| child(it, "source")) {
        lacks.extend(match source.attribute("network") {
            // libvirt starts a network without checking its bridge.
            Some(network)
                if virsh::list(&["net-list", "--name"])?
                    .iter()
                    .any(|it| it == network) =>
            {
                child_attribute(
                    Domain::parse(&virsh::run(&["net-dumpxml", "--network", network])?)?.root(),
                    "bridge",
                    "name",
                )
                .and_then(missing_interface)
            }
            Some(network) => Some(format!("the libvirt network {network} is not active")),
            None => source
                .attribute("bridge")
                .or(source.attribute("dev"))
                .and_then(missing_interface),
        });
    }
    let screens = domain
        .all("listen")
        .filter(|it| it.attribute("type") == Some("address") && !it.has_attribute("fromConfig"))
        .filter_map(|it| it.attribute("address")?.parse::<IpAddr>().ok());
    lacks.extend(
        screens
            .filter(|it| UdpSocket::bind((*it, 0)).is_err())
            .map(|it| {
                format!("the screen of the guest listens on {it}, which belongs to another server")
            }),
    );
    let secrets = domain
        .all("secret")
        .filter_map(|it| it.attribute("uuid"))
        .chain(
            domain
                .all("encryption")
                .filter_map(|it| it.attribute("secret")),
        );
    lacks.extend(
        secrets
            .filter(|it| !has_secret(it))
            .map(|it| format!("the secret {it} is missing or has no value")),
    );
    let filters = domain
        .all("filterref")
        .filter_map(|it| it.attribute("filter"));
    lacks.extend(
        filters
            .filter(|it| virsh::run(&["nwfilter-dumpxml", "--", it]).is_err())
            .map(|it| format!("the nwfilter {it} is missing")),
    );
    let pinnings = domain.pinnings().into_iter();
    lacks.extend(
        pinnings
            .map(|it| Path::new("/sys/devices/system").join(it))
            .filter(|it| !it.exists())
            .map(|it| {
                format!(
                    "the guest is bound to {}, which is missing",
                    tree::name(&it)
                )
            }),
    );
    let programs = domain
        .tpm_state()
        .into_iter()
        .flat_map(|_| ["/usr/bin/swtpm", "/usr/bin/swtpm_setup"]);
    let files = domain
        .all("loader")
        .filter_map(|it| it.text())
        .chain(programs);
    lacks.extend(
        files
            .filter(|it| !Path::new(it).exists())
            .map(|it| format!("{it} is missing")),
    );
    Ok(lacks)
}

/// The processor of a running guest, as a domain with only `<cpu>`. libvirt does not check a migration with `host-passthrough`.
pub(super) fn processor_of(domain: &Domain<'_>) -> Result<Option<String>> {
    let Some(cpu) = child(domain.root(), "cpu").filter(|_| domain.root().has_attribute("id"))
    else {
        return Ok(None);
    };
    let features = |document: &Domain<'_>, cpu: roxmltree::Node<'_, '_>| {
        let parts = String::from_iter(
            cpu.children()
                .filter(|it| ["model", "vendor", "feature"].contains(&it.tag_name().name()))
                .map(|it| document.source_of(it)),
        );
        let kind = domain.root().attribute("type").unwrap_or("kvm");
        child(cpu, "model").map(|_| {
            format!("<domain type='{kind}'><cpu mode='custom' match='exact'>{parts}</cpu></domain>")
        })
    };
    let processor = if matches!(cpu.attribute("mode"), Some("host-passthrough" | "maximum")) {
        let xml = virsh::run(&machine_of(domain))?;
        let capabilities = Domain::parse(&xml)?;
        capabilities
            .all("mode")
            .find(|it| it.attribute("name") == Some("host-model"))
            .and_then(|it| features(&capabilities, it))
    } else {
        features(domain, cpu)
    };
    // libvirt's models differ from QEMU's. A comparison that fails even here says nothing, and QEMU's own check remains.
    Ok(processor.filter(|it| require_processor(Some(it)).is_ok()))
}

pub(super) fn require_processor(processor: Option<&str>) -> Result<()> {
    let Some(xml) = processor else { return Ok(()) };
    let domain = Domain::parse(xml)?;
    virsh::run_with(
        &[
            "hypervisor-cpu-compare",
            "--error",
            "--virttype",
            domain.root().attribute("type").unwrap_or("kvm"),
        ],
        xml,
    )
    .map(drop)
}
