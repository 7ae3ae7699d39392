use super::*;
use crate::Configuration;

const WEB: &str = r#"<rule port="80" proto="tcp" filter="on_port"/>"#;

fn farm(interface: &str, groups: &str) -> Result<Balancing, String> {
    let text = format!(
        r#"<safe><service mode="farm"><vip><interface_list><interface>
        <virtual_interface {interface}><virtual_addr addr="10.0.0.9"/></virtual_interface>
        </interface></interface_list><loadbalancing_list>{groups}</loadbalancing_list></vip></service></safe>"#
    );
    let (configuration, _) = Configuration::parse(&text).map_err(|error| error.to_string())?;
    Ok(configuration.balancing.unwrap())
}

fn group(inner: &str) -> Result<Balancing, String> {
    farm("", &format!("<group name=\"web\">{inner}</group>"))
}

#[test]
fn only_named_servers_get_a_share_once_one_is_named() {
    let equal = group(WEB).unwrap();
    let hosts = r#"<cluster><host name="Node_1" power="3"/><host name="b"/></cluster>"#;
    let weighted = group(&format!("{hosts}{WEB}")).unwrap();
    let powers = |of: &Balancing| ["node-1", "b", "c"].map(|name| of.groups[0].power_of(name));
    assert_eq!((powers(&equal), powers(&weighted)), ([1, 1, 1], [3, 1, 0]));
    assert!(equal.sorts_like(&weighted));
    assert!(!equal.sorts_like(&group(&WEB.replace("on_port", "on_addr")).unwrap()));
}

#[test]
fn no_rule_opens_all_ports_and_an_empty_port_opens_none() {
    assert_eq!(farm("", "").unwrap().groups, [Group::of_all_ports()]);
    assert_eq!(group(&WEB.replace("80", "")).unwrap().groups[0].rules, []);
}

#[test]
fn a_farm_that_cannot_work_is_refused() {
    let hosts = |hosts: &str| group(&format!("<cluster>{hosts}</cluster>{WEB}"));
    for (read, expected) in [
        (
            group(&format!("{WEB}{}", WEB.replace("80", "*"))),
            "overlaps the one in line 3",
        ),
        (
            group(&WEB.replace("on_port", "on_ipid")),
            "would split a connection between servers",
        ),
        (
            group(&WEB.replace("port=\"80", "virtual_addr=\"10.0.0.8")),
            "an address of <virtual_addr>",
        ),
        (group(&WEB.replace("80", "65536")), "from 1 to 65535"),
        (group(""), "needs an element <rule>"),
        (
            hosts(r#"<host name="a" power="0"/>"#),
            "no server would serve clients",
        ),
        (hosts(r#"<host name="a"/><host name="A"/>"#), "used twice"),
        (
            farm(r#"addr="01:00:5e:00:00:01""#, ""),
            "a unicast hardware address",
        ),
        (
            farm("/><virtual_interface", ""),
            "one farm module for each network",
        ),
    ] {
        let error = read.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
