//! The copies that one server has of the directories of a module.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustix::io::Errno;

use super::aside::AsideGroup;
use super::side_by_side;
use crate::copy::nesting::outer_of;
use crate::mount::open_below_cover;
use crate::{Aside, Copy, CopyConfig, Epoch, EpochError, OpenError};

/// The open copies, in the order of the configuration.
#[derive(Debug, Default)]
pub struct CopyGroup {
    pub(super) copies: Vec<Arc<Copy>>,
    /// The state directory of each, which identifies it.
    pub(super) states: Vec<PathBuf>,
    pub(super) former_places: OnceLock<Vec<Aside>>,
}

impl CopyGroup {
    /// Opens every directory, or none. Covers stay in place. `configs` have passed [`crate::copy::exclude_nested`].
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(configs: Vec<CopyConfig>) -> Result<Arc<CopyGroup>, OpenError> {
        CopyGroup::default().with(configs)
    }

    /// As [`CopyGroup::open`], but shares the copies that are open in this group. The others must not be nested in those.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn with(&self, configs: Vec<CopyConfig>) -> Result<Arc<CopyGroup>, OpenError> {
        let shared = |config: &CopyConfig| {
            let position = self.states.iter().position(|dir| *dir == config.state_dir);
            position.map(|position| Arc::clone(&self.copies[position]))
        };
        let mut copies: Vec<Arc<Copy>> = Vec::new();
        let (mut covered, mut watches) = (Vec::new(), Vec::new());
        for (number, config) in configs.iter().enumerate() {
            let mut watch = None;
            covered.push(match outer_of(&configs, number) {
                None if shared(config).is_none() => open_below_cover(config, &mut watch)?,
                _ => None,
            });
            watches.push(watch);
        }
        // The first directory opens last, so that its note "was open" speaks for the group.
        for (number, config) in configs.iter().cloned().enumerate().rev() {
            let copy = match shared(&config) {
                Some(copy) => copy,
                None => {
                    let copy = match outer_of(&configs, number) {
                        Some((outer, path)) => {
                            let cover = covered[outer].as_ref();
                            Copy::open_nested(config, &configs[outer], cover, &path)?
                        }
                        None => {
                            let cover = covered[number].as_ref().map(duplicate).transpose()?;
                            Copy::open_at(config, cover, None)?
                        }
                    };
                    *copy.watch.lock() = watches[number].take();
                    if number > 0 {
                        sync_name(&configs[number].state_dir)?;
                    }
                    copy
                }
            };
            let new = copy.directory();
            let mut others = copies
                .iter()
                .filter(|other| !other.is_nested() && !copy.is_nested())
                .map(|other| other.directory());
            if let Some(other) =
                others.find(|other| other.starts_with(new) || new.starts_with(other))
            {
                return Err(OpenError::Overlap(new.to_owned(), other.to_owned()));
            }
            copies.insert(0, copy);
        }
        Ok(Arc::new(CopyGroup {
            copies,
            states: configs.into_iter().map(|config| config.state_dir).collect(),
            ..CopyGroup::default()
        }))
    }

    /// The copies that `former` does not share.
    #[must_use]
    pub fn without(&self, former: &CopyGroup) -> CopyGroup {
        let all = self.copies.iter().cloned().zip(self.states.iter().cloned());
        let (copies, states) = all.filter(|(_, dir)| !former.states.contains(dir)).unzip();
        CopyGroup {
            copies,
            states,
            ..CopyGroup::default()
        }
    }

    /// As [`Copy::epoch_before_boot`], for the directories of a module: the newest epoch of any of them.
    ///
    /// # Errors
    /// The file of an epoch cannot be read.
    pub fn epoch_before_boot(configs: &[CopyConfig]) -> Result<Option<Epoch>, EpochError> {
        let Some((first, others)) = configs.split_first() else {
            return Ok(Some(Epoch(0)));
        };
        let Some(mut newest) = Copy::epoch_before_boot(&first.state_dir, &first.run_dir)? else {
            return Ok(None);
        };
        for config in others {
            newest = newest.max(Copy::stored_epoch(&config.state_dir)?);
        }
        Ok(Some(newest))
    }

    /// The copy of each directory.
    pub fn copies(&self) -> &[Arc<Copy>] {
        &self.copies
    }

    /// The copies that are not inside another one. Only their paths may be used.
    pub fn outermost(&self) -> impl Iterator<Item = &Arc<Copy>> {
        self.copies.iter().filter(|copy| !copy.is_nested())
    }

    /// Calls `mount` for the nested copies and then for the others, which bind them. The results are in the order of the configuration.
    pub(super) fn mount_all<T, E>(
        &self,
        mount: impl Fn(&Arc<Copy>) -> Result<T, E>,
    ) -> Result<Vec<T>, E> {
        let mut order = Vec::from_iter(self.copies.iter().enumerate());
        order.sort_by_key(|(_, copy)| !copy.is_nested());
        let mounted = order
            .into_iter()
            .map(|(number, copy)| Ok((number, mount(copy)?)));
        Ok(mounted
            .collect::<Result<BTreeMap<_, _>, E>>()?
            .into_values()
            .collect())
    }

    /// The files that were set aside from these copies.
    pub fn aside(&self) -> AsideGroup {
        AsideGroup(
            self.copies
                .iter()
                .map(|copy| copy.aside().clone())
                .collect(),
            self.former_places.get().cloned().unwrap_or_default(),
        )
    }

    /// Makes [`CopyGroup::aside`] also list the sets in `places`. Only the first call counts.
    pub fn include_saved(&self, mut places: BTreeSet<PathBuf>) {
        places.retain(|place| self.copies.iter().all(|it| it.aside().place() != place));
        if let Some(first) = self.copies.first() {
            self.former_places
                .get_or_init(|| places.into_iter().map(|it| first.aside().at(it)).collect());
        }
    }

    /// True when a resync may change these copies, which diverged at `since`: they are saved, or have no writes of their own. Otherwise
    /// starts or retries the save in the background. Call it only on a secondary without a session.
    pub fn save_diverged(&self, since: Epoch) -> bool {
        let first = self.copies.first();
        first.is_none_or(|first| first.aside().saver.poll(&self.copies, since))
    }

    /// Returns when every copy is on its disk.
    ///
    /// # Errors
    /// See [`Copy::sync`].
    pub fn sync(&self) -> Result<(), Errno> {
        side_by_side(&self.copies, |copy| copy.sync())
    }

    /// True when [`Copy::is_in_place`] holds for every directory.
    pub fn is_in_place(&self) -> bool {
        self.copies.iter().all(|copy| copy.is_in_place())
    }

    /// True when [`Copy::was_equal`] holds for every directory.
    pub fn was_equal(&self) -> bool {
        self.copies.iter().all(|copy| copy.was_equal())
    }

    /// True when [`Copy::is_untouched`] holds for every directory.
    pub fn is_untouched(&self) -> bool {
        self.copies.iter().all(|copy| copy.is_untouched())
    }

    /// True when any of the disks has failed (R11).
    pub fn is_doubted(&self) -> bool {
        self.copies.iter().any(|copy| copy.is_doubted())
    }

    /// Calls [`Copy::go_on_alone`] for every directory.
    pub fn go_on_alone(&self) {
        for copy in &self.copies {
            copy.go_on_alone();
        }
    }

    /// Calls [`Copy::excuse_changes`] for every directory.
    pub fn excuse_changes(&self) {
        for copy in &self.copies {
            copy.excuse_changes();
        }
    }

    /// Calls [`Copy::set_whole`] for every directory.
    pub fn set_whole(&self) {
        for copy in &self.copies {
            copy.set_whole();
        }
    }

    /// Makes the next reintegration compare everything, unless a checkpoint comes before it. Durable on return.
    ///
    /// # Errors
    /// A journal cannot be removed.
    pub fn give_up_journals(&self) -> std::io::Result<()> {
        self.copies
            .iter()
            .try_for_each(|copy| copy.journal.give_up("an operator requested it"))
    }
}

fn duplicate((directory, root): &(PathBuf, OwnedFd)) -> Result<(PathBuf, OwnedFd), OpenError> {
    let root = root
        .try_clone()
        .map_err(OpenError::io("open", &directory))?;
    Ok((directory.clone(), root))
}

/// Makes the name of a state directory durable. If a power loss took it, any empty directory would pass for the copy.
fn sync_name(state_dir: &Path) -> Result<(), OpenError> {
    let path = state_dir.join("..");
    let synced = File::open(&path).and_then(|parent| parent.sync_all());
    synced.map_err(OpenError::io("sync", &path))
}
