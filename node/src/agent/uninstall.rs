//! Cleans up after a module that was uninstalled.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use fs_mirror::copy::{FormerCopy, Freshness};
use fs_mirror::{ASIDE_BELOW_STATE, CopyGroup, Epoch, is_state_of_directory};

use consensus::state::{MirrorRecord, ModuleName, ServerId};
use store::StateFile;

use super::app::scripts::Application;
use crate::member::Member;
use crate::modules::covered::CoveredList;
use crate::modules::slots;
use crate::shell::blocking::blocking;

/// Has the number of the installation to which the state of a module belongs.
const INSTALLATION_FILE: &str = "installation";

/// What the directories of `me` would have to remember of `record`. `None`: the module was never started, so an earlier note still holds.
pub(super) fn former_copy(record: &MirrorRecord, me: ServerId) -> Option<FormerCopy> {
    let was = match (record.in_sync.contains(&me), record.in_sync.len()) {
        (_, 0) => return None,
        (false, _) => Freshness::Older,
        (true, 1) => Freshness::Newer,
        (true, _) => Freshness::Equal,
    };
    let epoch = Epoch(record.epoch.0);
    Some(FormerCopy { epoch, was })
}

/// Notes in each directory which copy is newer, for the next module that has it.
pub(super) async fn leave_note(copies: &CopyGroup, former: FormerCopy) {
    for copy in copies.copies() {
        let noted = Arc::clone(copy);
        if let Err(error) = blocking(move || noted.set_former(former)).await {
            let directory = copy.directory().display();
            tracing::warn!(module = copy.module(), %error, was = ?former.was, "could not record in {directory} which copy is newer: `skcli module promote` may not warn of the older one");
        }
    }
}

/// Makes the files immutable or append-only on the disk that were so in the mirror.
pub(super) async fn restore_flags(copies: &CopyGroup) {
    for copy in copies.copies() {
        let restored = Arc::clone(copy);
        let result = blocking(move || restored.restore_flags()).await;
        report_flags(copy.module(), copy.directory(), result);
    }
}

/// The same for the directories that have left the module of `record`. Blocks.
pub(crate) fn restore_former_flags(module_dir: &Path, record: &MirrorRecord) -> io::Result<()> {
    for (directory, state_dir) in slots::former_directories(module_dir, record)? {
        let result = fs_mirror::Copy::restore_flags_of(&directory, &state_dir);
        report_flags(record.name.as_str(), &directory, result);
    }
    Ok(())
}

fn report_flags(module: &str, directory: &Path, result: io::Result<()>) {
    if let Err(error) = result
        && error.kind() != io::ErrorKind::NotFound
    {
        let directory = directory.display();
        tracing::warn!(module, %error, "could not restore all flags of chattr in {directory}: check them with `lsattr -R`");
    }
}

/// Removes the state of an uninstalled module. The data stay, and the files that a force set aside.
pub(super) async fn remove(member: &Member, module: &ModuleName, application: &Application) {
    application.deconfigure().await;
    let dir = member.paths.module(module);
    if let Err(error) = blocking(move || remove_all_but_aside(&dir)).await {
        tracing::warn!(%module, %error, "failed to remove {}", member.paths.module(module).display());
    }
    tracing::info!(%module, "module removed from this server");
}

/// Makes the state of `module` on this server that of `installation`. An earlier installation has left its own if this server was down when
/// it was uninstalled, or could not open its copy.
pub(super) async fn clear_earlier(
    member: &Member,
    module: &ModuleName,
    installation: u64,
) -> io::Result<()> {
    let directory = member.paths.module(module);
    let covered = CoveredList::of(&member.paths, module);
    blocking(move || {
        let file = StateFile::new(directory.join(INSTALLATION_FILE));
        match file.parse::<u64>()? {
            Some(stored) if stored >= installation => return Ok(()),
            Some(_) => {
                covered.release();
                remove_all_but_aside(&directory)?;
            }
            // A new directory, or one from before release 0.5.
            None => {}
        }
        fs::create_dir_all(&directory)?;
        file.write(installation.to_string())
    })
    .await
}

/// Empties the module's directory, and removes it unless a force has set files aside there: they may be all that is left of
/// acknowledged writes, and only an operator gives them up.
fn remove_all_but_aside(directory: &Path) -> io::Result<()> {
    let mut keeps_aside = false;
    let mut entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    // After an interruption, that file shows whose state is left.
    entries.sort_by_key(|entry| entry.file_name() == INSTALLATION_FILE);
    for entry in entries {
        if entry.file_name() == ASIDE_BELOW_STATE {
            keeps_aside = true;
            tracing::warn!(
                "diverged files of a forced promotion stay in {}",
                entry.path().display()
            );
        } else if !entry.file_type()?.is_dir() {
            fs::remove_file(entry.path())?;
        } else if is_state_of_directory(&entry.file_name()) {
            remove_all_but_aside(&entry.path())?;
            keeps_aside |= entry.path().try_exists()?;
        } else {
            fs::remove_dir_all(entry.path())?;
        }
    }
    if keeps_aside {
        return Ok(());
    }
    fs::remove_dir(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regression_uninstalling_keeps_what_a_force_set_aside() {
        for number in [0, 1] {
            uninstall_with_files_of_directory(number);
        }
    }

    fn uninstall_with_files_of_directory(number: usize) {
        let directory = tempfile::tempdir().unwrap();
        let module = directory.path().join("m");
        let aside = fs_mirror::state_of_directory(&module, number).join(ASIDE_BELOW_STATE);
        let kept = aside.join("5/removed");
        fs::create_dir_all(&kept).unwrap();
        fs::write(kept.join("rows"), "acknowledged").unwrap();
        fs::create_dir(module.join("package")).unwrap();
        fs::write(module.join("epoch"), "7").unwrap();
        remove_all_but_aside(&module).unwrap();
        let left: Vec<_> = fs::read_dir(&module).unwrap().collect();
        assert_eq!(left.len(), 1);
        assert_eq!(
            fs::read_to_string(kept.join("rows")).unwrap(),
            "acknowledged"
        );

        fs::remove_dir_all(aside).unwrap();
        remove_all_but_aside(&module).unwrap();
        assert!(!module.exists());
    }
}
