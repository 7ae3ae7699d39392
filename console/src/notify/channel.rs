//! The three kinds of channels behind one door.

use std::path::Path;
use std::time::Duration;

use anyhow::{anyhow, bail};
use api::console::v1::Channel;

use super::message::cut;
use super::sender::Answer;
use super::words::Letter;
use super::{command, mail, webhook};
use crate::outbound;
use crate::text::{fill, visible};

const DELIVERY_MAX: Duration = Duration::from_secs(30);

/// Fills the fields that were left empty, and checks those that the daemon cannot check.
pub(super) fn complete(channel: &mut Channel, root: &Path) -> anyhow::Result<()> {
    channel.to = channel.to.trim().to_owned();
    if channel.format == "pagerduty" {
        fill(&mut channel.least, "warning");
    }
    fill(&mut channel.least, "news");
    fill(&mut channel.language, "en");
    if !channel.ca_pem.is_empty() {
        outbound::tls(&channel.ca_pem)?;
    }
    match channel.kind.as_str() {
        "mail" => mail::complete(channel),
        "webhook" => webhook::complete(channel),
        "command" => command::program(channel, root).map(drop),
        _ => bail!("kind must be mail, webhook or command"),
    }
}

/// The answer is one short line without the secrets of the channel, even if the other side repeats them.
pub(super) async fn deliver(channel: &Channel, letter: &Letter, root: &Path) -> Answer {
    let delivery = async {
        // `skcli apply` stores a channel without these defaults and checks.
        let mut channel = channel.clone();
        complete(&mut channel, root)?;
        let channel = &channel;
        match channel.kind.as_str() {
            "mail" => mail::send(channel, letter).await,
            "webhook" => webhook::send(channel, letter).await,
            "command" => command::run(channel, letter, root).await,
            other => bail!("this console does not support channels of the kind {other}"),
        }
    };
    let outcome = tokio::time::timeout(DELIVERY_MAX, delivery).await;
    let outcome = outcome.unwrap_or_else(|_| {
        Err(anyhow!(
            "it did not finish within {} s",
            DELIVERY_MAX.as_secs()
        ))
    });
    let clean = |mut answer: String| {
        for secret in [&channel.secret, &channel.refresh_token] {
            if !secret.is_empty() {
                answer = answer.replace(secret.as_str(), "[removed]");
            }
        }
        visible(&cut(answer.trim()))
    };
    outcome
        .map(clean)
        .map_err(|error| clean(format!("{error:#}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completed(json: &str) -> Result<Channel, String> {
        let mut channel = serde_json::from_str(json).unwrap();
        complete(&mut channel, Path::new("/nowhere")).map_err(|error| error.to_string())?;
        Ok(channel)
    }

    #[test]
    fn mail_leaves_its_machine_with_tls_unless_somebody_says_otherwise() {
        for (server, security) in [
            ("", "none"),
            ("[::1]:2525", "none"),
            ("mx.example.com", "starttls"),
            ("mx.example.com:465", "tls"),
        ] {
            // The server is changed afterwards, as in the dialog of the page.
            let mut channel =
                completed(r#"{"kind":"mail","to":"a@example.com, b@example.org"}"#).unwrap();
            server.clone_into(&mut channel.server);
            complete(&mut channel, Path::new("/nowhere")).unwrap();
            assert_eq!(
                [
                    mail::security(&channel).unwrap(),
                    &channel.from,
                    &channel.least
                ],
                [security, "sidekick@example.com", "news"]
            );
        }
    }

    #[test]
    fn a_channel_that_cannot_work_is_refused() {
        for (json, why) in [
            (r#"{"kind":"pigeon"}"#, "kind must be"),
            (r#"{"kind":"mail"}"#, "to must be"),
            (
                r#"{"kind":"mail","to":"a@example.com\r\nBcc: b@example.com"}"#,
                "to must be",
            ),
            (
                r#"{"kind":"mail","to":"a@example.com","server":"mx:99999"}"#,
                "server must be",
            ),
            (
                r#"{"kind":"mail","to":"a@example.com","server":"mx","security":"none","user":"a"}"#,
                "without TLS",
            ),
            (
                r#"{"kind":"mail","to":"a@example.com","ca_pem":"x"}"#,
                "no certificate",
            ),
            (
                r#"{"kind":"webhook","to":"ftp://example.com"}"#,
                "to must be",
            ),
            (
                r#"{"kind":"webhook","to":"https://a:b@example.com"}"#,
                "password",
            ),
            (
                r#"{"kind":"webhook","to":"https://example.com","format":"irc"}"#,
                "format must be",
            ),
            (
                r#"{"kind":"webhook","to":"https://example.com","format":"ntfy"}"#,
                "the topic",
            ),
            (
                r#"{"kind":"webhook","to":"http://example.com/a","format":"ntfy","secret":"b"}"#,
                "without TLS",
            ),
            (
                r#"{"kind":"webhook","to":"https://example.com","format":"slack","secret":"b"}"#,
                "secret must be empty",
            ),
            (
                r#"{"kind":"webhook","to":"https://example.com","format":"pagerduty","least":"news"}"#,
                "least must be",
            ),
            (
                r#"{"kind":"mail","to":"a@example.com","oauth":"google"}"#,
                "needs client_id",
            ),
            (
                r#"{"kind":"mail","to":"a@example.com","oauth":"microsoft","user":"a","client_id":"b","tenant":"c/d"}"#,
                "tenant must be",
            ),
            (
                r#"{"kind":"mail","to":"a@example.com","oauth":"google","user":"a","client_id":"b","token_url":"http://example.com"}"#,
                "token_url must be",
            ),
            (r#"{"kind":"command","to":"../page"}"#, "to must be"),
            (
                r#"{"kind":"command","to":"page"}"#,
                "is not an executable file",
            ),
        ] {
            let error = completed(json).unwrap_err();
            assert!(error.contains(why), "{json}: {error}");
        }
    }
}
