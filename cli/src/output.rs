//! Standard output and standard error. Only `confirm` writes to the terminal besides this file.

use crate::failure::{FAILED, Failure};
use crate::render::{self, cluster, json, module};
use api::v1::ChangeReply;
use serde_json::Value;
use std::io::{self, IsTerminal, Write};

pub(crate) struct Output {
    is_json: bool,
    is_coloured: bool,
}

impl Output {
    pub(crate) fn new(is_json: bool) -> Output {
        // https://no-color.org: any value but the empty one turns colours off.
        let is_plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Output {
            is_json,
            is_coloured: !is_plain
                && io::stdout().is_terminal()
                && crate::platform::enable_colours(),
        }
    }

    /// Prints the answer of a verb, with `--json` as one document. Returns exit code 0.
    pub(crate) fn answer(
        &self,
        json: impl FnOnce() -> Value,
        text: impl FnOnce() -> String,
    ) -> Result<u8, Failure> {
        let rendered = if self.is_json {
            format!("{:#}\n", json())
        } else {
            self.dress(&text())
        };
        self.bytes(rendered.as_bytes()).map(|()| 0)
    }

    /// Returns the exit code, which holds even if the line cannot be written.
    pub(crate) fn plugin_result(&self, (state, line): &(render::nagios::State, String)) -> u8 {
        let _ = match self.is_json {
            true => writeln!(
                io::stdout(),
                "{}",
                serde_json::json!({ "exit_code": *state as u8, "line": line })
            ),
            false => writeln!(io::stdout(), "{}", render::clean(line)),
        };
        *state as u8
    }

    /// Prints the plan of a dry run.
    pub(crate) fn planned(&self, plan: &[String]) -> Result<u8, Failure> {
        self.answer(|| json::planned(plan), || cluster::planned(plan))
    }

    /// The same for a plan whose `changes` a program counts.
    pub(crate) fn planned_changes(
        &self,
        plan: &[String],
        changes: usize,
        pending: &[String],
    ) -> Result<u8, Failure> {
        let document = || {
            let mut document = json::planned(plan);
            document["changes"] = changes.into();
            document["pending"] = pending.into();
            document
        };
        self.answer(document, || cluster::planned(plan))
    }

    /// Prints the result of a change.
    pub(crate) fn changed(&self, lines: &[String]) -> Result<u8, Failure> {
        self.answer(|| json::changed(lines), || cluster::changed(lines))
    }

    /// Prints the result of a change, or the plan of its dry run.
    pub(crate) fn change(&self, is_dry_run: bool, reply: &ChangeReply) -> Result<u8, Failure> {
        match is_dry_run {
            true => self.planned(&reply.lines),
            false => self.changed(&reply.lines),
        }
    }

    /// The same for a change of the module `name`.
    pub(crate) fn module_change(
        &self,
        name: &str,
        is_dry_run: bool,
        reply: &ChangeReply,
    ) -> Result<u8, Failure> {
        self.answer(
            || json::change(name, is_dry_run, reply),
            || module::change(is_dry_run, reply),
        )
    }

    /// Prints one item of a stream, with `--json` as a document on one line.
    pub(crate) fn line(
        &self,
        json: impl FnOnce() -> Value,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        let rendered = if self.is_json {
            format!("{}\n", json())
        } else {
            self.dress(&text())
        };
        self.bytes(rendered.as_bytes())
    }

    /// As `line`, but on a terminal the text takes the place of the one before.
    pub(crate) fn screen(
        &self,
        json: impl FnOnce() -> Value,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        if self.is_coloured && !self.is_json {
            self.bytes(b"\x1b[H\x1b[J")?;
        }
        self.line(json, || text() + "\n")
    }

    /// Removes control characters, because the text may come from scripts or other servers.
    fn dress(&self, text: &str) -> String {
        let clean = render::clean(text);
        if self.is_coloured {
            render::paint(&clean)
        } else {
            clean
        }
    }

    pub(crate) fn bytes(&self, bytes: &[u8]) -> Result<(), Failure> {
        let mut stdout = io::stdout().lock();
        match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
            // The reader closed the pipe, as `head` does. That is no failure.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
            written => written.map_err(Failure::io("write", "standard output")),
        }
    }

    /// Prints a line that precedes the answer; with `--json` on standard error, so that the output stays one document.
    pub(crate) fn progress(&self, line: &str) -> Result<(), Failure> {
        if !self.is_json {
            return self.bytes(format!("{}\n", self.dress(line)).as_bytes());
        }
        let _ = writeln!(io::stderr(), "{}", render::clean(line));
        Ok(())
    }

    /// Tells a person something beside the answer. Scripts do not see it.
    pub(crate) fn hint(&self, text: &str) {
        let is_person = io::stdout().is_terminal() && io::stderr().is_terminal();
        if is_person && !self.is_json {
            // Without the hint the answer is still whole.
            let _ = writeln!(io::stderr(), "{}", render::clean(text));
        }
    }

    /// Prints a failure on standard error, or with `--json` on standard output. Returns its exit code.
    pub(crate) fn failure(&self, failure: &Failure) -> u8 {
        let written = if self.is_json {
            self.bytes(format!("{:#}\n", render::failure_json(failure)).as_bytes())
                .is_ok()
        } else {
            io::stderr()
                .write_all(render::clean(&render::failure(failure)).as_bytes())
                .is_ok()
        };
        if written { failure.exit_code() } else { FAILED }
    }
}
