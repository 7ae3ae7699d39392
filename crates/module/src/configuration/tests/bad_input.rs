//! Goal: input that is made to do harm, or is merely absurd, gets an answer at once. Method: a table of named cases.

use crate::configuration::Configuration;
use std::time::{Duration, Instant};

/// Far more than any case needs, and far less than one that reads everything would take.
const AT_ONCE: Duration = Duration::from_secs(5);

const NO_DOCTYPE: &str = "1:1: the only accepted document type is <!DOCTYPE safe>";

fn mirror(inner: &str) -> String {
    format!(
        "<safe><service mode=\"mirror\">{inner}<rfs><replicated dir=\"/srv/a\"/></rfs></service></safe>"
    )
}

fn with_maxloop(value: &str) -> String {
    mirror("").replace("mode=", &format!("maxloop=\"{value}\" mode="))
}

#[test]
fn bad_files_are_refused_at_once() {
    let many = |count: usize, one: fn(usize) -> String| (0..count).map(one).collect::<String>();
    let laughs = many(20, |level| {
        format!(
            "<!ENTITY l{} \"{}\">",
            level + 1,
            format!("&l{level};").repeat(10)
        )
    });
    let maxloop = "expected an integer from 0 to 1000";
    let cases: [(&str, Vec<u8>, String); 28] = [
        ("an entity of an external DTD", format!("<!DOCTYPE safe SYSTEM \"safe.dtd\">{}", with_maxloop("&x;")).into(), "unknown entity in a value".into()),
        ("an unknown tag", mirror("<hart/>").into(), "1:30: unknown element <hart> within <service>".into()),
        ("a number above its range", with_maxloop("1001").into(), maxloop.into()),
        ("a variable of the environment", with_maxloop("%PATH%").into(), "macro %PATH% is not defined".into()),
        ("macros that double", format!("<safe><macro name=\"A0\" value=\"a\"/>{}</safe>", many(60, |index| format!("<macro name=\"A{}\" value=\"%A{index}%%A{index}%\"/>", index + 1))).into(), "its macros expanded exceeds the limit of 8192 bytes".into()),
        ("an empty directory beside another", mirror("").replace("<rfs>", "<rfs><replicated dir=\"\"/>").into(), "expected an absolute path".into()),
        ("a file as an entity", b"<!DOCTYPE safe [<!ENTITY x SYSTEM \"file:///etc/passwd\">]><safe>&x;</safe>".into(), NO_DOCTYPE.into()),
        ("a parameter entity", b"<!DOCTYPE safe [<!ENTITY % x SYSTEM \"http://none.invalid/\"> %x;]><safe/>".into(), NO_DOCTYPE.into()),
        ("entities within entities", format!("<!DOCTYPE safe [{laughs}]><safe>&l20;</safe>").into(), NO_DOCTYPE.into()),
        ("XInclude", mirror("<xi:include xmlns:xi=\"http://www.w3.org/2001/XInclude\" href=\"/etc/passwd\"/>").into(), "1:30: unknown element <xi:include> within <service>".into()),
        ("100,000 levels", "<a>".repeat(100_000).into(), "1:49: the depth of elements exceeds the limit of 16".into()),
        ("an attribute of 100 MB", format!("<safe xmlns=\"{}\"/>", "a".repeat(100_000_000)).into(), "1:1: the file exceeds the limit of 1 MiB".into()),
        ("65 attributes", format!("<safe {}/>", many(65, |index| format!("a{index}=\"\" "))).into(), "1:445: the number of attributes exceeds the limit of 64".into()),
        ("100,000 attributes", format!("<safe {}/>", many(100_000, |index| format!("a{index}=\"\" "))).into(), "the number of attributes exceeds".into()),
        ("a long name", format!("<{}/>", "a".repeat(200)).into(), "1:1: the length of a name exceeds the limit of 128".into()),
        ("a number that is no character", mirror("").replace("/srv/a", "/srv/&#x110000;").into(), "1:47: unknown entity in a value".into()),
        ("a zero as a number", mirror("").replace("/srv/a", "/srv/&#0;").into(), "1:47: unknown entity in a value".into()),
        ("a line feed as a number", mirror("").replace("/srv/a", "/srv/&#10;a").into(), "1:47: dir=\"/srv/\\na\" of <replicated>: expected a path of at most 1024 bytes without control characters".into()),
        ("a long form of UTF-8", b"<safe>\xc0\xbc</safe>".into(), "1:7: this character is not UTF-8".into()),
        ("half a character of UTF-16", b"\xff\xfe<\0s\0\0\xd8>\0".into(), "1:1: the file is damaged or truncated".into()),
        ("UTF-7", b"<?xml version=\"1.0\" encoding=\"utf-7\"?>+ADw-safe/+AD4-".into(), "1:1: encoding \"utf-7\" is not supported".into()),
        ("a negative number", with_maxloop("-1").into(), maxloop.into()),
        ("a number beyond 64 bits", with_maxloop("18446744073709551619").into(), maxloop.into()),
        ("digits of another script", with_maxloop("\u{663}").into(), maxloop.into()),
        ("a hexadecimal number", with_maxloop("0x3").into(), maxloop.into()),
        ("a macro of itself", format!("<safe><macro name=\"A\" value=\"%A%\"/>{}", &mirror("")[6..]).into(), "1:23: macro %A% is not defined".into()),
        ("300 macros", format!("<safe>{}</safe>", many(300, |index| format!("<macro name=\"A{index}\" value=\"\"/>"))).into(), "the number of macros exceeds the limit of 256".into()),
        ("the same resource twice", mirror("<check><tcp ident=\"a\"><to addr=\"a\" port=\"1\"/></tcp>\n<tcp ident=\"a\"><to addr=\"b\" port=\"2\"/></tcp></check>").into(), "2:1: resource \"tcp.a\" is used twice; the first one is in line 1".into()),
    ];
    let mut wrong = Vec::new();
    for (name, bytes, expected) in cases {
        let begun = Instant::now();
        let errors = Configuration::read(&bytes).expect_err(name);
        let first = errors.first();
        let said = format!("{}:{}: {}", first.at.line, first.at.column, first.problem);
        assert!(
            begun.elapsed() < AT_ONCE,
            "{name} took {:?}",
            begun.elapsed()
        );
        if !said.contains(&expected) {
            wrong.push(format!("{name}: {said}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
