//! Goal: what `<errd>` and `<check>` say is what is watched, with the rule that follows; a slip is refused at its place.
//! Method: tables of elements with the checkers, rules, notices or errors that they give.

use super::refused::{check, service};
use crate::configuration::{
    Action, Checker, Condition, Configuration, Operand, Origin, Probe, ProcessProbe, ResourceState,
    Rule, Watching, When, Which,
};
use std::time::Duration;

/// The sections `inner` beside a `<user/>`, read.
fn watching(inner: &str) -> (Watching, Vec<String>) {
    let (configuration, notices) = Configuration::parse(&service(&format!("{inner}<user/>")))
        .unwrap_or_else(|error| panic!("{error} in {inner}"));
    let notices = notices.into_iter().map(|notice| notice.text).collect();
    (configuration.watching, notices)
}

/// The only checker of `inner`, with what follows when it finds something down.
fn one(inner: &str) -> (Checker, Option<(String, Action, Duration)>) {
    let (mut watching, notices) = watching(inner);
    assert_eq!(notices, Vec::<String>::new(), "{inner}");
    assert_eq!(watching.checkers.len(), 1, "{inner}");
    let checker = watching.checkers.remove(0);
    let rule = watching.rules.pop().map(|rule| follows(rule, &checker));
    assert_eq!(watching.rules, [], "{inner}");
    (checker, rule)
}

/// Label, action and delay of a rule about `checker`.
fn follows(rule: Rule, checker: &Checker) -> (String, Action, Duration) {
    let resource = Operand::Resource {
        is_remote: false,
        class: checker.resource.class.clone(),
        which: Which::One(checker.resource.id.clone()),
    };
    let down = Operand::State(ResourceState::Down);
    assert_eq!(rule.condition, Condition::Equal(resource, down));
    assert_eq!(rule.origin, Origin::Checker);
    (rule.label, rule.action, rule.holds_for)
}

fn proc(attributes: &str) -> String {
    format!("<errd><proc {attributes}/></errd>")
}

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn a_process_is_watched_while_its_class_runs() {
    let (checker, rule) = one(
        "<errd polltimer=\"10\"><proc name=\"mysqld\" action=\"restart\" class=\"prim\"/></errd>",
    );
    assert_eq!(checker.resource.to_string(), "proc.mysqld");
    assert_eq!((checker.when, checker.interval), (When::Prim, seconds(10)));
    let probe = ProcessProbe {
        name: "mysqld".into(),
        name_regex: None,
        argument_regex: None,
        at_least: 1,
        at_most: None,
        looks_skipped: 0,
    };
    assert_eq!(checker.probe, Probe::Process(probe));
    let at_once = ("proc_mysqld".into(), Action::Restart, Duration::ZERO);
    assert_eq!(rule, Some(at_once));

    let (checker, rule) = one(&proc(
        "name=\"ora\" nameregex=\"ora_.*\" argregex=\".*DB$\" class=\"sec\" atleast=\"2\" atmax=\"9\" start_after=\"3\"",
    ));
    assert_eq!((checker.when, checker.interval), (When::Sec, seconds(30)));
    let probe = ProcessProbe {
        name: "ora".into(),
        name_regex: Some("ora_.*".into()),
        argument_regex: Some(".*DB$".into()),
        at_least: 2,
        at_most: Some(9),
        looks_skipped: 2,
    };
    assert_eq!(checker.probe, Probe::Process(probe));
    assert_eq!(rule.map(|rule| rule.1), Some(Action::StopStart));
}

#[test]
fn a_service_is_a_unit_of_systemd() {
    let unit = "name=\"postgresql\" service=\"yes\" class=\"both\"";
    let (checker, _) = one(&proc(unit));
    let name = "postgresql".to_owned();
    assert_eq!(checker.probe, Probe::Unit { name });
    let (_, notices) = watching(&proc(&format!(
        "{unit} atleast=\"1\" action=\"stop\" restart_services=\"a\""
    )));
    let expected = [
        "atleast of <proc> has no effect: systemd is asked whether the service is active, and systemctl start returns once it is",
        "restart_services of <proc> has no effect: it needs service=\"yes\" and action=\"restart\"",
    ];
    assert_eq!(notices, expected);
}

