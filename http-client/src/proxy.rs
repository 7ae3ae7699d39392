//! Which requests go through which proxy.

use std::net::IpAddr;

use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use crate::origin::Origin;

/// What `https_proxy`, `http_proxy` and `no_proxy` say. Each may be in upper case too.
#[derive(Debug)]
pub struct Proxies(Matcher);

impl Proxies {
    /// From the environment of this process.
    pub fn from_environment() -> Proxies {
        Proxies::from_variables(|name| std::env::var(name).ok())
    }

    pub(crate) fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Proxies {
        let value = |name: &str| {
            variable(name)
                .or_else(|| variable(&name.to_uppercase()))
                .unwrap_or_default()
        };
        let mut exceptions = value("no_proxy");
        // The matcher takes the star for all names, but for no address.
        if exceptions.split(',').any(|each| each.trim() == "*") {
            exceptions.push_str(",0.0.0.0/0,::/0");
        }
        let matcher = Matcher::builder()
            .https(value("https_proxy"))
            .http(value("http_proxy"))
            .no(exceptions);
        Proxies(matcher.build())
    }

    /// `None` also for this machine, because its loopback is not that of the proxy.
    pub(crate) fn for_origin(&self, origin: &Origin) -> Option<Intercept> {
        let name = origin.name();
        let is_here = name.eq_ignore_ascii_case("localhost")
            || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        if is_here {
            return None;
        }
        let url: http::Uri = origin.to_string().parse().ok()?;
        self.0.intercept(&url)
    }
}
