//! Applies an [`Update`] whole or not at all. This is the only code that writes copied files.
//!
//! ```text
//! Staging --> Applying --> Applied --> (records stored, replaced files saved, stages removed)
//!    |           |
//!    +-----------+--> (steps reversed, stages removed)
//! ```
//!
//! A journal holds the phase. Whoever locks the module's workspace next completes or reverses what a crash has interrupted. If a stage
//! is on a volume that is not mounted then, the journal is parked until the volume returns, so that other copies can continue.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use store::StateFile;

use super::entry::used_bytes;
use super::host::Host;
use super::ledger::Agreement;
use super::saved::{self, SavedSet};
use super::stage::{Places, Slot, Stage};
use super::step::{self, Action, Step};
use super::{CopyTask, Entry, Update};
use crate::accounts::Index;
use crate::error::{Context as _, Error, Result};
use crate::tree;

const WORKSPACES: &str = "var/lib/sidekick/copying";
const JOURNAL: &str = "journal.json";
const PARKED: &str = "parked-";
/// A transaction that has received nothing for this long has lost its source.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// A smaller set may use the reserve of a disk, so that a revoked access still follows when the disk is nearly full.
const SMALL_SET_BYTES: u64 = 1 << 20;
/// With more steps, one sync of the file system is faster than one for each file.
const SINGLE_SYNCS_MAX: usize = 200;

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Phase {
    Staging,
    Applying,
    Applied,
}

#[derive(Serialize, Deserialize)]
struct Journal {
    transaction: u64,
    phase: Phase,
    stages: BTreeSet<PathBuf>,
    /// The mount points of the stages.
    #[serde(default)]
    volumes: BTreeSet<PathBuf>,
    /// Replaced files that exceed the limit of the saved ones. The source has superseded them.
    unsaved: BTreeSet<PathBuf>,
    /// The rest is empty while staging.
    steps: Vec<Step>,
    agreement: Option<Agreement>,
    saved: Option<SavedSet>,
}

/// The locked directory of one module's transactions.
pub(super) struct Workspace<'a, H> {
    host: &'a H,
    module: &'a str,
    home: PathBuf,
    _lock: File,
}

/// The modules that have an unfinished transaction.
pub fn interrupted(root: &Path) -> Vec<String> {
    let homes = tree::children(&root.join(WORKSPACES));
    let homes = homes.iter().filter(|home| home.join(JOURNAL).exists());
    homes.map(|home| tree::name(home).to_owned()).collect()
}

