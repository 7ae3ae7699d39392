//! The name of a module, which its own scripts may leave out.

use super::values::module_name;
use clap::Args;

/// A module that scripts of its package need not name.
#[derive(Debug, Args)]
pub(crate) struct Calling {
    /// Name of the module [default: the one whose script calls, from SK_MODULE]
    #[arg(short = 'm', long = "module", value_name = "MODULE", value_parser = module_name)]
    pub(crate) module: Option<String>,
}

/// The module whose script calls. The daemon gives its name to every script.
pub(crate) fn calling_module() -> Option<String> {
    let name = std::env::var("SK_MODULE").ok();
    name.filter(|name| !name.is_empty())
}
