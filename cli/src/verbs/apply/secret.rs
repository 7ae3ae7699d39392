//! The secret that the machines of a file share. It goes to the daemon of this machine and nowhere else, and has no `Debug`.

use crate::failure::Failure;
use std::path::Path;

const VARIABLE: &str = "SIDEKICK_SECRET";
const CHARACTERS_MIN: usize = 32;
const MAKE_ONE: &str = "(umask 077; openssl rand -hex 32 >secret)    # once; copy it to each machine, and add --secret-file secret";

pub(super) struct Secret(Option<String>);

impl Secret {
    pub(super) fn none() -> Secret {
        Secret(None)
    }

    /// Reads `file`, or else the environment. A cluster that has all its members needs none.
    pub(super) fn find(file: Option<&Path>) -> Result<Secret, Failure> {
        let text = match file {
            Some(file) => Some(read(file)?),
            None => std::env::var(VARIABLE).ok().filter(|text| !text.is_empty()),
        };
        let text = text.map(|text| text.trim().to_owned());
        if text
            .as_ref()
            .is_some_and(|text| text.chars().count() < CHARACTERS_MIN)
        {
            return Err(usage(format!(
                "the shared secret needs at least {CHARACTERS_MIN} random characters, because anyone who guesses it can join"
            )));
        }
        Ok(Secret(text))
    }

    pub(super) fn text(&self) -> Result<String, Failure> {
        self.0.clone().ok_or_else(|| {
            usage(format!(
                "some machines have not joined yet, and the shared secret is neither in --secret-file nor in {VARIABLE}"
            ))
        })
    }
}

/// No message repeats the path of a file that is missing: it may be the secret itself, given by mistake.
fn read(file: &Path) -> Result<String, Failure> {
    let metadata = std::fs::metadata(file)
        .map_err(|error| usage(format!("cannot access --secret-file: {error}")))?;
    read_private(file, &metadata, "shared secret")
}

/// A password or a key that the file names. `None` if it does not exist.
pub(super) fn read_optional(file: &Path) -> Result<Option<String>, Failure> {
    match std::fs::metadata(file) {
        Ok(metadata) => read_private(file, &metadata, "secret").map(Some),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Failure::io("read", file)(source)),
    }
}

fn read_private(file: &Path, metadata: &std::fs::Metadata, kind: &str) -> Result<String, Failure> {
    if metadata.is_file() && crate::platform::is_open_to_others(metadata) {
        return Err(Failure::usage(
            format!(
                "the {kind} in {} is accessible to other users",
                file.display()
            ),
            module::shell_words(&["chmod", "600", &file.to_string_lossy()]),
        ));
    }
    let bytes = crate::package::read_file(file)?;
    let text = module::text_of(&bytes).map(|text| text.into_owned());
    text.ok_or_else(|| usage(format!("{} is not a text file", file.display())))
}

fn usage(what: String) -> Failure {
    Failure::usage(what, MAKE_ONE)
}
