//! `<test>`: the operator's own test of the whole application.

use serde::{Deserialize, Serialize};

use super::gathering::INTERVAL;
use super::reading::Reading;
use super::{Checker, Configuration, Probe, ResourceName, When};
use crate::error::ConfigError;
use crate::literal;
use crate::xml::Element;

/// A request or a command that succeeds only while the application works.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Test {
    /// A URL, or a command for `sh`.
    pub with: String,
    /// Text that the response or the output must contain. It may be empty.
    pub expected: String,
}

impl Test {
    /// `None` for a command.
    #[must_use]
    pub fn url(&self) -> Option<&str> {
        let (scheme, _) = self.with.split_once("://")?;
        let is_web = ["http", "https"].contains(&scheme.to_ascii_lowercase().as_str());
        is_web.then_some(&self.with)
    }

    /// Its element for `<check>`. The finished configuration needs [`crate::define_literals`].
    #[must_use]
    pub fn element(&self) -> String {
        let expect = match self.expected.as_str() {
            "" => String::new(),
            text => format!(r#" expect="{}""#, literal(text)),
        };
        format!(r#"<test with="{}"{expect}/>"#, literal(&self.with))
    }

    /// It has no rule, because the cause of a failure is unknown, and may be the test itself.
    pub(super) fn read(element: &Element, reading: &Reading) -> Result<Checker, ConfigError> {
        reading.attributes(element, &["with", "expect", "interval", "timeout"])?;
        reading.childless(element)?;
        let with = reading.needed(element, "with")?;
        let test = Test {
            with: with.text.trim().to_owned(),
            expected: (reading.value(element, "expect")?).map_or(String::new(), |value| value.text),
        };
        if test.with.is_empty() {
            return Err(with.wrong("a URL or a command"));
        }
        if let Some(url) = test.url() {
            let host = url.split(['/', '?', '#']).nth(2).unwrap_or_default();
            if host.is_empty()
                || host.contains('@')
                || !url.chars().all(|sign| sign.is_ascii_graphic())
            {
                return Err(with.wrong("a URL with a host, and without a user name, spaces or accents; for more, use a command such as curl"));
            }
        }
        let time = |name| match reading.value(element, name)? {
            Some(value) => value.duration("s"),
            None => Ok(INTERVAL),
        };
        Ok(Checker {
            resource: ResourceName {
                class: "test".to_owned(),
                id: "application".to_owned(),
            },
            when: When::Prim,
            probe: Probe::Test(test),
            interval: time("interval")?,
            timeout: time("timeout")?,
        })
    }
}

impl Configuration {
    /// The operator's test.
    #[must_use]
    pub fn test(&self) -> Option<&Test> {
        let mut probes = self.watching.checkers.iter().map(|checker| &checker.probe);
        probes.find_map(|probe| match probe {
            Probe::Test(test) => Some(test),
            _ => None,
        })
    }
}

#[test]
fn a_test_is_read_back_unchanged_or_refused() {
    for (with, expected, outcome) in [
        ("HTTP://shop/a%20b%20c?x=1&y=2", "<b>", Some(true)),
        (
            "curl \"http://shop\" | grep '%NAME%'\ntrue",
            "",
            Some(false),
        ),
        ("https://otto:secret@shop/", "", None),
        ("http:///page", "", None),
        ("http://shop/a page", "", None),
        (" ", "", None),
    ] {
        let test = Test {
            with: with.to_owned(),
            expected: expected.to_owned(),
        };
        let text = crate::define_literals(format!(
            r#"<safe><service mode="mirror"><check>{}</check></service></safe>"#,
            test.element()
        ));
        let read = Configuration::parse(&text).ok();
        let read = read.as_ref().and_then(|(read, _)| read.test());
        assert_eq!(read, outcome.map(|_| &test), "{with}");
        assert_eq!(read.map(|test| test.url().is_some()), outcome, "{with}");
    }
}