#[test]
fn the_action_of_a_process_may_be_a_handler() {
    let action = |word: &str| {
        let (_, rule) = one(&proc(&format!(
            "name=\"a\" class=\"pre\" action=\"{word}\""
        )));
        rule.map(|rule| rule.1)
    };
    assert_eq!(action("stop"), Some(Action::Stop));
    assert_eq!(action("noaction"), None);
    for handler in ["on_failure.sh", "myrestart", "restart2"] {
        assert_eq!(action(handler), Some(Action::Handler(handler.into())));
    }
}

#[test]
fn the_kernel_cuts_long_names() {
    let long = "name=\"averylongprocess1\" class=\"prim\"";
    let (watching, notices) = watching(&proc(long));
    let Probe::Process(probe) = &watching.checkers[0].probe else {
        panic!("a process")
    };
    assert_eq!(probe.name, "averylongproces");
    let resource = watching.checkers[0].resource.to_string();
    assert_eq!(resource, "proc.averylongprocess1");
    let expected = "name of <proc> is longer than the 15 characters that Linux keeps: it matches processes called \"averylongproces\"";
    assert_eq!(notices, [expected]);
    one(&proc(&format!("{long} nameregex=\"averylong.*\"")));
}

#[test]
fn every_checker_has_its_defaults() {
    let host = || "10.0.0.1".to_owned();
    let address = "10.0.0.1".parse().unwrap();
    let cases = [
        (
            "<tcp ident=\"web\"><to addr=\"10.0.0.1\" port=\"80\"/></tcp>",
            "tcp.web",
            When::Prim,
            Probe::Tcp {
                is_optional: false,
                follows: false,
                protocol: None,
                host: host(),
                port: 80,
            },
            Some(("t_web", Action::Restart)),
        ),
        (
            "<ping ident=\"router\"><to addr=\"10.0.0.1\"/></ping>",
            "ping.router",
            When::Pre,
            Probe::Ping { host: host() },
            Some(("p_router", Action::Wait)),
        ),
        (
            "<intf ident=\"lan\"><to local_addr=\"10.0.0.1\"/></intf>",
            "intf.lan",
            When::Pre,
            Probe::Interface {
                name: None,
                address: Some(address),
            },
            None,
        ),
        (
            "<ip ident=\"vip\"><to addr=\"10.0.0.1\"/></ip>",
            "ip.vip",
            When::Prim,
            Probe::OwnAddress { address },
            None,
        ),
        (
            "<custom ident=\"vm\" exec=\"look\" arg=\"a  b\" timeout=\"30\"/>",
            "custom.vm",
            When::Prim,
            Probe::Custom {
                program: "look".into(),
                arguments: vec!["a".into(), "b".into()],
                timeout: Some(Duration::from_secs(30)),
            },
            None,
        ),
        (
            "<module name=\"db\"/>",
            "module.db",
            When::Pre,
            Probe::Module {
                name: "db".into(),
                host: None,
                addresses: Vec::new(),
                port: 9010,
                is_secure: false,
            },
            None,
        ),
        (
            "<module name=\"db\"><to addr=\"10.0.0.1\"/></module>",
            "module.db_10.0.0.1",
            When::Pre,
            Probe::Module {
                name: "db".into(),
                host: Some(host()),
                addresses: Vec::new(),
                port: 9010,
                is_secure: false,
            },
            None,
        ),
        (
            "<splitbrain ident=\"witness\" exec=\"ping\" arg=\"10.0.0.1 gw\"/>",
            "splitbrain.witness",
            When::Pre,
            Probe::SplitBrain {
                hosts: vec![host(), "gw".into()],
            },
            None,
        ),
    ];
    for (element, resource, when, probe, rule) in cases {
        let (watching, notices) = watching(&format!("<check>{element}</check>"));
        let is_told = element.starts_with("<splitbrain");
        assert_eq!(
            notices.len(),
            usize::from(is_told),
            "{element}: {notices:?}"
        );
        for notice in notices.iter().map(ToString::to_string) {
            assert!(notice.contains("--router 10.0.0.1 --accept"), "{notice}");
        }
        let checker = &watching.checkers[0];
        assert_eq!(checker.resource.to_string(), resource);
        assert_eq!((checker.when, &checker.probe), (when, &probe), "{element}");
        let times = (checker.interval, checker.timeout);
        assert_eq!(times, (seconds(10), seconds(5)), "{element}");
        let found = watching
            .rules
            .into_iter()
            .find(|rule| rule.origin == Origin::Checker);
        let found = found.map(|rule| follows(rule, checker));
        let expected = rule.map(|(label, action)| (label.to_owned(), action, seconds(15)));
        assert_eq!(found, expected, "{element}");
    }
}

