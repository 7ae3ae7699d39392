//! Goal: every bad input is a clear error at the right place, and every good one is read correctly.
//! Method: tables of texts with the exact message, and random input that must never panic.

use super::{AckMode, Announcements, Configuration, Mode, VirtualAddress};
use proptest::prelude::*;
use std::path::PathBuf;
use std::time::Duration;

mod all;
mod bad_input;
mod refused;
mod watching;

const FULL: &str = r#"<?xml version="1.0" encoding="utf-8"?>
<!-- a database -->
<safe>
  <macro name="VIP" value="10.1.0.100"/>
  <macro name="DIR" value="/srv/pg"/>
  <service mode="mirror" boot="auto" defaultprim="alone" failover="on" maxloop="3" loop_interval="24">
    <heart pulse="700" timeout="30s">
      <heartbeat name="default"/>
      <heartbeat name="private" ident="flow"/>
    </heart>
    <vip tcpreset="off">
      <interface_list>
        <interface check="on" arpreroute="on" name="eth0">
          <real_interface>
            <virtual_addr addr="%VIP%" where="one_side_alias" check="on"/>
            <virtual_addr addr="fd00::100"/>
          </real_interface>
        </interface>
      </interface_list>
    </vip>
    <rfs async="second" mountoversuffix="_For_SafeKit_Replication" packetsize="8388608" nbrei="3" acl="off">
      <replicated dir="%DIR%/" mode="read_only"/>
    </rfs>
    <user nicestoptimeout="2m" forcestoptimeout="15" logging="userlog">
      <var name="PORT" value="5432"/>
      <var name="DATA" value="%DIR%/data 100% &lt;&#65;"/>
    </user>
    <errd polltimer="10">
      <proc name="postgres" argregex="-D %DIR%" class="prim" action="restart"/>
    </errd>
    <check>
      <tcp ident="db"><to addr="%VIP%" port="5432" timeout="3s"/></tcp>
      <ping ident="gateway" when="pre" action="wait"><to addr="10.1.0.1"/></ping>
    </check>
    <failover handle_time="20s"><![CDATA[
      /* the network is fine, the database is not */
      both: if (tcp.db == down && ping.gateway == up) then stopstart();
      t_db: if (tcp.db == down) then restart();
    ]]></failover>
  </service>
</safe>
"#;

#[test]
fn a_full_configuration_means_what_it_says() {
    let (configuration, notices) = Configuration::parse(FULL).unwrap();
    assert_eq!(configuration.mode, Mode::Mirror);
    assert!(configuration.service.failover);
    assert_eq!(configuration.service.default_primary, None);
    let named = FULL.replace("defaultprim=\"alone\"", "defaultprim=\"s1\"");
    let (named, _) = Configuration::parse(&named).unwrap();
    assert_eq!(named.service.default_primary.as_deref(), Some("s1"));
    let service = &configuration.service;
    let day = Duration::from_secs(24 * 3600);
    assert_eq!((service.restarts_max, service.restarts_within), (3, day));
    assert_eq!(configuration.heart.timeout, Some(Duration::from_secs(30)));
    assert!(configuration.heart.has_times);
    let lans: Vec<_> = configuration
        .heart
        .heartbeats
        .iter()
        .map(|beat| (beat.lan.as_str(), beat.is_flow))
        .collect();
    assert_eq!(lans, [("default", false), ("private", true)]);
    let interface = Some("eth0".to_owned());
    let announcements = Some(Announcements {
        every: Duration::from_secs(60),
        lasting: Duration::from_secs(1200),
    });
    assert_eq!(
        configuration.virtual_addresses,
        [
            VirtualAddress {
                addr: "10.1.0.100".parse().unwrap(),
                interface: interface.clone(),
                resets_connections: false,
                announcements,
                routes: crate::Routes::default(),
            },
            VirtualAddress {
                addr: "fd00::100".parse().unwrap(),
                interface,
                resets_connections: false,
                announcements,
                routes: crate::Routes::default(),
            },
        ]
    );
    assert_eq!(configuration.rfs.directories, [PathBuf::from("/srv/pg")]);
    assert_eq!(configuration.rfs.ack, AckMode::Receipt);
    let user = configuration.user.unwrap();
    assert_eq!(user.nice_stop_timeout, Duration::from_secs(120));
    assert_eq!(user.force_stop_timeout, Duration::from_secs(15));
    assert_eq!(user.start_timeout, Duration::from_secs(300));
    assert!(user.logging);
    assert_eq!(user.variables["PORT"], "5432");
    assert_eq!(user.variables["DATA"], "/srv/pg/data 100% <A");
    let labels = configuration.watching.rules.iter().map(|rule| &rule.label);
    let expected = [
        "both",
        "t_db",
        "proc_postgres",
        "p_gateway",
        "interface_failure",
    ];
    assert_eq!(labels.collect::<Vec<_>>(), expected);
    let told: Vec<String> = notices.iter().map(ToString::to_string).collect();
    let expected = [
        "line 7, column 24: timeout of <heart> lowers the lease of the module's servers if it is shorter than that of the cluster, but not below 500ms; skcli module install shows the active lease",
        "line 9, column 7: ident of <heartbeat> applies by position: for the second <heartbeat>, replication prefers the second address of each server",
        "line 21, column 25: mountoversuffix of <rfs> has no effect: the directory itself is mounted over, nothing is renamed",
        "line 21, column 68: packetsize of <rfs> has no effect: sizes and parallelism are chosen automatically",
        "line 21, column 99: acl of <rfs> has no effect: access control lists are always replicated",
    ];
    assert_eq!(told, expected);
}

