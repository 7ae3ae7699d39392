//! Where the passwords and names come from that a support file must not hold.

use api::console::v1::{Event, Overview, Setup};
use module::{Package, Probe, Redacted};

use super::scrub::{Names, Scrubber, Secrets};
use crate::setup::people;

/// A larger file of a package is no script and no setting.
const FILE_BYTES_MAX: usize = 256 << 10;

pub(super) fn secrets(setup: &Setup) -> Secrets {
    let (mut secrets, people) = (Secrets::default(), people(setup));
    for channel in setup.notifications.iter().flat_map(|all| &all.channels) {
        secrets.learn(&channel.secret);
        secrets.learn(&channel.refresh_token);
    }
    for user in &people.users {
        secrets.learn(&user.factor_secret);
    }
    people
        .ldap
        .iter()
        .for_each(|ldap| secrets.learn(&ldap.bind_password));
    people
        .openid
        .iter()
        .for_each(|openid| secrets.learn(&openid.client_secret));
    secrets
}

pub(super) fn names(setup: &Setup, overview: &Overview, history: &[Event]) -> Names {
    let mut names = Names::default();
    for member in &overview.members {
        names.learn(
            if member.is_witness {
                "witness"
            } else {
                "server"
            },
            &member.name,
        );
    }
    names.learn("cluster", &overview.cluster);
    names.learn(
        "host",
        std::fs::read_to_string("/proc/sys/kernel/hostname")
            .unwrap_or_default()
            .trim(),
    );
    people(setup)
        .users
        .iter()
        .for_each(|user| names.learn("user", &user.name));
    // The history also knows former members, and people from directories.
    for event in history.iter().chain(&overview.events) {
        // The name in a refused login is not in the file, and may be any word.
        if let Some(person) = evidence::user_at_console(&event.author)
            && event.kind != "login_refused"
        {
            names.learn("user", without_directory(person));
        }
        for (field, value) in &event.fields {
            match (event.kind.as_str(), field.as_str()) {
                (_, "member" | "server" | "voter" | "before" | "now") => {
                    names.learn("server", value)
                }
                ("logged_in" | "user_removed", "name") => {
                    names.learn("user", without_directory(value))
                }
                _ => {}
            }
        }
    }
    names
}

/// `night` of `night (ldap)`.
fn without_directory(person: &str) -> &str {
    person.split_once(" (").map_or(person, |(name, _)| name)
}

pub(super) fn settings(package: &Package) -> Redacted {
    let file = package
        .files()
        .find(|(path, _)| *path == module::CONFIGURATION);
    Redacted::of(
        &file
            .and_then(|(_, bytes)| module::text_of(bytes))
            .unwrap_or_default(),
    )
}

pub(super) fn package(scrubber: &mut Scrubber, package: &Package) {
    scrubber.secrets.learn_removed(&settings(package));
    let configuration = package.configuration();
    let variables = || configuration.user.iter().flat_map(|user| &user.variables);
    variables().for_each(|(name, value)| scrubber.secrets.learn_variable(name, value));
    let files = package
        .files()
        .filter(|(path, bytes)| !path.starts_with("web/") && bytes.len() <= FILE_BYTES_MAX);
    for text in files.filter_map(|(_, bytes)| module::text_of(bytes)) {
        scrubber.secrets.learn_file(&text);
    }
    let Some(names) = &mut scrubber.names else {
        return;
    };
    configuration
        .virtual_host
        .iter()
        .for_each(|host| names.learn("host", &host.name));
    for host in configuration.names.used.keys() {
        names.learn("host", host);
    }
    for checker in &configuration.watching.checkers {
        if let Probe::Tcp { host, .. } | Probe::Ping { host } = &checker.probe {
            names.learn("host", host);
        }
    }
    for (name, value) in variables() {
        if ["HOST", "SERVER"]
            .iter()
            .any(|part| name.to_ascii_uppercase().contains(part))
        {
            value
                .split([',', ' ', ':'])
                .for_each(|host| names.learn("host", host));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regression_a_person_who_logged_in_on_another_server_gets_an_alias() {
        let restarted = Event {
            author: "night (ldap), console, 10.0.0.7".to_owned(),
            ..Event::default()
        };
        let mut scrubber = Scrubber {
            names: Some(names(&Setup::default(), &Overview::default(), &[restarted])),
            ..Scrubber::default()
        };
        let mut said = serde_json::json!("by night (ldap)");
        scrubber.json(&mut said);
        assert_eq!(said, "by user-1 (ldap)");
    }
}