#[test]
fn the_attributes_of_a_checker_count() {
    let (checker, rule) = one(
        "<check><tcp ident=\"web\" when=\"pre\"><to addr=\"[FD00::1]\" port=\"1\" interval=\"3\" timeout=\"500ms\"/></tcp></check>",
    );
    let host = "fd00::1".to_owned();
    assert_eq!(
        checker.probe,
        Probe::Tcp {
            is_optional: false,
            follows: false,
            host,
            port: 1,
            protocol: None
        }
    );
    assert_eq!(checker.interval, seconds(3));
    assert_eq!(checker.timeout, Duration::from_millis(500));
    assert_eq!(rule.map(|rule| rule.1), Some(Action::Wait));
    let custom = |attributes: &str| {
        one(&format!(
            "<check><custom ident=\"a\" exec=\"b\" {attributes}/></check>"
        ))
    };
    let (checker, rule) = custom("when=\"second\" action=\"stopstart\"");
    assert_eq!(checker.when, When::Second);
    let expected = ("c_a".to_owned(), Action::StopStart, seconds(15));
    assert_eq!(rule, Some(expected));
    assert_eq!(custom("when=\"pre\" action=\"noaction\"").1, None);
    let (watching, notices) = watching(
        "<check><module name=\"db\" ident=\"x\"><to port=\"9010\" secure=\"off\"/></module></check>",
    );
    assert_eq!(watching.checkers[0].resource.to_string(), "module.x");
    assert_eq!(notices.len(), 2, "{notices:?}");
}

/// Goal: an address that no `<vip>` brings is looked for on this server, and its loss has SafeKit's consequence.
#[test]
fn regression_an_address_of_the_server_itself_may_be_lost() {
    let checks = "<check><ip ident=\"a\"><to addr=\"10.0.0.1\"/></ip><ip ident=\"b\"><to addr=\"10.0.0.2\"/></ip></check>";
    let rules = |text: &str| -> Vec<String> {
        let rules = watching(text).0.rules;
        rules.iter().map(Rule::to_string).collect()
    };
    let expected = ["ip_failure: if (ip.a == down || ip.b == down) then stopstart();"];
    assert_eq!(rules(checks), expected);
    let without = format!("{checks}<failover extends=\"no\"/>");
    assert_eq!(rules(&without), [""; 0]);
}

#[test]
fn mistakes_in_process_checkers() {
    let proc = |attributes: &str| {
        service(&format!(
            "<user/><errd>\n{}</errd>",
            proc(attributes)
                .trim_start_matches("<errd>")
                .trim_end_matches("</errd>")
        ))
    };
    check(&[
        (
            service("<errd/>"),
            "line 1, column 7: <service> needs an element <user>",
        ),
        (
            service("<user/><errd poll=\"1\"/>"),
            "line 2, column 14: unknown attribute \"poll\" of <errd>; allowed: polltimer",
        ),
        (
            proc("class=\"prim\""),
            "line 3, column 1: <proc> needs the attribute \"name\"",
        ),
        (
            proc("name=\"a\""),
            "line 3, column 1: <proc> needs the attribute \"class\"",
        ),
        (
            proc("name=\"a b\" class=\"prim\""),
            "line 3, column 7: name=\"a b\" of <proc>: expected a name of at most 64 letters, digits, _, -, ., + and @",
        ),
        (
            proc("name=\"a\" class=\"prime\""),
            "line 3, column 16: class=\"prime\" of <proc>; allowed: prim, both, pre, second, sec; did you mean \"prim\"?",
        ),
        (
            proc("name=\"a\" class=\"my batch\""),
            "line 3, column 16: class=\"my batch\" of <proc>: expected a name of at most 64 letters, digits, _, -, ., + and @",
        ),
        (
            proc("name=\"a\" class=\"prim\" action=\"restrat\""),
            "line 3, column 29: action=\"restrat\" of <proc>; allowed: restart, stopstart, stop, noaction; did you mean \"restart\"?",
        ),
        (
            proc("name=\"a\" class=\"prim\" action=\"wait\""),
            "line 3, column 29: action=\"wait\" of <proc>; allowed: restart, stopstart, stop, noaction",
        ),
        (
            proc("name=\"a\" class=\"prim\" action=\"../x\""),
            "line 3, column 29: action=\"../x\" of <proc>: expected the name of a program in bin/",
        ),
        (
            proc("name=\"a\" class=\"prim\" atleast=\"few\""),
            "line 3, column 29: atleast=\"few\" of <proc>: expected an integer from 0 to 1000000, or -1 for any number",
        ),
        (
            proc("name=\"a\" class=\"prim\" nameregex=\"ora_(\""),
            "line 3, column 29: nameregex=\"ora_(\" of <proc>: expected a POSIX extended regular expression (unclosed group)",
        ),
        (
            proc("name=\"a\" class=\"prim\" atmax=\"0\""),
            "line 3, column 29: atmax=\"0\" of <proc>: expected at least as many as atleast, 1",
        ),
        (
            proc("name=\"a\" class=\"prim\"/>\n<proc name=\"a\" class=\"both\""),
            "line 4, column 1: resource \"proc.a\" is used twice; the first one is in line 3",
        ),
    ]);
}