impl<'a, H: Host> Workspace<'a, H> {
    /// Waits for the lock, and finishes an interrupted transaction.
    pub(super) fn open(host: &'a H, module: &'a str) -> Result<Self> {
        let home = host.root().join(WORKSPACES).join(module);
        let locked = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&home)
            .and_then(|()| File::open(&home))
            .and_then(|lock| lock.lock().map(|()| lock));
        let workspace = Workspace {
            host,
            module,
            _lock: locked.at("lock", &home)?,
            home: home.canonicalize().at("resolve", &home)?,
        };
        match workspace.journal()? {
            Some(journal) if journal.phase == Phase::Applying => {
                workspace.roll_back(&journal, true)?;
            }
            Some(journal) if journal.phase == Phase::Applied => workspace.finish(&journal)?,
            Some(_) | None => {}
        }
        workspace.finish_parked()?;
        Ok(workspace)
    }

    fn missing_volume<'j>(&self, journal: &'j Journal) -> Result<Option<&'j PathBuf>> {
        let mounted = self.host.mount_points()?.all;
        Ok(journal
            .volumes
            .iter()
            .find(|point| !mounted.contains(*point)))
    }

    fn finish_parked(&self) -> Result<()> {
        let mut paths = tree::children(&self.home);
        paths.retain(|path| tree::name(path).starts_with(PARKED) && path.extension().is_none());
        for file in paths.into_iter().map(StateFile::new) {
            let Some(journal) = file.read_json::<Journal>().at("read", file.path())? else {
                continue;
            };
            if self.missing_volume(&journal)?.is_none() {
                if let Some(set) = journal
                    .saved
                    .as_ref()
                    .filter(|_| journal.phase == Phase::Applied)
                {
                    self.save(&journal, set, Slot::Old)?;
                }
                self.remove(&journal, &file)?;
            }
        }
        Ok(())
    }

    /// For readers, which must neither see half of a set nor create anything.
    pub(super) fn open_existing(host: &'a H, module: &'a str) -> Result<Option<Self>> {
        let exists = !module.is_empty() && host.root().join(WORKSPACES).join(module).exists();
        exists.then(|| Workspace::open(host, module)).transpose()
    }

    fn file(&self) -> StateFile {
        StateFile::new(self.home.join(JOURNAL))
    }

    fn journal(&self) -> Result<Option<Journal>> {
        self.file().read_json().at("read", self.file().path())
    }

    fn write(&self, journal: &Journal) -> Result<()> {
        let file = self.file();
        self.host
            .change(|| file.write_json(journal))
            .at("write", file.path())
    }

    fn places(&self, transaction: u64) -> Result<Places> {
        Places::new(self.host, &self.home, transaction)
    }

    /// Checks the free space, and creates the stages. It ends an earlier transaction that is still staging.
    fn begin(&self, update: &Update) -> Result<Journal> {
        if let Some(earlier) = self.journal()? {
            self.clean(&earlier)?;
        }
        let transaction = rand::random();
        let mut places = self.places(transaction)?;
        let home = self.host.space(&self.home).at("read", &self.home)?;
        let (mut needed, mut unsaved) = (BTreeMap::<_, u64>::new(), BTreeSet::new());
        let mut savable_bytes = home.share_bytes().max(SMALL_SET_BYTES);
        for (path, entry) in step::ordered(update) {
            let (stage, found) = (places.of(path), step::present(path)?);
            if found.as_ref().is_some_and(fs::Metadata::is_dir)
                && entry.is_some_and(|new| !new.is_directory())
            {
                require_emptied(path, update)?;
            }
            let replaced = found.filter(|found| !found.is_dir());
            let replaced_bytes = replaced.as_ref().map_or(0, used_bytes);
            if update.is_routine && replaced_bytes > savable_bytes {
                unsaved.insert(path.clone());
            } else {
                savable_bytes = savable_bytes.saturating_sub(replaced_bytes);
                if stage != places.at_home() {
                    *needed.entry(places.at_home()).or_default() += replaced_bytes;
                }
            }
            *needed.entry(stage).or_default() += entry.map_or(0, Entry::needed_bytes);
        }
        for (stage, bytes) in &needed {
            require_space(self.host, tree::parent(stage), *bytes)?;
        }
        let mut volumes = self.host.mount_points()?.all;
        volumes.retain(|point| needed.keys().any(|stage| tree::parent(stage) == point));
        let journal = Journal {
            transaction,
            phase: Phase::Staging,
            volumes,
            stages: needed.into_keys().collect(),
            unsaved,
            steps: Vec::new(),
            agreement: None,
            saved: None,
        };
        self.write(&journal)?;
        let created = journal.stages.iter().try_for_each(|stage| {
            self.host
                .change(|| Stage::create(stage))
                .at("write in", tree::parent(stage))
        });
        self.clean_after_error(&journal, created)?;
        Ok(journal)
    }

    fn staging(&self, transaction: u64) -> Result<Journal> {
        self.journal()?
            .filter(|journal| journal.transaction == transaction)
            .ok_or_else(|| Error::new("another copy has replaced this one", ""))
    }

    /// Lets `write` add data to the stages of `transaction`.
    pub(super) fn receive(
        &self,
        transaction: u64,
        write: impl FnOnce(&mut Places) -> Result<()>,
    ) -> Result<()> {
        let journal = self.staging(transaction)?;
        let written = write(&mut self.places(transaction)?).and_then(|()| {
            File::open(self.file().path())
                .and_then(|file| file.set_modified(std::time::SystemTime::now()))
                .at("write", self.file().path())
        });
        self.clean_after_error(&journal, written)
    }

    fn apply(&self, update: &Update, backup: &Path) -> Result<()> {
        let names = update.written.owners().into_iter().map(|(_, name)| name);
        let accounts = self.host.accounts(names.collect())?.index();
        let mut journal = match update.transaction {
            Some(transaction) => self.staging(transaction)?,
            None => self.begin(update)?,
        };
        let mut places = self.places(journal.transaction)?;
        let prepared = self.prepare(update, &mut places, &accounts);
        journal.steps = self.clean_after_error(&journal, prepared)?;
        journal.agreement = update.agreement.clone();
        if let Some(agreement) = &mut journal.agreement {
            // The tasks that read files know only these accounts.
            add_aliases(agreement, update, &self.host.accounts([].into())?.index());
        }
        journal.saved = Some(SavedSet::new(backup, self.module, update.is_routine));
        journal.phase = Phase::Applying;
        let applied = self.write(&journal).and_then(|()| {
            for step in &journal.steps {
                step.perform(self.host, &*places.open(&step.stage)?, &accounts)
                    .at("replace", &step.path)?;
            }
            sync(&journal.steps, &mut places)
        });
        if let Err(error) = applied {
            // If this fails too, the journal stays, and the next task tries again.
            let _ = self.roll_back(&journal, false);
            return Err(error);
        }
        journal.phase = Phase::Applied;
        self.write(&journal)?;
        self.finish(&journal)
    }

    fn prepare(&self, update: &Update, places: &mut Places, accounts: &Index) -> Result<Vec<Step>> {
        let changes = step::ordered(update);
        let prepare = |change| Step::prepare(self.host, change, places, accounts);
        let steps = Result::<Vec<_>>::from_iter(changes.iter().copied().map(prepare))?;
        sync_new_files(&steps, places)?;
        step::require_unchanged(&update.expected)?;
        // A new link changes the stamp of its file, so it comes after that check.
        for (step, (_, entry)) in steps.iter().zip(changes) {
            if let Some(first) = entry.and_then(|new| new.link_of.as_ref()) {
                step.link(self.host, first, places)?;
            }
        }
        for stage in BTreeSet::from_iter(steps.iter().map(|step| &step.stage)) {
            let synced = places.open(stage)?.directory().sync_all();
            synced.at("sync", stage)?;
        }
        Ok(steps)
    }

    /// `saves` keeps what it displaces, because an operator may have edited those files since a crash.
    fn roll_back(&self, journal: &Journal, saves: bool) -> Result<()> {
        if let Some(point) = self.missing_volume(journal)? {
            let why = format!(
                "an interrupted copy cannot be reversed, because {} is not mounted",
                point.display()
            );
            let remove = module::shell_words(&["rm", &self.file().path().to_string_lossy()]);
            return Err(Error::new(
                why,
                format!("{remove}    # only if that volume is lost; otherwise mount it"),
            ));
        }
        let mut places = self.places(journal.transaction)?;
        let former = journal.steps.iter().filter_map(|step| match &step.action {
            Action::Alter { old, .. } => Some(old.accounts().map(|(_, name)| name)),
            Action::Place | Action::Remove => None,
        });
        let accounts = self.host.accounts(former.flatten().collect())?.index();
        for step in journal.steps.iter().rev() {
            step.reverse(self.host, &*places.open(&step.stage)?, &accounts)
                .at("restore", &step.path)?;
        }
        sync(&journal.steps, &mut places)?;
        if let Some(set) = journal.saved.as_ref().filter(|_| saves) {
            self.save(journal, &set.as_own(1), Slot::Old)?;
            self.save(journal, &set.as_own(2), Slot::Undone)?;
        }
        // The reversal must not be repeated once the stages are gone, because it would then remove the files that it has restored.
        self.write(&Journal {
            phase: Phase::Staging,
            stages: journal.stages.clone(),
            volumes: journal.volumes.clone(),
            unsaved: BTreeSet::new(),
            steps: Vec::new(),
            agreement: None,
            saved: None,
            ..*journal
        })?;
        self.clean(journal)
    }

    fn finish(&self, journal: &Journal) -> Result<()> {
        if let Some(agreement) = &journal.agreement {
            agreement.store(self.host, self.module)?;
        }
        if let Some(set) = &journal.saved {
            self.save(journal, set, Slot::Old)?;
            saved::prune(self.host, set)?;
        }
        self.clean(journal)
    }

    fn save(&self, journal: &Journal, set: &SavedSet, slot: Slot) -> Result<()> {
        let mut stages = BTreeMap::new();
        for stage in &journal.stages {
            // An earlier attempt may have removed it.
            let opened = tree::unless_missing(Stage::open(stage)).at("open", stage)?;
            stages.extend(opened.map(|opened| (stage, opened)));
        }
        let mut objects = BTreeMap::new();
        for step in &journal.steps {
            if let Some(stage) = stages.get(&step.stage)
                && !(journal.phase == Phase::Applied && journal.unsaved.contains(&step.path))
                && stage.has(&step.path, slot).at("read", &step.stage)?
            {
                objects.insert(step.path.as_path(), stage.slot(&step.path, slot));
            }
        }
        set.add(self.host, &objects)
    }

    fn clean(&self, journal: &Journal) -> Result<()> {
        if self.missing_volume(journal)?.is_some() {
            let parked =
                StateFile::new(self.home.join(format!("{PARKED}{:x}", journal.transaction)));
            self.host
                .change(|| parked.write_json(journal))
                .at("write", parked.path())?;
        }
        self.remove(journal, &self.file())
    }

    /// Removes the stages of `journal`, and then its `file`.
    fn remove(&self, journal: &Journal, file: &StateFile) -> Result<()> {
        for stage in &journal.stages {
            self.host
                .change(|| Stage::remove(stage))
                .at("remove", stage)?;
        }
        self.host.change(|| file.remove()).at("remove", file.path())
    }

    fn clean_after_error<T>(&self, journal: &Journal, result: Result<T>) -> Result<T> {
        // The first error is the cause. `Recover` removes what stays.
        result.inspect_err(|_| _ = self.clean(journal))
    }
}

