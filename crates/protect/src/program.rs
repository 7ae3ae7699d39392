//! Runs the programs of the system, without a shell.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::error::{Context as _, Error, Result};

pub(crate) fn command(program: impl AsRef<OsStr>, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .stdin(Stdio::null())
        .env_clear()
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command
}

/// The output of a program that must succeed.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let output = command.output().at("run", command.get_program())?;
    checked(command, &output)
}

/// The output of a query, which fails if one of its keys is unknown.
pub(crate) fn query(command: &mut Command) -> Result<String> {
    let output = command.output().at("run", command.get_program())?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The output of `command`, or the first line of its error message.
fn checked(command: &Command, output: &Output) -> Result<String> {
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let name = Path::new(command.get_program())
        .file_name()
        .unwrap_or_default()
        .display();
    let message = String::from_utf8_lossy(&output.stderr);
    let message = message.lines().next().map_or_else(
        || output.status.to_string(),
        |it| it.trim_end_matches('.').to_owned(),
    );
    Err(Error::new(format!("{name}: {message}"), ""))
}
