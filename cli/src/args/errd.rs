//! `skcli module errd` and `skcli module failures`

use super::calling::Calling;
use super::values::author_name;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;

#[derive(Debug, Args)]
pub(crate) struct Errd {
    /// What to do
    #[arg(value_parser = ["enable", "disable", "list"])]
    pub(crate) action: String,
    /// A class of `<proc>` other than prim, both, pre, second and sec
    #[arg(required_if_eq_any = [("action", "enable"), ("action", "disable")], value_parser = NonEmptyStringValueParser::new())]
    pub(crate) class: Option<String>,
    #[command(flatten)]
    pub(crate) name: Calling,
    /// Say what would be done and what it risks, do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Failures {
    #[command(flatten)]
    pub(crate) name: Calling,
    /// Count one more first
    #[arg(long, conflicts_with = "reset")]
    pub(crate) add: bool,
    /// Begin the count anew
    #[arg(long)]
    pub(crate) reset: bool,
    /// Who asks, for the log [default: you]
    #[arg(short = 'i', long = "by", value_name = "WHO", value_parser = author_name)]
    pub(crate) by: Option<String>,
    /// Say what would be done and what it risks, do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}