#[test]
fn mistakes_in_checkers() {
    let one = |element: &str| service(&format!("<check>\n{element}</check>"));
    check(&[
        (
            one("<tpc/>"),
            "line 3, column 1: unknown element <tpc> within <check>; allowed: tcp, ping, intf, ip, custom, module, splitbrain, test; did you mean \"tcp\"?",
        ),
        (
            one("<tcp/>"),
            "line 3, column 1: <tcp> needs the attribute \"ident\"",
        ),
        (
            one("<tcp ident=\"a\"/>"),
            "line 3, column 1: <tcp> needs an element <to>",
        ),
        (
            one("<tcp ident=\"a\"><to addr=\"b\" port=\"1\"/>\n<to addr=\"c\" port=\"1\"/></tcp>"),
            "line 4, column 1: <to> appears twice within <tcp>; the first one is in line 3",
        ),
        (
            one("<tcp ident=\"a\"><to addr=\"10.0.0.256\" port=\"1\"/></tcp>"),
            "line 3, column 20: addr=\"10.0.0.256\" of <to>: expected an address or a host name",
        ),
        (
            one("<tcp ident=\"a\" when=\"pre\" action=\"restart\"/>"),
            "line 3, column 27: action=\"restart\" of <tcp>; allowed: wait, noaction",
        ),
        (
            one("<ping ident=\"a\" when=\"prim\"><to addr=\"b\"/></ping>"),
            "line 3, column 1: <ping> needs the attribute \"action\"",
        ),
        (
            one("<intf ident=\"a\" when=\"prim\"/>"),
            "line 3, column 17: when=\"prim\" of <intf>; allowed: pre",
        ),
        (
            one("<custom ident=\"a\" exec=\"/bin/true\"/>"),
            "line 3, column 19: exec=\"/bin/true\" of <custom>: expected the name of a program in bin/",
        ),
        (
            one("<custom ident=\"a\" exec=\"b\" arg=\"'c d'\"/>"),
            "line 3, column 28: arg=\"'c d'\" of <custom>: expected at most 64 arguments, separated by spaces, without quotes",
        ),
        (
            one("<splitbrain ident=\"a\" arg=\"\"/>"),
            "line 3, column 23: arg=\"\" of <splitbrain>: expected 1 to 16 addresses or host names, separated by spaces",
        ),
        (
            one("<splitbrain ident=\"a\" arg=\"b\"/>\n<splitbrain ident=\"c\" arg=\"b\"/>"),
            "line 4, column 1: <splitbrain> appears twice within <check>; the first one is in line 3",
        ),
        (
            one(
                "<ping ident=\"a\"><to addr=\"b\"/></ping>\n<ping ident=\"a\"><to addr=\"c\"/></ping>",
            ),
            "line 4, column 1: resource \"ping.a\" is used twice; the first one is in line 3",
        ),
    ]);
}

const TWO_CHECKERS: &str = "<check><ping ident=\"gw\"><to addr=\"10.0.0.1\"/></ping>\
     <intf ident=\"lan\"><to local_addr=\"10.0.0.1\"/></intf></check>";

/// The rules of a module with two checkers and this `<failover>`.
fn rules(failover: &str) -> Vec<String> {
    let (watching, _) = watching(&format!("{TWO_CHECKERS}{failover}"));
    let told = watching.rules.iter().map(|rule| {
        let seconds = rule.holds_for.as_secs();
        format!("{rule} {seconds}")
    });
    told.collect()
}

