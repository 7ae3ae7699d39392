//! Reads and edits the XML of a domain or of its snapshots. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use module::template::escaped;
use roxmltree::{Document, Node};
use serde::{Deserialize, Serialize};

use crate::error::{Context as _, Result};

const TPM_DIRECTORY: &str = "/var/lib/libvirt/swtpm";

pub(super) struct Domain<'a>(Document<'a>);

/// What a guest does with a file. If it has several uses, the first counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Use {
    /// It writes to this disk.
    Disk,
    /// Its NVRAM or TPM state.
    State,
    /// A backing file, or a part of a snapshot.
    Layer,
    /// A CD-ROM, a read-only disk or a kernel.
    Medium,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct UsedFile {
    pub(super) path: PathBuf,
    pub(super) kind: Use,
    /// Of a disk image.
    pub(super) format: Option<String>,
    /// Such as `vda`, for the top of a chain.
    pub(super) device: Option<String>,
}

/// A `blockcopy` or an active `blockcommit`. At its pivot, `target` replaces `source` as the disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct BlockJob {
    pub(super) device: String,
    pub(super) source: PathBuf,
    pub(super) target: PathBuf,
    /// Of the target.
    pub(super) format: String,
    pub(super) is_commit: bool,
}

type Edit = (Range<usize>, String);

pub(super) fn child<'a, 'b>(node: Node<'a, 'b>, name: &str) -> Option<Node<'a, 'b>> {
    node.children().find(|it| it.has_tag_name(name))
}

pub(super) fn child_attribute<'a>(
    node: Node<'a, '_>,
    name: &str,
    attribute: &str,
) -> Option<&'a str> {
    child(node, name)?.attribute(attribute)
}

fn is_removable(disk: Node<'_, '_>) -> bool {
    matches!(disk.attribute("device"), Some("cdrom" | "floppy"))
}

impl<'a> Domain<'a> {
    pub(super) fn parse(xml: &'a str) -> Result<Domain<'a>> {
        Document::parse(xml)
            .map(Domain)
            .at("parse", "the XML of libvirt")
    }

    pub(super) fn root(&self) -> Node<'_, 'a> {
        self.0.root_element()
    }

    /// The elements of libvirt with this name. Those of other programs, in `<metadata>`, have a namespace.
    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = Node<'_, 'a>> {
        self.0
            .descendants()
            .filter(move |it| it.has_tag_name(name) && it.tag_name().namespace().is_none())
    }

    pub(super) fn text(&self, name: &str) -> &str {
        child(self.root(), name)
            .and_then(|it| it.text())
            .unwrap_or_default()
    }

    pub(super) fn source_of(&self, node: Node<'_, '_>) -> &str {
        &self.0.input_text()[node.range()]
    }

    pub(super) fn processors(&self) -> u32 {
        child_attribute(self.root(), "vcpu", "current")
            .unwrap_or(self.text("vcpu"))
            .parse()
            .unwrap_or(1)
    }

    /// libvirt always prints KiB.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.text("currentMemory")
            .parse::<u64>()
            .unwrap_or(0)
            .saturating_mul(1024)
    }

    fn tpm_backend(&self) -> Option<Node<'_, 'a>> {
        self.all("tpm")
            .find_map(|it| child(it, "backend"))
            .filter(|it| it.attribute("type") == Some("emulator"))
    }

    /// The directory that libvirt has chosen for the TPM, unless the domain names one.
    pub(super) fn default_tpm_directory(&self) -> Option<PathBuf> {
        child(self.tpm_backend()?, "source")
            .is_none()
            .then(|| Path::new(TPM_DIRECTORY).join(self.text("uuid")))
    }

    /// The file or directory that swtpm writes.
    pub(super) fn tpm_state(&self) -> Option<PathBuf> {
        let backend = self.tpm_backend()?;
        match child_attribute(backend, "source", "path") {
            Some(path) => Some(path.into()),
            None => Some(self.default_tpm_directory()?.join(
                if backend.attribute("version") == Some("1.2") {
                    "tpm1.2"
                } else {
                    "tpm2"
                },
            )),
        }
    }

