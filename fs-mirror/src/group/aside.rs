//! The files that were set aside from the directories of a module.

use std::io;
use std::time::SystemTime;

use crate::copy::SealedError;
use crate::{Amount, Aside, AsideSet, Epoch, SavedTree, Unsaved};

/// One [`Aside`] for each directory, and one for each place that the module has used before.
#[derive(Clone, Debug)]
pub struct AsideGroup(pub(super) Vec<Aside>, pub(super) Vec<Aside>);

impl AsideGroup {
    /// Every place that may have sets.
    pub fn places(&self) -> impl Iterator<Item = &Aside> {
        self.0.iter().chain(&self.1)
    }

    /// The sets of all directories, the oldest first. Sets of several directories may have the same epoch.
    ///
    /// # Errors
    /// Something cannot be read.
    pub fn sets(&self, files_max: usize) -> io::Result<Vec<AsideSet>> {
        let mut sets = Vec::new();
        for aside in self.places() {
            sets.extend(aside.sets(files_max)?);
        }
        sets.sort_by_key(|set| set.since);
        Ok(sets)
    }

    /// The saved trees, oldest first and then in the order of the directories; `None` if they could not be listed. Does no I/O.
    pub fn trees(&self) -> Option<Vec<SavedTree>> {
        let trees: Option<Vec<_>> = self.0.iter().map(Aside::trees).collect();
        let mut trees = trees?.concat();
        trees.sort_by_key(|tree| (tree.since, tree.number));
        Some(trees)
    }

    /// Why [`crate::CopyGroup::save_diverged`] holds the resync back, if it has failed or takes long. Does no I/O.
    pub fn unsaved(&self, since: Epoch) -> Option<Unsaved> {
        self.0.first()?.saver.unsaved(since)
    }

    /// Removes the sets of this epoch from every directory; false when there is none.
    ///
    /// # Errors
    /// Something cannot be removed; the rest may be gone.
    pub fn discard(&self, since: Epoch) -> io::Result<bool> {
        self.places()
            .try_fold(false, |any, aside| Ok(aside.discard(since)? || any))
    }

    /// The sum of [`Aside::foreign`].
    ///
    /// # Errors
    /// Something cannot be read.
    pub fn foreign(&self) -> io::Result<Amount> {
        let mut sum = Amount::default();
        for aside in &self.0 {
            let amount = aside.foreign()?;
            sum.files += amount.files;
            sum.bytes += amount.bytes;
        }
        Ok(sum)
    }

    /// True when [`Aside::foreign_exists`] holds for any directory.
    ///
    /// # Errors
    /// Something cannot be read.
    pub fn foreign_exists(&self) -> io::Result<bool> {
        self.any(|aside| aside.foreign_exists())
    }

    /// True when [`Aside::is_modified_between`] holds for any directory.
    ///
    /// # Errors
    /// Something cannot be read.
    pub fn is_modified_between(&self, from: SystemTime, to: SystemTime) -> io::Result<bool> {
        self.any(|aside| aside.is_modified_between(from, to))
    }

    /// True when [`Aside::is_changed_by_hand`] holds for any directory.
    ///
    /// # Errors
    /// Something cannot be read.
    pub fn is_changed_by_hand(&self, was_covered: bool) -> io::Result<bool> {
        self.any(|aside| aside.is_changed_by_hand(was_covered))
    }

    /// True if any directory has not finished its first sync.
    pub fn has_new_directory(&self) -> bool {
        self.0.iter().any(Aside::is_of_new_copy)
    }

    /// Calls [`Aside::note_by_hand`] for every directory.
    pub fn note_by_hand(&self) {
        self.0.iter().for_each(Aside::note_by_hand);
    }

    /// Calls [`Aside::keep_all`] for every directory, because their files belong together.
    ///
    /// # Errors
    /// A note cannot be written.
    pub fn keep_all(&self) -> Result<(), SealedError> {
        self.0.iter().try_for_each(Aside::keep_all)
    }

    /// Asks every directory, also after the first "yes", because some questions change something.
    fn any(&self, ask: impl Fn(&Aside) -> io::Result<bool>) -> io::Result<bool> {
        self.0
            .iter()
            .try_fold(false, |any, aside| Ok(ask(aside)? || any))
    }
}
