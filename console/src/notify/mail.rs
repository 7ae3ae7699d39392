//! A message as a mail in plain text, over SMTP.

use anyhow::{Context, anyhow, ensure};
use api::console::v1::Channel;
use lettre::message::header::{ContentType, HeaderName, HeaderValue, MIME_VERSION_1_0, To};
use lettre::message::{Mailbox, Mailboxes};
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{AsyncSmtpTransport, AsyncTransport, Tokio1Executor};

use super::oauth;
use super::words::Letter;
use crate::outbound::is_local;
use crate::text::fill;

const TO_RULE: &str = "to must be mail addresses separated by commas";
/// The limit of the daemon for each field. Longer ones are not parsed.
const FIELD_BYTES_MAX: usize = 2048;
/// What lettre says when a server refuses a token as Google does, with a challenge.
const CHALLENGED: &str = "This mechanism does not expect a challenge";

pub(super) fn complete(channel: &mut Channel) -> anyhow::Result<()> {
    ensure!(
        channel.to.len().max(channel.from.len()) <= FIELD_BYTES_MAX,
        "to and from must have at most {FIELD_BYTES_MAX} bytes"
    );
    let first = channel
        .to
        .parse::<Mailboxes>()
        .ok()
        .and_then(Mailboxes::into_single)
        .context(TO_RULE)?;
    // Providers take mail only from the address that logs in.
    if channel.user.parse::<Mailbox>().is_ok() {
        fill(&mut channel.from, &channel.user);
    }
    fill(
        &mut channel.from,
        &format!("sidekick@{}", first.email.domain()),
    );
    ensure!(
        channel.from.parse::<Mailbox>().is_ok(),
        "from must be a mail address"
    );
    oauth::complete(channel)?;
    fill(&mut channel.server, "localhost");
    let (host, _) = host_and_port(&channel.server)?;
    let security = security(channel)?;
    ensure!(
        ["starttls", "tls", "none"].contains(&security),
        "security must be starttls, tls or none"
    );
    ensure!(
        is_local(&host) || channel.user.is_empty() || security != "none",
        "the password would cross the network without TLS"
    );
    Ok(())
}

/// An empty field stays empty in the settings, so that the choice follows a later change of the server.
pub(super) fn security(channel: &Channel) -> anyhow::Result<&str> {
    let (host, port) = host_and_port(&channel.server)?;
    Ok(match (channel.security.as_str(), port) {
        ("", Some(465)) => "tls",
        ("", _) if is_local(&host) && channel.ca_pem.is_empty() => "none",
        ("", _) => "starttls",
        (chosen, _) => chosen,
    })
}

fn host_and_port(server: &str) -> anyhow::Result<(String, Option<u16>)> {
    let url = url::Url::parse(&format!("smtp://{server}"))
        .ok()
        .filter(|_| !server.contains(['/', '@', '?', '#']));
    let parts = url.and_then(|url| {
        Some((
            url.host_str()?.trim_matches(['[', ']']).to_owned(),
            url.port(),
        ))
    });
    parts.context("server must be HOST or HOST:PORT")
}

pub(super) async fn send(channel: &Channel, letter: &Letter) -> anyhow::Result<String> {
    let token = if channel.oauth.is_empty() {
        None
    } else {
        Some(oauth::token(channel).await?)
    };
    let transport = transport(channel, token.as_deref())?;
    let answer = transport.send(mail(channel, letter)?).await;
    let clean = |answer: String| match &token {
        Some(token) => answer.replace(token.as_str(), "[removed]").replace(
            CHALLENGED,
            "the server refuses the OAuth2 token for this user",
        ),
        None => answer,
    };
    // The text of this error has its causes in it already.
    let answer =
        answer.map_err(|error| anyhow!("{}: {}", channel.server, clean(error.to_string())))?;
    Ok(clean(format!(
        "{} {}",
        answer.code(),
        answer.message().collect::<Vec<_>>().join(" ")
    )))
}

fn transport(
    channel: &Channel,
    token: Option<&str>,
) -> anyhow::Result<AsyncSmtpTransport<Tokio1Executor>> {
    let (host, port) = host_and_port(&channel.server)?;
    let mut trust = TlsParameters::builder(host.clone());
    if !channel.ca_pem.is_empty() {
        trust = trust
            .certificate_store(CertificateStore::None)
            .add_root_certificate(Certificate::from_pem(channel.ca_pem.as_bytes())?);
    }
    let (tls, usual_port) = match security(channel)? {
        "none" => (Tls::None, 25),
        "tls" => (Tls::Wrapper(trust.build()?), 465),
        _ => (
            Tls::Required(trust.build()?),
            if channel.user.is_empty() { 25 } else { 587 },
        ),
    };
    let mut builder = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host)
        .port(port.unwrap_or(usual_port))
        .tls(tls);
    if let Ok(name) = std::fs::read_to_string("/proc/sys/kernel/hostname") {
        builder = builder.hello_name(ClientId::Domain(name.trim().to_owned()));
    }
    if let Some(token) = token {
        builder = builder
            .authentication(vec![Mechanism::Xoauth2])
            .credentials(Credentials::new(channel.user.clone(), token.to_owned()));
    } else if !channel.user.is_empty() {
        builder = builder.credentials(Credentials::new(
            channel.user.clone(),
            channel.secret.clone(),
        ));
    }
    Ok(builder.build())
}

fn mail(channel: &Channel, letter: &Letter) -> anyhow::Result<lettre::Message> {
    let id = |id: &str| format!("<{id}@{}.sidekick>", letter.cluster);
    // RFC 3834: no automatic reply answers such a mail.
    let automatic = HeaderValue::new(
        HeaderName::new_from_ascii_str("Auto-Submitted"),
        "auto-generated".into(),
    );
    let mut builder = lettre::Message::builder()
        .from(channel.from.parse()?)
        .mailbox(To::from(channel.to.parse::<Mailboxes>().context(TO_RULE)?))
        // A reader would decode an encoded word (RFC 2047) in the text of others.
        .subject(letter.subject.replace("=?", "= ?"))
        .message_id(Some(id(&letter.id)))
        .raw_header(automatic)
        .header(MIME_VERSION_1_0)
        .header(ContentType::TEXT_PLAIN);
    if letter.thread != letter.id {
        builder = builder
            .in_reply_to(id(&letter.thread))
            .references(id(&letter.thread));
    }
    Ok(builder.body(letter.text.clone())?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::notify::words::tests::forced;

    #[test]
    fn a_mail_names_its_thread_and_takes_no_header_from_others() {
        let channel = Channel {
            to: "a@example.com".into(),
            from: "s@example.com".into(),
            ..Channel::default()
        };
        let mail = mail(&channel, &forced("=?utf-8?q?=1B?= \r\nBcc: x@example.com")).unwrap();
        let head = mail.headers().to_string();
        assert!(
            head.contains("Message-ID: <b@lab.sidekick>")
                && head.contains("In-Reply-To: <a@lab.sidekick>"),
            "{head}"
        );
        assert!(
            !head.contains("\nBcc") && !head.contains("=?utf-8?q?=1B"),
            "{head}"
        );
    }
}
