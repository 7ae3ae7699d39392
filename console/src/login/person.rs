//! The caller of a request, known by a ticket or a token.

use super::ticket::Ticket;
use crate::crypto::sha256;
use crate::daemon::request_of;
use crate::problem::{Problem, REFUSED, cut};
use crate::setup::people;
use api::console::v1::{Grant, Setup, caller::Who};
use api::rights::{Role, allows, grants_of};
use std::net::IpAddr;

/// Tells a token from a ticket, also for programs that search for leaked secrets.
pub(crate) const TOKEN_PREFIX: &str = "skt_";

/// A user, a guest or the holder of a token.
#[derive(Clone)]
pub(crate) struct Person {
    pub(crate) who: Who,
    pub(crate) name: String,
    pub(crate) grants: Vec<Grant>,
    pub(crate) address: IpAddr,
    pub(crate) until_unix_ms: u64,
    pub(crate) credential: Credential,
    /// For whom the holder of a token says that it acts. It gives no right.
    pub(crate) acts_for: Option<String>,
}

#[derive(Clone)]
pub(crate) enum Credential {
    /// Its signature is checked.
    Ticket(Ticket),
    Token {
        sha256: String,
    },
}

/// Why a ticket or token is not taken.
#[derive(Debug)]
pub(crate) struct Stranger {
    /// Empty when nothing proves it.
    pub(crate) name: String,
    pub(crate) why: &'static str,
}

impl Stranger {
    fn new(name: &str, why: &'static str) -> Stranger {
        Stranger {
            name: name.to_owned(),
            why,
        }
    }
}

impl From<Stranger> for Problem {
    fn from(stranger: Stranger) -> Problem {
        Problem::unauthenticated("you are not logged in", stranger.why)
    }
}

impl Person {
    /// Reads what stands behind `Bearer`.
    pub(crate) fn bearing(
        secret: &str,
        address: IpAddr,
        setup: &Setup,
        now_ms: u64,
    ) -> Result<Person, Stranger> {
        let credential = if secret.starts_with(TOKEN_PREFIX) {
            Credential::Token {
                sha256: sha256(secret.as_bytes()),
            }
        } else {
            let ticket = Ticket::verify(secret, &setup.ticket_key);
            Credential::Ticket(
                ticket
                    .ok_or_else(|| Stranger::new("", "this cluster has not signed the ticket"))?,
            )
        };
        Person::holding(credential, address, setup, now_ms)
    }

    pub(crate) fn holding(
        credential: Credential,
        address: IpAddr,
        setup: &Setup,
        now_ms: u64,
    ) -> Result<Person, Stranger> {
        let people = people(setup);
        let (who, name, until_unix_ms) = match &credential {
            Credential::Ticket(ticket) if ticket.is_revoked(people) => {
                return Err(Stranger::new(
                    &ticket.name,
                    "the ticket was revoked by a logout, or by a change to its user",
                ));
            }
            Credential::Ticket(ticket) => (ticket.who(), ticket.name.clone(), ticket.until_ms()),
            Credential::Token { sha256 } => {
                let token = people.tokens.iter().find(|token| token.sha256 == *sha256);
                let token = token
                    .ok_or_else(|| Stranger::new("", "this cluster does not know the token"))?;
                (
                    Who::Token(token.name.clone()),
                    token.name.clone(),
                    token.until_unix_ms,
                )
            }
        };
        if now_ms >= until_unix_ms {
            return Err(Stranger::new(&name, "the ticket or token has expired"));
        }
        let grants = grants_of(people, &who, now_ms);
        if grants.is_empty() {
            return Err(Stranger::new(&name, "no group of this user has a role"));
        }
        Ok(Person {
            who,
            name,
            grants,
            address,
            until_unix_ms,
            credential,
            acts_for: None,
        })
    }

    /// A call to the daemon in the name of this person.
    pub(crate) fn request<T>(&self, message: T) -> tonic::Request<T> {
        request_of(self.who.clone(), message)
    }

