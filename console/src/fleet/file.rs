//! The file of `--fleet`. It is read once, at the start, and no error quotes a token.

use crate::crypto::{random, sha256};
use crate::login::person::TOKEN_PREFIX;
use anyhow::{Context as _, anyhow, bail, ensure};
use api::console::v1::{Grant, People, Setup, Token};
use api::rights::{ALL_MODULES, Role};
use http::HeaderValue;
use http::uri::Authority;
use http_client::ConsoleTrust;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

const PORT: u16 = 9454;
const SITES_MAX: usize = 500;
/// The servers of one site that are followed at a time.
pub(super) const SERVERS_MAX: usize = 4;
const NAME_BYTES_MAX: usize = 64;
/// Nothing slows the guessing of a token down.
const TOKEN_BYTES_MIN: usize = 36;
/// The end of the year 9999, which a browser can still show.
const NEVER_MS: u64 = 253_402_300_799_000;

#[derive(Default)]
pub(crate) struct FleetSettings {
    pub(crate) sites: Vec<SiteSettings>,
    pub(crate) dial_out: Option<DialOut>,
    /// What a daemon would give: the certificate and who may log in.
    pub(crate) alone: Option<Setup>,
}

pub(crate) struct SiteSettings {
    pub(super) name: String,
    pub(super) addresses: Vec<Address>,
    pub(super) dials_in: bool,
    pub(super) trust: ConsoleTrust,
    pub(super) authorization: HeaderValue,
}

#[derive(Clone)]
pub(crate) struct DialOut {
    pub(crate) to: Address,
    /// Of this cluster in the file of the other console.
    pub(crate) name: String,
}

