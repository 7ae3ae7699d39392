//! Keeps a restricted witness from changing the cluster, even while it leads Raft (R26).
//!
//! A server signs every proposal and entry that it sends, with a key that no witness has. The witness stores the signatures and passes
//! them on. From a restricted witness, a server accepts only what is signed or concerns the vote of that witness.

use std::fmt;

use bytes::Bytes;
use openraft::EntryPayload;
use tonic::{Extensions, Status};

use super::types::{Entry, LogId};
use crate::state::{Command, Proposal, ServerId};

/// What the servers accept from this member.
#[derive(Clone, Copy)]
pub enum Trust {
    /// Everything. It has the key that all servers share.
    Server([u8; 32]),
    /// Everything, although it has no key.
    Witness,
    /// Its vote, and what a server has signed.
    RestrictedWitness,
}

/// The node adds this to the extensions of a request whose certificate is that of a restricted witness.
#[derive(Debug, Clone, Copy)]
pub struct Restricted;

/// Omits the key.
impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Trust::Server(_) => "Server",
            Trust::Witness => "Witness",
            Trust::RestrictedWitness => "RestrictedWitness",
        })
    }
}

impl Trust {
    pub(crate) fn is_restricted(self) -> bool {
        matches!(self, Trust::RestrictedWitness)
    }

    /// A signature with a `position` is valid only there, so the entry cannot be repeated later.
    fn digest(self, position: Option<LogId>, proposal: &Proposal) -> Option<blake3::Hash> {
        let Trust::Server(key) = self else {
            return None;
        };
        let signed = postcard::to_extend(&(position, proposal), Vec::new()).ok()?;
        Some(blake3::keyed_hash(&key, &signed))
    }

    /// The signature to send with `proposal`: this server's, or else the one that came with it.
    pub(crate) fn sign(self, position: Option<LogId>, proposal: &Proposal, kept: &Bytes) -> Bytes {
        self.digest(position, proposal)
            .map_or_else(|| kept.clone(), |it| Bytes::copy_from_slice(it.as_bytes()))
    }

    /// One for each entry.
    pub(crate) fn sign_entries(self, entries: &[Entry]) -> Vec<Bytes> {
        Vec::from_iter(entries.iter().map(|entry| match &entry.payload {
            EntryPayload::Normal(record) => self.sign(Some(entry.log_id), &record.0, &record.1),
            EntryPayload::Blank | EntryPayload::Membership(_) => Bytes::new(),
        }))
    }

    /// Checks a proposal from `sender`, and returns the signature that this member must keep.
    pub(crate) fn admit(
        self,
        sender: Sender,
        position: Option<LogId>,
        proposal: &Proposal,
        signature: Bytes,
    ) -> Result<Bytes, Status> {
        let is_signed = |position| {
            self.digest(position, proposal)
                .is_some_and(|it| it == signature[..])
        };
        let is_accepted = match self {
            // The servers would refuse an unsigned entry, and with it the rest of this log.
            Trust::RestrictedWitness => signature.len() == blake3::OUT_LEN,
            Trust::Server(_) | Trust::Witness => {
                !sender.is_restricted
                    || is_vote_of(sender.id, &proposal.command)
                    || is_signed(position)
                    || is_signed(None)
            }
        };
        if !is_accepted {
            return Err(Status::permission_denied(
                "a restricted witness passes on only what a server has signed",
            ));
        }
        Ok(if self.is_restricted() {
            signature
        } else {
            Bytes::new()
        })
    }

    /// Applies [`Trust::admit`] to each entry.
    pub(crate) fn admit_entries(
        self,
        sender: Sender,
        entries: &mut [Entry],
        signatures: Vec<Bytes>,
    ) -> Result<(), Status> {
        let mut signatures = signatures.into_iter();
        for entry in entries {
            let signature = signatures.next().unwrap_or_default();
            if let EntryPayload::Normal(record) = &mut entry.payload {
                record.1 = self.admit(sender, Some(entry.log_id), &record.0, signature)?;
            }
        }
        Ok(())
    }
}

/// The member at the other end of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sender {
    id: ServerId,
    is_restricted: bool,
}

impl Sender {
    /// The guard must have checked `id`.
    pub(crate) fn new(id: ServerId, extensions: &Extensions) -> Sender {
        Sender {
            id,
            is_restricted: extensions.get::<Restricted>().is_some(),
        }
    }
}

/// Whether `witness` needs this command to vote, or to keep or end its own membership. Every other one is closed, also a future one.
pub(crate) fn is_vote_of(witness: ServerId, command: &Command) -> bool {
    let subject = match command {
        Command::Declare(it) => it.voter,
        Command::Withdraw(it) => it.voter,
        Command::ServerStarted(it) => it.server,
        Command::SetCertificate(it) => it.server,
        Command::ChangeMember(it) => it.server,
        Command::RemoveMember(it) => it.server,
        Command::SettleVoters(_) => witness,
        _ => return false,
    };
    subject == witness
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::command::{CreateToken, RemoveMember};

    const SERVER: Trust = Trust::Server([1; 32]);
    const WITNESS: Sender = Sender {
        id: ServerId(3),
        is_restricted: true,
    };

    fn proposal(command: Command) -> Proposal {
        Proposal {
            command,
            author: "root".to_owned(),
            evidence: String::new(),
            at_unix_ms: 1,
        }
    }

    fn token(witness: bool) -> Proposal {
        proposal(Command::CreateToken(CreateToken {
            token: [7; 32],
            witness,
            expires_at_unix_s: 9,
        }))
    }

    #[test]
    fn a_signature_fits_one_proposal_one_position_and_one_cluster() {
        let at = |index| Some(LogId::new_term_index(2, index));
        let signature = SERVER.sign(at(5), &token(true), &Bytes::new());
        let accepts = |trust: Trust, position, proposal| {
            let admitted = trust.admit(WITNESS, position, &proposal, signature.clone());
            admitted.is_ok()
        };
        assert!(accepts(SERVER, at(5), token(true)));
        assert!(!accepts(SERVER, at(5), token(false)));
        assert!(!accepts(SERVER, at(6), token(true)));
        assert!(!accepts(SERVER, None, token(true)));
        assert!(!accepts(Trust::Server([2; 32]), at(5), token(true)));
    }

    #[test]
    fn without_a_signature_a_restricted_witness_speaks_only_for_itself() {
        let removal = |id| {
            let server = ServerId(id);
            proposal(Command::RemoveMember(RemoveMember { server }))
        };
        let accepts = |sender, proposal| SERVER.admit(sender, None, &proposal, Bytes::new());
        assert!(accepts(WITNESS, removal(3)).is_ok());
        assert!(accepts(WITNESS, removal(2)).is_err());
        assert!(accepts(WITNESS, token(false)).is_err());
        let ordinary = Sender {
            is_restricted: false,
            ..WITNESS
        };
        assert!(accepts(ordinary, token(false)).is_ok());
    }
}
