//! Changes to users, tokens and directories. After an error the caller throws the changed value away.

use api::console::v1::caller::Who;
use api::console::v1::{Grant, GroupGrant, Ldap, OpenId, People, Token, User};
use api::rights::{ALL_MODULES, Role, allows};
use consensus::state::Note;

use super::{
    Context, DAY_MS, ENTRIES_MAX, EditError, check_authorities, check_lines, check_modules,
    check_name, keep_secret, noted, put, remove, require, second_factor, unknown,
};

const HASH_BYTES_MAX: usize = 256;
const TOKEN_MS_MAX: u64 = 366 * DAY_MS;
/// No ticket lasts as long, so an older log-out ends none.
const LOG_OUT_KEPT_MS: u64 = DAY_MS;

pub fn put_user(people: &mut People, mut user: User, context: &Context) -> Result<Note, EditError> {
    check_name("the name", &user.name)?;
    let before = people.users.iter().find(|each| each.name == user.name);
    let grant = check_grant(
        &mut user.grant,
        before.and_then(|before| before.grant.as_ref()),
        context,
    )?;
    match before.filter(|_| user.password_hash.is_empty()) {
        Some(before) => {
            user = User {
                grant: user.grant,
                ..before.clone()
            }
        }
        None => {
            check_hash(&user.password_hash)?;
            user.generation.clone_from(&context.generation);
            let kept = before.cloned().unwrap_or_default();
            user.factor_secret = kept.factor_secret;
            user.factor_step = kept.factor_step;
        }
    }
    let name = user.name.clone();
    let done = put(&mut people.users, "user", user, |user| &user.name)?;
    check_administrator(people)?;
    Ok(with_grant(noted("user", &name, done), &grant))
}

pub fn remove_user(people: &mut People, name: &str) -> Result<Note, EditError> {
    let note = remove(&mut people.users, "user", name, |user| &user.name)?;
    check_administrator(people).map(|()| note)
}

/// What a link does: a user keeps the role, gets this password and loses the second factor, a new one becomes an administrator.
pub fn enter(
    people: &mut People,
    name: &str,
    password_hash: &str,
    context: &Context,
) -> Result<Note, EditError> {
    if people.users.iter().any(|user| user.name == name) {
        let note = renew(people, &Who::User(name.to_owned()), password_hash, context)?;
        if second_factor::remove(people, name, context).is_err() {
            return Ok(note);
        }
        let text = format!("{name} has a new password, and no second factor any more");
        return Ok(Note::new("factor_reset", &[("name", name)], text));
    }
    let grant = Some(Grant {
        role: Role::Administrator.word().to_owned(),
        modules: Vec::new(),
    });
    put_user(
        people,
        User {
            name: name.to_owned(),
            grant,
            password_hash: password_hash.to_owned(),
            ..User::default()
        },
        context,
    )
}

/// Ends the tickets of `who`, and sets the password unless the hash is empty.
pub fn renew(
    people: &mut People,
    who: &Who,
    password_hash: &str,
    context: &Context,
) -> Result<Note, EditError> {
    let name = match who {
        Who::User(name) => {
            let user = people
                .users
                .iter_mut()
                .find(|user| user.name == *name)
                .ok_or_else(|| unknown("user", name))?;
            user.generation.clone_from(&context.generation);
            if !password_hash.is_empty() {
                check_hash(password_hash)?;
                password_hash.clone_into(&mut user.password_hash);
                return Ok(Note::new(
                    "password_changed",
                    &[("name", name)],
                    format!("{name} has a new password"),
                ));
            }
            name
        }
        Who::Guest(guest) if password_hash.is_empty() => {
            let ended = &mut people.guests_logged_out;
            ended.retain(|_, at| context.now_unix_ms.saturating_sub(*at) < LOG_OUT_KEPT_MS);
            ended.insert(
                format!("{}:{}", guest.directory, guest.name),
                context.now_unix_ms,
            );
            &guest.name
        }
        Who::Guest(_) | Who::Token(_) | Who::Link(_) => {
            return Err(EditError::Malformed {
                field: "the caller",
                rule: "a user of this cluster",
            });
        }
    };
    Ok(Note::new(
        "logged_out",
        &[("name", name)],
        format!("{name} has logged out everywhere"),
    ))
}

pub fn put_token(
    people: &mut People,
    mut token: Token,
    context: &Context,
) -> Result<Note, EditError> {
    check_name("the name", &token.name)?;
    let grant = check_grant(&mut token.grant, None, context)?;
    require(token.sha256.len() == 64, "sha256", "64 hexadecimal digits")?;
    let left = token.until_unix_ms.saturating_sub(context.now_unix_ms);
    require(
        (1..=TOKEN_MS_MAX).contains(&left),
        "the expiry",
        "within a year from now",
    )?;
    let name = token.name.clone();
    let done = put(&mut people.tokens, "token", token, |token| &token.name)?;
    Ok(with_grant(noted("token", &name, done), &grant))
}

