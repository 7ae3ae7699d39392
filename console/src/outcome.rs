//! The answer to a change, or to its dry run.

use api::v1::ChangeReply;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use utoipa::ToSchema;

/// What a change did, or with `dry_run` what it would do.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum Outcome {
    Done(Done),
    Plan(Plan),
}

/// What a change did.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct Done {
    pub(crate) lines: Vec<String>,
    /// Of the module, after the change. 0: there is none, or it is not known yet.
    pub(crate) epoch: u64,
    /// The secret of a new token. It is not shown again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<String>,
    /// What to type on the server that joins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) command: Option<String>,
    /// Of the package that is now in force.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hash: Option<String>,
}

/// What a change would do.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct Plan {
    pub(crate) plan: Vec<String>,
    /// Empty: none was seen.
    pub(crate) risks: Vec<String>,
    pub(crate) notices: Vec<String>,
    /// Of the module, for `If-Match`. 0: there is none.
    pub(crate) epoch: u64,
    /// How long clients will wait, judged by the last switchovers. Null: not known.
    pub(crate) pause_ms: Option<u64>,
    /// The same change with `skcli`. Empty: it has no such command.
    pub(crate) command: String,
    /// The new and changed files of a package besides its configuration. They may run as root.
    pub(crate) scripts: Vec<String>,
    /// How the package differs from the one in force, line by line.
    pub(crate) difference: Vec<String>,
    /// Of the new package.
    pub(crate) hash: Option<String>,
}

impl Outcome {
    /// `command` holds the words behind `skcli`, or none.
    pub(crate) fn new(reply: ChangeReply, is_dry_run: bool, command: &[&str]) -> Outcome {
        let ChangeReply { lines, epoch } = reply;
        if !is_dry_run {
            return Outcome::Done(Done {
                lines,
                epoch,
                ..Done::default()
            });
        }
        let mut plan = Plan {
            epoch,
            command: skcli(command),
            ..Plan::default()
        };
        lines.into_iter().for_each(|line| plan.add(line));
        Outcome::Plan(plan)
    }

    /// For a change that is about no module.
    pub(crate) fn of_lines(lines: Vec<String>, is_dry_run: bool, command: &[&str]) -> Outcome {
        Outcome::new(ChangeReply { lines, epoch: 0 }, is_dry_run, command)
    }
}

impl Plan {
    /// Sorts a line of the daemon by its first word.
    fn add(&mut self, line: String) {
        let is_of_file = ["conf/", "bin/", "web/", "  "]
            .iter()
            .any(|start| line.starts_with(start));
        match line.split_once(": ") {
            Some(("risk", "none seen")) => {}
            Some(("risk", risk)) => self.risks.push(risk.to_owned()),
            Some(("notice", notice)) => self.notices.push(notice.to_owned()),
            _ if is_of_file && self.plan.is_empty() => self.difference.push(line),
            _ => self.plan.push(line),
        }
    }
}

/// The command as a shell reads it, or nothing without words.
pub(crate) fn skcli(words: &[&str]) -> String {
    if words.is_empty() {
        return String::new();
    }
    format!("skcli {}", module::shell_words(words))
}

/// An option of a command, or nothing when its value is empty.
pub(crate) fn option<'a>(name: &'a str, value: &'a str) -> Vec<&'a str> {
    if value.is_empty() {
        Vec::new()
    } else {
        vec![name, value]
    }
}

impl IntoResponse for Outcome {
    fn into_response(self) -> Response {
        axum::Json(self).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_is_sorted_into_its_parts() {
        let lines = [
            "bin/a: changed",
            "  + risk: no",
            "notice: b",
            "would be: c",
            "risk: none seen",
            "risk: d: e",
        ];
        let lines = lines.map(String::from).to_vec();
        let Outcome::Plan(plan) = Outcome::of_lines(lines, true, &["--reason", "it's $gone"])
        else {
            panic!("a dry run has a plan");
        };
        assert_eq!(plan.difference, ["bin/a: changed", "  + risk: no"]);
        assert_eq!(
            [plan.notices, plan.plan, plan.risks],
            [["b"], ["would be: c"], ["d: e"]]
        );
        assert_eq!(plan.command, r"skcli --reason 'it'\''s $gone'");
    }
}