fn add_aliases(agreement: &mut Agreement, update: &Update, accounts: &Index) {
    for (path, entry) in update.changes() {
        if let (Some(entry), Some(Some(record))) = (entry, agreement.records.get_mut(path)) {
            let version = Some(entry.as_read_with(accounts).version());
            record.alias = version.filter(|_| version != record.version);
        }
    }
}

/// A file or link can replace `directory` only if `update` removes everything in it. Local files, such as logs, are never removed.
fn require_emptied(directory: &Path, update: &Update) -> Result<()> {
    let removed = BTreeSet::from_iter(update.paths().map(PathBuf::as_path));
    tree::walk(
        directory,
        |_| false,
        |path, _| match removed.contains(path) {
            true => Ok(()),
            false => Err(Error::new(
                format!(
                    "{} is no directory on the source, but has the local file {} on this server",
                    directory.display(),
                    path.display()
                ),
                module::shell_words(&["mv", &path.to_string_lossy(), "/var/tmp/"]),
            )),
        },
    )
}

fn require_space(host: &impl Host, directory: &Path, bytes: u64) -> Result<()> {
    let space = host.space(directory).at("read", directory)?;
    let reserve = match bytes > SMALL_SET_BYTES {
        true => space.share_bytes(),
        false => 0,
    };
    if bytes.saturating_add(reserve) <= space.free_bytes {
        return Ok(());
    }
    Err(Error::new(
        format!(
            "the files need {} MiB on the disk of {}, which has {} MiB free and must keep {} MiB",
            bytes.div_ceil(1 << 20),
            directory.display(),
            space.free_bytes >> 20,
            reserve >> 20
        ),
        module::shell_words(&["df", "-h", &directory.to_string_lossy()]),
    ))
}