#[test]
fn written_rules_come_first_and_replace_others() {
    let of_ping = "p_gw: if (ping.gw == down) then wait(); 15";
    let default = "interface_failure: if (intf.? == down) then wait(); 15";
    assert_eq!(rules(""), [of_ping, default]);
    assert_eq!(rules("<failover/>"), [of_ping, default]);
    assert_eq!(rules("<failover extends=\"no\"/>"), [of_ping]);
    assert_eq!(
        rules(
            "<failover handle_time=\"20s\"><![CDATA[
             interface_failure: if (intf.lan == down && ping.gw == up) then swap();
             mine: if (custom.x == down) then stop();]]></failover>"
        ),
        [
            "interface_failure: if (intf.lan == down && ping.gw == up) then swap(); 20",
            "mine: if (custom.x == down) then stop(); 20",
            "p_gw: if (ping.gw == down) then wait(); 20",
        ]
    );
    let escaped = "<failover> a: if (ping.gw == down &amp;&amp; intf.lan == up) then stop(); <!-- x --></failover>";
    assert_eq!(
        rules(escaped)[0],
        "a: if (ping.gw == down && intf.lan == up) then stop(); 15"
    );
}

#[test]
fn a_rule_about_a_class_without_checkers_gives_a_notice() {
    let (_, notices) =
        watching("<failover>module_failure: if (module.? == down) then wait();</failover>");
    let expected = "module.? is never true: this module has no checker of the class module";
    assert_eq!(notices, [expected]);
}

#[test]
fn mistakes_in_failover() {
    let with = |failover: &str| service(&format!("{TWO_CHECKERS}\n{failover}"));
    let rule = |condition: &str| {
        with(&format!(
            "<failover><![CDATA[\n  a: if ({condition}) then stop();]]></failover>"
        ))
    };
    check(&[
        (
            with("<failover period=\"7s\"/>"),
            "line 3, column 11: period=\"7s\" of <failover>: expected a divisor of the handle_time, 15000 ms",
        ),
        (
            with("<failover handle_time=\"7000\"/>"),
            "line 3, column 11: handle_time=\"7000\" of <failover>: expected a multiple of the period, 5000 ms",
        ),
        (
            with("<failover extends=\"off\"/>"),
            "line 3, column 11: extends=\"off\" of <failover>; allowed: yes, no",
        ),
        (
            rule("ping.gv == down"),
            "line 4, column 10: no checker provides ping.gv; there are ping.gw, intf.lan; did you mean \"ping.gw\"?",
        ),
        (
            rule("pong.gw == down"),
            "line 4, column 10: unknown class of resources \"pong\"; allowed: tcp, ping, intf, ip, custom, module, splitbrain, proc, test, connections, mount, heartbeat, rfs, state, usersetting; did you mean \"ping\"?",
        ),
        (
            rule("ping.gw == down && remote.heartbeat.defalt == down"),
            "line 4, column 29: no checker provides heartbeat.defalt; there are ping.gw, intf.lan, heartbeat.default; did you mean \"heartbeat.default\"?",
        ),
        (
            with(
                "<failover>a: if (ping.gw == up) then stop();\na: if (ping.gw == up) then stop();</failover>",
            ),
            "line 4, column 1: rule \"a\" is used twice; the first one is in line 3",
        ),
        (
            with(
                "<failover><![CDATA[--Lua Rules\nRules = Rules + { t_a=if_then(\"ping.gw\",\"down\",Action.stopstart), _group=\"checker\" }]]></failover>",
            ),
            "line 3, column 20: rules in Lua are not supported: write t_a: if (ping.gw == down) then stopstart();",
        ),
        (
            with("<failover>-- lua\nRules.disable(\"x\")</failover>"),
            "line 3, column 11: rules in Lua are not supported: write LABEL: if (CLASS.ID == down) then ACTION(); for each",
        ),
    ]);
}

