//! Module packages of the testbed: the directories below `testbed/modules`, with the lab's own paths and addresses filled in.

use crate::lab::{Lab, topology};
use crate::oracle::Application;
use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use std::fmt;
use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

/// Overrides where the module directories are.
const MODULES_ENV: &str = "SIDEKICK_MODULES_DIR";

/// When a write of the module under test is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Acknowledgement {
    /// Both servers have applied it
    #[default]
    Disk,
    /// The secondary has received it
    Receipt,
    /// The secondary has received it, even if it is a sync; the primary's disk has what was synced
    Semisync,
}

impl Acknowledgement {
    /// As it is said on our command line.
    pub fn name(self) -> &'static str {
        match self {
            Acknowledgement::Disk => "disk",
            Acknowledgement::Receipt => "receipt",
            Acknowledgement::Semisync => "semisync",
        }
    }

    /// The secondary may lose acknowledged writes with its memory, and then its right to lead (R16).
    pub fn is_on_receipt(self) -> bool {
        self != Acknowledgement::Disk
    }

    /// The value of `<rfs async>`.
    pub fn attribute(self) -> &'static str {
        match self {
            Acknowledgement::Disk => "none",
            Acknowledgement::Receipt => "second",
            Acknowledgement::Semisync => "semisync",
        }
    }
}

/// Where a change that is not synced may wait after it was answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Cache {
    /// Nowhere: the secondary has it
    #[default]
    Writethrough,
    /// In the page cache of the primary, if it is a write
    Writeback,
    /// In the queue of the primary
    Writebehind,
}

impl Cache {
    /// As it is said on our command line, and in `<rfs cache>`.
    pub fn name(self) -> &'static str {
        match self {
            Cache::Writethrough => "writethrough",
            Cache::Writeback => "writeback",
            Cache::Writebehind => "writebehind",
        }
    }
}

/// The words of `<rfs>` that decide what the module under test promises. It is shown as its flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::Args)]
pub struct Mode {
    /// When the secondary acknowledges a write
    #[arg(long, value_enum, default_value = "disk")]
    pub ack: Acknowledgement,
    /// Where a change that is not synced may wait
    #[arg(long, value_enum, default_value = "writethrough")]
    pub cache: Cache,
}

impl Mode {
    /// The mode with these words.
    pub const fn new(ack: Acknowledgement, cache: Cache) -> Mode {
        Mode { ack, cache }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--ack {} --cache {}", self.ack.name(), self.cache.name())
    }
}

/// Where the module directories are.
fn modules() -> PathBuf {
    std::env::var_os(MODULES_ENV).map_or_else(
        || Path::new(env!("CARGO_MANIFEST_DIR")).join("modules"),
        PathBuf::from,
    )
}

/// The replicated directory of the module under test, the same path on every server.
pub fn replicated_directory(lab: &Lab) -> PathBuf {
    lab.data_path().join("app")
}

/// Writes the module directory of an application for a lab, ready to be installed, and makes the replicated directory on
/// every server.
///
/// # Errors
/// The module directory is missing or has words that are not known here.
pub fn write(lab: &Lab, application: Application) -> anyhow::Result<PathBuf> {
    make_directories(lab)?;
    let source = modules().join(application.name());
    ensure!(source.is_dir(), "no module directory {}", source.display());
    let target = lab
        .site()
        .directory()
        .join("packages")
        .join(application.name());
    copy(&source, &target)?;
    let path = target.join("conf/userconfig.xml");
    let mut text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
    let values = [
        ("@DIR@", replicated_directory(lab).display().to_string()),
        ("@VIP@", topology::virtual_v4().to_string()),
        ("@VIP6@", topology::virtual_v6().to_string()),
        (
            "@TESTBED@",
            crate::lab::program("testbed")?.display().to_string(),
        ),
    ];
    for (word, value) in values {
        // The comment at the top of the file mentions such words without quotes. One in quotes that is left over is an error.
        text = text.replace(word, &value);
    }
    ensure!(
        !text.contains("\"@"),
        "{} has a word this lab does not know",
        path.display()
    );
    fs::write(&path, text)?;
    Ok(target)
}

/// Writes a ledger that can run beside the module under test, and makes its replicated directory on every server.
///
/// # Errors
/// The directories cannot be written.
pub fn write_another_ledger(
    lab: &Lab,
    name: &str,
    (v4, v6): (Ipv4Addr, Ipv6Addr),
    port: u16,
) -> anyhow::Result<PathBuf> {
    for server in lab.servers() {
        fs::create_dir_all(lab.data_below(server.name()).join(name))?;
    }
    let target = lab.site().directory().join("packages").join(name);
    copy(&modules().join(Application::Ledger.name()), &target)?;
    let path = target.join("conf/userconfig.xml");
    let text = fs::read_to_string(&path)?
        .replace("@DIR@", &lab.data_path().join(name).display().to_string())
        .replace("@VIP@", &v4.to_string())
        .replace("@VIP6@", &v6.to_string())
        .replace(
            "@TESTBED@",
            &crate::lab::program("testbed")?.display().to_string(),
        )
        .replace("\"8080\"", &format!("\"{port}\""));
    fs::write(&path, text)?;
    Ok(target)
}

/// Puts the scripts of an application into a written module.
///
/// # Errors
/// They cannot be copied.
pub fn copy_scripts(application: Application, package: &Path) -> anyhow::Result<()> {
    copy(
        &modules().join(application.name()).join("bin"),
        &package.join("bin"),
    )
}

