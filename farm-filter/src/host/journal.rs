//! What the farms of this server have changed, written down before each change so that another process can undo it.
//!
//! One line is one change and the farm that needs it, with tabs between the fields. A change that several farms need has a line
//! for each. The file is not synced, because a power cut undoes the changes too.

use std::fmt;
use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use super::routes::Route;
use super::sysctl::Sysctl;

const FILE_NAME: &str = "farm-filter.journal";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Sysctl { which: Sysctl, before: i32 },
    Clsact { interface: u32 },
    Filters { interface: u32 },
    Address(IpAddr),
    Route(Route),
}

impl Change {
    fn parse(text: &str) -> Option<Change> {
        let (word, value) = text.split_once('\t')?;
        Some(match word {
            "clsact" => Change::Clsact {
                interface: value.parse().ok()?,
            },
            "filters" => Change::Filters {
                interface: value.parse().ok()?,
            },
            "address" => Change::Address(value.parse().ok()?),
            "route" => {
                let mut fields = value.split('\t');
                Change::Route(Route {
                    interface: fields.next()?.parse().ok()?,
                    address: fields.next()?.parse().ok()?,
                    prefix_length: fields.next()?.parse().ok()?,
                })
            }
            name => Change::Sysctl {
                which: Sysctl::ALL.into_iter().find(|each| each.name() == name)?,
                before: value.parse().ok()?,
            },
        })
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Sysctl { which, before } => write!(f, "{}\t{before}", which.name()),
            Change::Clsact { interface } => write!(f, "clsact\t{interface}"),
            Change::Filters { interface } => write!(f, "filters\t{interface}"),
            Change::Route(route) => write!(
                f,
                "route\t{}\t{}\t{}",
                route.interface, route.address, route.prefix_length
            ),
            Change::Address(address) => write!(f, "address\t{address}"),
        }
    }
}

/// The journal as one farm sees it. No other farm changes anything while this exists.
pub(super) struct Journal<'a> {
    farm: &'a str,
    path: PathBuf,
    own: Vec<Change>,
    others: Vec<(String, Change)>,
    _locked_directory: File,
}

impl<'a> Journal<'a> {
    pub(super) fn exists(run_dir: &Path) -> bool {
        run_dir.join(FILE_NAME).exists()
    }

    /// Skips lines that make no sense, because a power cut may leave any bytes.
    pub(super) fn open(farm: &'a str, run_dir: &Path) -> io::Result<Journal<'a>> {
        fs::create_dir_all(run_dir)?;
        let directory = File::open(run_dir)?;
        directory.lock()?;
        let path = run_dir.join(FILE_NAME);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        let (own, others): (Vec<_>, Vec<_>) = String::from_utf8_lossy(&bytes)
            .lines()
            .filter_map(|line| line.split_once('\t'))
            .filter_map(|(name, change)| Some((name.to_owned(), Change::parse(change)?)))
            .partition(|(name, _change)| name == farm);
        let own = own.into_iter().map(|(_name, change)| change).collect();
        Ok(Journal {
            farm,
            path,
            own,
            others,
            _locked_directory: directory,
        })
    }

    /// The changes of this farm, oldest first.
    pub(super) fn own(&self) -> &[Change] {
        &self.own
    }

    pub(super) fn of_others(&self) -> impl Iterator<Item = Change> {
        self.others.iter().map(|(_name, change)| *change)
    }

    pub(super) fn record(&mut self, change: Change) -> io::Result<()> {
        if let Change::Address(_) = change {
            // The address is free, so another farm's line is from before a reboot. It must not take the address away later.
            self.others.retain(|(_name, other)| *other != change);
        }
        self.own.push(change);
        self.save()
    }

    pub(super) fn forget_own(&mut self) -> io::Result<()> {
        if self.own.is_empty() {
            return Ok(());
        }
        self.own.clear();
        self.save()
    }

    fn save(&self) -> io::Result<()> {
        let others = self
            .others
            .iter()
            .map(|(name, change)| (name.as_str(), change));
        let all = others.chain(self.own.iter().map(|change| (self.farm, change)));
        let text: String = all
            .map(|(name, change)| format!("{name}\t{change}\n"))
            .collect();
        if text.is_empty() {
            return fs::remove_file(&self.path);
        }
        let new = self.path.with_extension("new");
        fs::write(&new, text)?;
        fs::rename(&new, &self.path)
    }
}