    /// Differs between a user, a guest and a token of the same name.
    pub(crate) fn id(&self) -> String {
        match &self.who {
            Who::Guest(guest) => format!("{} ({})", guest.name, guest.directory),
            Who::Token(name) => format!("token {name}"),
            Who::User(_) | Who::Link(_) => self.name.clone(),
        }
    }

    /// As the history names this person.
    pub(crate) fn author(&self) -> String {
        match self.credential {
            Credential::Ticket(_) => author_at_console(&self.id(), self.address),
            Credential::Token { .. } => match &self.acts_for {
                Some(name) => {
                    evidence::author_at_console(&format!("{} for {name}", self.id()), self.address)
                }
                None => format!("{}, REST, {}", self.id(), self.address),
            },
        }
    }

    pub(crate) fn ticket(&self) -> Option<&Ticket> {
        match &self.credential {
            Credential::Ticket(ticket) => Some(ticket),
            Credential::Token { .. } => None,
        }
    }

    /// The highest role, for whichever modules.
    pub(crate) fn role(&self) -> Role {
        let roles = self
            .grants
            .iter()
            .filter_map(|grant| Role::named(&grant.role));
        roles.max().unwrap_or(Role::Reader)
    }

    pub(crate) fn require(&self, least: Role) -> Result<(), Problem> {
        if allows(&self.grants, least, None) {
            return Ok(());
        }
        let why = format!(
            "it needs the role {}, and {} has the role {}",
            least.word(),
            self.id(),
            self.role().word()
        );
        Err(Problem::forbidden(REFUSED, why))
    }
}

pub(crate) fn author_at_console(name: &str, address: IpAddr) -> String {
    evidence::author_at_console(&cut(name, 80), address)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::console::v1::{GroupGrant, Guest, Ldap, People, Token};

    fn role_of(secret: &str, people: &People, now_ms: u64) -> Option<Role> {
        let setup = Setup {
            ticket_key: "key".into(),
            people: Some(people.clone()),
            ..Setup::default()
        };
        let person = Person::bearing(secret, [10, 0, 0, 1].into(), &setup, now_ms);
        person.ok().map(|person| person.role())
    }

    fn operator() -> Option<Grant> {
        Some(Grant {
            role: "operator".into(),
            modules: Vec::new(),
        })
    }

    #[test]
    fn a_token_counts_until_its_end() {
        let token = Token {
            name: "wall".into(),
            grant: operator(),
            sha256: sha256(b"skt_a"),
            until_unix_ms: 10,
        };
        let people = People {
            tokens: vec![token],
            ..People::default()
        };
        assert_eq!(role_of("skt_a", &people, 9), Some(Role::Operator));
        assert_eq!(role_of("skt_a", &people, 10), None);
        assert_eq!(role_of("skt_b", &people, 9), None);
    }

    #[test]
    fn a_guest_counts_until_the_logout_or_the_end_of_the_directory() {
        let groups = vec![GroupGrant {
            group: "ops".into(),
            grant: operator(),
        }];
        let mut people = People {
            ldap: Some(Ldap {
                groups,
                ..Ldap::default()
            }),
            ..People::default()
        };
        let guest = Guest {
            directory: "ldap".into(),
            name: "ann".into(),
            groups: vec!["ops".into()],
        };
        let first = Ticket::of_guest(guest.clone(), &people, 5).sign(b"key");
        assert_eq!(role_of(&first, &people, 6), Some(Role::Operator));
        assert_eq!(role_of(&first, &People::default(), 6), None);
        // The clock of the server that noted the logout is ahead.
        people.guests_logged_out.insert("ldap:ann".into(), 100);
        assert_eq!(role_of(&first, &people, 6), None);
        let second = Ticket::of_guest(guest, &people, 7).sign(b"key");
        assert_eq!(role_of(&second, &people, 8), Some(Role::Operator));
    }
}
