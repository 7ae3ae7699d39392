//! The file of the named contexts. It holds tokens, so only its owner may read it.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::Console;
use crate::failure::Failure;
use crate::platform::{self, SETTINGS};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Contexts {
    pub(crate) current: Option<String>,
    pub(crate) contexts: BTreeMap<String, Console>,
}

impl Contexts {
    pub(crate) fn load() -> Result<Contexts, Failure> {
        match path().filter(|path| path.exists()) {
            Some(path) => Contexts::read(&path),
            None => Ok(Contexts::default()),
        }
    }

    fn read(path: &Path) -> Result<Contexts, Failure> {
        let failed = Failure::io::<io::Error>("read", path);
        let shown = path.display();
        if platform::is_open_to_others(&fs::metadata(path).map_err(&failed)?) {
            let what = format!("{shown} contains tokens and is accessible to other users");
            return Err(Failure::usage(
                what,
                module::shell_words(&["chmod", "600", &path.to_string_lossy()]),
            ));
        }
        // The text of the error could quote a token.
        serde_json::from_slice(&fs::read(path).map_err(&failed)?).map_err(|error| {
            let what = format!("{shown}:{}: not a valid contexts file", error.line());
            Failure::usage(what, "correct the file, or remove it")
        })
    }

    pub(crate) fn get(&self, name: &str) -> Result<&Console, Failure> {
        let unknown =
            || Failure::usage(format!("there is no context {name}"), "skcli context list");
        self.contexts.get(name).ok_or_else(unknown)
    }

    pub(crate) fn save(&self) -> Result<(), Failure> {
        let no_home = || {
            Failure::usage(
                "contexts need a home directory",
                format!("set {}", SETTINGS.0),
            )
        };
        let path = path().ok_or_else(no_home)?;
        self.write(&path).map_err(Failure::io("write", &path))
    }

    /// Replaces the file in one step.
    fn write(&self, path: &Path) -> io::Result<()> {
        if let Some(directory) = path.parent() {
            platform::create_private_directory(directory)?;
        }
        let new = path.with_extension(std::process::id().to_string());
        write_private(&new, &serde_json::to_vec_pretty(self)?)?;
        fs::rename(new, path)
    }
}

/// Makes a file that only its owner can read. It replaces none, and leaves no half.
pub(crate) fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = platform::create_new(path, 0o600)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    if written.is_err() {
        // The first error is the one to tell.
        let _ = fs::remove_file(path);
    }
    written
}

fn path() -> Option<PathBuf> {
    let directory = |name: &str| {
        let path = std::env::var_os(name).map(PathBuf::from);
        path.filter(|path| path.is_absolute())
    };
    let home = || directory(SETTINGS.0).map(|home| home.join(SETTINGS.1));
    let settings = directory("XDG_CONFIG_HOME").or_else(home)?;
    Some(settings.join("sidekick/contexts.json"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    const STORED: &str = r#"{"current": "a", "contexts": {
        "a": {"url": "https://s1:9454", "token": "skt_a", "trust": {"fingerprint": "00"}},
        "b": {"url": "https://s2:9454", "token": "skt_b", "trust": {"authorities": "PEM"}}}}"#;

    #[test]
    fn the_stored_file_opens_unless_others_may_read_it() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("sidekick/contexts.json");
        let stored: Contexts = serde_json::from_str(STORED).unwrap();
        stored.write(&path).unwrap();
        let read = Contexts::read(&path).unwrap();
        assert_eq!(read.current.as_deref(), Some("a"));
        assert_eq!(read.get("b").unwrap().token, "skt_b");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let refused = Contexts::read(&path).err().unwrap();
        assert!(refused.next_command().starts_with("chmod 600"));
    }
}
