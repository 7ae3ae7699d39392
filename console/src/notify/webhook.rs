//! A message as JSON in a POST, signed with HMAC-SHA-256.

use anyhow::{Context, ensure};
use api::console::v1::Channel;
use bytes::Bytes;
use ring::hmac;

use super::words::Letter;
use crate::outbound;

pub(super) fn url(channel: &Channel) -> anyhow::Result<http::Uri> {
    const RULE: &str = "to must be a URL that begins with https:// or http://";
    let url = url::Url::parse(&channel.to).context(RULE)?;
    ensure!(matches!(url.scheme(), "https" | "http"), RULE);
    ensure!(
        url.username().is_empty() && url.password().is_none(),
        "the URL must hold no user or password, because it is shown; the secret signs each message"
    );
    url.as_str().parse().context(RULE)
}

pub(super) async fn send(channel: &Channel, letter: &Letter) -> anyhow::Result<String> {
    let mut request = http::Request::post(url(channel)?)
        .header("content-type", "application/json")
        .header("sidekick-id", &letter.id);
    if !channel.secret.is_empty() {
        let key = hmac::Key::new(hmac::HMAC_SHA256, channel.secret.as_bytes());
        let signature = hex::encode(hmac::sign(&key, letter.json.as_bytes()));
        request = request.header("sidekick-signature", format!("sha256={signature}"));
    }
    let response = outbound::send(
        request.body(Bytes::from(letter.json.clone()))?,
        &channel.ca_pem,
    )
    .await?;
    let answer = format!(
        "{} {}",
        response.status(),
        String::from_utf8_lossy(response.body())
    );
    ensure!(response.status().is_success(), answer);
    Ok(answer)
}
