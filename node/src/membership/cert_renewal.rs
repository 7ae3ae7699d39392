//! Renews the certificate of this member long before it expires.
//!
//! A server holds the authority's key and signs its own next certificate. So it needs no other member, even when it was switched off until
//! the last certificate had expired. A witness asks a server. The key stays the same, so only one file changes and no crash can leave a
//! mixture. Existing connections go on; new ones show the new certificate.

use consensus::state::command::SetCertificate;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use api::peer::v1::RenewRequest;
use api::peer::v1::peer_client::PeerClient;
use consensus::state::{Command, MemberKind, ServerId};

use crate::listener::DialError;
use crate::member::Member;
use crate::security::{Known, Security, SecurityError};

/// The daemon reads the clock this often. A certificate that it signed under a wrong clock keeps it out from the moment when the clock is
/// set right.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The pause after an attempt that failed.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// How long the daemon tries to report a new certificate to the cluster.
const NOTE_DEADLINE: Duration = Duration::from_secs(10);

/// Why there is no new certificate.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    /// It could not be made, or is not good for this member.
    #[error("create a new certificate")]
    Security(#[from] SecurityError),
    /// No server signed.
    #[error("no server could be asked to sign a new certificate")]
    NobodySigns,
    /// A server could not be reached.
    #[error("ask {server} for a new certificate")]
    Unreachable {
        /// The server.
        server: String,
        /// The cause.
        #[source]
        source: DialError,
    },
    /// A server refused.
    #[error("{server} does not sign: {text}")]
    Refused {
        /// The server.
        server: String,
        /// The server's answer.
        text: String,
    },
}

/// Renews the certificate whenever it is due, until the member is gone.
pub async fn keep_renewed(member: Arc<Member>, security: Arc<Security>) {
    let mut applied = member.consensus.watch();
    loop {
        let now = SystemTime::now();
        let mut pause = LOOK_EVERY;
        if security.validity().is_due(now)
            && let Err(error) = renew(&member, &security, "it was due").await
        {
            warn(&security, &error, now);
            pause = RETRY_AFTER;
        }
        let stopped = applied.wait_for(|_| false);
        if tokio::time::timeout(pause, stopped).await.is_ok() {
            return;
        }
    }
}

fn warn(security: &Security, error: &RenewalError, now: SystemTime) {
    let text = error.to_string();
    match security.validity().over_for(now) {
        None => tracing::warn!(
            error = text,
            "could not renew the certificate of this member yet"
        ),
        Some(_) => tracing::error!(
            error = text,
            "the certificate of this member has expired and was not renewed: the others refuse it; type `skcli cluster leave --alone` here and let it join again"
        ),
    }
}

/// Signs this server's next certificate before it dials another member, because the others refuse an expired one.
pub(crate) fn renew_alone(security: &Security, server: ServerId, now: SystemTime) {
    if !security.can_sign() || !security.validity().is_due(now) {
        return;
    }
    let renewed = security.renewal_request().and_then(|request| {
        let request = security.check_request(&request)?;
        let signed = security.sign(&request, server.0, MemberKind::Server)?;
        security.renew(&signed.pem)
    });
    match renewed {
        Ok(()) => {
            tracing::info!(until = ?security.validity().until, "certificate renewed on schedule")
        }
        Err(error) => warn(security, &error.into(), now),
    }
}

/// Makes a new certificate, uses it, and reports it to the cluster.
///
/// # Errors
/// The former one stays in use.
pub async fn renew(member: &Member, security: &Security, why: &str) -> Result<(), RenewalError> {
    let request = security.renewal_request()?;
    let pem = if security.can_sign() {
        let request = security.check_request(&request)?;
        security
            .sign(&request, member.id().0, MemberKind::Server)?
            .pem
    } else {
        ask_a_server(member, &request).await?
    };
    security.renew(&pem)?;
    tracing::info!(until = ?security.validity().until, "certificate renewed: {why}");
    note(member, security, why).await;
    Ok(())
}

/// Reports the certificate to the cluster. A member that misses this learns of it from the certificate itself.
async fn note(member: &Member, security: &Security, why: &str) {
    let command = Command::SetCertificate(SetCertificate {
        server: member.id(),
        certificate: security.fingerprint(),
    });
    let proposal = member.proposal(command, why);
    if let Err(error) = member.consensus.propose(proposal, NOTE_DEADLINE).await {
        tracing::info!(%error, "could not report the new certificate to the cluster");
    }
}

async fn ask_a_server(member: &Member, request: &str) -> Result<String, RenewalError> {
    let mut failure = RenewalError::NobodySigns;
    for server in servers_known(member) {
        match ask(member, &server, request).await {
            Ok(pem) => return Ok(pem),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// The members that may sign: the servers of the cluster, or, before any state is applied here, the members known from the start.
fn servers_known(member: &Member) -> Vec<Known> {
    let state = member.state();
    if state.members.is_empty() {
        return member.identity.known.clone();
    }
    let servers = state
        .members
        .values()
        .filter(|other| other.kind == MemberKind::Server);
    servers
        .map(|server| Known {
            id: server.id.0,
            addresses: server.addresses.clone(),
        })
        .collect()
}

async fn ask(member: &Member, server: &Known, request: &str) -> Result<String, RenewalError> {
    let id = ServerId(server.id);
    let name = member.name_of(id);
    let channel = match member.dialer.channel(id, &server.addresses).await {
        Ok(channel) => channel,
        Err(source) => {
            return Err(RenewalError::Unreachable {
                server: name,
                source,
            });
        }
    };
    let request = RenewRequest {
        certificate_request_pem: request.to_owned(),
    };
    match PeerClient::new(channel).renew(request).await {
        Ok(reply) => Ok(reply.into_inner().certificate_pem),
        Err(status) => Err(RenewalError::Refused {
            server: name,
            text: status.message().to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::Validity;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    #[test]
    fn regression_a_wrong_clock_renews() {
        let from = SystemTime::UNIX_EPOCH + 1000 * DAY;
        let validity = Validity {
            from,
            until: from + 90 * DAY,
        };
        let table = [
            (from - 400 * DAY, true),
            (from, false),
            (from + 60 * DAY - RETRY_AFTER, false),
            (from + 60 * DAY, true),
            (from + 400 * DAY, true),
        ];
        for (now, is_due) in table {
            assert_eq!(validity.is_due(now), is_due, "{now:?}");
        }
    }
}
