//! What a person gets at the login.

use crate::app::App;
use crate::clock::unix_ms;
use crate::login::person::{Credential, Person};
use crate::login::second_factor::asks_for_code;
use crate::login::ticket::Ticket;
use crate::problem::Problem;
use crate::setup::people;
use api::console::v1::{Grant, Setup, caller::Who};
use api::rights::{ALL_MODULES, Need, RIGHTS, allows};
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::IpAddr;
use utoipa::ToSchema;

/// Who is logged in, and what this user may do.
#[derive(Serialize, ToSchema)]
pub(crate) struct Session {
    /// To be sent as `Authorization: Bearer TICKET`. Missing when no new one was issued.
    #[serde(skip_serializing_if = "Option::is_none")]
    ticket: Option<String>,
    name: String,
    /// The highest role among the grants.
    role: &'static str,
    grants: Vec<Grant>,
    /// The calls that are allowed now, such as `Module/Swap`, each with its modules. `*` means all.
    rights: BTreeMap<String, Vec<String>>,
    /// When the session expires, in Unix milliseconds.
    until: u64,
    /// From when a change needs the password again, in Unix milliseconds.
    changes_until: u64,
    /// From when a change that can give access to the servers needs the password again, in Unix milliseconds.
    fresh_until: u64,
    /// All consoles are read-only.
    changes_off: bool,
    /// The cluster stores the password of this user.
    is_local: bool,
    /// Each login needs a code besides the password.
    has_factor: bool,
}

impl Session {
    /// Signs a ticket: `Ticket::of_user` or `Ticket::of_guest`. A guest without a role is refused.
    pub(crate) fn grant(app: &App, ticket: Ticket, address: IpAddr) -> Result<Session, Problem> {
        let setup = app.setup.now();
        let signed = ticket.sign(&setup.ticket_key);
        let person = Person::holding(Credential::Ticket(ticket), address, &setup, unix_ms())?;
        Ok(Session {
            ticket: Some(signed),
            ..Session::of(&person, &setup)
        })
    }

    /// Runs `check` within the limit on guessing, notes the login, and makes the session. A refusal is noted under `name`.
    pub(crate) async fn log_in(
        app: &App,
        name: &str,
        address: IpAddr,
        check: impl Future<Output = Result<Ticket, Problem>>,
    ) -> Result<Session, Problem> {
        let attempt = async {
            let turn = app.guessing.turn(address).await?;
            let checked = check.await;
            if checked.as_ref().err().is_none_or(asks_for_code) {
                turn.was_right();
            }
            Session::grant(app, checked?, address)
        };
        attempt
            .await
            .inspect(|session| app.logins.admitted(&session.name, address))
            .inspect_err(|problem| {
                if !asks_for_code(problem) {
                    app.logins.refused(name, address, &problem.detail);
                }
            })
    }

    /// The session without a ticket.
    pub(crate) fn of(person: &Person, setup: &Setup) -> Session {
        let changes_off = people(setup).changes_off;
        let is_local = matches!(person.who, Who::User(_));
        let mut users = people(setup).users.iter();
        let has_factor = is_local
            && users.any(|user| user.name == person.name && !user.factor_secret.is_empty());
        Session {
            ticket: None,
            name: person.name.clone(),
            role: person.role().word(),
            grants: person.grants.clone(),
            rights: rights(&person.grants, changes_off),
            until: person.until_unix_ms,
            changes_until: person
                .ticket()
                .map_or(person.until_unix_ms, Ticket::changes_until_ms),
            fresh_until: person
                .ticket()
                .map_or(person.until_unix_ms, Ticket::fresh_until_ms),
            changes_off,
            is_local,
            has_factor,
        }
    }
}

fn rights(grants: &[Grant], changes_off: bool) -> BTreeMap<String, Vec<String>> {
    let all = || vec![ALL_MODULES.to_owned()];
    let mut rights = BTreeMap::new();
    for right in RIGHTS
        .iter()
        .filter(|right| !(changes_off && right.is_change))
    {
        let modules = match right.need {
            Need::Role(least) if allows(grants, least, None) => all(),
            Need::RoleFor(least) if allows(grants, least, Some(ALL_MODULES)) => all(),
            Need::RoleFor(least) => {
                let named = grants.iter().flat_map(|grant| &grant.modules);
                named
                    .filter(|module| allows(grants, least, Some(module)))
                    .cloned()
                    .collect()
            }
            Need::Role(_) | Need::Console | Need::Link => Vec::new(),
        };
        if !modules.is_empty() {
            rights.insert(right.call.to_owned(), modules);
        }
    }
    rights
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rights_name_the_modules_of_each_call() {
        let grant = |role: &str, module: &str| Grant {
            role: role.into(),
            modules: vec![module.into()],
        };
        let grants = [grant("operator", "shop"), grant("reader", "*")];
        let usual = rights(&grants, false);
        assert_eq!(usual["Module/Swap"], ["shop"]);
        assert_eq!(usual["Observer/Log"], ["*"]);
        assert!(!usual.contains_key("Module/Force"));
        assert!(!rights(&grants, true).contains_key("Module/Swap"));
    }
}
