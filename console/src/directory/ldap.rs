//! LDAP and Active Directory: finds the person and the groups, then binds with the person's password. Always over TLS.

use std::time::Duration;

use anyhow::{Context, ensure};
use api::console::v1::{Guest, Ldap};
use ldap3::{LdapConnAsync, LdapConnSettings, Scope, SearchEntry, SearchOptions, ldap_escape};
use tokio::task::JoinSet;
use url::Url;

use crate::outbound;

pub(super) const NAME: &str = "ldap";
const DEADLINE: Duration = Duration::from_secs(10);
const NAME_BYTES_MAX: usize = 256;
/// Result codes of RFC 4511.
const NO_SUCH_OBJECT: u32 = 32;
const INVALID_CREDENTIALS: u32 = 49;
const NO_ATTRIBUTES: &str = "1.1";
/// The rule of Active Directory that follows groups within groups. Other servers let it match nothing.
const IN_CHAIN: &str = "1.2.840.113556.1.4.1941";

/// Fills in what is left out, and refuses what cannot work.
pub(super) fn complete(settings: &mut Ldap) -> anyhow::Result<()> {
    let is_ldap = |url: Url| {
        ["ldap", "ldaps"].contains(&url.scheme())
            && url.host_str().is_some_and(|host| !host.is_empty())
    };
    ensure!(
        Url::parse(&settings.url).is_ok_and(is_ldap),
        "url must be ldaps://HOST, or ldap://HOST for StartTLS"
    );
    ensure!(
        settings.base_dn.contains('='),
        "base_dn must be a distinguished name, such as dc=example,dc=com"
    );
    ensure!(
        settings.groups.iter().all(|each| each.group.contains('=')),
        "each group must be a distinguished name, such as cn=operators,dc=example,dc=com"
    );
    if settings.name_attribute.is_empty() {
        "uid".clone_into(&mut settings.name_attribute);
    }
    ensure!(
        settings
            .name_attribute
            .chars()
            .all(|sign| sign.is_ascii_alphanumeric() || sign == '-'),
        "name_attribute must be one word, such as uid or sAMAccountName"
    );
    outbound::tls(&settings.ca_pem).map(drop)
}

/// Checks that the server answers, and has the base and the groups.
pub(super) async fn probe(settings: &Ldap) -> anyhow::Result<()> {
    in_time(async {
        let mut connection = Connection::open(settings).await?;
        for name in [&settings.base_dn]
            .into_iter()
            .chain(settings.groups.iter().map(|each| &each.group))
            .collect::<Vec<_>>()
        {
            ensure!(
                connection.matches(name, "(objectClass=*)").await?,
                "the directory returned no entry {name}"
            );
        }
        Ok(())
    })
    .await
}

/// `None` when the name or the password is wrong.
pub(crate) async fn check(
    settings: &Ldap,
    name: &str,
    password: &str,
) -> anyhow::Result<Option<Guest>> {
    // A bind without a password succeeds as nobody (RFC 4513, 5.1.2).
    if password.is_empty() || name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Ok(None);
    }
    in_time(vouch(settings, name, password)).await
}

async fn vouch(settings: &Ldap, typed: &str, password: &str) -> anyhow::Result<Option<Guest>> {
    let mut connection = Connection::open(settings).await?;
    let filter = format!("({}={})", settings.name_attribute, ldap_escape(typed));
    let found = connection
        .search(
            &settings.base_dn,
            Scope::Subtree,
            &filter,
            &settings.name_attribute,
        )
        .await?;
    let Ok([person]) = <[SearchEntry; 1]>::try_from(found) else {
        return Ok(None);
    };
    // The directory ignores case and spaces, so its own spelling is the one name of this person.
    let name = person
        .attrs
        .into_values()
        .flatten()
        .min()
        .context("the directory did not return name_attribute")?;
    let (dn, uid) = (ldap_escape(&person.dn), ldap_escape(&name));
    let has_member =
        format!("(|(member={dn})(uniqueMember={dn})(memberUid={uid})(member:{IN_CHAIN}:={dn}))");
    let mut groups = Vec::new();
    for each in &settings.groups {
        if connection.matches(&each.group, &has_member).await? {
            groups.push(each.group.clone());
        }
    }
    let bound = connection.ldap.simple_bind(&person.dn, password).await?;
    if bound.rc == INVALID_CREDENTIALS {
        return Ok(None);
    }
    bound.success().context("check the password")?;
    Ok(Some(Guest {
        directory: NAME.to_owned(),
        name,
        groups,
    }))
}

async fn in_time<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::time::timeout(DEADLINE, work)
        .await
        .context("wait for the directory")?
}

struct Connection {
    ldap: ldap3::Ldap,
    /// Closes the socket when this is dropped.
    _driver: JoinSet<ldap3::result::Result<()>>,
}

impl Connection {
    async fn open(settings: &Ldap) -> anyhow::Result<Connection> {
        // StartTLS is left out by itself for ldaps.
        let options = LdapConnSettings::new()
            .set_config(outbound::tls(&settings.ca_pem)?)
            .set_starttls(true);
        let (socket, mut ldap) = LdapConnAsync::with_settings(options, &settings.url)
            .await
            .with_context(|| format!("connect to {}", settings.url))?;
        let mut _driver = JoinSet::new();
        _driver.spawn(socket.drive());
        if !settings.bind_dn.is_empty() {
            ldap.simple_bind(&settings.bind_dn, &settings.bind_password)
                .await?
                .success()
                .context("log in as bind_dn")?;
        }
        Ok(Connection { ldap, _driver })
    }

    /// At most two entries, which is enough to see that a name is ambiguous.
    async fn search(
        &mut self,
        base: &str,
        scope: Scope,
        filter: &str,
        attribute: &str,
    ) -> anyhow::Result<Vec<SearchEntry>> {
        let limited = self
            .ldap
            .with_search_options(SearchOptions::new().sizelimit(2));
        let found = limited.search(base, scope, filter, vec![attribute]).await?;
        if found.1.rc == NO_SUCH_OBJECT {
            return Ok(Vec::new());
        }
        let (entries, _) = found.success().with_context(|| format!("search {base}"))?;
        Ok(entries.into_iter().map(SearchEntry::construct).collect())
    }

    async fn matches(&mut self, entry: &str, filter: &str) -> anyhow::Result<bool> {
        Ok(!self
            .search(entry, Scope::Base, filter, NO_ATTRIBUTES)
            .await?
            .is_empty())
    }
}
