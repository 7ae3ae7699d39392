//! Values as the API carries them: read from a request, written into a reply.

use std::net::SocketAddr;
use std::time::Duration;

use super::refusal::Refusal;

/// Parses a value that the caller gave. The refusal calls it `name`.
pub(crate) fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(
    what: &str,
    name: &str,
    value: &str,
) -> Result<T, Refusal> {
    value
        .parse()
        .map_err(|error| Refusal::invalid(what, format!("{name} \"{value}\": {error}")))
}

/// An address at which other members can reach this one.
pub(crate) fn address_of_member(what: &str, text: &str) -> Result<SocketAddr, Refusal> {
    let address: SocketAddr = parse(what, "address", text)?;
    if address.ip().is_unspecified() || address.ip().is_multicast() || address.port() == 0 {
        let why = format!("other members cannot reach a member at {address}");
        return Err(Refusal::invalid(what, why).next("--address HOST:9453"));
    }
    Ok(address)
}

/// Milliseconds as the API carries them.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
