//! What the health check of a system watches, with its name in the record and in messages.

use std::fmt;

const CONTAINER: &str = "container ";
const OF_USER: &str = " of user ";

/// The name of a unit has no space, so the three forms cannot be confused.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Subject<'a> {
    Unit(&'a str),
    /// With the number of a user whose services start at boot.
    UserUnit(&'a str, &'a str),
    Container(&'a str),
}

impl<'a> Subject<'a> {
    pub(super) fn parse(name: &'a str) -> Subject<'a> {
        match (name.strip_prefix(CONTAINER), name.split_once(OF_USER)) {
            (Some(container), _) => Subject::Container(container),
            (_, Some((unit, user))) => Subject::UserUnit(unit, user),
            (None, None) => Subject::Unit(name),
        }
    }

    /// A unit of the manager of `user`, or of the system.
    pub(super) fn unit(unit: &'a str, user: Option<&'a str>) -> Subject<'a> {
        user.map_or(Subject::Unit(unit), |user| Subject::UserUnit(unit, user))
    }

    /// The command that applies these `words` of systemctl or Docker to it.
    pub(super) fn command(self, words: &[&str]) -> Vec<String> {
        let (program, name) = match self {
            Subject::Unit(name) => (systemctl(None), name),
            Subject::UserUnit(name, user) => (systemctl(Some(user)), name),
            Subject::Container(name) => (vec!["docker".to_owned()], name),
        };
        let separator = name.starts_with('-').then_some("--");
        let rest = words.iter().copied().chain(separator).chain([name]);
        program.into_iter().chain(rest.map(str::to_owned)).collect()
    }
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Unit(name) => write!(formatter, "{name}"),
            Subject::UserUnit(name, user) => write!(formatter, "{name}{OF_USER}{user}"),
            Subject::Container(name) => write!(formatter, "{CONTAINER}{name}"),
        }
    }
}

/// Reaches the manager of `user` without a session, which each look would add to the journal.
pub(super) fn systemctl(user: Option<&str>) -> Vec<String> {
    let command = user.map_or("systemctl".to_owned(), |user| {
        format!("setpriv --reuid={user} --regid={user} --clear-groups env XDG_RUNTIME_DIR=/run/user/{user} systemctl --user")
    });
    command.split(' ').map(str::to_owned).collect()
}

#[test]
fn stored_names_open() {
    for (name, subject) in [
        ("container.service", Subject::Unit("container.service")),
        (
            "bot.service of user 1000",
            Subject::UserUnit("bot.service", "1000"),
        ),
        ("container web.service", Subject::Container("web.service")),
    ] {
        assert_eq!(Subject::parse(name), subject);
        assert_eq!(subject.to_string(), name);
    }
}
