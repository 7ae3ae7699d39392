//! Requests to Azure Blob Storage, with a shared access signature (SAS) or a managed identity.

use chrono::{DateTime, NaiveDate, NaiveTime, Utc};
use http::Method;

use super::instance_role::{Cloud, InstanceRoles};
use super::web::Draft;
use crate::Error;
use crate::secret::{SecretFile, assignment, unquoted};

pub(super) fn sign(
    draft: &mut Draft,
    is_tls: bool,
    secret: &SecretFile,
    roles: &InstanceRoles,
    now: DateTime<Utc>,
) -> Result<(), Error> {
    if let Some(token) = secret.lines().find_map(|(_, line)| token(line)) {
        draft.target = format!("{}?{token}", draft.target);
    } else if let Some(identity) = roles.credentials(Cloud::Azure, secret, now)? {
        if !is_tls {
            return Err(Error::invalid(
                "the token of a managed identity is not sent without TLS",
                "give the container as https://...",
            ));
        }
        draft.headers.extend([
            ("authorization", format!("Bearer {}", identity.token)),
            ("x-ms-date", now.format("%a, %d %b %Y %T GMT").to_string()),
            ("x-ms-version", "2020-04-08".to_owned()),
        ]);
    } else {
        return Err(secret.error(
            "holds no SAS token: write that of the container into it (sp=...&sig=...), or credential_source=ManagedIdentity; a store that speaks S3 is given as s3://BUCKET/PREFIX with --endpoint",
        ));
    }
    if draft.method == Method::PUT {
        draft
            .headers
            .insert("x-ms-blob-type", "BlockBlob".to_owned());
    }
    Ok(())
}

/// The field `se` of the token: a date, or a time in UTC. A token with a stored access policy has none.
pub(super) fn expiry(secret: &SecretFile) -> Option<DateTime<Utc>> {
    expiry_of(secret.lines().find_map(|(_, line)| token(line))?)
}

fn expiry_of(token: &str) -> Option<DateTime<Utc>> {
    let value = token.split('&').find_map(|part| part.strip_prefix("se="))?;
    let value = value.to_ascii_uppercase().replace("%3A", ":");
    let (date, time) = NaiveDate::parse_and_remainder(&value, "%F").ok()?;
    let time = NaiveTime::parse_and_remainder(time, "T%R").map_or(NaiveTime::MIN, |(time, _)| time);
    Some(date.and_time(time).and_utc())
}

/// The portal offers the token alone and in a URL; scripts keep it in a variable.
fn token(line: &str) -> Option<&str> {
    let value = match assignment(line) {
        Some((name, value)) if name.to_ascii_lowercase().ends_with("sas_token") => value,
        _ => unquoted(line),
    };
    let token = value.split_once('?').map_or(value, |(_, query)| query);
    token
        .split('&')
        .any(|part| part.starts_with("sig="))
        .then_some(token)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_expiry_is_read_in_each_format_of_a_token() {
        for (token, expected) in [
            (
                "sp=r&se=2027-01-02T03:04:05Z&sig=x",
                Some("2027-01-02 03:04:00 UTC"),
            ),
            (
                "se=2027-01-02T03%3a04Z&sig=x",
                Some("2027-01-02 03:04:00 UTC"),
            ),
            ("se=2027-01-02&sig=x", Some("2027-01-02 00:00:00 UTC")),
            ("si=policy&sig=x", None),
        ] {
            assert_eq!(
                super::expiry_of(token).map(|it| it.to_string()).as_deref(),
                expected
            );
        }
    }
}
