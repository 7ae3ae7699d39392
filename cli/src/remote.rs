//! A console as the way to a cluster: which one a command goes to, and with which token.

pub(crate) mod contexts;
mod tls;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use tonic::transport::{Channel, Endpoint, Uri};

use crate::args::remote::Destination;
use crate::failure::Failure;
use crate::output::Output;
use contexts::Contexts;
use tls::Trust;

const PORT: u16 = 9454;
const TOKEN_PREFIX: &str = "skt_";
const FILE_BYTES_MAX: u64 = 1 << 20;
const CONNECT_DEADLINE: Duration = Duration::from_secs(10);
/// A stream from a server that has died ends after a ping without an answer.
const PING_EVERY: Duration = Duration::from_secs(20);

/// It has no `Debug`, because of the token.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Console {
    /// `https://HOST:PORT`
    pub(crate) url: String,
    pub(crate) token: String,
    trust: Trust,
}

/// The console that a command goes to; `None` for the daemon of this machine. `names_daemon`: it has `--root` or `--socket`.
pub(crate) fn choose(
    wanted: &Destination,
    names_daemon: bool,
    output: &Output,
) -> Result<Option<Console>, Failure> {
    let named = [
        wanted.host.is_some(),
        wanted.context.is_some(),
        names_daemon,
    ];
    if named.into_iter().filter(|is_named| *is_named).count() > 1 {
        let what = "give only one of --host, --context, and --root or --socket";
        return Err(Failure::usage(what, "skcli --help"));
    }
    if wanted.host.is_some() {
        return Console::given(wanted).map(Some);
    }
    if wanted.ca_file.is_some() || wanted.fingerprint.is_some() || wanted.token_file.is_some() {
        let what = "--ca-file, --fingerprint and --token-file need --host";
        return Err(Failure::usage(what, "skcli --help"));
    }
    if let Some(name) = &wanted.context {
        return Contexts::load()?.get(name).cloned().map(Some);
    }
    if names_daemon || why_local().is_some() {
        return Ok(None);
    }
    let contexts = Contexts::load()?;
    let Some(name) = &contexts.current else {
        return Ok(None);
    };
    let console = contexts.get(name)?;
    output.hint(&format!("context {name}: {}", console.url));
    Ok(Some(console.clone()))
}

/// Why no current context applies to this process.
pub(crate) fn why_local() -> Option<&'static str> {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    if is_set("SK_MODULE") {
        Some("this command runs in a module script")
    } else if is_set("SIDEKICK_ROOT") {
        Some("SIDEKICK_ROOT names a daemon")
    } else if crate::platform::is_root() && Path::new("/var/lib/sidekick").exists() {
        Some("you are root on a machine with a daemon")
    } else {
        None
    }
}