/// Syncs the file system of each stage once.
fn sync_volumes(steps: &[Step], places: &mut Places) -> Result<()> {
    for stage in BTreeSet::from_iter(steps.iter().map(|step| &step.stage)) {
        rustix::fs::syncfs(places.open(stage)?.directory()).at("sync", stage)?;
    }
    Ok(())
}

fn sync_new_files(steps: &[Step], places: &mut Places) -> Result<()> {
    if steps.len() > SINGLE_SYNCS_MAX {
        return sync_volumes(steps, places);
    }
    for step in steps {
        let stage = places.open(&step.stage)?;
        let new = stage.slot(&step.path, Slot::New);
        if new
            .symlink_metadata()
            .is_ok_and(|found| !found.is_symlink())
        {
            let synced = File::open(&new).and_then(|file| file.sync_all());
            synced.at("sync", &step.path)?;
        }
    }
    Ok(())
}

fn sync(steps: &[Step], places: &mut Places) -> Result<()> {
    if steps.len() > SINGLE_SYNCS_MAX {
        return sync_volumes(steps, places);
    }
    steps
        .iter()
        .try_for_each(|step| step.sync().at("sync", &step.path))
}

/// Begins a transaction for an update whose data follows. Returns its number.
#[derive(Serialize, Deserialize)]
pub struct BeginTransaction {
    pub(super) module: String,
    pub(super) update: Update,
}

impl CopyTask for BeginTransaction {
    fn run_on(self, host: &impl Host) -> Result<u64> {
        let journal = Workspace::open(host, &self.module)?.begin(&self.update)?;
        Ok(journal.transaction)
    }
}

/// Applies an update, and saves the files that it replaces.
#[derive(Serialize, Deserialize)]
pub struct Apply {
    /// The module.
    pub module: String,
    /// The changes.
    pub update: Update,
    /// Where the replaced files are saved, relative to the root directory of the daemon. Its last part is the time.
    pub backup: PathBuf,
}

impl CopyTask for Apply {
    fn run_on(self, host: &impl Host) -> Result<()> {
        if !step::ordered(&self.update).is_empty() {
            return Workspace::open(host, &self.module)?.apply(&self.update, &self.backup);
        }
        match self.update.agreement.filter(|records| !records.is_empty()) {
            Some(agreement) => super::Agree {
                module: self.module,
                agreement,
            }
            .run_on(host),
            None => Ok(()),
        }
    }
}

/// Completes or reverses an interrupted transaction, and removes the data of one that will not continue.
#[derive(Serialize, Deserialize)]
pub struct Recover {
    /// The module.
    pub module: String,
    /// A transaction that its source has given up. Others are removed once they are idle.
    pub abandoned: Option<u64>,
}

impl CopyTask for Recover {
    fn run_on(self, host: &impl Host) -> Result<()> {
        let workspace = Workspace::open(host, &self.module)?;
        let Some(journal) = workspace.journal()? else {
            return Ok(());
        };
        let written = workspace.file().path().metadata();
        let idle = written
            .ok()
            .and_then(|found| found.modified().ok()?.elapsed().ok());
        if self.abandoned == Some(journal.transaction) || idle.is_none_or(|idle| idle > IDLE_MAX) {
            workspace.clean(&journal)?;
        }
        Ok(())
    }
}