/// Gives the `<heart>` of a written module these attributes.
///
/// # Errors
/// The configuration is not there, or has another `<heart>`.
pub fn ask_heart(package: &Path, attributes: &str) -> anyhow::Result<()> {
    let path = package.join("conf/userconfig.xml");
    let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
    ensure!(
        text.contains("<heart>"),
        "{} has no <heart> without attributes",
        path.display()
    );
    fs::write(
        &path,
        text.replace("<heart>", &format!("<heart {attributes}>")),
    )?;
    Ok(())
}

fn make_directories(lab: &Lab) -> anyhow::Result<()> {
    for server in lab.servers() {
        fs::create_dir_all(lab.data_below(server.name()).join("app"))?;
    }
    Ok(())
}

/// Writes a module that mirrors the directory and does nothing else.
///
/// # Errors
/// The directory cannot be written.
pub fn write_bare(lab: &Lab) -> anyhow::Result<PathBuf> {
    make_directories(lab)?;
    let target = lab.site().directory().join("packages/bare");
    fs::create_dir_all(target.join("conf"))?;
    fs::write(
        target.join("conf/userconfig.xml"),
        bare_configuration(&replicated_directory(lab).display().to_string()),
    )?;
    Ok(target)
}

/// The shortest configuration of a mirror.
pub fn bare_configuration(directory: &str) -> String {
    format!(
        "<safe>\n <service mode=\"mirror\">\n  <rfs async=\"none\"><replicated dir=\"{directory}\" mode=\"read_only\"/></rfs>\n \
         </service>\n</safe>\n"
    )
}

/// Sets in a written package when writes are acknowledged, and its cache. A default is not written, so that an earlier release
/// can read the package, and a cache that the package names stays.
///
/// With `Receipt` and no cache the ledger does not sync its rows, because a sync waits for both disks there, and would hide rows that
/// the secondary only received. (A power cut in the lab keeps the page cache, so not even a blackout may lose such a row.) In every
/// other mode it syncs them: a cache promises nothing else, and `Semisync` differs from `Receipt` only in a sync.
///
/// # Errors
/// The package does not have the attribute `async`.
pub fn set_mode(package: &Path, ack: Acknowledgement, cache: Cache) -> anyhow::Result<()> {
    const DEFAULT: &str = "async=\"none\"";
    let path = package.join("conf/userconfig.xml");
    let mut text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
    ensure!(
        text.contains(DEFAULT),
        "{} has no {DEFAULT}",
        path.display()
    );
    let mut words = format!("async=\"{}\"", ack.attribute());
    if !text.contains(" cache=\"") {
        if cache != Cache::Writethrough {
            words = format!("{words} cache=\"{}\"", cache.name());
        } else if ack == Acknowledgement::Receipt {
            text = without_syncs(&text)?;
        }
    }
    Ok(fs::write(&path, text.replace(DEFAULT, &words))?)
}

/// Lets the ledger of a written package acknowledge rows that it has not synced. Other applications stay as they are.
///
/// # Errors
/// The configuration is not there, or does not say that the ledger syncs.
pub fn leave_rows_unsynced(package: &Path) -> anyhow::Result<()> {
    let path = package.join("conf/userconfig.xml");
    let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
    Ok(fs::write(&path, without_syncs(&text)?)?)
}

/// Lets the ledger of a written package mix direct, buffered and mapped access to one file. Other applications stay as they are.
///
/// # Errors
/// The configuration is not there.
pub fn mix_access(package: &Path) -> anyhow::Result<()> {
    const BEFORE: &str = "<var name=\"LEDGER_BIN\"";
    let path = package.join("conf/userconfig.xml");
    let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
    let added = format!("<var name=\"LEDGER_MIXED_ACCESS\" value=\"on\"/>{BEFORE}");
    Ok(fs::write(&path, text.replace(BEFORE, &added))?)
}

fn without_syncs(configuration: &str) -> anyhow::Result<String> {
    let synchronous = |word: &str| format!("name=\"LEDGER_SYNCHRONOUS\" value=\"{word}\"");
    ensure!(
        !configuration.contains("LEDGER_BIN") || configuration.contains(&synchronous("full")),
        "the package does not say how the ledger syncs"
    );
    Ok(configuration.replace(&synchronous("full"), &synchronous("off")))
}

fn copy(source: &Path, target: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(target)?;
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let to = target.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &to)?;
        } else {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ledger_syncs_in_every_mode_but_plain_receipt() {
        let ledger = fs::read_to_string(modules().join("ledger/conf/userconfig.xml")).unwrap();
        let package = tempfile::tempdir().unwrap();
        let path = package.path().join("conf/userconfig.xml");
        fs::create_dir(package.path().join("conf")).unwrap();
        let written = |ack, cache| {
            fs::write(&path, &ledger).unwrap();
            set_mode(package.path(), ack, cache).unwrap();
            fs::read_to_string(&path).unwrap()
        };
        assert_eq!(written(Acknowledgement::Disk, Cache::Writethrough), ledger);
        for ack in Acknowledgement::value_variants() {
            for cache in Cache::value_variants() {
                let text = written(*ack, *cache);
                let has_cache = *cache != Cache::Writethrough;
                assert!(text.contains(&format!("async=\"{}\"", ack.attribute())));
                assert_eq!(text.contains(cache.name()), has_cache);
                let syncs = has_cache || *ack != Acknowledgement::Receipt;
                assert_eq!(text.contains("value=\"full\""), syncs, "{text}");
            }
        }
    }
}
