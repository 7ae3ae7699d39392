//! Reads the identity of a member from its certificate.

use consensus::state::{MemberKind, ServerId};
use rustls::pki_types::{CertificateDer, ServerName};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::sha256;

const DOMAIN: &str = "sidekick";

/// The member at the other end of a connection, as its verified certificate names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The member.
    pub server: ServerId,
    /// Its cluster.
    pub cluster_id: [u8; 16],
    /// Server or witness.
    pub kind: MemberKind,
    /// A witness that can only vote.
    pub is_restricted: bool,
    /// SHA-256 of the certificate.
    pub certificate: [u8; 32],
}

impl PeerIdentity {
    /// Reads a certificate, which must have been verified, because anybody can write a name into one. `None` when it does not name a member
    /// of a Sidekick cluster.
    #[must_use]
    pub fn of(certificate: &CertificateDer<'_>) -> Option<PeerIdentity> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let names = parsed.subject_alternative_name().ok()??;
        let (server, cluster_id) = names.value.general_names.iter().find_map(|name| {
            if let GeneralName::DNSName(name) = name {
                parse_name(name)
            } else {
                None
            }
        })?;
        let role = parsed.subject().iter_organizational_unit().next()?;
        let role = Role::named(role.as_str().ok()?)?;
        Some(PeerIdentity {
            server,
            cluster_id,
            kind: role.kind(),
            is_restricted: role == Role::RestrictedWitness,
            certificate: sha256(certificate),
        })
    }
}

/// The one name in the certificate of a member.
pub(super) fn dns_name(cluster_id: [u8; 16], server: ServerId) -> String {
    format!("server-{}.{}.{DOMAIN}", server.0, hex::encode(cluster_id))
}

/// The same name in the type that TLS uses.
pub(super) fn server_name(cluster_id: [u8; 16], server: ServerId) -> ServerName<'static> {
    ServerName::try_from(dns_name(cluster_id, server))
        .expect("digits, hexadecimals and fixed words make a DNS name")
}

/// The role in a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// See [`MemberKind::Server`].
    Server,
    /// A witness with the rights of a server.
    Witness,
    /// A witness that can only vote.
    RestrictedWitness,
}

impl From<MemberKind> for Role {
    fn from(kind: MemberKind) -> Role {
        match kind {
            MemberKind::Server => Role::Server,
            MemberKind::Witness => Role::Witness,
        }
    }
}

impl Role {
    /// The kind of its member in the cluster state.
    pub fn kind(self) -> MemberKind {
        match self {
            Role::Server => MemberKind::Server,
            Role::Witness | Role::RestrictedWitness => MemberKind::Witness,
        }
    }

    pub(super) fn word(self) -> &'static str {
        match self {
            Role::Server => "server",
            Role::Witness => "witness",
            Role::RestrictedWitness => "restricted witness",
        }
    }

    fn named(word: &str) -> Option<Role> {
        [Role::Server, Role::Witness, Role::RestrictedWitness]
            .into_iter()
            .find(|role| role.word() == word)
    }
}

fn parse_name(name: &str) -> Option<(ServerId, [u8; 16])> {
    let mut labels = name.split('.');
    let server = labels.next()?.strip_prefix("server-")?.parse().ok()?;
    let mut cluster_id = [0; 16];
    hex::decode_to_slice(labels.next()?, &mut cluster_id).ok()?;
    let is_ours = labels.next() == Some(DOMAIN) && labels.next().is_none();
    is_ours.then_some((ServerId(server), cluster_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_back_and_others_are_not_ours() {
        let id = [0xab; 16];
        let name = dns_name(id, ServerId(12));
        assert_eq!(name, format!("server-12.{}.sidekick", "ab".repeat(16)));
        assert_eq!(parse_name(&name), Some((ServerId(12), id)));
        let _ = server_name(id, ServerId(u64::MAX));
        for other in [
            "",
            "server-12",
            "server-12.abab.sidekick",
            "server-x.abababababababababababababababab.sidekick",
            "server-12.abababababababababababababababab.example",
            "server-12.abababababababababababababababab.sidekick.example",
        ] {
            assert_eq!(parse_name(other), None, "{other}");
        }
    }
}
