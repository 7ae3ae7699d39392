//! A message in a POST: as Sidekick's own JSON, signed with HMAC-SHA-256, or in the format of a service.

use anyhow::{Context, ensure};
use api::console::v1::Channel;
use bytes::Bytes;
use ring::hmac;
use url::Url;

use super::format::{Format, suggested_by};
use super::words::Letter;
use crate::outbound;

const URL_RULE: &str = "to must be a URL that starts with https:// or http://";

pub(super) fn complete(channel: &mut Channel) -> anyhow::Result<()> {
    let (format, url) = (Format::named(&channel.format)?, url(channel)?);
    target(channel, format)?;
    match format {
        // It is the default, and is stored as such.
        Format::Json => channel.format.clear(),
        Format::Slack | Format::Teams | Format::Discord | Format::Mattermost => ensure!(
            channel.secret.is_empty(),
            "secret must be empty, because this service takes its key from the URL"
        ),
        Format::PagerDuty | Format::Ntfy => ensure!(
            channel.secret.is_empty() || outbound::is_private(&url),
            "the secret would cross the network without TLS"
        ),
    }
    ensure!(
        format != Format::PagerDuty || channel.least != "news",
        "least must be warning or critical for PagerDuty, because an alert for news would never be resolved"
    );
    Ok(())
}

/// What a dry run warns of. It does not repeat the URL, whose path is a secret.
pub(super) fn risk(channel: &Channel) -> Option<String> {
    if channel.kind != "webhook" || !channel.format.is_empty() {
        return None;
    }
    let format = suggested_by(&url(channel).ok()?)?;
    Some(format!(
        "the format is json, but this URL seems to need the format {format}: its service may refuse each message, or drop it silently"
    ))
}

fn url(channel: &Channel) -> anyhow::Result<Url> {
    let url = Url::parse(&channel.to).context(URL_RULE)?;
    ensure!(matches!(url.scheme(), "https" | "http"), URL_RULE);
    ensure!(
        url.username().is_empty() && url.password().is_none(),
        "the URL must not contain a user or password, because it is shown; the secret signs each message"
    );
    Ok(url)
}

fn target(channel: &Channel, format: Format) -> anyhow::Result<http::Uri> {
    let url = format.target(url(channel)?)?;
    url.as_str().parse().context(URL_RULE)
}

pub(super) fn requests(
    channel: &Channel,
    letter: &Letter,
) -> anyhow::Result<Vec<http::Request<Bytes>>> {
    let format = Format::named(&channel.format)?;
    let mut requests = Vec::new();
    for body in format.bodies(channel, letter)? {
        let mut request = http::Request::post(target(channel, format)?)
            .header("content-type", "application/json")
            .header("sidekick-id", &letter.id);
        if format == Format::Json && !channel.secret.is_empty() {
            let key = hmac::Key::new(hmac::HMAC_SHA256, channel.secret.as_bytes());
            let signature = hex::encode(hmac::sign(&key, body.as_bytes()));
            request = request.header("sidekick-signature", format!("sha256={signature}"));
        }
        if format == Format::Ntfy && !channel.secret.is_empty() {
            request = request.header("authorization", format!("Bearer {}", channel.secret));
        }
        requests.push(request.body(Bytes::from(body))?);
    }
    Ok(requests)
}

pub(super) async fn send(channel: &Channel, letter: &Letter) -> anyhow::Result<String> {
    let mut answer = "there was nothing to send".to_owned();
    let requests = requests(channel, letter)?;
    for request in requests {
        let response = outbound::send(request, &channel.ca_pem).await?;
        answer = format!(
            "{} {}",
            response.status(),
            String::from_utf8_lossy(response.body())
        );
        ensure!(response.status().is_success(), answer);
    }
    Ok(answer)
}
