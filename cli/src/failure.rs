//! The ways to fail, each with its text for the operator and its exit code. `skcli --help` lists the exit codes.

use api::v1::Explained;
use module::{ConfigError, ConfigErrors, PackageError};
use prost::Message;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::{Code, Status};

pub(crate) const FAILED: u8 = 1;
/// The command that checks the files of a module.
pub(crate) const CHECK_MODULE: &str = "skcli module check";
/// The command line, a configuration or a package is wrong.
pub(crate) const USAGE: u8 = 2;
pub(crate) const UNREACHABLE: u8 = 3;
/// The rules of the cluster or its present state do not allow the change.
pub(crate) const REFUSED: u8 = 4;
/// The change may have been made, or may still be made.
pub(crate) const NO_ANSWER: u8 = 5;
/// `module verify` has found differences, and they are still there.
pub(crate) const DIFFERS: u8 = 6;
/// `cluster check` cannot say that all is well.
pub(crate) const NOT_READY: u8 = 7;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// clap accepted the command line, but the verb does not.
    #[error("{what}")]
    Usage { what: String, next: String },
    /// A command line of SafeKit that does not run here.
    #[error("{what}")]
    Untranslated {
        what: String,
        why: String,
        next: String,
    },
    /// Its text is the first mistake; `others` returns the rest.
    #[error("{}", placed(file, errors.first()))]
    Configuration {
        file: PathBuf,
        errors: ConfigErrors,
        /// The command that checks such a file.
        check: &'static str,
    },
    #[error("{}: {error}", file.display())]
    Package {
        file: PathBuf,
        error: Box<PackageError>,
    },
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error("the daemon cannot be reached at {}", socket.display())]
    Unreachable { socket: PathBuf, source: io::Error },
    #[error("the console at {url} cannot be reached")]
    NoConsole {
        url: String,
        why: String,
        next: &'static str,
    },
    #[error("the daemon did not respond within {} s", after.as_secs())]
    Silent { after: Duration },
    /// The daemon has accepted `leave`, but has not come back without its cluster.
    #[error("this server has not finished leaving its cluster after {} s", after.as_secs())]
    NotLeft { after: Duration },
    /// The connection ended during the call.
    #[error("the connection to the daemon was lost before it responded")]
    Broken,
    /// The daemon answered with an error.
    #[error("{}", explained.what)]
    Refused {
        code: Code,
        explained: Box<Explained>,
    },
}

impl Failure {
    pub(crate) fn usage(what: impl Into<String>, next: impl Into<String>) -> Failure {
        Failure::Usage {
            what: what.into(),
            next: next.into(),
        }
    }

    /// For `map_err`.
    pub(crate) fn io<E: Into<io::Error>>(
        action: &'static str,
        path: impl AsRef<Path>,
    ) -> impl Fn(E) -> Failure {
        move |error| Failure::Io {
            action,
            path: path.as_ref().to_owned(),
            source: error.into(),
        }
    }

    /// Turns the error of a call into a failure. A daemon puts an `Explained` into its errors.
    pub(crate) fn from_status(status: Status) -> Failure {
        use std::error::Error;
        let is_transport = status
            .source()
            .is_some_and(|source| source.is::<tonic::transport::Error>());
        let explained = Explained::decode(status.details())
            .ok()
            .filter(|explained| !explained.what.is_empty());
        match explained {
            Some(explained) => Failure::Refused {
                code: status.code(), explained: Box::new(explained),
            },
            None if is_transport => Failure::Broken,
            None if status.code() == Code::Unimplemented => Failure::Refused {
                code: status.code(),
                explained: Box::new(Explained {
                    what: "the daemon on this server does not support this command".to_owned(),
                    why: "it has not been restarted since the update, so it still runs the earlier release; a restart moves its modules to another server".to_owned(),
                    next_command: "systemctl restart sidekick".to_owned(),
                    ..Explained::default()
                }),
            },
            None => {
                let what = if status.message().is_empty() {
                    status.code().description()
                } else {
                    status.message()
                };
                let explained = Explained {
                    what: what.to_owned(),
                    ..Explained::default()
                };
                Failure::Refused {
                    code: status.code(), explained: Box::new(explained),
                }
            }
        }
    }

