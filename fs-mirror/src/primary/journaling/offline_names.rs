//! Finds the names that were created or removed offline. The times of a directory show only that some were.

use std::collections::BTreeSet;
use std::io;

use super::Journaling;
use crate::fs::shipping::Completion;
use crate::journal::marks::{Mark, Marks, Part, Reach, joined};
use crate::stream::notice::ToSecondary;
use crate::stream::probe::{Finding, Probe, Question};

type Names = BTreeSet<Box<[u8]>>;

impl<C: Completion> Journaling<C> {
    /// Adds marks for the names that may differ in each directory that either server has marked with [`Part::Names`].
    pub(super) fn mark_offline_names(&self, theirs: &[Mark]) -> io::Result<()> {
        let journal = &self.copy.journal;
        let Some(mut marks) = journal.marks() else {
            return Ok(());
        };
        marks.add_all_fine(theirs);
        for directory in &marks.edited_directories {
            let ours = list_names(directory, |probe| Ok(Some(self.copy.probe(&probe))))?;
            let Some(mut found) =
                differing(&marks, directory, &ours, &self.their_names(directory)?)
            else {
                return journal
                    .give_up(format!("{}/{} and one of its subdirectories were both changed while a copy was not mounted", self.copy.directory().display(), directory.escape_ascii()));
            };
            if directory.is_empty() && !self.has_equal_root()? {
                // Only a complete listing carries the attributes of the root.
                found.push(Mark {
                    path: Vec::new(),
                    part: Part::Below(Reach::Directory),
                });
            }
            journal.mark_all(found)?;
        }
        Ok(())
    }

    fn has_equal_root(&self) -> io::Result<bool> {
        let probe = Question::Status.about(&[]);
        Ok(
            match (self.copy.probe(&probe), self.ask(vec![probe])?.pop()) {
                (Finding::Status(ours), Some(Finding::Status(theirs))) => {
                    (ours.mode, ours.owner, ours.xattrs_digest)
                        == (theirs.mode, theirs.owner, theirs.xattrs_digest)
                }
                _unreadable => false,
            },
        )
    }

    /// All at once, because a removal may move the positions in a directory.
    pub(in crate::primary) fn their_names(&self, path: &[u8]) -> io::Result<Names> {
        list_names(path, |probe| Ok(self.ask(vec![probe])?.pop()))
    }

    pub(in crate::primary) fn ask(&self, probes: Vec<Probe>) -> io::Result<Vec<Finding>> {
        let count = probes.len();
        let is_sent = self
            .replicator
            .notify(self.session, &ToSecondary::Probes(probes));
        let findings = is_sent.then(|| self.dialogue.findings()).flatten();
        findings
            .filter(|findings| findings.len() == count)
            .ok_or(io::ErrorKind::ConnectionAborted.into())
    }
}

fn list_names(
    path: &[u8],
    ask: impl Fn(Probe) -> io::Result<Option<Finding>>,
) -> io::Result<Names> {
    let (mut all, mut position) = (Names::new(), Some(0));
    while let Some(from) = position.take() {
        if let Some(Finding::Names { names, next }) = ask(Question::Names { from }.about(path))? {
            all.extend(names.into_iter().map(Vec::into_boxed_slice));
            position = next;
        }
    }
    Ok(all)
}

/// `None` when both copies have a subdirectory that was edited too. It may be another one, with other hard links to the rest of the tree.
fn differing(marks: &Marks, directory: &[u8], ours: &Names, theirs: &Names) -> Option<Vec<Mark>> {
    let mut found = Vec::new();
    for name in ours.union(theirs) {
        let path = joined(directory, name);
        let is_common = ours.contains(name) && theirs.contains(name);
        if is_common && marks.edited_directories.contains(&path) {
            return None;
        } else if !is_common || marks.covers(&path, &Part::WHOLE) {
            found.push(Mark {
                path,
                part: Part::WHOLE,
            });
        } else if marks.covers(&path, &Part::NAME) {
            // The application may have recreated a file that was removed offline. Its holes have no marks.
            found.push(Mark {
                path,
                part: Part::Bytes(0..u64::MAX),
            });
        }
    }
    Some(found)
}
