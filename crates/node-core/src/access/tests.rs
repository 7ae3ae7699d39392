use api::console::v1::{Channel, Grant, Notifications, People, QuietTime, Token, User};
use consensus::liveness::BootTime;

use super::links::Links;
use super::notifications::{put_channel, set_quiet};
use super::people::{enter, put_token, put_user, remove_user};
use super::*;

const HASH: &str = "$argon2id$first";

fn context(generation: &str) -> Context {
    Context {
        now_unix_ms: DAY_MS,
        modules: ["shop".to_owned()].into(),
        generation: generation.to_owned(),
    }
}

fn user(name: &str, role: &str, module: &str, hash: &str) -> User {
    let grant = Some(Grant {
        role: role.to_owned(),
        modules: vec![module.to_owned()],
    });
    User {
        name: name.to_owned(),
        grant,
        password_hash: hash.to_owned(),
        generation: "chosen by the caller".to_owned(),
        ..User::default()
    }
}

fn people() -> People {
    let mut people = People::default();
    enter(&mut people, "admin", HASH, &context("a")).unwrap();
    put_user(
        &mut people,
        user("night", "operator", "shop", HASH),
        &context("a"),
    )
    .unwrap();
    people
}

#[test]
fn the_last_administrator_stays() {
    assert_eq!(
        remove_user(&mut people(), "admin"),
        Err(EditError::LastAdministrator)
    );
    assert_eq!(
        put_user(
            &mut people(),
            user("admin", "reader", "shop", ""),
            &context("b")
        ),
        Err(EditError::LastAdministrator)
    );
    assert_eq!(
        remove_user(&mut people(), "night").unwrap().text,
        "user night removed"
    );
}

#[test]
fn a_new_password_ends_the_tickets_and_a_new_role_does_not() {
    let mut people = people();
    let note = put_user(
        &mut people,
        user("night", "reader", "shop", ""),
        &context("b"),
    )
    .unwrap();
    assert_eq!(note.text, "user night changed: reader of shop");
    assert_eq!(
        people.users[1],
        User {
            generation: "a".to_owned(),
            ..user("night", "reader", "shop", HASH)
        }
    );
    enter(&mut people, "night", "$argon2id$second", &context("c")).unwrap();
    assert_eq!(
        people.users[1],
        User {
            generation: "c".to_owned(),
            ..user("night", "reader", "shop", "$argon2id$second")
        }
    );
}

#[test]
fn a_wrong_user_is_refused_with_the_field() {
    for (wrong, said) in [
        (user("../x", "reader", "shop", HASH), "the name must be"),
        (
            user("\u{430}dmin", "reader", "shop", HASH),
            "the name must be",
        ),
        (
            user(&"x".repeat(65), "reader", "shop", HASH),
            "the name must be",
        ),
        (user("day", "root", "shop", HASH), "the role must be"),
        (
            user("day", "reader", "shpo", HASH),
            "there is no module \"shpo\"",
        ),
        (user("day", "reader", "shop", ""), "the password must be"),
    ] {
        let refusal = put_user(&mut people(), wrong, &context("b"))
            .unwrap_err()
            .to_string();
        assert!(refusal.starts_with(said), "{refusal}");
    }
}

#[test]
fn tokens_and_quiet_times_always_end() {
    for (days, token_is_made, quiet_begins) in [
        (0, false, false),
        (31, true, true),
        (32, true, false),
        (367, false, false),
    ] {
        let until_unix_ms = (1 + days) * DAY_MS;
        let token = Token {
            name: "wall".to_owned(),
            grant: user("", "reader", "*", "").grant,
            sha256: "0".repeat(64),
            until_unix_ms,
        };
        assert_eq!(
            put_token(&mut people(), token, &context("b")).is_ok(),
            token_is_made,
            "{days}"
        );
        let quiet = QuietTime {
            until_unix_ms,
            ..QuietTime::default()
        };
        assert_eq!(
            set_quiet(&mut Notifications::default(), quiet, &context("b")).is_ok(),
            quiet_begins,
            "{days}"
        );
    }
}

#[test]
fn a_kept_password_goes_to_no_other_server() {
    let mail = |server: &str, secret: &str| {
        let [name, kind, least, language, user, server, secret] =
            ["ops", "mail", "news", "en", "ops", server, secret].map(str::to_owned);
        Channel {
            name,
            kind,
            least,
            language,
            user,
            server,
            secret,
            ..Channel::default()
        }
    };
    let mut all = Notifications::default();
    put_channel(&mut all, mail("one", "secret"), &context("a")).unwrap();
    put_channel(&mut all, mail("one", ""), &context("a")).unwrap();
    assert_eq!(all.channels, [mail("one", "secret")]);
    assert_eq!(
        put_channel(&mut all, mail("two", ""), &context("a")),
        Err(EditError::SecretWouldMove)
    );
}

#[test]
fn a_link_is_good_once_for_fifteen_minutes() {
    let at = |seconds: u64| BootTime(seconds * 1_000_000_000);
    let mut links = Links::default();
    links.add([1; 32], at(100));
    assert!(links.is_good([1; 32], at(999)));
    assert!(!links.is_good([1; 32], at(1000)) && !links.is_good([2; 32], at(100)));
    assert_eq!(
        (links.take([1; 32]), links.take([1; 32])),
        (Some(at(100)), None)
    );
}
