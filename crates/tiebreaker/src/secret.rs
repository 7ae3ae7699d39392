//! Files with secrets: lines of `name=value`, as people save them. They are read for each call, so a new key needs no restart.
//! No error quotes a line.

use std::io::{ErrorKind, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use crate::Error;

const FILE_BYTES_MAX: u64 = 64 << 10;

pub(crate) struct SecretFile {
    path: PathBuf,
    text: String,
}

impl SecretFile {
    /// Blocks.
    pub(crate) fn read(path: &Path) -> Result<SecretFile, Error> {
        let mut secret = SecretFile {
            path: crate::settings::absolute(path)?,
            text: String::new(),
        };
        secret.text = private_text(path).map_err(|problem| secret.error(problem))?;
        Ok(secret)
    }

    pub(crate) fn error(&self, problem: impl Into<String>) -> Error {
        Error::SecretFile {
            file: self.path.clone(),
            problem: problem.into(),
        }
    }

    /// The lines that say something, with their numbers.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines = self.text.trim_start_matches('\u{feff}').lines();
        (1..)
            .zip(lines.map(str::trim))
            .filter(|(_, line)| !line.is_empty() && !line.starts_with(['#', ';', '[']))
    }

    /// The value of `name`, which may also be written with `aws_` before it.
    pub(crate) fn value(&self, name: &str) -> Result<Option<&str>, Error> {
        let mut values = self
            .lines()
            .filter_map(|(_, line)| assignment(line))
            .map(|(found, value)| (found.to_ascii_lowercase(), value))
            .filter(|(found, _)| found.strip_prefix("aws_").unwrap_or(found) == name)
            .map(|(_, value)| value);
        let value = values.next();
        if values.any(|other| Some(other) != value) {
            return Err(self.error(format!(
                "has more than one {name}: keep only the key of this store"
            )));
        }
        Ok(value.filter(|value| !value.is_empty()))
    }
}

/// The name with `_` for `-`, and the value without quotes.
pub(crate) fn assignment(line: &str) -> Option<(String, &str)> {
    let (name, value) = line
        .strip_prefix("export ")
        .unwrap_or(line)
        .split_once('=')?;
    Some((name.trim().replace('-', "_"), unquoted(value.trim())))
}

pub(crate) fn unquoted(value: &str) -> &str {
    ['"', '\'']
        .into_iter()
        .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote))
        .unwrap_or(value)
}

fn private_text(path: &Path) -> Result<String, String> {
    let unreadable = |error: std::io::Error| match error.kind() {
        ErrorKind::NotFound => {
            "does not exist on this server: create it, readable only by root (chmod 600)".to_owned()
        }
        _ => format!("cannot be read ({error}): it must be a text file owned by root"),
    };
    // Opening a pipe would wait for a writer.
    let file = std::fs::File::options()
        .read(true)
        .custom_flags(OFlags::NONBLOCK.bits().cast_signed())
        .open(path)
        .map_err(unreadable)?;
    let facts = file.metadata().map_err(unreadable)?;
    if !facts.is_file() || facts.len() > FILE_BYTES_MAX {
        return Err("is not a small text file: name the file that holds the secret".to_owned());
    }
    if facts.uid() != 0 {
        return Err(format!(
            "does not belong to root: run `{}`",
            module::shell_words(&["chown", "root", &path.to_string_lossy()])
        ));
    }
    if facts.mode() & 0o077 != 0 {
        return Err(format!(
            "is accessible to users other than root: run `{}`",
            module::shell_words(&["chmod", "600", &path.to_string_lossy()])
        ));
    }
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    String::from_utf8(bytes).map_err(|_| "is not UTF-8: save it in that encoding".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Site, refusal, run};

    #[test]
    fn a_key_is_read_as_people_save_it() {
        for text in [
            "access_key_id=a/b=",
            "\u{feff}access_key_id=a/b=\r\n",
            "[default]\n# old\naws_access_key_id = a/b=\nregion = x\n",
            "export AWS_ACCESS_KEY_ID=\"a/b=\"\n",
            "  ACCESS_KEY_ID='a/b='  \n\n",
        ] {
            let file = SecretFile {
                path: "/key".into(),
                text: text.into(),
            };
            assert_eq!(file.value("access_key_id").unwrap(), Some("a/b="), "{text}");
        }
        let text = "[a]\naccess_key_id=1\n[b]\naccess_key_id=2".into();
        refusal(
            SecretFile {
                path: "/key".into(),
                text,
            }
            .value("access_key_id"),
            "more than one",
        );
    }

    #[test]
    #[ignore = "needs network and mount namespaces"]
    fn a_file_that_others_can_read_or_change_is_refused() {
        let site = Site::new(&[]);
        let file = site.private("key", "access_key_id=1");
        assert!(SecretFile::read(&file).is_ok());
        for (change, advice) in [
            ("chmod 640 $F", "chmod 600"),
            ("chmod 602 $F", "chmod 600"),
            ("chmod 600 $F; chown 1 $F", "chown root"),
            ("rm $F", "does not exist"),
            ("mkfifo -m 600 $F", "not a small text file"),
        ] {
            run(&format!("F={}; {change}", file.display()));
            refusal(SecretFile::read(&file), advice);
        }
    }
}
