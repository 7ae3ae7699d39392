//! `<user>`: deadlines, output and variables of the scripts in `bin/`.

use super::reading::{Reading, is_macro_name};
use crate::error::{ConfigError, Problem};
use crate::position::Position;
use crate::xml::Element;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a script may take when the file does not say.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(300);
/// KiB of output kept of each run of a script when the file does not say.
const LOG_KIB: u64 = 2048;
/// The most KiB that the file may ask for.
const LOG_KIB_MAX: u64 = 1_048_576;
/// Most variables.
const VARIABLES_MAX: usize = 256;
/// Sidekick sets these itself.
const RESERVED_PREFIXES: &[&str] = &["SAFE", "SK_"];

/// `<user>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct User {
    /// Where it stands.
    #[serde(skip)]
    pub at: Position,
    /// Deadline of a start script. Sidekick's own attribute `starttimeout`, 300 s without it.
    pub start_timeout: Duration,
    /// Deadline of a stop script, then it is run again with `force`.
    pub nice_stop_timeout: Duration,
    /// Deadline of a stop script with `force`, then everything of the module is killed.
    pub force_stop_timeout: Duration,
    /// The output of scripts is kept.
    pub logging: bool,
    /// KiB of output kept of each run.
    pub log_kib_max: u64,
    /// Variables for the scripts.
    pub variables: BTreeMap<String, String>,
}

impl User {
    pub(super) fn read(element: &Element, reading: &mut Reading) -> Result<User, ConfigError> {
        reading.attributes(
            element,
            &[
                "nicestoptimeout",
                "forcestoptimeout",
                "starttimeout",
                "logging",
                "userlogsize",
            ],
        )?;
        reading.children(element, &["var"], &[])?;
        let timeout = |name: &'static str| -> Result<Duration, ConfigError> {
            let value = reading.value(element, name)?;
            Ok(value
                .map(|value| value.duration("s"))
                .transpose()?
                .unwrap_or(SCRIPT_TIMEOUT))
        };
        let (start_timeout, nice_stop_timeout, force_stop_timeout) = (
            timeout("starttimeout")?,
            timeout("nicestoptimeout")?,
            timeout("forcestoptimeout")?,
        );
        let logging = match reading.value(element, "logging")? {
            Some(value) => value.word(&["userlog", "none"])? == "userlog",
            None => true,
        };
        let log_kib_max = match reading.value(element, "userlogsize")? {
            Some(size) => size.number(1..=LOG_KIB_MAX)?,
            None => LOG_KIB,
        };
        let variables = read_variables(element, reading)?;
        Ok(User {
            at: element.at,
            start_timeout,
            nice_stop_timeout,
            force_stop_timeout,
            logging,
            log_kib_max,
            variables,
        })
    }
}

fn read_variables(
    element: &Element,
    reading: &Reading,
) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut variables = BTreeMap::new();
    let mut lines: BTreeMap<String, u32> = BTreeMap::new();
    for variable in reading.all(element, "var") {
        reading.attributes(variable, &["name", "value"])?;
        reading.childless(variable)?;
        let name = reading.needed(variable, "name")?;
        if !is_macro_name(&name.text) {
            return Err(name.wrong("a name of letters, digits and _, not starting with a digit"));
        }
        if RESERVED_PREFIXES
            .iter()
            .any(|prefix| name.text.starts_with(prefix))
        {
            return Err(name
                .wrong("a name that does not start with SAFE or SK_, which Sidekick sets itself"));
        }
        if let Some(first_line) = lines.get(&name.text) {
            let problem = Problem::Duplicate {
                what: "variable",
                name: name.text.clone(),
                first_line: *first_line,
            };
            return Err(problem.at(name.at));
        }
        if lines.len() == VARIABLES_MAX {
            let limit = VARIABLES_MAX.to_string();
            return Err(Problem::Limit {
                what: "the number of variables",
                limit,
            }
            .at(name.at));
        }
        let value = reading.needed(variable, "value")?;
        lines.insert(name.text.clone(), name.at.line);
        variables.insert(name.text, value.text);
    }
    Ok(variables)
}
