//! Goal: each word of `cluster.xml` is used, has a notice, or is refused by name. Method: tables of texts with all their messages.

use super::Cluster;

/// The example of SafeKit's manual, with addresses of our own.
const TWO_LANS: &str = r#"<?xml version="1.0"?>
<!DOCTYPE cluster>
<cluster>
 <lans port="4800" pulse="100" mlost_count="20" slost_count="10">
  <lan name="default" command="on">
   <node name="Node_1" addr="10.0.0.1" laddr="10.0.0.1"/>
   <node name="node2" addr="10.0.0.2"/>
  </lan>
  <lan name="backup" command="off">
   <node name="node2" addr="10.2.0.2"/>
  </lan>
  <lan name="private">
   <node name="node2" addr="[fd00::2]"/>
   <node name="Node_1" addr="fd00::1"/>
  </lan>
 </lans>
</cluster>
"#;

#[test]
fn every_server_has_an_address_on_each_common_lan() {
    let (cluster, notices) = Cluster::read(TWO_LANS.as_bytes()).unwrap();
    assert_eq!(cluster.lans, ["default", "private"]);
    let servers: Vec<String> = cluster
        .servers
        .iter()
        .map(|server| format!("{} [{}]", server.name, server.addresses.join(", ")))
        .collect();
    assert_eq!(
        servers,
        ["node-1 [10.0.0.1, fd00::1]", "node2 [10.0.0.2, fd00::2]"]
    );
    let told: Vec<String> = notices
        .iter()
        .map(|notice| {
            let text = notice.text.split(':').next().unwrap();
            format!("{}: {text}", notice.at.line)
        })
        .collect();
    let expected = [
        "4: port of <lans> has no effect",
        "4: pulse of <lans> has no effect",
        "4: mlost_count of <lans> has no effect",
        "4: slost_count of <lans> has no effect",
        "5: command of <lan> has no effect",
        "6: name=\"Node_1\" of <node> becomes node-1",
        "9: <lan name=\"backup\"> is left out",
    ];
    assert_eq!(told, expected);
}

#[test]
fn the_forms_of_files_are_those_of_a_module() {
    let clean = Cluster::read(TWO_LANS.as_bytes()).unwrap();
    let windows = format!("\u{feff}{}", TWO_LANS.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let shouted = TWO_LANS
        .replace("cluster>", "CLUSTER>")
        .replace("addr=", "Addr=");
    for bytes in [windows.into_bytes(), utf16, shouted.into_bytes()] {
        assert_eq!(Cluster::read(&bytes).unwrap(), clean);
    }
}

fn mistakes(text: &str) -> Vec<String> {
    let errors = Cluster::read(text.as_bytes()).unwrap_err();
    errors.iter().map(ToString::to_string).collect()
}

#[test]
fn what_is_refused_has_its_place_and_its_reason() {
    let lan =
        |nodes: &str| format!("<cluster><lans><lan name=\"a\">\n{nodes}</lan></lans></cluster>");
    let node = |attributes: &str| lan(&format!("<node name=\"s1\" {attributes}/>"));
    let literal = "expected the address or the host name of a server";
    let cases = [
        ("".to_owned(), "line 1, column 1: the file holds no element, expected <cluster>".to_owned()),
        ("<safe/>".to_owned(), "line 1, column 1: root element is <safe>, expected <cluster>".to_owned()),
        ("<cluster/>".to_owned(), "line 1, column 1: <cluster> needs an element <lans>".to_owned()),
        ("<cluster><lans/></cluster>".to_owned(), "line 1, column 10: <lans> needs an element <lan>".to_owned()),
        (lan(""), "line 1, column 16: <lan> needs an element <node>".to_owned()),
        (lan("<nod/>"), "line 2, column 1: unknown element <nod> within <lan>; allowed: node; did you mean \"node\"?".to_owned()),
        (node("adr=\"10.0.0.1\""), "line 2, column 17: unknown attribute \"adr\" of <node>; allowed: name, addr, laddr; did you mean \"addr\"?".to_owned()),
        (node("addr=\"10.0.0.256\""), format!("line 2, column 17: addr=\"10.0.0.256\" of <node>: {literal}")),
        (node("addr=\"0.0.0.0\""), format!("line 2, column 17: addr=\"0.0.0.0\" of <node>: {literal}")),
        (
            node("addr=\"10.0.0.1\" laddr=\"192.168.0.1\""),
            "line 2, column 33: not supported yet: laddr=\"192.168.0.1\" of <node> (a server listens at the address that the others use: give the servers a network without NAT, such as a VPN)".to_owned(),
        ),
        (
            lan("<node name=\"1\" addr=\"10.0.0.1\"/>"),
            "line 2, column 7: name=\"1\" of <node>: expected a letter, then at most 31 letters, digits, -, _ and .".to_owned(),
        ),
        (
            lan("<node name=\"a_b\" addr=\"10.0.0.1\"/>\n<node name=\"A.b\" addr=\"10.0.0.2\"/>"),
            "line 3, column 7: server \"A.b\" is used twice; the first one is in line 2".to_owned(),
        ),
        (
            lan("<node name=\"a\" addr=\"10.0.0.1\"/>\n<node name=\"b\" addr=\"10.0.0.1\"/>"),
            "line 3, column 16: address \"10.0.0.1\" is used twice; the first one is in line 2".to_owned(),
        ),
        (
            "<cluster><lans><lan name=\"a\"><node name=\"a\" addr=\"10.0.0.1\"/></lan>\n<lan name=\"b\"><node name=\"b\" addr=\"10.0.0.2\"/></lan></lans></cluster>".to_owned(),
            "line 1, column 10: no <lan> lists all servers: \"a\" is not on \"b\"; add it there, because all servers must reach each other on at least one LAN".to_owned(),
        ),
        (
            "<cluster><lans pulse=\"0\" port=\"x\"><lan name=\"a\" command=\"yes\"/></lans></cluster>".to_owned(),
            "line 1, column 16: pulse=\"0\" of <lans>: expected a duration above zero, a number with unit d, h, m, s, ms or us (without: ms)".to_owned(),
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(mistakes(&text)[0], expected, "{text}");
    }
}

#[test]
fn every_mistake_is_reported() {
    let text = "<cluster><lans port=\"x\"><lan name=\"a\" command=\"yes\">\n<node name=\"a\" addr=\"?\"/>\n<node nam=\"b\" addr=\"10.0.0.1\"/></lan></lans></cluster>";
    let places: Vec<String> = mistakes(text)
        .iter()
        .map(|text| text.split(':').next().unwrap().to_owned())
        .collect();
    let expected = [
        "line 1, column 16",
        "line 1, column 39",
        "line 2, column 16",
        "line 3, column 7",
    ];
    assert_eq!(places, expected);
}
