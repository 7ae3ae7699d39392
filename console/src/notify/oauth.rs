//! The access token with which mail logs in (RFC 6749): for client credentials at Microsoft, for a refresh token at Google.
//!
//! Each mail gets a new token. Mails are rare, and so no token is kept that could have been revoked.

use anyhow::{Context, bail, ensure};
use api::console::v1::Channel;
use bytes::Bytes;
use http::{Request, Response};
use serde_json::Value;
use url::{Url, form_urlencoded};

use crate::outbound;
use crate::text::fill;

const MICROSOFT_SCOPE: &str = "https://outlook.office365.com/.default";
const URL_RULE: &str =
    "token_url must be a URL that starts with https://, without user or password";

/// The daemon checks the secrets, because it may have kept them.
pub(super) fn complete(channel: &mut Channel) -> anyhow::Result<()> {
    let server = match channel.oauth.as_str() {
        "" => return Ok(()),
        "microsoft" => "smtp.office365.com",
        "google" => "smtp.gmail.com",
        _ => bail!("oauth must be microsoft or google, or empty for a password"),
    };
    fill(&mut channel.server, server);
    ensure!(
        !channel.user.is_empty() && !channel.client_id.is_empty(),
        "OAuth2 needs client_id, and user must be the address of the mailbox"
    );
    endpoint(channel).map(drop)
}

fn endpoint(channel: &Channel) -> anyhow::Result<Url> {
    let url = if !channel.token_url.is_empty() {
        channel.token_url.clone()
    } else if channel.oauth == "google" {
        "https://oauth2.googleapis.com/token".to_owned()
    } else {
        let tenant = &channel.tenant;
        let is_plain = |sign: char| sign.is_ascii_alphanumeric() || sign == '-' || sign == '.';
        ensure!(
            !tenant.is_empty() && tenant.chars().all(is_plain),
            "tenant must be the ID or the domain of the directory"
        );
        format!("https://login.microsoftonline.com/{tenant}/oauth2/v2.0/token")
    };
    let url = Url::parse(&url).context(URL_RULE)?;
    let has_login = !url.username().is_empty() || url.password().is_some();
    ensure!(outbound::is_private(&url) && !has_login, URL_RULE);
    Ok(url)
}

pub(super) async fn token(channel: &Channel) -> anyhow::Result<String> {
    const WHAT: &str = "get the OAuth2 token";
    let request = request(channel).context(WHAT)?;
    let response = outbound::send(request, &channel.ca_pem).await;
    token_in(&response.context(WHAT)?).context(WHAT)
}

fn request(channel: &Channel) -> anyhow::Result<Request<Bytes>> {
    let (grant, name, value) = if channel.oauth == "google" {
        let token = channel.refresh_token.as_str();
        ("refresh_token", "refresh_token", token)
    } else {
        ("client_credentials", "scope", MICROSOFT_SCOPE)
    };
    let form = form_urlencoded::Serializer::new(String::new())
        .append_pair("grant_type", grant)
        .append_pair("client_id", &channel.client_id)
        .append_pair("client_secret", &channel.secret)
        .append_pair(name, value)
        .finish();
    let url = endpoint(channel)?;
    let request = Request::post(url.as_str())
        .header("content-type", "application/x-www-form-urlencoded")
        .header("accept", "application/json");
    Ok(request.body(Bytes::from(form))?)
}

/// An error repeats only the two fields that are meant for people, because the rest may hold a token.
fn token_in(response: &Response<Bytes>) -> anyhow::Result<String> {
    let answer: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let [token, error, description] = ["access_token", "error", "error_description"]
        .map(|name| answer[name].as_str().unwrap_or_default());
    let status = response.status();
    ensure!(status.is_success(), "{status} {error} {description}");
    ensure!(
        !token.is_empty() && token.bytes().all(|sign| sign.is_ascii_graphic()),
        "the response has no access_token"
    );
    Ok(token.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_provider_is_asked_at_its_own_address() {
        for (oauth, server, url) in [
            (
                "microsoft",
                "smtp.office365.com",
                "https://login.microsoftonline.com/example.com/oauth2/v2.0/token",
            ),
            (
                "google",
                "smtp.gmail.com",
                "https://oauth2.googleapis.com/token",
            ),
        ] {
            let mut channel = Channel {
                oauth: oauth.into(),
                tenant: "example.com".into(),
                user: "ops@example.com".into(),
                client_id: "app".into(),
                ..Channel::default()
            };
            complete(&mut channel).unwrap();
            assert_eq!(channel.server, server);
            assert_eq!(request(&channel).unwrap().uri().to_string(), url);
        }
    }

    #[test]
    fn an_answer_without_a_usable_token_is_an_error() {
        for body in ["<html>", "[]", r#"{"access_token":"a\u0001b"}"#] {
            let error = token_in(&Response::new(Bytes::from(body))).unwrap_err();
            assert_eq!(error.to_string(), "the response has no access_token");
        }
    }
}
