//! `skcli module errd` and `skcli module failures`

use super::calling::Calling;
use super::values::{author_name, module_name};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

#[derive(Debug, Args)]
pub(crate) struct Errd {
    /// What to do
    #[arg(value_parser = ["enable", "disable", "list"])]
    pub(crate) action: String,
    /// A class of `<proc>` other than prim, both, pre, second and sec
    #[arg(required_if_eq_any = [("action", "enable"), ("action", "disable")], value_parser = NonEmptyStringValueParser::new())]
    class: Option<String>,
    #[command(flatten)]
    name: Calling,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Errd {
    /// Returns the module and the class. In `list WORD`, the word is the module unless that is known otherwise.
    pub(crate) fn get(&self, calling: Option<String>) -> (Option<String>, Option<String>) {
        match (self.name.get(calling), &self.class) {
            (None, Some(word)) if self.action == "list" => (module_name(word).ok(), None),
            (module, class) => (module, class.clone()),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Failures {
    #[command(flatten)]
    pub(crate) name: Calling,
    /// Add one failure first
    #[arg(long, conflicts_with = "reset")]
    pub(crate) add: bool,
    /// Reset the count
    #[arg(long)]
    pub(crate) reset: bool,
    /// Author to record in the log [default: you]
    #[arg(short = 'i', long = "by", value_name = "WHO", value_parser = author_name)]
    pub(crate) by: Option<String>,
    /// Show the plan and its risks, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}