    pub(super) fn files(&self) -> Vec<UsedFile> {
        let plain = |kind| {
            move |path: &str| UsedFile {
                path: path.into(),
                kind,
                format: None,
                device: None,
            }
        };
        let mut files = Vec::from_iter(self.all("source").filter_map(disk_file));
        files.extend(
            self.all("nvram")
                .filter_map(|it| child_attribute(it, "source", "file").or(it.text()))
                .map(plain(Use::State)),
        );
        files.extend(
            self.tpm_state()
                .as_deref()
                .and_then(Path::to_str)
                .map(plain(Use::State)),
        );
        files.extend(
            self.all("memory")
                .filter_map(|it| it.attribute("file"))
                .map(plain(Use::Layer)),
        );
        files.extend(
            ["kernel", "initrd", "dtb"]
                .into_iter()
                .flat_map(|it| self.all(it))
                .filter_map(|it| it.text())
                .map(plain(Use::Medium)),
        );
        files.retain(|it| it.path.is_absolute());
        files
    }

    /// The devices that cannot follow the guest to another server.
    pub(super) fn obstacles(&self) -> Vec<String> {
        let devices = child(self.root(), "devices");
        devices
            .iter()
            .flat_map(Node::children)
            .filter_map(obstacle)
            .collect()
    }

    /// Replaces each path that is a key of `moves`.
    pub(super) fn with_moved(&self, moves: &BTreeMap<PathBuf, PathBuf>) -> String {
        let target = |path: &str| {
            moves
                .get(Path::new(path))
                .map(|it| escaped(&it.to_string_lossy()))
        };
        let attributes = self.0.descendants().flat_map(|it| it.attributes());
        let attributes = attributes.filter_map(|it| {
            Some((
                it.range(),
                format!("{}=\"{}\"", it.name(), target(it.value())?),
            ))
        });
        let texts = self
            .0
            .descendants()
            .filter(Node::is_text)
            .filter_map(|it| Some((it.range(), target(it.text()?)?)));
        self.edited(attributes.chain(texts))
    }

    pub(super) fn with_volumes_as_files(
        &self,
        path_of: impl Fn(&str, &str) -> Option<String>,
    ) -> String {
        let edits = self.all("disk").filter_map(|disk| {
            let source = child(disk, "source")?;
            let (pool, volume) = (
                source.attribute_node("pool")?,
                source.attribute_node("volume")?,
            );
            let path = path_of(pool.value(), volume.value())
                .filter(|it| it.starts_with('/') && !it.starts_with("/dev/"))?;
            Some([
                (
                    disk.attribute_node("type")?.range(),
                    "type='file'".to_owned(),
                ),
                (pool.range(), format!("file=\"{}\"", escaped(&path))),
                (volume.range(), String::new()),
            ])
        });
        self.edited(edits.flatten())
    }

    pub(super) fn block_jobs(&self) -> Vec<BlockJob> {
        let job = |mirror: Node<'_, '_>| {
            let disk = mirror.parent()?;
            Some(BlockJob {
                device: child_attribute(disk, "target", "dev")?.to_owned(),
                source: child_attribute(disk, "source", "file")?.into(),
                target: child_attribute(mirror, "source", "file")?.into(),
                format: child_attribute(mirror, "format", "type")?.to_owned(),
                is_commit: mirror.attribute("job") == Some("active-commit"),
            })
        };
        self.all("mirror").filter_map(job).collect()
    }

    /// The MAC addresses of its network cards.
    pub(super) fn cards(&self) -> Vec<&str> {
        self.all("interface")
            .filter_map(|it| child_attribute(it, "mac", "address"))
            .collect()
    }

    /// The processors and NUMA nodes of the host that it is bound to, as paths below `/sys/devices/system`. A range counts by its ends.
    pub(super) fn pinnings(&self) -> BTreeSet<String> {
        let processors = self.0.descendants().filter_map(|it| it.attribute("cpuset"));
        let nodes = self.all("numatune").flat_map(|it| it.children());
        let nodes = nodes.filter_map(|it| it.attribute("nodeset"));
        processors
            .map(|it| ("cpu", it))
            .chain(nodes.map(|it| ("node", it)))
            .flat_map(|(kind, list)| {
                list.split([',', '-'])
                    .filter_map(move |it| Some(format!("{kind}/{kind}{}", it.parse::<u32>().ok()?)))
            })
            .collect()
    }

