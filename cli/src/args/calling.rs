//! The name of a module, which its own scripts may leave out.

use super::values::module_name;
use clap::Args;

/// A module that scripts of its package need not name.
#[derive(Debug, Args)]
pub(crate) struct Calling {
    #[command(flatten)]
    flag: CallingFlag,
    /// Name of the module [default in its scripts: SK_MODULE]
    #[arg(value_name = "NAME", value_parser = module_name, conflicts_with = "module")]
    positional: Option<String>,
}

impl Calling {
    /// `calling` is the module whose script runs the command.
    pub(crate) fn get(&self, calling: Option<String>) -> Option<String> {
        let given = self.flag.module.as_ref().or(self.positional.as_ref());
        given.cloned().or(calling)
    }
}

/// Only `-m NAME`, for a command whose own arguments take the place of NAME.
#[derive(Debug, Args)]
pub(crate) struct CallingFlag {
    /// Name of the module
    #[arg(short = 'm', long = "module", value_name = "MODULE", value_parser = module_name)]
    pub(crate) module: Option<String>,
}

/// The module whose script calls. The daemon gives its name to every script.
pub(crate) fn calling_module() -> Option<String> {
    let name = std::env::var("SK_MODULE").ok();
    name.filter(|name| !name.is_empty())
}
