//! Which requests go through which proxy.

use std::io;
use std::net::IpAddr;

use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use crate::origin::Origin;

/// What `https_proxy`, `http_proxy` and `no_proxy` say. Each may be in upper case too. The default has no proxy.
#[derive(Debug)]
pub struct Proxies(Matcher);

impl Default for Proxies {
    fn default() -> Proxies {
        Proxies(Matcher::builder().build_lossy())
    }
}

impl Proxies {
    /// From the environment of this process.
    pub fn from_environment() -> Proxies {
        Proxies::from_variables(|name| std::env::var(name).ok())
    }

    /// `variable` gives the value for a name.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Proxies {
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
        Proxies(matcher.build_lossy())
    }

    /// Host and port of the proxy for `origin`, without user and password.
    pub fn name_for(&self, origin: &Origin) -> Option<String> {
        let proxy = self.for_origin(origin)?;
        // Not the whole authority: the rest of a password with an `@` is still in it.
        let url = proxy.uri();
        Some(Origin::new(false, url.host().unwrap_or_default(), url.port_u16()).authority())
    }

    /// Where TCP goes: to the proxy for `origin`, or else to `origin`. No other name is looked up on this machine.
    ///
    /// # Errors
    /// The URL of the proxy does not begin with `http://`.
    pub fn first_hop(&self, origin: &Origin) -> io::Result<Origin> {
        match self.for_origin(origin) {
            None => Ok(origin.clone()),
            Some(proxy) if proxy.uri().scheme_str() == Some("http") => Origin::of(proxy.uri()),
            Some(_) => Err(io::Error::other("its URL must start with http://")),
        }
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