    /// Makes `image` the disk in place of `top`. libvirt then reads the chain from the images.
    pub(super) fn with_disk(&self, top: &Path, image: &Path, image_format: &str) -> String {
        let edits = self.all("disk").filter_map(|disk| {
            let file = child(disk, "source")?
                .attribute_node("file")
                .filter(|it| Path::new(it.value()) == top)?;
            let format = child(disk, "driver")?.attribute_node("type")?;
            let edits = [
                (
                    file.range(),
                    format!("file=\"{}\"", escaped(&image.to_string_lossy())),
                ),
                (
                    format.range(),
                    format!("type=\"{}\"", escaped(image_format)),
                ),
            ];
            Some(
                edits
                    .into_iter()
                    .chain(child(disk, "backingStore").map(|it| (it.range(), String::new()))),
            )
        });
        self.edited(edits.flatten())
    }

    /// The device and the file of each CD-ROM and floppy disk.
    pub(super) fn removable_media(&self) -> Vec<(&str, &str)> {
        self.all("disk")
            .filter(|it| is_removable(*it))
            .filter_map(|it| {
                child_attribute(it, "target", "dev").zip(child_attribute(it, "source", "file"))
            })
            .collect()
    }

    fn edited(&self, edits: impl Iterator<Item = Edit>) -> String {
        let (mut edits, mut text) = (Vec::from_iter(edits), self.0.input_text().to_owned());
        edits.sort_by_key(|it| std::cmp::Reverse(it.0.start));
        for (range, replacement) in edits {
            text.replace_range(range, &replacement);
        }
        text
    }
}

/// The target of a running block copy is not the guest's until the pivot.
fn disk_file(source: Node<'_, '_>) -> Option<UsedFile> {
    let disk = source
        .ancestors()
        .take_while(|it| !it.has_tag_name("mirror"))
        .find(|it| it.has_tag_name("disk"))?;
    let holder = source.parent()?;
    let kind = match holder == disk {
        true if child(disk, "readonly").is_some() => Use::Medium,
        true => Use::Disk,
        false => Use::Layer,
    };
    Some(UsedFile {
        path: source.attribute("file")?.into(),
        kind,
        format: child_attribute(holder, "driver", "type")
            .or(child_attribute(holder, "format", "type"))
            .map(str::to_owned),
        device: child_attribute(holder, "target", "dev").map(str::to_owned),
    })
}

