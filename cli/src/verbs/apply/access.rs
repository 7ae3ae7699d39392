//! The users and channels of the file, with their secrets. Nothing here has `Debug`.
//!
//! A secret whose file is missing keeps its present value, so the output of `skcli export` applies to its own cluster as it is.

use super::file::{Description, site};
use super::plan::{Goal, Plan, Seen, Step};
use super::secret;
use crate::failure::Failure;
use api::console::v1::{Channel, Grant, Setup, User};
use api::rights::{ALL_MODULES, Role};
use argon2::{Argon2, PasswordHash, PasswordHasher as _, PasswordVerifier as _};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// As in the console.
const PASSWORD_CHARACTERS: std::ops::RangeInclusive<usize> = 12..=1024;

/// The content of each secret file that exists, by its name in the file.
#[derive(Default)]
pub(super) struct Secrets(BTreeMap<PathBuf, String>);

/// What the cluster has.
#[derive(Default)]
pub(super) struct Access {
    pub(super) users: Vec<User>,
    pub(super) channels: Vec<Channel>,
    /// The hashes that fit the password in the file of their user.
    pub(super) verified: BTreeSet<String>,
}

impl Secrets {
    pub(super) fn read(description: &Description, file: &Path) -> Result<Secrets, Failure> {
        let passwords = description.users.iter().map(|it| &it.password_file);
        let mut all = BTreeMap::new();
        for name in passwords
            .clone()
            .chain(description.channels.iter().flat_map(site::Channel::files))
        {
            let path = file.with_file_name("").join(name);
            if let Some(text) = secret::read_optional(&path)? {
                all.insert(name.clone(), text.trim_end_matches(['\r', '\n']).to_owned());
            }
        }
        for channel in &description.channels {
            let to = channel
                .to_file
                .as_ref()
                .map_or(Some(&channel.to), |it| all.get(it));
            let fits = |to: &String| match channel.kind.as_str() {
                "webhook" => ["https://", "http://"]
                    .iter()
                    .any(|it| to.trim().starts_with(it)),
                "mail" => to.contains('@'),
                _ => true,
            };
            if !to.is_none_or(fits) {
                return Err(Failure::usage(
                    format!(
                        "the channel {} needs a mail address for mail, and a URL for a webhook",
                        channel.name
                    ),
                    "correct its to or to_file, and repeat the command",
                ));
            }
        }
        let is_unfit = |it: &&PathBuf| {
            all.get(*it)
                .is_some_and(|it| !PASSWORD_CHARACTERS.contains(&it.chars().count()))
        };
        match passwords.into_iter().find(is_unfit) {
            None => Ok(Secrets(all)),
            Some(name) => Err(Failure::usage(
                format!(
                    "the password in {} must have 12 to 1024 characters",
                    name.display()
                ),
                "openssl rand -base64 18    # creates one",
            )),
        }
    }
}

impl Access {
    /// `verified` saves the hashes of an earlier call.
    pub(super) fn of(setup: Setup, goal: &Goal, mut verified: BTreeSet<String>) -> Access {
        let users = setup.people.unwrap_or_default().users;
        for wanted in &goal.description.users {
            if let Some(password) = goal.secrets.0.get(&wanted.password_file)
                && let Some(User { password_hash, .. }) =
                    users.iter().find(|it| it.name == wanted.name)
                && !verified.contains(password_hash)
                && PasswordHash::new(password_hash).is_ok_and(|it| {
                    Argon2::default()
                        .verify_password(password.as_bytes(), &it)
                        .is_ok()
                })
            {
                verified.insert(password_hash.clone());
            }
        }
        let channels = setup.notifications.unwrap_or_default().channels;
        Access {
            users,
            channels,
            verified,
        }
    }

    fn user(&self, name: &str) -> Option<&User> {
        self.users.iter().find(|it| it.name == name)
    }

    /// Whether `wanted` has the role of the file already.
    pub(super) fn has_role(&self, wanted: &site::User) -> bool {
        self.user(&wanted.name)
            .is_some_and(|it| it.grant == wanted.grant())
    }

    fn channel(&self, name: &str) -> Option<&Channel> {
        self.channels.iter().find(|it| it.name == name)
    }
}

fn sorted(modules: &[String]) -> Vec<String> {
    Vec::from_iter(BTreeSet::from_iter(modules.iter().cloned()))
}