#[derive(Clone)]
pub(crate) struct Address {
    /// An IPv6 address has no brackets here.
    pub(crate) host: String,
    pub(crate) port: u16,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    #[serde(default)]
    clusters: BTreeMap<String, WrittenSite>,
    dial_out: Option<WrittenDialOut>,
    alone: Option<WrittenAlone>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenSite {
    #[serde(default)]
    addresses: Vec<String>,
    #[serde(default)]
    dials_in: bool,
    ca_file: Option<PathBuf>,
    fingerprint: Option<String>,
    token: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenDialOut {
    to: String,
    name: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenAlone {
    certificate_file: PathBuf,
    key_file: PathBuf,
    people: BTreeMap<String, WrittenPerson>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenPerson {
    role: String,
    token: String,
}

pub(crate) fn read(path: &Path) -> anyhow::Result<FleetSettings> {
    let folder = path.parent().unwrap_or(path);
    read_secret(path)
        .and_then(|text| parse(&text, folder))
        .with_context(|| format!("cannot use {} (see docs/guide/console.md)", path.display()))
}

fn read_text(path: &Path) -> anyhow::Result<String> {
    fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}

fn read_secret(path: &Path) -> anyhow::Result<String> {
    let text = read_text(path)?;
    let (mode, shown) = (fs::metadata(path)?.permissions().mode(), path.display());
    ensure!(
        mode & 0o007 == 0,
        "{shown} contains secrets, and is accessible to all users; next: {}",
        module::shell_words(&["chmod", "o=", &path.to_string_lossy()])
    );
    Ok(text)
}

/// Other files are looked for in `folder`.
fn parse(text: &str, folder: &Path) -> anyhow::Result<FleetSettings> {
    let written: Written = toml::from_str(text).map_err(|error| {
        let start = error.span().map_or(0, |span| span.start);
        let line = text.bytes().take(start).filter(|byte| *byte == b'\n');
        let why = error
            .message()
            .split(TOKEN_PREFIX)
            .next()
            .unwrap_or_default();
        anyhow!("line {}: {why}", line.count() + 1)
    })?;
    ensure!(
        written.clusters.len() <= SITES_MAX,
        "a console shows at most {SITES_MAX} clusters"
    );
    let mut settings = FleetSettings::default();
    for (name, each) in written.clusters {
        let site = site(&name, each, folder).with_context(|| format!("[clusters.{name}]"))?;
        settings.sites.push(site);
    }
    if let Some(WrittenDialOut { to, name }) = written.dial_out {
        check_name(&name).context("[dial_out]")?;
        let to = address(&to).context("[dial_out]")?;
        settings.dial_out = Some(DialOut { to, name });
    }
    if let Some(each) = written.alone {
        settings.alone = Some(alone(each, folder).context("[alone]")?);
    }
    Ok(settings)
}

fn site(name: &str, written: WrittenSite, folder: &Path) -> anyhow::Result<SiteSettings> {
    check_name(name)?;
    ensure!(
        written.addresses.len() <= SERVERS_MAX,
        "give at most {SERVERS_MAX} addresses"
    );
    ensure!(
        !written.addresses.is_empty() || (written.dials_in && written.ca_file.is_none()),
        "addresses is missing; with ca_file, a site that dials in also needs an address that matches its certificate"
    );
    let trust = match (&written.ca_file, &written.fingerprint) {
        (Some(file), None) => ConsoleTrust::authorities(read_text(&folder.join(file))?)
            .context("ca_file has no certificate in PEM")?,
        (None, Some(digits)) => ConsoleTrust::fingerprint(digits)
            .context("fingerprint must have 64 hexadecimal digits")?,
        (Some(_), Some(_)) | (None, None) => bail!("give either ca_file or fingerprint"),
    };
    check_token(&written.token)?;
    let mut authorization = HeaderValue::from_str(&format!("Bearer {}", written.token))?;
    authorization.set_sensitive(true);
    let addresses = written.addresses.iter().map(|each| address(each));
    Ok(SiteSettings {
        name: name.to_owned(),
        addresses: addresses.collect::<anyhow::Result<_>>()?,
        dials_in: written.dials_in,
        trust,
        authorization,
    })
}

fn alone(written: WrittenAlone, folder: &Path) -> anyhow::Result<Setup> {
    let certificate_pem = read_text(&folder.join(&written.certificate_file))?;
    let key_pem = read_secret(&folder.join(&written.key_file))?;
    let chain = CertificateDer::pem_slice_iter(certificate_pem.as_bytes());
    let chain: Vec<_> = chain.map_while(Result::ok).collect();
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).ok();
    let key = key.context("key_file has no key in PEM")?;
    CertifiedKey::from_der(chain, key, &http_client::crypto_provider())
        .context("certificate_file has no certificate for this key")?;
    let mut people = People::default();
    for (name, WrittenPerson { role, token }) in written.people {
        ensure!(
            Role::named(&role).is_some(),
            "the role of {name} must be reader, operator or administrator"
        );
        check_token(&token).with_context(|| name.clone())?;
        let digest = sha256(token.as_bytes());
        ensure!(
            people.tokens.iter().all(|other| other.sha256 != digest),
            "{name} has the same token as another user"
        );
        let modules = vec![ALL_MODULES.to_owned()];
        people.tokens.push(Token {
            name,
            grant: Some(Grant { role, modules }),
            sha256: digest,
            until_unix_ms: NEVER_MS,
        });
    }
    Ok(Setup {
        certificate_pem,
        key_pem,
        ticket_key: random::<32>().to_vec().into(),
        people: Some(people),
        ..Setup::default()
    })
}

fn check_name(name: &str) -> anyhow::Result<()> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    ensure!(
        (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_plain),
        "a name has 1 to {NAME_BYTES_MAX} letters, digits and ._-"
    );
    Ok(())
}

fn check_token(token: &str) -> anyhow::Result<()> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    ensure!(
        token.starts_with(TOKEN_PREFIX)
            && token.len() >= TOKEN_BYTES_MIN
            && token.bytes().all(is_plain),
        "a token starts with {TOKEN_PREFIX}, and has at least {TOKEN_BYTES_MIN} letters, digits and _-"
    );
    Ok(())
}

fn address(text: &str) -> anyhow::Result<Address> {
    let wrong = || anyhow!("an address is HOST or HOST:PORT, with brackets around IPv6");
    let authority: Authority = text.parse().map_err(|_| wrong())?;
    let (host, port) = (authority.host(), authority.port_u16());
    let whole = port.map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    if host.is_empty() || whole != text {
        return Err(wrong());
    }
    Ok(Address {
        host: host.trim_matches(['[', ']']).to_owned(),
        port: port.unwrap_or(PORT),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_named_and_no_token_is_quoted() {
        let (digits, secret) = ("ab".repeat(32), "q".repeat(40));
        let good = format!(
            "[clusters.lyon]\naddresses = ['[fd00::1]', 's2:443']\nfingerprint = '{digits}'\ntoken = 'skt_{secret}'\n"
        );
        let settings = parse(&good, Path::new("/")).unwrap();
        let addresses = settings.sites[0].addresses.iter();
        let addresses: Vec<_> = addresses
            .map(|each| (each.host.as_str(), each.port))
            .collect();
        assert_eq!(addresses, [("fd00::1", 9454), ("s2", 443)]);
        for (from, to, said) in [
            ("s2:443", "s2:99999", "HOST:PORT"),
            ("s2:443", "https://s2", "HOST:PORT"),
            ("'ab", "'", "64 hexadecimal"),
            ("skt_", "", "starts with skt_"),
            ("token", "dials_in", "line 4"),
            ("lyon", "'a b'", "a name has"),
        ] {
            let error = parse(&good.replace(from, to), Path::new("/"))
                .err()
                .unwrap();
            let error = format!("{error:#}");
            assert!(error.contains(said) && !error.contains(&secret), "{error}");
        }
    }
}
