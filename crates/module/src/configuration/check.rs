//! `<check>`: ports, hosts, interfaces, addresses, other modules and programs of the package that are looked at again and again.

use super::gathering::{Gathering, INTERVAL, TIMEOUT, program_name, resource_name, rule_when_down};
use super::names::NameUse;
use super::reading::Reading;
use super::value::Value;
use super::watching::{Action, Checker, Probe, ResourceName, When};
use super::{ProbeProtocol, VirtualAddress};
use crate::error::{ConfigError, Problem};
use crate::hosts;
use crate::xml::Element;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

/// Most witnesses of a split-brain checker.
const WITNESSES_MAX: usize = 16;
/// Most arguments of a custom checker.
const ARGUMENTS_MAX: usize = 64;
/// The port of the health URL, when the file does not say.
const HEALTH_PORT: u16 = 9010;

const TAGS: &[&str] = &[
    "tcp",
    "ping",
    "intf",
    "ip",
    "custom",
    "module",
    "splitbrain",
    "test",
];
const ALL_STATES: &[&str] = &["prim", "second", "both", "pre"];
/// What may follow while the application runs.
const ACTIONS: &[&str] = &["restart", "stopstart", "stop", "noaction"];
/// What may follow in all states: there may be no application to restart.
const ACTIONS_PRE: &[&str] = &["wait", "noaction"];

/// Reads all checkers of `<check>`. `handle_time` is how long a resource must be down before its rule acts.
pub(super) fn read(
    element: &Element,
    handle_time: Duration,
    virtual_addresses: &[VirtualAddress],
    reading: &mut Reading,
    gathering: &mut Gathering,
) -> Result<(), ConfigError> {
    reading.attributes(element, &[])?;
    reading.children(element, TAGS, &[])?;
    let splitbrain = reading.optional(element, "splitbrain")?;
    let mut add = |element: &Element, read: (Checker, Option<(&str, Action)>)| {
        let (checker, action) = read;
        let rule = action.map(|(prefix, action)| {
            let label = format!("{prefix}_{}", checker.resource.id);
            rule_when_down(label, &checker.resource, action, handle_time)
        });
        gathering.add(element.at, checker, rule)
    };
    for tcp in reading.all(element, "tcp") {
        if let Some(read) = read_tcp(tcp, virtual_addresses, reading)? {
            add(tcp, read)?;
        }
    }
    for ping in reading.all(element, "ping") {
        add(ping, read_ping(ping, reading)?)?;
    }
    for custom in reading.all(element, "custom") {
        add(custom, read_custom(custom, reading)?)?;
    }
    if let Some(test) = reading.optional(element, "test")? {
        add(test, (super::Test::read(test, reading)?, None))?;
    }
    // The default rules say what follows from these.
    for interface in reading.all(element, "intf") {
        add(interface, (read_interface(interface, reading)?, None))?;
    }
    for address in reading.all(element, "ip") {
        add(address, (read_address(address, reading)?, None))?;
    }
    for module in reading.all(element, "module") {
        add(module, (read_module(module, reading)?, None))?;
    }
    if let Some(splitbrain) = splitbrain {
        add(splitbrain, (read_split_brain(splitbrain, reading)?, None))?;
    }
    Ok(())
}