impl site::User {
    pub(super) fn of(user: &User) -> site::User {
        let grant = user.grant.clone().unwrap_or_default();
        site::User {
            name: user.name.clone(),
            modules: if grant.role == Role::Administrator.word() {
                Vec::new()
            } else {
                grant.modules
            },
            role: grant.role,
            password_file: format!("secrets/user-{}", user.name).into(),
        }
    }

    pub(super) fn is_administrator(&self) -> bool {
        self.role == Role::Administrator.word()
    }

    fn grant(&self) -> Option<Grant> {
        Some(Grant {
            role: self.role.clone(),
            modules: if self.is_administrator() {
                vec![ALL_MODULES.to_owned()]
            } else {
                sorted(&self.modules)
            },
        })
    }

    /// The password of the file, unless the user has it already.
    fn new_password<'a>(&self, secrets: &'a Secrets, access: &Access) -> Option<&'a String> {
        let is_current = access
            .user(&self.name)
            .is_some_and(|it| access.verified.contains(&it.password_hash));
        secrets.0.get(&self.password_file).filter(|_| !is_current)
    }

    /// An empty hash keeps the password, and with it the sessions.
    pub(super) fn message(&self, secrets: &Secrets, access: &Access) -> Result<User, Failure> {
        let hash = self
            .new_password(secrets, access)
            .map(|it| Argon2::default().hash_password(it.as_bytes()));
        let hash = hash.transpose().map_err(|error| {
            Failure::usage(
                format!("the password of {} could not be hashed: {error}", self.name),
                "repeat the command",
            )
        })?;
        Ok(User {
            name: self.name.clone(),
            grant: self.grant(),
            password_hash: hash
                .map(|it: PasswordHash| it.to_string())
                .unwrap_or_default(),
            ..User::default()
        })
    }
}

impl site::Channel {
    pub(super) fn of(channel: &Channel) -> site::Channel {
        let file = |value: &str, suffix: &str| {
            (!value.is_empty()).then(|| format!("secrets/channel-{}{suffix}", channel.name).into())
        };
        let (all, is_webhook) = (channel.clone(), channel.kind == "webhook");
        site::Channel {
            to_file: file(&all.to, "-url").filter(|_| is_webhook),
            to: if is_webhook { String::new() } else { all.to },
            secret_file: file(&all.secret, ""),
            refresh_token_file: file(&all.refresh_token, "-token"),
            name: all.name,
            kind: all.kind,
            least: all.least,
            language: all.language,
            modules: all.modules,
            format: all.format,
            server: all.server,
            security: all.security,
            from: all.from,
            user: all.user,
            ca_pem: all.ca_pem,
            oauth: all.oauth,
            tenant: all.tenant,
            client_id: all.client_id,
            token_url: all.token_url,
        }
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.to_file, &self.secret_file, &self.refresh_token_file]
            .into_iter()
            .flatten()
    }

    /// The daemon keeps a secret that is empty here, unless it would go to another place.
    pub(super) fn message(&self, secrets: &Secrets, access: &Access) -> Channel {
        let (all, present) = (
            self.clone(),
            access.channel(&self.name).cloned().unwrap_or_default(),
        );
        let content = |file: &Option<PathBuf>| secrets.0.get(file.as_ref()?).cloned();
        let or = |text: String, default: &str| {
            if text.is_empty() {
                default.to_owned()
            } else {
                text
            }
        };
        let to = content(&self.to_file).or(self.to_file.as_ref().map(|_| present.to));
        Channel {
            to: to.unwrap_or(all.to).trim().to_owned(),
            secret: content(&self.secret_file).unwrap_or_default(),
            refresh_token: content(&self.refresh_token_file).unwrap_or_default(),
            least: or(
                all.least,
                if self.format == "pagerduty" {
                    "warning"
                } else {
                    "news"
                },
            ),
            language: or(all.language, "en"),
            modules: sorted(&self.modules)
                .into_iter()
                .filter(|_| !self.modules.iter().any(|it| it == ALL_MODULES))
                .collect(),
            name: all.name,
            kind: all.kind,
            format: all.format,
            server: all.server,
            security: all.security,
            from: all.from,
            user: all.user,
            ca_pem: all.ca_pem,
            oauth: all.oauth,
            tenant: all.tenant,
            client_id: all.client_id,
            token_url: all.token_url,
        }
    }

    fn is_met_by(&self, present: &Channel, secrets: &Secrets, access: &Access) -> bool {
        let mut wanted = self.message(secrets, access);
        for (wanted, kept) in [
            (&mut wanted.secret, &present.secret),
            (&mut wanted.refresh_token, &present.refresh_token),
        ] {
            if wanted.is_empty() {
                wanted.clone_from(kept);
            }
        }
        wanted == *present
    }
}

