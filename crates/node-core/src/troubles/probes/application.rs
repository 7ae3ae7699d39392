//! What the checkers of a module prove about its application.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use api::peer::v1::ProbeOutcome::{Confirmed, Failed, NotChecked, Pending, Unknown};
use api::peer::v1::ProbeResult;
use checkers::Resource;
use module::{Action, Checker, Configuration, Probe, ResourceName, ResourceState, When};

/// The ports at virtual IPs that clients must reach. A checker that follows the application names its port only while that is `open`.
pub fn needed_endpoints(
    checkers: &[Checker],
    addresses: &[IpAddr],
    open: &[u32],
) -> Vec<SocketAddr> {
    let has_left = |checker: &&Checker| matches!(checker.probe, Probe::Tcp { follows: true, port, .. } if !open.contains(&port.into()));
    let current = checkers.iter().filter(|checker| !has_left(checker));
    endpoints(&Vec::from_iter(current.cloned()), addresses)
}

/// The ports at virtual IPs that `checkers` name.
fn endpoints(checkers: &[Checker], addresses: &[IpAddr]) -> Vec<SocketAddr> {
    let mut found = Vec::new();
    for checker in checkers {
        if let Probe::Tcp { host, port, .. } = &checker.probe {
            let hosts = host
                .trim_matches(['[', ']'])
                .split(',')
                .filter_map(|it| it.parse().ok());
            found.extend(
                hosts
                    .filter(|ip| addresses.contains(ip))
                    .map(|ip| SocketAddr::new(ip, *port)),
            );
        }
    }
    found
}

/// The operator's test counts, and so does a checker that probes a virtual IP or whose failure has consequences for the application. Others
/// may be only informative.
pub fn evaluate(
    configuration: &Configuration,
    checkers: &[Checker],
    resources: &BTreeMap<ResourceName, Resource>,
) -> ProbeResult {
    let states = LazyCell::new(|| {
        resources
            .iter()
            .map(|(name, it)| (name.clone(), it.state))
            .collect::<checkers::States>()
    });
    let addresses = configuration.addresses();
    let has_consequences = |checker: &Checker| {
        let mut rules = configuration.watching.rules.iter();
        rules.any(|rule| {
            rule.action != Action::Wait && checkers::acts_if_down(rule, &checker.resource, &states)
        })
    };
    let counts = |checker: &&Checker| {
        matches!(checker.probe, Probe::Test(_))
            || matches!(checker.when, When::Prim | When::Both)
                && matches!(
                    checker.probe,
                    Probe::Tcp { .. }
                        | Probe::Process(_)
                        | Probe::Unit { .. }
                        | Probe::Custom { .. }
                )
                && (!endpoints(std::slice::from_ref(checker), &addresses).is_empty()
                    || has_consequences(checker))
    };
    let results = checkers.iter().filter(counts).filter_map(|checker| {
        let resource = resources.get(&checker.resource)?;
        let proves = checker.has_protocol() || matches!(checker.probe, Probe::Custom { .. });
        let is_of_port = matches!(checker.probe, Probe::Tcp { .. });
        let (rank, outcome) = match resource.state {
            ResourceState::Down => (4, Failed),
            _ if resource.is_overdue() => (3, Unknown),
            ResourceState::Init if checker.has_protocol() => (2, Pending),
            ResourceState::Up if proves => (u8::from(!is_of_port), Confirmed),
            ResourceState::Up | ResourceState::Init | ResourceState::Unknown => return None,
        };
        let detail = match resource.detail.as_str() {
            _ if outcome == Pending => format!("{} has not succeeded yet", checker.resource),
            "" => format!("{} is {}", checker.resource, resource.state),
            detail => detail.to_owned(),
        };
        Some((rank, outcome.with(detail)))
    });
    match results.max_by_key(|(rank, _)| *rank) {
        Some((_, result)) => result,
        None if checkers.iter().any(Checker::is_optional) => NotChecked
            .with("the port of the probe for hangs is closed; if it has moved, change it in <tcp>"),
        None => NotChecked.with("no checker would detect a hang; add <tcp> with a protocol"),
    }
}

/// The running services that have no port at which a probe of this server gets a response. Any probe speaks for a single service, which may
/// have moved its port.
pub fn unprobed_units(
    configuration: &Configuration,
    checkers: &[Checker],
    resources: &BTreeMap<ResourceName, Resource>,
    ports_of_units: &BTreeMap<String, BTreeSet<u16>>,
) -> Vec<String> {
    let responds = |checker: &&Checker| {
        let resource = resources.get(&checker.resource);
        checker.has_protocol() && resource.is_some_and(|found| found.state == ResourceState::Up)
    };
    let responding = Vec::from_iter(checkers.iter().filter(responds).cloned());
    let mut own = configuration.addresses();
    own.extend([
        IpAddr::from(Ipv4Addr::LOCALHOST),
        Ipv6Addr::LOCALHOST.into(),
    ]);
    let probed = BTreeSet::from_iter(endpoints(&responding, &own).iter().map(SocketAddr::port));
    let has_several = ports_of_units.len() > 1 || configuration.compose.is_some();
    let unprobed = ports_of_units
        .iter()
        .filter(|(_, ports)| has_several && ports.is_disjoint(&probed));
    unprobed.map(|(unit, _)| unit.clone()).collect()
}