#[test]
fn the_smallest_configuration_has_safe_defaults() {
    let text =
        r#"<safe><service mode="mirror"><rfs><replicated dir="/srv/a"/></rfs></service></safe>"#;
    let (configuration, notices) = Configuration::parse(text).unwrap();
    assert_eq!(
        configuration.rfs.ack,
        AckMode::Disk,
        "the stronger acknowledgement is the default"
    );
    assert_eq!(configuration.user, None, "without <user> no script runs");
    assert_eq!(configuration.virtual_addresses, []);
    assert!(!configuration.heart.has_times);
    assert_eq!(notices, []);
}

#[test]
fn a_server_counts_as_lost_when_every_lan_has_been_silent_for_its_timeout() {
    let cases = [
        ("<heart/>", None),
        (r#"<heart timeout="500"/>"#, Some(500)),
        (
            r#"<heart timeout="500"><heartbeat name="a"/></heart>"#,
            Some(500),
        ),
        (
            r#"<heart timeout="500"><heartbeat name="a"/><heartbeat name="b" timeout="2s"/></heart>"#,
            Some(2000),
        ),
        (
            r#"<heart timeout="30s"><heartbeat name="a" timeout="600"/><heartbeat name="b" timeout="1s"/></heart>"#,
            Some(1000),
        ),
        (
            r#"<heart><heartbeat name="a" timeout="600"/><heartbeat name="b"/></heart>"#,
            None,
        ),
    ];
    for (heart, expected_ms) in cases {
        let text = format!(
            r#"<safe><service mode="mirror">{heart}<rfs><replicated dir="/srv/a"/></rfs></service></safe>"#
        );
        let (configuration, _) = Configuration::parse(&text).unwrap();
        let expected = expected_ms.map(Duration::from_millis);
        assert_eq!(configuration.heart.timeout, expected, "{heart}");
    }
}

/// Goal: every published module of SafeKit begins so.
#[test]
fn a_document_type_that_defines_nothing_is_accepted() {
    let plain =
        r#"<safe><service mode="mirror"><rfs><replicated dir="/srv/a"/></rfs></service></safe>"#;
    let expected = Configuration::parse(plain).unwrap();
    for before in [
        "<!DOCTYPE safe>",
        "<!doctype safe >\r\n",
        "<?xml version=\"1.0\"?>\n<!-- a mirror -->\n<!DOCTYPE safe>\n",
    ] {
        let read = Configuration::parse(&format!("{before}{plain}")).unwrap();
        assert_eq!(read, expected, "{before}");
    }
    // The file is not there: nobody looks for it.
    for file in ["\"safe.dtd\"", "'file:///none/safe.dtd'"] {
        let text = format!("<!DOCTYPE safe SYSTEM {file}>{plain}");
        let (configuration, notices) = Configuration::parse(&text).unwrap();
        assert_eq!(configuration, expected.0, "{file}");
        assert_eq!(notices.len(), 1, "{file}");
        assert!(notices[0].text.contains("never read"), "{}", notices[0]);
    }
}

#[test]
fn a_byte_order_mark_and_white_space_are_accepted() {
    let text = "\u{feff}\n<safe >\r\n\t<service mode='mirror'><rfs><replicated dir='/srv/a'></replicated></rfs></service></safe>\n\n";
    assert!(Configuration::parse(text).is_ok());
}

/// Goal: what Sidekick does in another way than SafeKit does not keep a module from being installed, and is said each time.
#[test]
fn attributes_without_effect_give_a_notice_each() {
    let read = |service: &str, address: &str, rfs: &str| {
        let text = format!(
            "<safe><service mode=\"mirror\" {service}><vip><interface_list><interface><real_interface>\
             <virtual_addr addr=\"10.0.0.9\" {address}/></real_interface></interface></interface_list></vip>\
             <rfs {rfs}><replicated dir=\"/srv/a\"/></rfs></service></safe>"
        );
        Configuration::parse(&text).unwrap()
    };
    let (plain, none) = read("", "", "");
    assert_eq!(none, []);
    let cases = [
        (
            "",
            "netmask=\"255.0.255.0\"",
            "",
            "netmask of <virtual_addr> has no effect: it is not a valid netmask",
        ),
        (
            "",
            "",
            "reiallowedbw=\"fast\"",
            "reiallowedbw of <rfs> has no effect: the bandwidth",
        ),
        (
            "",
            "",
            "syncdelta=\"60m\"",
            "syncdelta of <rfs> has no effect: a stale copy",
        ),
    ];
    for (service, address, rfs, expected) in cases {
        let (configuration, notices) = read(service, address, rfs);
        assert_eq!(configuration, plain, "{expected}");
        assert_eq!(notices.len(), 1, "{expected}");
        assert!(notices[0].text.starts_with(expected), "{}", notices[0]);
    }
    let usual = read(
        "boot_delay=\"0\" defaultprim=\"alone\" automatic_reboot=\"off\"",
        "where=\"one_side_alias\" connections=\"off\"",
        "reiallowedbw=\"\" scripts=\"off\" syncdelta=\"0m\" syncat=\"none\"",
    );
    assert_eq!(usual, (plain, Vec::new()));
}

/// Goal: a former primary stays in the in-sync set when it is lost only if the secondary may acknowledge on receipt.
#[test]
fn without_failover_a_write_is_answered_on_receipt() {
    let read = |async_mode: &str| {
        let text = format!(
            "<safe><service mode=\"mirror\" failover=\"off\"><rfs async=\"{async_mode}\"><replicated dir=\"/srv/a\"/></rfs></service></safe>"
        );
        let (configuration, notices) = Configuration::parse(&text).unwrap();
        assert!(!configuration.service.failover);
        (configuration.rfs.ack, notices.len())
    };
    assert_eq!(read("none"), (AckMode::Receipt, 1));
    assert_eq!(read("second"), (AckMode::Receipt, 0));
}

#[test]
fn names_may_be_written_in_capitals() {
    let shouted = FULL
        .replace("service", "Service")
        .replace("replicated dir=", "REPLICATED Dir=")
        .replace("safe>", "SAFE>")
        .replace("tcpreset", "TcpReset");
    assert_eq!(
        Configuration::parse(&shouted).unwrap(),
        Configuration::parse(FULL).unwrap()
    );
}

#[test]
fn durations_follow_their_unit() {
    let read = |value: &str| {
        let text = format!(
            "<safe><service mode=\"mirror\"><rfs><replicated dir=\"/srv/a\"/></rfs>\
             <user nicestoptimeout=\"{value}\"/></service></safe>"
        );
        Configuration::parse(&text)
            .map(|(configuration, _)| configuration.user.unwrap().nice_stop_timeout)
    };
    let seconds = |text: &str| read(text).unwrap().as_secs_f64();
    assert_eq!(seconds("7"), 7.0);
    assert_eq!(seconds("7s"), 7.0);
    assert_eq!(seconds("1500ms"), 1.5);
    assert_eq!(
        seconds("500000us"),
        0.5,
        "half a unit rounds up and is kept"
    );
    assert_eq!(seconds("2m"), 120.0);
    assert_eq!(seconds("1h"), 3600.0);
    assert_eq!(seconds("365d"), 31_536_000.0);
    for bad in [
        "",
        "0",
        "0s",
        "400ms",
        "366d",
        "1w",
        "s",
        "-1",
        "1.5s",
        " 1",
        "99999999999999999999",
        "18446744073709551615d",
    ] {
        assert!(read(bad).is_err(), "{bad:?} must be refused");
    }
}

/// Characters that make XML, so that random text gets somewhere.
fn like_xml() -> impl Strategy<Value = String> {
    let piece = prop_oneof![
        Just("<safe>".to_owned()),
        Just("</safe>".to_owned()),
        Just("<service mode=\"mirror\">".to_owned()),
        Just("<rfs><replicated dir=\"/srv/%A%\"/></rfs>".to_owned()),
        Just("<macro name=\"A\" value=\"%A%\"/>".to_owned()),
        Just("<!-- -->".to_owned()),
        Just("<![CDATA[".to_owned()),
        Just("<!DOCTYPE a [".to_owned()),
        Just("&#x110000;".to_owned()),
        "[<>/=\"'&;%!?a-z\\-\\[\\] \n\u{e9}]{0,12}",
    ];
    proptest::collection::vec(piece, 0..12).prop_map(|pieces| pieces.concat())
}

proptest! {
    #[test]
    fn random_text_never_panics(text in any::<String>()) {
        let _ = Configuration::parse(&text);
    }

    #[test]
    fn random_markup_never_panics(text in like_xml()) {
        let _ = Configuration::read(text.as_bytes());
    }

    #[test]
    fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
        let _ = Configuration::read(&bytes);
    }

    #[test]
    fn a_good_file_with_one_change_never_panics(at in 0..FULL.len(), byte in any::<char>(), length in 0usize..20) {
        let mut text: Vec<char> = FULL.chars().collect();
        let at = at.min(text.len());
        let end = (at + length).min(text.len());
        text.splice(at..end, [byte]);
        let text: String = text.into_iter().collect();
        let all = Configuration::read(text.as_bytes());
        prop_assert!(all.is_err() || Configuration::parse(&text).is_ok());
        for error in all.as_ref().err().into_iter().flat_map(|errors| errors.iter()) {
            let lines = u32::try_from(text.split(['\n', '\r']).count()).unwrap();
            prop_assert!(error.at.line >= 1 && error.at.line <= lines);
        }
    }
}

/// Goal: modules that are published with empty values can be installed, and say what is missing.
#[test]
fn an_address_may_come_later() {
    let text = "<safe><service mode=\"mirror\"><vip><interface_list><interface><real_interface>\
         <virtual_addr addr=\"\"/></real_interface></interface></interface_list></vip>\
         <rfs><replicated dir=\"/srv/a\"><notreplicated path=\"tmp\"/><notreplicated regexpath=\"!a\"/></replicated></rfs>\
         </service></safe>";
    let (configuration, notices) = Configuration::parse(text).unwrap();
    assert_eq!(configuration.virtual_addresses, []);
    assert_eq!(configuration.watching.checkers, []);
    let begins = ["addr of <virtual_addr> is empty: "];
    assert_eq!(notices.len(), begins.len());
    for (notice, begin) in notices.iter().zip(begins) {
        assert!(notice.text.starts_with(begin), "{notice}");
    }
}
