//! Changes to the second factors of users. The console checks the codes; the cluster keeps the secret, and the last step that was spent.

use api::console::v1::{People, User};
use consensus::state::Note;

use super::{Context, EditError, require, unknown};

/// 160 bits in Base32.
const SECRET_CHARS: usize = 32;

/// `step` is that of the code which has confirmed the secret. The tickets of the user end.
pub fn set(
    people: &mut People,
    name: &str,
    secret: &str,
    step: u64,
    context: &Context,
) -> Result<Note, EditError> {
    let is_base32 = |sign: char| matches!(sign, 'A'..='Z' | '2'..='7');
    require(
        secret.len() == SECRET_CHARS && secret.chars().all(is_base32),
        "the secret",
        "32 characters of Base32",
    )?;
    let user = user_named(people, name)?;
    require(
        user.factor_secret.is_empty(),
        "the current second factor",
        "removed first, by an administrator",
    )?;
    secret.clone_into(&mut user.factor_secret);
    user.factor_step = step;
    user.generation.clone_from(&context.generation);
    Ok(Note::new(
        "factor_added",
        &[("name", name)],
        format!("{name} has set up a second factor"),
    ))
}

/// The tickets of the user end, because one may be on the phone that was lost.
pub fn remove(people: &mut People, name: &str, context: &Context) -> Result<Note, EditError> {
    let user = user_named(people, name)?;
    if user.factor_secret.is_empty() {
        return Err(unknown("second factor of", name));
    }
    user.factor_secret.clear();
    user.factor_step = 0;
    user.generation.clone_from(&context.generation);
    Ok(Note::new(
        "factor_removed",
        &[("name", name)],
        format!("the second factor of {name} is removed"),
    ))
}

/// False when the code of this step, or a later one, was used before.
pub fn spend(people: &mut People, name: &str, step: u64) -> bool {
    match user_named(people, name) {
        Ok(user) if !user.factor_secret.is_empty() && user.factor_step < step => {
            user.factor_step = step;
            true
        }
        Ok(_) | Err(_) => false,
    }
}

fn user_named<'a>(people: &'a mut People, name: &str) -> Result<&'a mut User, EditError> {
    let user = people.users.iter_mut().find(|user| user.name == name);
    user.ok_or_else(|| unknown("user", name))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::access::people::{enter, put_user};

    const SECRET: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";
    const HASH: &str = "$argon2id$first";

    fn context(generation: &str) -> Context {
        Context {
            now_unix_ms: 0,
            modules: Default::default(),
            generation: generation.to_owned(),
        }
    }

    fn protected() -> People {
        let mut people = People::default();
        enter(&mut people, "ann", HASH, &context("a")).unwrap();
        assert!(set(&mut people, "ann", "AAAA", 7, &context("b")).is_err());
        set(&mut people, "ann", SECRET, 7, &context("b")).unwrap();
        people
    }

    #[test]
    fn a_second_factor_ends_the_tickets_is_not_replaced_and_takes_each_step_once() {
        let mut people = protected();
        assert_eq!(people.users[0].generation, "b");
        assert!(set(&mut people, "ann", SECRET, 0, &context("c")).is_err());
        assert_eq!(
            [7, 9, 9, 8].map(|step| spend(&mut people, "ann", step)),
            [false, true, false, false]
        );
    }

    #[test]
    fn a_new_password_from_an_administrator_keeps_the_second_factor() {
        let mut people = protected();
        let changed = User {
            password_hash: "$argon2id$second".to_owned(),
            factor_secret: String::new(),
            factor_step: 0,
            ..people.users[0].clone()
        };
        put_user(&mut people, changed, &context("c")).unwrap();
        let user = &people.users[0];
        assert_eq!((user.factor_secret.as_str(), user.factor_step), (SECRET, 7));
    }

    #[test]
    fn an_administrator_or_a_link_removes_the_second_factor() {
        let mut people = protected();
        remove(&mut people, "ann", &context("c")).unwrap();
        assert_eq!(people.users[0].generation, "c");
        assert!(remove(&mut people, "ann", &context("d")).is_err());

        let mut people = protected();
        let note = enter(&mut people, "ann", HASH, &context("c")).unwrap();
        assert_eq!(note.kind, "factor_reset");
        assert!(people.users[0].factor_secret.is_empty());
    }

    #[test]
    fn a_stored_second_factor_opens() {
        let stored = hex::decode("0a0161b2090153b80907").unwrap();
        let user = User::decode(stored.as_slice()).unwrap();
        assert_eq!((user.factor_secret.as_str(), user.factor_step), ("S", 7));
    }
}