/// A checker, and the prefix of its rule's label with the action.
type Read = (Checker, Option<(&'static str, Action)>);

/// `None` while its target is empty, as in the modules that SafeKit publishes.
fn read_tcp(
    element: &Element,
    virtual_addresses: &[VirtualAddress],
    reading: &mut Reading,
) -> Result<Option<Read>, ConfigError> {
    reading.attributes(
        element,
        &["ident", "when", "action", "protocol", "optional"],
    )?;
    reading.children(element, &["to"], &[])?;
    let resource = ident("tcp", element, reading)?;
    let when = when(element, ALL_STATES, When::Prim, reading)?;
    let default = match when {
        When::Pre => Action::Wait,
        When::Prim | When::Second | When::Both | When::Sec => Action::Restart,
    };
    let action = action(element, when, reading)?.unwrap_or(Some(default));
    let to = reading.required(element, "to")?;
    reading.attributes(to, &["addr", "port", "interval", "timeout"])?;
    if reading.needed(to, "addr")?.text.is_empty() {
        reading.notice(
            to.at,
            format!("addr of <to> is empty, so {resource} is not checked"),
        );
        return Ok(None);
    }
    let protocol = reading.value(element, "protocol")?;
    let (kind, when_of_protect) = match &protocol {
        Some(value) => (value.text.as_str(), When::Prim),
        None => ("port", When::Both),
    };
    let follows = reading.is_created_by_protect
        && when == when_of_protect
        && is_named_by_protect(&resource.id, kind);
    let mut host = target(to, reading)?;
    if follows && let Some(present) = successor(&host, virtual_addresses) {
        let text = format!(
            "{resource} checks {present}, because {host} is no longer a virtual IP of this module"
        );
        reading.notice(to.at, text);
        host = present.to_string();
    }
    let probe = Probe::Tcp {
        follows,
        is_optional: reading
            .value(element, "optional")?
            .map_or(Ok(false), |it| it.on_off())?,
        protocol: protocol.as_ref().map(ProbeProtocol::read).transpose()?,
        host,
        port: port(&reading.needed(to, "port")?)?,
    };
    let checker = timed(resource, when, probe, to, reading)?;
    Ok(Some((checker, action.map(|action| ("t", action)))))
}

/// Whether `ident` has the form `KIND_NUMBER`, such as `postgresql_5432`.
fn is_named_by_protect(ident: &str, kind: &str) -> bool {
    let parts = ident.rsplit_once('_');
    parts.is_some_and(|(start, port)| start == kind && port.parse::<u16>().is_ok())
}

/// The address that replaces `host` in a checker of `protect`, or `None` if `host` is still right.
///
/// `protect` writes only loopback addresses and the virtual IP, so any other address is a former virtual IP.
fn successor(host: &str, virtual_addresses: &[VirtualAddress]) -> Option<IpAddr> {
    let written: IpAddr = host.parse().ok()?;
    let mut present = virtual_addresses.iter().map(|address| address.addr);
    if written.is_loopback() || present.clone().any(|address| address == written) {
        return None;
    }
    let first = present.clone().next();
    let same_family = present.find(|address| address.is_ipv4() == written.is_ipv4());
    Some(same_family.or(first).unwrap_or(Ipv4Addr::LOCALHOST.into()))
}

fn read_ping(element: &Element, reading: &mut Reading) -> Result<Read, ConfigError> {
    reading.attributes(element, &["ident", "when", "action"])?;
    reading.children(element, &["to"], &[])?;
    let resource = ident("ping", element, reading)?;
    let when = when(element, ALL_STATES, When::Pre, reading)?;
    let action = match action(element, when, reading)? {
        Some(action) => action,
        None if when == When::Pre => Some(Action::Wait),
        // To wait is no answer while the application runs, and SafeKit has no other default.
        None => {
            let problem = Problem::MissingAttribute {
                element: element.name.clone(),
                attribute: "action",
            };
            let at = element.at;
            return Err(ConfigError { at, problem });
        }
    };
    let to = reading.required(element, "to")?;
    reading.attributes(to, &["addr", "interval", "timeout"])?;
    let probe = Probe::Ping {
        host: target(to, reading)?,
    };
    let checker = timed(resource, when, probe, to, reading)?;
    Ok((checker, action.map(|action| ("p", action))))
}

fn read_custom(element: &Element, reading: &Reading) -> Result<Read, ConfigError> {
    let known = ["ident", "when", "exec", "arg", "action", "timeout"];
    reading.attributes(element, &known)?;
    reading.childless(element)?;
    let resource = ident("custom", element, reading)?;
    let states = ["prim", "second", "both", "pre", "sec"];
    let when = when(element, &states, When::Prim, reading)?;
    let action = action(element, when, reading)?.flatten();
    let arguments = match reading.value(element, "arg")? {
        Some(value) => arguments(&value)?,
        None => Vec::new(),
    };
    let timeout = reading.value(element, "timeout")?;
    let probe = Probe::Custom {
        program: program_name(&reading.needed(element, "exec")?)?,
        arguments,
        timeout: timeout.map(|time| time.duration_or_zero("s")).transpose()?,
    };
    let checker = checker(resource, when, probe);
    Ok((checker, action.map(|action| ("c", action))))
}

fn read_interface(element: &Element, reading: &mut Reading) -> Result<Checker, ConfigError> {
    reading.attributes(element, &["ident", "when"])?;
    reading.children(element, &["to"], &[])?;
    let resource = ident("intf", element, reading)?;
    let when = when(element, &["pre"], When::Pre, reading)?;
    let to = reading.required(element, "to")?;
    reading.attributes(to, &["local_addr"])?;
    reading.childless(to)?;
    let value = reading.needed(to, "local_addr")?;
    let address = reading.names.address(&value)?;
    let probe = Probe::Interface {
        name: None,
        address: Some(address),
    };
    Ok(checker(resource, when, probe))
}

fn read_address(element: &Element, reading: &mut Reading) -> Result<Checker, ConfigError> {
    reading.attributes(element, &["ident", "when"])?;
    reading.children(element, &["to"], &[])?;
    let resource = ident("ip", element, reading)?;
    let when = when(element, &["prim", "both"], When::Prim, reading)?;
    let to = reading.required(element, "to")?;
    reading.attributes(to, &["addr", "interval"])?;
    let value = reading.needed(to, "addr")?;
    let probe = Probe::Address {
        address: reading.names.address(&value)?,
    };
    timed(resource, when, probe, to, reading)
}

fn read_module(element: &Element, reading: &mut Reading) -> Result<Checker, ConfigError> {
    reading.attributes(element, &["name", "ident"])?;
    reading.children(element, &["to"], &[])?;
    let value = reading.needed(element, "name")?;
    let mut resource = resource_name("module", &value)?;
    let name = value.text;
    let to = reading.optional(element, "to")?;
    let (mut host_asked, mut port, mut is_secure) = (None, HEALTH_PORT, false);
    let mut addresses = Vec::new();
    if let Some(to) = to {
        reading.attributes(to, &["addr", "port", "interval", "timeout", "secure"])?;
        if let Some(value) = reading.value(to, "addr")? {
            let host = host(&value)?;
            resource.id = format!("{name}_{host}");
            addresses = reading.names.note(&host, NameUse::Server);
            host_asked = Some(host);
        }
        (port, is_secure) = read_way(to, reading)?;
    }
    if reading.value(element, "ident")?.is_some() {
        resource = ident("module", element, reading)?;
    }
    let probe = Probe::Module {
        name,
        host: host_asked,
        addresses,
        port,
        is_secure,
    };
    match to {
        Some(to) => timed(resource, When::Pre, probe, to, reading),
        None => Ok(checker(resource, When::Pre, probe)),
    }
}

/// `port` and `secure` of the health URL.
fn read_way(to: &Element, reading: &mut Reading) -> Result<(u16, bool), ConfigError> {
    if reading.value(to, "addr")?.is_none() {
        for name in ["port", "secure"] {
            reading.without_effect(
                to,
                name,
                "without addr, the daemon of this server is queried",
            );
        }
    }
    let (number, secure) = (reading.value(to, "port")?, reading.value(to, "secure")?);
    Ok((
        number.map_or(Ok(HEALTH_PORT), |value| port(&value))?,
        secure.map_or(Ok(false), |value| value.on_off())?,
    ))
}

fn read_split_brain(element: &Element, reading: &mut Reading) -> Result<Checker, ConfigError> {
    reading.attributes(element, &["ident", "exec", "arg", "when"])?;
    reading.childless(element)?;
    let resource = ident("splitbrain", element, reading)?;
    let when = when(element, &["pre"], When::Pre, reading)?;
    if let Some(exec) = reading.value(element, "exec")? {
        exec.word(&["ping"])?;
    }
    let value = reading.needed(element, "arg")?;
    let mut hosts = Vec::new();
    for name in value.text.split_whitespace() {
        let host = host_name(name).ok_or_else(|| value.wrong(WITNESSES))?;
        hosts.push(reading.names.target(host));
    }
    if hosts.is_empty() || hosts.len() > WITNESSES_MAX {
        return Err(value.wrong(WITNESSES));
    }
    let mut addresses = value.text.split_whitespace();
    let router = addresses.find(|host| host.parse::<std::net::IpAddr>().is_ok());
    let router = router.unwrap_or("ADDRESS");
    let text = format!(
        "<splitbrain> does not decide which server is primary: the quorum does, so splitbrain.uptodate is never down; {resource} shows whether a host responds, and rules may use it. To let a ping decide between two servers, as in SafeKit: skcli cluster tiebreaker set --router {router} --accept-split-brain"
    );
    reading.notice(element.at, text);
    Ok(checker(resource, when, Probe::SplitBrain { hosts }))
}

const WITNESSES: &str = "1 to 16 addresses or host names, separated by spaces";

fn ident(
    class: &'static str,
    element: &Element,
    reading: &Reading,
) -> Result<ResourceName, ConfigError> {
    resource_name(class, &reading.needed(element, "ident")?)
}

fn when(
    element: &Element,
    allowed: &[&'static str],
    default: When,
    reading: &Reading,
) -> Result<When, ConfigError> {
    let Some(value) = reading.value(element, "when")? else {
        return Ok(default);
    };
    Ok(match value.word(allowed)? {
        "pre" => When::Pre,
        "second" => When::Second,
        "both" => When::Both,
        "sec" => When::Sec,
        _prim => When::Prim,
    })
}

/// The outer `None`: the file does not say. The inner one: `noaction`.
fn action(
    element: &Element,
    when: When,
    reading: &Reading,
) -> Result<Option<Option<Action>>, ConfigError> {
    let Some(value) = reading.value(element, "action")? else {
        return Ok(None);
    };
    let allowed = match when {
        When::Pre => ACTIONS_PRE,
        When::Prim | When::Second | When::Both | When::Sec => ACTIONS,
    };
    Ok(Some(match value.word(allowed)? {
        "restart" => Some(Action::Restart),
        "stopstart" => Some(Action::StopStart),
        "stop" => Some(Action::Stop),
        "wait" => Some(Action::Wait),
        _noaction => None,
    }))
}

fn checker(resource: ResourceName, when: When, probe: Probe) -> Checker {
    Checker {
        resource,
        when,
        probe,
        interval: INTERVAL,
        timeout: TIMEOUT,
    }
}

/// A checker with the `interval` and `timeout` of its `<to>`, which holds nothing else.
fn timed(
    resource: ResourceName,
    when: When,
    probe: Probe,
    to: &Element,
    reading: &Reading,
) -> Result<Checker, ConfigError> {
    reading.childless(to)?;
    let time = |name| {
        let value = reading.value(to, name)?;
        value.map(|value| value.duration("s")).transpose()
    };
    let mut checker = checker(resource, when, probe);
    checker.interval = time("interval")?.unwrap_or(INTERVAL);
    checker.timeout = time("timeout")?.unwrap_or(TIMEOUT);
    Ok(checker)
}

fn arguments(value: &Value) -> Result<Vec<String>, ConfigError> {
    let arguments: Vec<String> = value.text.split_whitespace().map(str::to_owned).collect();
    // Only a shell could say where such an argument ends.
    let has_quotes = value.text.contains(['"', '\'']);
    if has_quotes || arguments.len() > ARGUMENTS_MAX {
        return Err(value.wrong("at most 64 arguments, separated by spaces, without quotes"));
    }
    Ok(arguments)
}

fn port(value: &Value) -> Result<u16, ConfigError> {
    let port = value.number(1..=u64::from(u16::MAX))?;
    Ok(u16::try_from(port).unwrap_or(u16::MAX))
}

/// What a checker tries for `addr` of its `<to>`.
fn target(to: &Element, reading: &mut Reading) -> Result<String, ConfigError> {
    let host = host(&reading.needed(to, "addr")?)?;
    Ok(reading.names.target(host))
}

fn host(value: &Value) -> Result<String, ConfigError> {
    let (text, usual) = (&value.text, "an address or a host name");
    host_name(text).ok_or_else(|| value.wrong(hosts::expected(text, usual)))
}

/// An address, also as `[IPv6]`, or a name.
fn host_name(text: &str) -> Option<String> {
    match hosts::literal(text) {
        Some(address) => Some(address.to_string()),
        None => hosts::is_name(text).then(|| text.to_owned()),
    }
}