fn obstacle(device: Node<'_, '_>) -> Option<String> {
    let (element, kind) = (
        device.tag_name().name(),
        device.attribute("type").unwrap_or_default(),
    );
    let target = child_attribute(device, "target", "dev").unwrap_or_default();
    let is_foreign = |it: Node<'_, '_>| {
        it.has_tag_name("source")
            && it.parent().is_some_and(|it| {
                !it.has_tag_name("mirror") && it.attribute("type") != Some("file")
            })
    };
    Some(match (element, kind) {
        ("disk", "block") => format!(
            "disk {target} is the block device {}",
            child_attribute(device, "source", "dev")?
        ),
        ("disk", _) if device.descendants().any(is_foreign) => {
            format!("disk {target} is not stored in files")
        }
        ("disk", _)
            if child(device, "shareable").is_some() && child(device, "readonly").is_none() =>
        {
            format!("disk {target} is shared with other guests")
        }
        ("disk", _)
            if child_attribute(device, "driver", "cache") == Some("unsafe")
                && !is_removable(device) =>
        {
            format!("disk {target} ignores flushes (cache='unsafe')")
        }
        ("hostdev", _) => format!("a {kind} device of the host is passed through"),
        ("interface", "hostdev" | "vdpa")
        | ("input", "passthrough" | "evdev")
        | ("serial" | "parallel", "dev") => format!("its <{element}> is hardware of the host"),
        ("tpm", _) if child_attribute(device, "backend", "type") != Some("emulator") => {
            "its TPM is not emulated by libvirt".to_owned()
        }
        ("filesystem", _) => format!(
            "it uses the host's directory {}",
            child_attribute(device, "source", "dir").unwrap_or("of an external virtiofsd")
        ),
        ("memory", _) if matches!(device.attribute("model"), Some("nvdimm" | "virtio-pmem")) => {
            "it has persistent memory".to_owned()
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const XML: &str = "<domain><uuid>u</uuid><os><nvram>/n/a&amp;b</nvram></os><devices>
        <disk type='file'><driver type='qcow2'/><source file='/i/top'/><backingStore type='file'><source file='/i/base'/></backingStore>
          <mirror type='file' job='copy'><format type='raw'/><source file='/backup'/></mirror><target dev='vda'/></disk>
        <disk type='volume'><driver type='raw'/><source pool='p' volume='v'/><target dev='vdb'/></disk>
        <disk type='file' device='cdrom'><source file='/i/cd'/><readonly/></disk><disk type='block' device='cdrom'/>
        <tpm><backend type='emulator'/></tpm></devices></domain>";

    fn files(xml: &str) -> String {
        Vec::from_iter(
            Domain::parse(xml)
                .unwrap()
                .files()
                .iter()
                .map(|it| format!("{:?} {}", it.kind, it.path.display())),
        )
        .join(", ")
    }

    #[test]
    fn all_storage_is_found_and_moved_paths_stay_text() {
        let xml = Domain::parse(XML)
            .unwrap()
            .with_volumes_as_files(|pool, volume| Some(format!("/{pool}/{volume}")));
        let domain = Domain::parse(&xml).unwrap();
        assert!(domain.obstacles().is_empty());
        let moves =
            [("/i/base", "/m/'\"<"), ("/n/a&b", "/m/&")].map(|it| (it.0.into(), it.1.into()));
        assert_eq!(
            files(&domain.with_moved(&moves.into())),
            "Disk /i/top, Layer /m/'\"<, Disk /p/v, Medium /i/cd, State /m/&, State /var/lib/libvirt/swtpm/u/tpm2"
        );
        assert!(
            files(&domain.with_disk("/i/top".as_ref(), "/i/new".as_ref(), "qcow2"))
                .starts_with("Disk /i/new, Disk /p/v")
        );
    }

    #[test]
    fn the_storage_and_the_needs_of_a_real_guest_are_found() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/testdata/outputs/virsh-dumpxml.xml"
        );
        let xml = std::fs::read_to_string(path).unwrap();
        let domain = Domain::parse(&xml).unwrap();
        let expected = [
            "Disk /var/lib/libvirt/images/erp.qcow2",
            "Layer /var/lib/libvirt/images/base.raw",
            "State /var/lib/libvirt/qemu/nvram/erp_VARS.fd",
            &format!("State {TPM_DIRECTORY}/{}/tpm2", domain.text("uuid")),
            "Medium /usr/local/share/vm/kernel",
            "Medium /usr/local/share/vm/initrd",
        ];
        assert_eq!(files(&xml), expected.join(", "));
        assert_eq!(
            (
                domain.processors(),
                domain.memory_bytes(),
                domain.cards().len()
            ),
            (1, 256 << 20, 1)
        );
        assert_eq!(domain.obstacles(), Vec::<String>::new());
    }

    #[test]
    fn block_jobs_and_pinnings_are_found() {
        let job = BlockJob {
            device: "vda".to_owned(),
            source: "/i/top".into(),
            target: "/backup".into(),
            format: "raw".to_owned(),
            is_commit: false,
        };
        assert_eq!(Domain::parse(XML).unwrap().block_jobs(), [job]);
        let pinned =
            "<domain><vcpu cpuset='0-5,^3,8'>2</vcpu><numatune><memory nodeset='1'/></numatune>
            <memoryBacking><hugepages><page nodeset='7'/></hugepages></memoryBacking></domain>";
        assert_eq!(
            Vec::from_iter(Domain::parse(pinned).unwrap().pinnings()),
            ["cpu/cpu0", "cpu/cpu5", "cpu/cpu8", "node/node1"]
        );
    }

    #[test]
    fn devices_that_stay_on_the_host_are_obstacles() {
        for device in [
            "<disk type='block'><source dev='/dev/sdb'/></disk>",
            "<disk type='network'><source protocol='rbd'/></disk>",
            "<disk type='file'><source file='/a'/><backingStore type='block'><source dev='/dev/b'/></backingStore></disk>",
            "<disk type='file'><driver cache='unsafe'/></disk>",
            "<hostdev type='usb'/>",
            "<interface type='hostdev'/>",
            "<tpm><backend type='passthrough'/></tpm>",
            "<filesystem><source dir='/home'/></filesystem>",
        ] {
            assert_eq!(
                Domain::parse(&format!("<domain><devices>{device}</devices></domain>"))
                    .unwrap()
                    .obstacles()
                    .len(),
                1,
                "{device}"
            );
        }
    }
}
