//! The command `safekit`, which scripts and checkers of SafeKit's packages call as `$SAFE/safekit`.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Writes the command into `directory`. It runs the `skcli` of `programs` for the daemon that works in `root`.
///
/// # Errors
/// The directory or the file cannot be written.
pub fn write_safekit(directory: &Path, programs: &Path, root: &Path) -> io::Result<()> {
    let text = format!(
        "#!/bin/sh\n# Written by sknode: SafeKit's commands for skcli.\nSIDEKICK_ROOT={} exec {} safekit \"$@\"\n",
        quoted(root),
        quoted(&programs.join("skcli")),
    );
    let path = directory.join("safekit");
    if fs::read_to_string(&path).is_ok_and(|present| present == text) {
        return Ok(());
    }
    fs::create_dir_all(directory)?;
    // A script that runs the former file goes on with it.
    let new = directory.join("safekit.new");
    fs::write(&new, text)?;
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755))?;
    fs::rename(new, path)
}

/// One word of a shell.
pub(super) fn quoted(path: &Path) -> String {
    module::shell_words(&[path.to_string_lossy()])
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Goal: the command passes every argument on, for the right daemon, whatever characters the paths have.
    #[test]
    fn safekit_passes_its_arguments_to_skcli() {
        let folder = tempfile::tempdir().unwrap();
        let programs = folder.path().join("it's here");
        fs::create_dir(&programs).unwrap();
        let skcli = programs.join("skcli");
        fs::write(
            &skcli,
            "#!/bin/sh\necho \"$SIDEKICK_ROOT\"\nprintf '<%s>' \"$@\"\n",
        )
        .unwrap();
        fs::set_permissions(&skcli, fs::Permissions::from_mode(0o755)).unwrap();
        let safe = folder.path().join("safe");
        for _ in 0..2 {
            write_safekit(&safe, &programs, Path::new("/a root")).unwrap();
        }
        let ran = Command::new(safe.join("safekit"))
            .args(["printi", "two words"])
            .output();
        let said = String::from_utf8(ran.unwrap().stdout).unwrap();
        assert_eq!(said, "/a root\n<safekit><printi><two words>");
    }
}
