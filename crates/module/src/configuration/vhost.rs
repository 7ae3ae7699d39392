//! `<vhost>`: the host name that the application sees.

use super::gathering::is_program_name;
use super::reading::Reading;
use super::value::Value;
use super::watching::When;
use crate::error::ConfigError;
use crate::xml::Element;
use serde::Serialize;

/// The kernel keeps so much of a host name.
const NAME_BYTES_MAX: usize = 64;

/// `<virtualhostname>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct VirtualHost {
    /// The name that the scripts and what they start see.
    pub name: String,
    /// A file below `SAFEUSERVAR` that SafeKit's scripts read. It is there, and changes nothing.
    pub env_file: Option<String>,
    /// The states of the module whose scripts have it: `Prim`, `Second` or `Both`.
    pub when: When,
    /// The units of `<systemd>` have it too. Before 0.4 they never did, and their data may depend on that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_units: bool,
}

impl VirtualHost {
    pub(super) fn read(
        element: &Element,
        reading: &mut Reading,
    ) -> Result<VirtualHost, ConfigError> {
        reading.attributes(element, &[])?;
        reading.children(element, &["virtualhostname"], &[])?;
        let host = reading.required(element, "virtualhostname")?;
        reading.attributes(host, &["name", "envfile", "when", "units"])?;
        reading.childless(host)?;
        let when = match reading.value(host, "when")? {
            None => When::Prim,
            Some(value) => match value.word(&["prim", "second", "both"])? {
                "second" => When::Second,
                "both" => When::Both,
                _prim => When::Prim,
            },
        };
        Ok(VirtualHost {
            name: name(&reading.needed(host, "name")?)?,
            env_file: reading
                .value(host, "envfile")?
                .map(|value| env_file(&value))
                .transpose()?,
            when,
            has_units: reading
                .value(host, "units")?
                .map_or(Ok(false), |it| it.on_off())?,
        })
    }
}

fn name(value: &Value) -> Result<String, ConfigError> {
    let name = &value.text;
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    let is_name = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(fits);
    if is_name {
        Ok(name.clone())
    } else {
        Err(value.wrong("a host name of at most 64 letters, digits, -, _ and ."))
    }
}

fn env_file(value: &Value) -> Result<String, ConfigError> {
    if is_program_name(&value.text) {
        Ok(value.text.clone())
    } else {
        Err(value.wrong("the name of a file, which scripts find in $SAFEUSERVAR"))
    }
}