#[test]
fn addresses_and_interfaces_bring_their_checkers() {
    let vip = |interface: &str, address: &str| {
        let (watching, notices) = watching(&format!(
            "<vip><interface_list><interface {interface}><real_interface><virtual_addr addr=\"10.0.0.9\" {address}/>\
             <virtual_addr addr=\"fd00::9\" check=\"off\"/></real_interface></interface></interface_list></vip>"
        ));
        assert_eq!(notices, Vec::<String>::new());
        watching
    };
    let resources = |watching: &Watching| -> Vec<String> {
        let checkers = watching.checkers.iter();
        checkers
            .map(|checker| checker.resource.to_string())
            .collect()
    };
    let address = "10.0.0.9".parse().unwrap();
    let both = vip("", "");
    assert_eq!(resources(&both), ["ip.10.0.0.9", "intf.10.0.0.9"]);
    let [ip, intf] = &both.checkers[..] else {
        panic!("two checkers")
    };
    assert_eq!((ip.when, intf.when), (When::Prim, When::Pre));
    assert_eq!((ip.interval, intf.interval), (seconds(10), seconds(10)));
    assert_eq!(ip.probe, Probe::Address { address });
    let (name, address) = (None, Some(address));
    assert_eq!(intf.probe, Probe::Interface { name, address });
    let rules: Vec<String> = both.rules.iter().map(Rule::to_string).collect();
    let expected = ["interface_failure: if (intf.? == down) then wait();"];
    assert_eq!(rules, expected);

    let named = vip("name=\"eth0\"", "check=\"off\"");
    assert_eq!(resources(&named), ["intf.eth0"]);
    let name = Some("eth0".to_owned());
    assert_eq!(named.checkers[0].probe, Probe::Interface { name, address });
    let none = vip("check=\"off\"", "check=\"off\"");
    assert_eq!(
        none,
        Watching {
            period: seconds(5),
            ..Watching::default()
        }
    );
}

#[test]
fn a_written_checker_takes_the_place_of_the_one_that_an_address_brings() {
    let (watching, _) = watching(
        "<vip><interface_list><interface check=\"off\"><real_interface><virtual_addr addr=\"10.0.0.9\"/>\
         </real_interface></interface></interface_list></vip>\
         <check><ip ident=\"10.0.0.9\"><to addr=\"10.0.0.9\" interval=\"60\"/></ip></check>",
    );
    assert_eq!(watching.checkers.len(), 1);
    assert_eq!(watching.checkers[0].interval, seconds(60));
}

#[test]
fn regression_a_checker_of_protect_follows_the_virtual_ip() {
    let target = |comment: &str, addresses: &str, ident: &str, written: &str| {
        let addresses = addresses.split_whitespace();
        let vip = String::from_iter(addresses.map(|ip| format!("<virtual_addr addr='{ip}'/>")));
        let vip = match vip.is_empty() {
            true => vip,
            false => format!(
                "<vip><interface_list><interface><real_interface>{vip}</real_interface></interface></interface_list></vip>"
            ),
        };
        let text = format!(
            "{comment}<safe><service mode='mirror'>{vip}<check><tcp ident='{ident}' protocol='redis'><to addr='{written}' port='6379'/></tcp></check></service></safe>"
        );
        let (read, _) = crate::Configuration::parse(&text).unwrap();
        let Probe::Tcp { host, follows, .. } = &read.watching.checkers[0].probe else {
            panic!("{text}");
        };
        (host.clone(), *follows)
    };
    // Releases 0.3 and 0.4 wrote this comment.
    let protect = "<!-- Created by skcli protect. -->\n";
    for (addresses, written, expected) in [
        ("10.0.0.9", "10.0.0.9", "10.0.0.9"),
        ("10.0.0.8", "10.0.0.9", "10.0.0.8"),
        ("10.0.0.8 10.0.0.9", "10.0.0.9", "10.0.0.9"),
        ("fd00::8 10.0.0.8", "10.0.0.9", "10.0.0.8"),
        ("fd00::8", "10.0.0.9", "fd00::8"),
        ("", "10.0.0.9", "127.0.0.1"),
        ("10.0.0.8", "127.0.0.1", "127.0.0.1"),
    ] {
        let found = target(protect, addresses, "redis_6379", written);
        assert_eq!(found, (expected.to_owned(), true), "{addresses}");
    }
    for (comment, ident) in [
        (protect, "cache"),
        (protect, "http_6379"),
        ("", "redis_6379"),
    ] {
        let found = target(comment, "10.0.0.8", ident, "10.0.0.9");
        assert_eq!(found, ("10.0.0.9".to_owned(), false), "{ident}");
    }
    let remote = format!(
        r#"{protect}<safe><service mode="mirror"><check><tcp ident="port_5432" when="pre"><to addr="10.0.0.50" port="5432"/></tcp></check></service></safe>"#
    );
    let checkers = Configuration::parse(&remote).unwrap().0.watching.checkers;
    assert!(
        matches!(&checkers[0].probe, Probe::Tcp { host, follows: false, .. } if host == "10.0.0.50")
    );
}