/// Withdraws a confirmation while some units or containers are `unchecked`, unless a test or a program speaks for all.
pub fn with_parts(result: ProbeResult, checkers: &[Checker], unchecked: &[String]) -> ProbeResult {
    let speaks_for_all =
        |checker: &Checker| matches!(checker.probe, Probe::Test(_) | Probe::Custom { .. });
    match unchecked {
        [first, others @ ..]
            if result.outcome() == Confirmed && !checkers.iter().any(speaks_for_all) =>
        {
            let names = match others.len() {
                0 => format!("{first} has"),
                count => format!("{first} and {count} more have"),
            };
            NotChecked.with(format!(
                "{names} no health check; add a test with `skcli module add --test`"
            ))
        }
        _ => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ResourceState::{Down, Init, Up};

    #[test]
    fn only_a_response_confirms_and_only_a_checker_of_the_application_fails() {
        let port = r#"<tcp ident="a"><to addr="10.0.0.9" port="1"/></tcp>"#;
        let probe = r#"<tcp ident="a" protocol="http"><to addr="10.0.0.9" port="1"/></tcp>"#;
        let informative = r#"<custom ident="a" exec="a"/>"#;
        let gateway = r#"<ping ident="a"><to addr="10.0.0.1"/></ping>"#;
        let test = r#"<test with="true"/>"#;
        for (checker, state, expected) in [
            (probe, Up, Confirmed),
            (probe, Init, Pending),
            (probe, Down, Failed),
            (port, Up, NotChecked),
            (port, Init, NotChecked),
            (port, Down, Failed),
            (informative, Down, NotChecked),
            (gateway, Down, NotChecked),
            (test, Up, Confirmed),
            (test, Init, Pending),
            (test, Down, Failed),
        ] {
            let text = format!(
                r#"<safe><service mode="light"><user/><check>{checker}</check></service></safe>"#
            );
            let configuration = Configuration::parse(&text).unwrap().0;
            let checkers = &configuration.watching.checkers;
            let resources = checkers::Resources::new([checkers[0].resource.clone()]);
            resources.show(&checkers[0].resource, state, "");
            let result = evaluate(&configuration, checkers, &resources.snapshot());
            assert_eq!(result.outcome(), expected, "{checker} {state}");
        }
    }

    #[test]
    fn regression_one_health_check_does_not_confirm_all_containers() {
        let text = r#"<safe><service mode="light"><user/><check><test with="true"/></check></service></safe>"#;
        let test = Configuration::parse(text).unwrap().0.watching.checkers;
        let web = ["web".to_owned()];
        for (found, checkers, unchecked, expected) in [
            (Confirmed, &[][..], &web[..], NotChecked),
            (Confirmed, &[], &[], Confirmed),
            (Confirmed, &test, &web, Confirmed),
            (Failed, &[], &web, Failed),
        ] {
            assert_eq!(
                with_parts(found.with(""), checkers, unchecked).outcome(),
                expected
            );
        }
    }

    #[test]
    fn regression_the_ports_of_a_database_do_not_confirm_the_application_before_it() {
        let probe = |protocol, port| {
            format!(
                r#"<tcp ident="p{port}" protocol="{protocol}"><to addr="127.0.0.1" port="{port}"/></tcp>"#
            )
        };
        let open = r#"<tcp ident="open"><to addr="127.0.0.1" port="80"/></tcp>"#.to_owned();
        let units = |count| {
            let all = [("db", [3306, 3307]), ("shop", [80, 443])];
            let some = all.into_iter().take(count);
            BTreeMap::from_iter(some.map(|(unit, ports)| (unit.to_owned(), ports.into())))
        };
        for (checkers, count, expected) in [
            (probe("mysql", 3306) + &probe("mysql", 3307), 2, "shop"),
            (probe("mysql", 3306) + &open, 2, "shop"),
            (probe("mysql", 3306) + &probe("http", 80), 2, ""),
            (probe("mysql", 3306) + &probe("http", 443), 2, "shop"),
            (
                probe("mysql", 3306) + &probe("http", 80).replace("127.", "10."),
                2,
                "shop",
            ),
            (probe("mysql", 1), 1, ""),
        ] {
            let text = format!(
                r#"<safe><service mode="light"><user/><check>{checkers}</check></service></safe>"#
            );
            let configuration = Configuration::parse(&text).unwrap().0;
            let parsed = &configuration.watching.checkers;
            let names = || parsed.iter().map(|checker| checker.resource.clone());
            let resources = checkers::Resources::new(names());
            for name in names() {
                let is_down = name.to_string().ends_with("p443");
                resources.show(&name, if is_down { Down } else { Up }, "");
            }
            let states = resources.snapshot();
            let unprobed = unprobed_units(&configuration, parsed, &states, &units(count));
            assert_eq!(unprobed.join(" "), expected, "{checkers}");
        }
    }
}
