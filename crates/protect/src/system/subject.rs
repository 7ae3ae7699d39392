//! What the health check of a system watches, with its name in the record and in messages.

use std::fmt;

use module::Engine;

const CONTAINER: &str = "container ";
const OF_PODMAN: &str = " of Podman";
const OF_USER: &str = " of user ";

/// The name of a unit or container has no space, so the forms cannot be confused.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Subject<'a> {
    pub(super) name: &'a str,
    pub(super) manager: Manager<'a>,
}

/// What runs units or containers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Manager<'a> {
    /// `None` for systemd.
    pub(super) engine: Option<Engine>,
    /// The number of a user whose services start at boot; `None` for root.
    pub(super) user: Option<&'a str>,
}

impl<'a> Manager<'a> {
    pub(super) const DOCKER: Manager<'static> = Manager {
        engine: Some(Engine::Docker),
        user: None,
    };

    pub(super) fn systemd(user: Option<&'a str>) -> Manager<'a> {
        Manager { engine: None, user }
    }

    pub(super) fn podman(user: Option<&'a str>) -> Manager<'a> {
        let engine = Some(Engine::Podman);
        Manager { engine, user }
    }

    /// The name in the record for its unit or container `name`.
    pub(super) fn key(self, name: &str) -> String {
        let manager = self;
        Subject { name, manager }.to_string()
    }

    /// Runs `words` as its user. That opens no session, which each look would add to the journal.
    pub(super) fn as_user(self, words: &[&str]) -> Vec<String> {
        let prefix = self.user.map_or(String::new(), |user| {
            format!("chroot --userspec={user} / setpriv --reset-env env XDG_RUNTIME_DIR=/run/user/{user}")
        });
        let all = prefix.split_whitespace().chain(words.iter().copied());
        all.map(str::to_owned).collect()
    }

    /// Runs systemctl, Docker or Podman with `words`.
    pub(super) fn command(self, words: &[&str]) -> Vec<String> {
        let program = match (self.engine, self.user) {
            (Some(engine), _) => vec![engine.name()],
            (None, Some(_)) => vec!["systemctl", "--user"],
            (None, None) => vec!["systemctl"],
        };
        self.as_user(&[&program, words].concat())
    }
}

impl<'a> Subject<'a> {
    pub(super) fn parse(key: &'a str) -> Subject<'a> {
        let (rest, user) = match key.split_once(OF_USER) {
            Some((rest, user)) => (rest, Some(user)),
            None => (key, None),
        };
        let (name, engine) = match rest.strip_prefix(CONTAINER) {
            Some(name) => match name.strip_suffix(OF_PODMAN) {
                Some(name) => (name, Some(Engine::Podman)),
                None => (name, Some(Engine::Docker)),
            },
            None => (rest, None),
        };
        let manager = Manager { engine, user };
        Subject { name, manager }
    }

    /// The command that applies these `words` of its manager to it.
    pub(super) fn command(self, words: &[&str]) -> Vec<String> {
        let separator: &[&str] = if self.name.starts_with('-') {
            &["--"]
        } else {
            &[]
        };
        self.manager
            .command(&[words, separator, &[self.name]].concat())
    }

    /// The commands that start or restart it, according to `verb`, without waiting for that.
    pub(super) fn launch(self, verb: &str) -> Vec<Vec<String>> {
        let Some(engine) = self.manager.engine else {
            let start = self.command(&[verb, "--no-block"]);
            return vec![self.command(&["reset-failed"]), start];
        };
        let scope = self.manager.user.map_or("--system", |_| "--user");
        // Podman leaves its monitor in a unit if it knows that it runs in one, and its helpers must outlast the command.
        vec![self.manager.as_user(&[
            "systemd-run",
            scope,
            "--collect",
            "--property=UnsetEnvironment=INVOCATION_ID",
            "--property=KillMode=process",
            engine.name(),
            verb,
            self.name,
        ])]
    }
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name;
        match self.manager.engine {
            None => write!(formatter, "{name}")?,
            Some(Engine::Docker) => write!(formatter, "{CONTAINER}{name}")?,
            Some(Engine::Podman) => write!(formatter, "{CONTAINER}{name}{OF_PODMAN}")?,
        }
        match self.manager.user {
            Some(user) => write!(formatter, "{OF_USER}{user}"),
            None => Ok(()),
        }
    }
}

#[test]
fn stored_names_open() {
    let marie = Some("1000");
    for (key, name, manager) in [
        (
            "container.service",
            "container.service",
            Manager::systemd(None),
        ),
        (
            "bot.service of user 1000",
            "bot.service",
            Manager::systemd(marie),
        ),
        ("container web.service", "web.service", Manager::DOCKER),
        ("container web of Podman", "web", Manager::podman(None)),
        (
            "container web of Podman of user 1000",
            "web",
            Manager::podman(marie),
        ),
    ] {
        assert_eq!(Subject::parse(key), Subject { name, manager });
        assert_eq!(manager.key(name), key);
    }
}