    /// The mistakes of a configuration behind the first one.
    pub(crate) fn others(&self) -> Vec<String> {
        match self {
            Failure::Configuration { file, errors, .. } => {
                let others = errors.iter().skip(1);
                others.map(|error| placed(file, error)).collect()
            }
            _ => Vec::new(),
        }
    }

    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Failure::Usage { .. }
            | Failure::Untranslated { .. }
            | Failure::Configuration { .. } => USAGE,
            Failure::Package { error, .. } if matches!(**error, PackageError::Io { .. }) => FAILED,
            Failure::Package { .. } => USAGE,
            Failure::Io { .. } => FAILED,
            Failure::Unreachable { .. } | Failure::NoConsole { .. } => UNREACHABLE,
            Failure::Silent { .. } | Failure::NotLeft { .. } | Failure::Broken => NO_ANSWER,
            Failure::Refused { code, .. } => exit_code_of(*code),
        }
    }

    /// The reason, or an empty text.
    pub(crate) fn why(&self) -> String {
        match self {
            Failure::Unreachable { source, .. } => match source.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
                    "the daemon is not running".to_owned()
                }
                io::ErrorKind::PermissionDenied => {
                    "only root and the group sidekick may connect to it".to_owned()
                }
                _ => source.to_string(),
            },
            Failure::Silent { .. } | Failure::Broken => {
                "the daemon may still complete the command".to_owned()
            }
            Failure::NotLeft { .. } => {
                "its daemon is still stopping the applications, or has not restarted".to_owned()
            }
            Failure::Untranslated { why, .. } | Failure::NoConsole { why, .. } => why.clone(),
            Failure::Refused { explained, .. } => explained.why.clone(),
            Failure::Usage { .. }
            | Failure::Configuration { .. }
            | Failure::Package { .. }
            | Failure::Io { .. } => String::new(),
        }
    }

    /// The command that helps, or an empty text.
    pub(crate) fn next_command(&self) -> String {
        match self {
            Failure::Usage { next, .. } | Failure::Untranslated { next, .. } => next.clone(),
            Failure::Unreachable { socket, source } => match source.kind() {
                io::ErrorKind::PermissionDenied => "sudo skcli ...".to_owned(),
                _ => start_command(socket),
            },
            Failure::NoConsole { next, .. } => (*next).to_owned(),
            Failure::Silent { .. } | Failure::Broken => "skcli cluster events".to_owned(),
            Failure::NotLeft { .. } => "journalctl -u sidekick".to_owned(),
            Failure::Refused { explained, .. } => explained.next_command.clone(),
            Failure::Configuration { file, check, .. } => {
                // Within a package the configuration is no file that could be checked alone.
                let package = file.ancestors().nth(2).filter(|above| above.is_file());
                format!("{check} {}", quoted(package.unwrap_or(file)))
            }
            Failure::Package { file, .. } => format!("{CHECK_MODULE} {}", quoted(file)),
            Failure::Io { .. } => String::new(),
        }
    }
}

/// A mistake as compilers print it, so that editors jump to its place.
fn placed(file: &Path, error: &ConfigError) -> String {
    let (at, problem) = (error.at, &error.problem);
    format!("{}:{}:{}: {problem}", file.display(), at.line, at.column)
}

/// Finds the root directory of the daemon in the path of its socket, unless `--socket` named an unusual path.
fn start_command(socket: &Path) -> String {
    let root = socket
        .to_str()
        .and_then(|path| path.strip_suffix("/run/sidekick/control.sock"));
    match root {
        Some("") if Path::new("/etc/sidekick-boot").exists() => {
            "repeat the command on a host, because no daemon runs inside a protected system"
                .to_owned()
        }
        Some("") => "systemctl start sidekick".to_owned(),
        Some(root) => module::shell_words(&["sknode", "--root", root]),
        None => "sknode".to_owned(),
    }
}

fn quoted(path: &Path) -> String {
    crate::platform::shell_words(&[path.display().to_string()])
}

fn exit_code_of(code: Code) -> u8 {
    match code {
        Code::InvalidArgument | Code::OutOfRange => USAGE,
        Code::NotFound
        | Code::AlreadyExists
        | Code::FailedPrecondition
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::ResourceExhausted
        | Code::Unimplemented => REFUSED,
        Code::Unavailable | Code::DeadlineExceeded | Code::Aborted | Code::Cancelled => NO_ANSWER,
        Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => FAILED,
    }
}