pub fn remove_token(people: &mut People, name: &str) -> Result<Note, EditError> {
    remove(&mut people.tokens, "token", name, |token| &token.name)
}

pub fn put_ldap(people: &mut People, mut ldap: Ldap, context: &Context) -> Result<Note, EditError> {
    check_lines(&[
        ("url", &ldap.url),
        ("bind_dn", &ldap.bind_dn),
        ("bind_password", &ldap.bind_password),
        ("base_dn", &ldap.base_dn),
        ("name_attribute", &ldap.name_attribute),
    ])?;
    check_authorities(&ldap.ca_pem)?;
    check_groups(&mut ldap.groups, context)?;
    if let Some(before) = people.ldap.as_ref().filter(|_| !ldap.bind_dn.is_empty()) {
        keep_secret(
            &mut ldap.bind_password,
            &before.bind_password,
            (&before.url, &before.ca_pem) == (&ldap.url, &ldap.ca_pem),
        )?;
    }
    people.ldap = Some(ldap);
    Ok(noted("directory", "ldap", "changed"))
}

pub fn put_openid(
    people: &mut People,
    mut openid: OpenId,
    context: &Context,
) -> Result<Note, EditError> {
    check_lines(&[
        ("issuer", &openid.issuer),
        ("client_id", &openid.client_id),
        ("client_secret", &openid.client_secret),
        ("scopes", &openid.scopes),
        ("fresh_login", &openid.fresh_login),
        ("groups_claim", &openid.groups_claim),
    ])?;
    check_authorities(&openid.ca_pem)?;
    check_groups(&mut openid.groups, context)?;
    if let Some(before) = people
        .openid
        .as_ref()
        .filter(|before| before.client_id == openid.client_id)
    {
        keep_secret(
            &mut openid.client_secret,
            &before.client_secret,
            (&before.issuer, &before.ca_pem) == (&openid.issuer, &openid.ca_pem),
        )?;
    }
    people.openid = Some(openid);
    Ok(noted("directory", "openid", "changed"))
}

pub fn remove_directory(people: &mut People, name: &str) -> Result<Note, EditError> {
    let was_there = match name {
        "ldap" => people.ldap.take().is_some(),
        "openid" => people.openid.take().is_some(),
        _ => false,
    };
    was_there
        .then(|| noted("directory", name, "removed"))
        .ok_or_else(|| unknown("directory", name))
}

pub fn set_changes(people: &mut People, is_off: bool) -> Note {
    people.changes_off = is_off;
    let (kind, text) = if is_off {
        ("changes_off", "the consoles are read-only")
    } else {
        ("changes_on", "the consoles may make changes")
    };
    Note::new(kind, &[], text.to_owned())
}

fn check_hash(hash: &str) -> Result<(), EditError> {
    require(
        hash.starts_with("$argon2id$") && hash.len() <= HASH_BYTES_MAX,
        "the password",
        "given",
    )
}

fn check_administrator(people: &People) -> Result<(), EditError> {
    let remains = people
        .users
        .iter()
        .any(|user| allows(user.grant.as_slice(), Role::Administrator, None));
    remains.then_some(()).ok_or(EditError::LastAdministrator)
}

fn check_groups(groups: &mut [GroupGrant], context: &Context) -> Result<(), EditError> {
    require(
        (1..=ENTRIES_MAX).contains(&groups.len()),
        "groups",
        "1 to 256 groups, each with a role",
    )?;
    groups.iter_mut().try_for_each(|each| {
        require(!each.group.is_empty(), "each group", "named")?;
        check_lines(&[("each group", &each.group)])?;
        check_grant(&mut each.grant, None, context).map(drop)
    })
}

fn check_grant(
    grant: &mut Option<Grant>,
    before: Option<&Grant>,
    context: &Context,
) -> Result<Grant, EditError> {
    let grant = grant.get_or_insert_default();
    let role = Role::named(&grant.role);
    require(
        role.is_some(),
        "the role",
        "reader, operator or administrator",
    )?;
    check_modules(
        &mut grant.modules,
        before.map_or(&[], |before| &before.modules),
        context,
    )?;
    require(
        role != Some(Role::Operator) || !grant.modules.is_empty(),
        "the modules of an operator",
        "named, or \"*\" for all",
    )?;
    if role == Some(Role::Administrator) {
        grant.modules = vec![ALL_MODULES.to_owned()];
    }
    Ok(grant.clone())
}

fn with_grant(mut note: Note, grant: &Grant) -> Note {
    let (role, modules) = (grant.role.clone(), grant.modules.join(", "));
    note.text += &match modules.as_str() {
        "" => format!(": {role}"),
        ALL_MODULES => format!(": {role} of all modules"),
        named => format!(": {role} of {named}"),
    };
    note.fields
        .extend([("role".to_owned(), role), ("modules".to_owned(), modules)]);
    note
}