impl Console {
    /// From `--host` and the options that go with it.
    pub(crate) fn given(wanted: &Destination) -> Result<Console, Failure> {
        let (host, port) = host_and_port(wanted.host.as_deref().unwrap_or_default())?;
        let trust = match (&wanted.ca_file, &wanted.fingerprint) {
            (Some(file), None) => tls::authorities(read(file)?)?,
            (None, Some(fingerprint)) => tls::fingerprint(fingerprint)?,
            (Some(_), Some(_)) | (None, None) => {
                let what = "--host needs either --ca-file or --fingerprint";
                return Err(Failure::usage(what, tls::GET_CERTIFICATE));
            }
        };
        let token = match &wanted.token_file {
            Some(file) => read(file)?,
            None => std::env::var("SIDEKICK_TOKEN").unwrap_or_default(),
        };
        let token = token.trim_start_matches('\u{feff}').trim();
        if !token.starts_with(TOKEN_PREFIX) || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Failure::usage(
                format!("--host needs a console token, which starts with {TOKEN_PREFIX}"),
                "create one in the console, and pass it with --token-file or SIDEKICK_TOKEN",
            ));
        }
        Ok(Console {
            url: format!("https://{host}:{port}"),
            token: token.to_owned(),
            trust,
        })
    }

    /// A connection whose certificate is checked. It is not made anew when it breaks.
    pub(crate) async fn connect(&self) -> Result<Channel, Failure> {
        let (host, port) = host_and_port(&self.url)?;
        let connecting = self.trust.connect(host.trim_matches(['[', ']']), port);
        let stream = tokio::time::timeout(CONNECT_DEADLINE, connecting)
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(|error| self.unreachable(&error))?;
        let mut stream = Some(TokioIo::new(stream));
        let connector = tower::service_fn(move |_: Uri| {
            let gone = || io::Error::from(io::ErrorKind::NotConnected);
            std::future::ready(stream.take().ok_or_else(gone))
        });
        // The connector has done TLS, so tonic must not see `https` here.
        Endpoint::from_static("http://localhost")
            .origin(self.url.parse::<Uri>().map_err(|_| bad_url())?)
            .http2_keep_alive_interval(PING_EVERY)
            .connect_with_connector(connector)
            .await
            .map_err(|error| self.unreachable(&io::Error::other(error)))
    }

    fn unreachable(&self, error: &io::Error) -> Failure {
        let (why, next) = match tls::refusal(error) {
            Some(why) => (why, tls::GET_CERTIFICATE),
            None => (
                error.to_string(),
                "systemctl status sidekick-console    # on that server",
            ),
        };
        Failure::NoConsole {
            url: self.url.clone(),
            why,
            next,
        }
    }
}

/// It does not quote the address, in which somebody may have put a password.
fn bad_url() -> Failure {
    Failure::usage(
        "--host must be HOST, HOST:PORT or https://HOST:PORT",
        "skcli --help",
    )
}

/// An IPv6 address keeps its brackets.
fn host_and_port(url: &str) -> Result<(String, u16), Failure> {
    let rest = url.strip_prefix("https://").unwrap_or(url);
    let rest = rest.trim_end_matches('/');
    let (host, port) = match rest.rsplit_once(':').filter(|_| !rest.ends_with(']')) {
        Some((host, port)) => (host, port.parse().map_err(|_| bad_url())?),
        None => (rest, PORT),
    };
    let is_good = match host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
    {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
            !host.is_empty() && host.chars().all(is_plain)
        }
    };
    is_good.then(|| (host.to_owned(), port)).ok_or_else(bad_url)
}

/// `-` is standard input.
fn read(path: &Path) -> Result<String, Failure> {
    if path.to_string_lossy().starts_with(TOKEN_PREFIX) && !path.exists() {
        let what = "a token cannot be passed as an argument, because other users can see arguments";
        return Err(Failure::usage(
            what,
            "put it in a file, or in SIDEKICK_TOKEN",
        ));
    }
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        io::stdin().take(FILE_BYTES_MAX).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
    };
    // Windows PowerShell redirects output in UTF-16.
    let text = module::text_of(&bytes).map(String::from);
    read.and(text.ok_or_else(|| io::Error::other("it is neither UTF-8 nor UTF-16")))
        .map_err(Failure::io("read", path))
}

#[cfg(test)]
mod tests {
    use super::host_and_port;

    #[test]
    fn scheme_and_port_may_be_left_out_and_plain_http_is_refused() {
        for (url, host, port) in [
            ("s1", "s1", 9454),
            ("https://s1.example:443/", "s1.example", 443),
            ("[fd00::1]", "[fd00::1]", 9454),
            ("https://[fd00::1]:7", "[fd00::1]", 7),
        ] {
            assert_eq!(host_and_port(url).unwrap(), (host.to_owned(), port));
        }
        for bad in ["", "http://s1", "http://s1:80", "a:b@s1", "s1/x", "fd00::1"] {
            assert!(host_and_port(bad).is_err(), "{bad}");
        }
    }
}
