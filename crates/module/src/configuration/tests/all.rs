//! Goal: one reading reports every mistake of the file, and none that follows from another.
//! Method: tables of texts with all their messages.

use crate::configuration::Configuration;
use crate::error::ERRORS_MAX;

fn mistakes(text: &str) -> Vec<String> {
    let errors = Configuration::read(text.as_bytes()).unwrap_err();
    errors.iter().map(ToString::to_string).collect()
}

#[test]
fn every_mistake_is_reported_in_the_order_of_the_file() {
    let text = r#"<safe>
<macro name="DIR" valu="%VIPP%"/>
<servise mode="miror" maxloop="often">
<heart pulse="1w"><heartbeat nam="a"/><heartbeat name="b" ident="a"/></heart>
<vip><interface_list><interface><real_interface>
<virtual_addr addr="d?" where="one_side_alias"/>
<virtual_addr addr="10.0.0.9" chek="yes"/>
</real_interface></interface></interface_list></vip>
<errd polltimer="often"/>
<banana/>
<rfs async="sync">text<replicated dir="%DIR%/a"><notreplicated pth="x"/></replicated></rfs>
<user><var name="A B" value=""/><var/></user>
</servise></safe>"#;
    let expected = [
        r#"line 2, column 19: unknown attribute "valu" of <macro>; allowed: name, value; did you mean "value"?"#,
        r#"line 3, column 1: unknown element <servise> within <safe>; allowed: macro, service; did you mean "service"?"#,
        r#"line 3, column 10: mode="miror" of <service>; allowed: mirror, farm, light; did you mean "mirror"?"#,
        r#"line 3, column 23: maxloop="often" of <service>: expected an integer from 0 to 1000"#,
        r#"line 4, column 8: pulse="1w" of <heart>: expected a duration, a number with unit d, h, m, s, ms or us (without: ms)"#,
        r#"line 4, column 30: unknown attribute "nam" of <heartbeat>; allowed: name, ident, pulse, timeout; did you mean "name"?"#,
        r#"line 4, column 39: heartbeat ident "a" is used twice; the first one is in line 4"#,
        r#"line 6, column 15: addr="d?" of <virtual_addr>: expected an IPv4 or IPv6 address, or a host name"#,
        r#"line 7, column 31: unknown attribute "chek" of <virtual_addr>; allowed: addr, where, check, connections, netmask; did you mean "check"?"#,
        r#"line 9, column 7: polltimer="often" of <errd>: expected a duration, a number with unit d, h, m, s, ms or us (without: s)"#,
        r#"line 10, column 1: unknown element <banana> within <service>; allowed: heart, farm, vip, rfs, user, vhost, errd, check, failover, systemd, match, guest, compose, system"#,
        r#"line 11, column 6: async="sync" of <rfs>; allowed: none, second, semisync"#,
        r#"line 11, column 19: unexpected text "text" within <rfs>"#,
        r#"line 11, column 64: unknown attribute "pth" of <notreplicated>; allowed: path, regexpath; did you mean "path"?"#,
        r#"line 12, column 12: name="A B" of <var>: expected a name of letters, digits and _, not starting with a digit"#,
        r#"line 12, column 33: <var> needs the attribute "name""#,
    ];
    assert_eq!(mistakes(text), expected);
}

#[test]
fn what_follows_from_a_mistake_is_not_reported() {
    let cases: [(&str, &[&str]); 6] = [
        (
            r#"<safe><service mode="farm"><farm/><vip scriptcontrol="maybe"/></service></safe>"#,
            &["line 1, column 40: scriptcontrol=\"maybe\" of <vip>; allowed: on, off"],
        ),
        (
            "<safe><service/></safe>",
            &["line 1, column 7: <service> needs the attribute \"mode\""],
        ),
        (
            r#"<safe><service mode="mirror"><rfs><replicated dir="srv"/></rfs></service></safe>"#,
            &[
                "line 1, column 47: dir=\"srv\" of <replicated>: expected an absolute path such as /srv/data",
            ],
        ),
        (
            r#"<safe><macro name="A"/><service mode="mirror"><rfs><replicated dir="%A%"/></rfs></service></safe>"#,
            &["line 1, column 7: <macro> needs the attribute \"value\""],
        ),
        (
            "<farm><x/></farm>",
            &["line 1, column 1: root element is <farm>, expected <safe>"],
        ),
        (
            "<safe><a></safe>",
            &["line 1, column 10: not well-formed XML: expected `</a>`, but `</safe>` was found"],
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(mistakes(text), expected, "{text}");
    }
}

#[test]
fn no_more_than_twenty_mistakes_are_reported() {
    let variables = "<var/>".repeat(5000);
    let text = format!("<safe><service mode=\"mirror\"><user>{variables}</user></service></safe>");
    let errors = Configuration::read(text.as_bytes()).unwrap_err();
    assert_eq!(errors.iter().count(), ERRORS_MAX);
    let message = errors.to_string();
    assert_eq!(
        message,
        "line 1, column 36: <var> needs the attribute \"name\" (and 19 more errors)"
    );
}

/// Several mistakes in rules are told at once, and none that follows from a checker with a mistake.
#[test]
fn every_rule_with_a_mistake_is_reported() {
    let text = r#"<safe><service mode="mirror"><rfs><replicated dir="/srv"/></rfs>
<check><ping ident="a" wen="pre"><to addr="b"/></ping></check>
<failover><![CDATA[a: if (ping.a) then stop();
b: if (ping.a == down) then stop();
 c: if (ping.a = down) then stop();
d: if (ping.b == down) then stopp();
e: if (ping.b == down) then stop()
]]></failover></service></safe>"#;
    let found = mistakes(text);
    let places: Vec<&str> = found
        .iter()
        .filter_map(|text| text.split(':').next())
        .collect();
    let expected = [
        "line 2, column 24",
        "line 3, column 27",
        "line 5, column 16",
        "line 6, column 29",
        "line 7, column 35",
    ];
    assert_eq!(places, expected, "{found:#?}");
}