impl Seen {
    /// Whether the daemon can check a user or a channel that names these modules.
    pub(super) fn has_modules(&self, modules: &[String]) -> bool {
        self.cluster.is_some()
            && modules
                .iter()
                .all(|it| it == ALL_MODULES || self.modules.contains_key(it))
    }
}

/// The refusal when a new user or channel lacks a file. Only a machine that can see the cluster knows which ones are new.
pub(super) fn missing_secret(goal: &Goal, seen: &Seen) -> Option<Step> {
    seen.cluster.as_ref().filter(|_| !goal.is_witness())?;
    let (description, access) = (&goal.description, &seen.access);
    let users = description
        .users
        .iter()
        .filter(|it| access.user(&it.name).is_none());
    let channels = description
        .channels
        .iter()
        .filter(|it| access.channel(&it.name).is_none());
    let mut files = users
        .map(|it| &it.password_file)
        .chain(channels.flat_map(site::Channel::files));
    Some(Step::Refuse {
        why: format!(
            "the secret {} is missing",
            files
                .find(|it| !goal.secrets.0.contains_key(*it))?
                .display()
        ),
        next: "create it beside the file, with mode 0600, and repeat the command".to_owned(),
    })
}

impl Plan {
    pub(super) fn grant_access(&mut self, goal: &Goal, seen: &Seen) {
        let (description, secrets, access) = (&goal.description, &goal.secrets, &seen.access);
        let mut users = Vec::from_iter(&description.users);
        // The daemon accepts no other user before an administrator.
        users.sort_by_key(|it| !it.is_administrator());
        for user in users {
            let is_met = access.has_role(user) && user.new_password(secrets, access).is_none();
            let entry = Entry {
                is_met,
                modules: &user.modules,
                step: Step::PutUser(user.name.clone()),
            };
            self.put(goal, seen, entry, [&user.password_file]);
        }
        for channel in &description.channels {
            let present = access.channel(&channel.name);
            let is_met = present.is_some_and(|it| channel.is_met_by(it, secrets, access));
            let entry = Entry {
                is_met,
                modules: &channel.modules,
                step: Step::PutChannel(channel.name.clone()),
            };
            self.put(goal, seen, entry, channel.files());
        }
        // A file without users says nothing about them.
        let users = access
            .users
            .iter()
            .filter(|it| description.users.iter().all(|named| named.name != it.name));
        let users = users
            .filter(|_| !description.users.is_empty())
            .map(|it| ("user", &it.name));
        let channels = access.channels.iter().filter(|it| {
            description
                .channels
                .iter()
                .all(|named| named.name != it.name)
        });
        let channels = channels
            .filter(|_| !description.channels.is_empty())
            .map(|it| ("channel", &it.name));
        self.notes.extend(users.chain(channels).map(|(kind, name)| {
            format!("note: the {kind} {name} is not in the file, but is kept")
        }));
    }

    fn put<'a>(
        &mut self,
        goal: &Goal,
        seen: &Seen,
        entry: Entry<'_>,
        files: impl IntoIterator<Item = &'a PathBuf>,
    ) {
        let missing = files
            .into_iter()
            .filter(|it| !goal.secrets.0.contains_key(*it));
        self.notes.extend(
            missing.map(|it| format!("note: {} is missing, so that secret is kept", it.display())),
        );
        let is_known = |name: &&String| {
            *name == ALL_MODULES
                || seen.modules.contains_key(*name)
                || self
                    .steps
                    .iter()
                    .any(|it| matches!(it, Step::Install(new) | Step::Protect(new) if new == *name))
        };
        match entry.modules.iter().find(|it| !is_known(it)) {
            _ if entry.is_met => {}
            None => self.steps.push(entry.step),
            Some(module) => self.pending.push(format!(
                "{}, once the module {module} exists; next: correct that name, or the same command after its installation",
                entry.step
            )),
        }
    }
}

/// A user or a channel.
struct Entry<'a> {
    is_met: bool,
    modules: &'a [String],
    step: Step,
}
