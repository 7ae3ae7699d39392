//! `where="one_side"` and `netmask` of `<virtual_addr>`: the routes that a virtual address brings along.

use super::reading::Reading;
use crate::error::ConfigError;
use crate::xml::Element;
use serde::Serialize;
use std::net::{IpAddr, Ipv4Addr};

/// The routes of a virtual IPv4 address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Routes {
    /// Connections that leave by its interface come from this address.
    pub is_source: bool,
    /// The length of its netmask: that network is on the link of its interface.
    pub prefix_length: Option<u8>,
}

impl Routes {
    pub(super) fn read(
        element: &Element,
        address: Option<IpAddr>,
        reading: &mut Reading,
    ) -> Result<Routes, ConfigError> {
        let place = reading.value(element, "where")?;
        let routes = Routes {
            is_source: place.is_some_and(|place| place.text == "one_side"),
            prefix_length: prefix_length(element, reading)?,
        };
        if address.is_none_or(|address| address.is_ipv4()) {
            return Ok(routes);
        }
        for (name, is_asked) in [
            ("where", routes.is_source),
            ("netmask", routes.prefix_length.is_some()),
        ] {
            if is_asked {
                reading.without_effect(element, name, "it is for IPv4 addresses only");
            }
        }
        Ok(Routes::default())
    }
}

fn prefix_length(element: &Element, reading: &mut Reading) -> Result<Option<u8>, ConfigError> {
    let Some(value) = reading
        .value(element, "netmask")?
        .filter(|value| !value.text.is_empty())
    else {
        return Ok(None);
    };
    let mask = value.text.parse::<Ipv4Addr>();
    let mask = mask
        .map_err(|_| value.wrong("an IPv4 netmask such as 255.255.255.0"))?
        .to_bits();
    if mask == 0 || mask.leading_ones() != mask.count_ones() {
        // No error, because the first release accepted every address here.
        reading.without_effect(
            element,
            "netmask",
            "it is not a valid netmask; write one like 255.255.255.0",
        );
        return Ok(None);
    }
    Ok(u8::try_from(mask.count_ones()).ok())
}
