//! The file that describes a cluster. `docs/cluster.schema.json` is its schema, and a test holds the two together.

mod limits;
pub(super) mod site;

use crate::args::values::{member_name, module_name};
use crate::failure::Failure;
use api::v1::SetTiebreakerRequest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Description {
    pub(super) cluster: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lease: Option<Lease>,
    pub(super) servers: Vec<Machine>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) witness: Option<Machine>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tiebreaker: Option<Tiebreaker>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) modules: Vec<Module>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) users: Vec<site::User>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) channels: Vec<site::Channel>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Lease {
    Default,
    Fast,
    Wide,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) address: Addresses,
    /// Unless this is false, a new witness can only vote. It then joins with a token, because the shared secret would let it join as a server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) restricted: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected an address, or a list with one for each LAN"
)]
pub(super) enum Addresses {
    One(String),
    Several(Vec<String>),
}

/// The options of `skcli cluster tiebreaker set`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Tiebreaker {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) store: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) endpoint: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) region: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) secret_file: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) switch: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "limits::unique_keys")]
    pub(super) options: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) router: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) accept_split_brain: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Module {
    pub(super) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) template: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "limits::unique_keys")]
    pub(super) set: BTreeMap<String, Value>,
    /// Relative to the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) package: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) protect: Option<site::Protect>,
    /// Empty: all servers. With `protect`, the first runs the application now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) servers: Vec<String>,
    /// With `false` the module is neither started nor stopped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) start: Option<bool>,
    /// A cron expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) drill: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) backup: Option<site::Backup>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a string or an integer: put the value in quotes"
)]
pub(super) enum Value {
    Text(String),
    Number(i64),
}

impl Lease {
    /// `None`: the default, or not known.
    pub(super) fn of(lease_ms: u64) -> Option<Lease> {
        match lease_ms {
            500 => Some(Lease::Fast),
            10_000 => Some(Lease::Wide),
            _ => None,
        }
    }
}

impl Value {
    pub(super) fn text(&self) -> String {
        match self {
            Value::Text(text) => text.clone(),
            Value::Number(number) => number.to_string(),
        }
    }
}

impl Machine {
    pub(super) fn addresses(&self) -> &[String] {
        match &self.address {
            Addresses::One(address) => std::slice::from_ref(address),
            Addresses::Several(addresses) => addresses,
        }
    }
}

impl Tiebreaker {
    pub(super) fn of(request: &SetTiebreakerRequest) -> Tiebreaker {
        Tiebreaker {
            store: request.store.clone(),
            endpoint: request.endpoint.clone(),
            region: request.region.clone(),
            secret_file: request.secret_file.clone(),
            switch: request.switch_agent.clone(),
            options: request.switch_options.clone().into_iter().collect(),
            router: request.router.clone(),
            accept_split_brain: request.accept_split_brain,
        }
    }

    pub(super) fn request(&self, author: String) -> SetTiebreakerRequest {
        SetTiebreakerRequest {
            store: self.store.clone(),
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            secret_file: self.secret_file.clone(),
            switch_agent: self.switch.clone(),
            switch_options: self.options.clone().into_iter().collect(),
            router: self.router.clone(),
            accept_split_brain: self.accept_split_brain,
            dry_run: false,
            author,
        }
    }

    /// What the file leaves out has got a default from the daemon, and does not count.
    pub(super) fn is_met_by(&self, set: &Tiebreaker) -> bool {
        let fits = |(wanted, set): (&String, &String)| {
            wanted.is_empty() || wanted.trim_end_matches('/') == set.trim_end_matches('/')
        };
        let texts = [
            (&self.store, &set.store),
            (&self.endpoint, &set.endpoint),
            (&self.region, &set.region),
            (&self.secret_file, &set.secret_file),
            (&self.switch, &set.switch),
            (&self.router, &set.router),
        ];
        texts.into_iter().all(fits) && self.options == set.options
    }
}

/// A mistake that the shape of the file does not show: the word to look for, and the cause.
type Mistake = (String, String);

impl Description {
    /// The servers, then the witness.
    pub(super) fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.servers.iter().chain(&self.witness)
    }

    pub(super) fn is_restricted(&self, name: &str) -> bool {
        self.witness
            .as_ref()
            .is_some_and(|witness| witness.restricted != Some(false) && witness.name == name)
    }

    /// The servers of a module that has `named` these.
    pub(super) fn servers_of(&self, named: &[String]) -> Vec<String> {
        if named.is_empty() {
            return self.servers.iter().map(|it| it.name.clone()).collect();
        }
        named.to_vec()
    }

    fn check(&self) -> Result<(), Mistake> {
        let bad_name = |name: &str, expected: String| {
            let why = format!("\"{name}\" is not a valid name: {expected}");
            (name.to_owned(), why)
        };
        member_name(&self.cluster).map_err(|it| bad_name(&self.cluster, it))?;
        require(!self.servers.is_empty(), "servers", "lists no server")?;
        let (mut names, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        for machine in self.machines() {
            let name = &machine.name;
            member_name(name).map_err(|it| bad_name(name, it))?;
            require(names.insert(name), name, "is the name of two machines")?;
            require(!machine.addresses().is_empty(), name, "has no address")?;
            for address in machine.addresses() {
                require(addresses.insert(address), address, "is given twice")?;
            }
        }
        if let Some(tiebreaker) = &self.tiebreaker {
            let is_pair = self.servers.len() == 2 && self.witness.is_none();
            require(
                is_pair,
                "tiebreaker",
                "is for two servers without a witness",
            )?;
            let kinds = [&tiebreaker.store, &tiebreaker.switch, &tiebreaker.router];
            let is_one = kinds.iter().filter(|kind| !kind.is_empty()).count() == 1;
            require(
                is_one,
                "tiebreaker",
                "needs one of store, switch and router",
            )?;
            require(
                tiebreaker.router.is_empty() || tiebreaker.accept_split_brain,
                "router",
                "lets both servers serve when they reach it but not each other: set accept_split_brain to true, or use a store",
            )?;
        }
        let mut modules = BTreeSet::new();
        for module in &self.modules {
            let name = &module.name;
            module_name(name).map_err(|it| bad_name(name, it))?;
            require(modules.insert(name), name, "is the name of two modules")?;
            let kinds = [
                module.template.is_some(),
                module.package.is_some(),
                module.protect.is_some(),
            ];
            let has_one = kinds.into_iter().filter(|it| *it).count() == 1;
            require(
                has_one,
                name,
                "needs either a template, a package or protect",
            )?;
            self.check_protection(module)?;
            let is_set_used = module.set.is_empty() || module.template.is_some();
            require(
                is_set_used,
                name,
                "has set, which applies only to a template",
            )?;
            for server in &module.servers {
                let is_known = self.servers.iter().any(|it| it.name == *server);
                require(is_known, server, "is not one of the servers")?;
            }
        }
        require(
            self.servers
                .iter()
                .all(|server| server.restricted != Some(true)),
            "restricted",
            "applies only to the witness",
        )?;
        self.check_access()
    }

    fn check_protection(&self, module: &Module) -> Result<(), Mistake> {
        let name = &module.name;
        for schedule in module
            .drill
            .iter()
            .chain(module.backup.iter().map(|it| &it.schedule))
        {
            let text =
                module::with_drill(r#"<safe><service mode="mirror"/></safe>"#, Some(schedule));
            let is_valid = text.is_some_and(|it| module::Configuration::parse(&it).is_ok());
            require(
                is_valid,
                name,
                &format!(
                    "has the schedule {schedule:?}, which is not a cron expression such as \"0 2 * * *\""
                ),
            )?;
        }
        require(
            module
                .backup
                .as_ref()
                .is_none_or(|it| !it.command.is_empty()),
            name,
            "has a backup without a command; `skcli module backup --schedule none` removes a schedule",
        )?;
        let Some(protect) = &module.protect else {
            return Ok(());
        };
        let guest = site::Protect {
            vm: protect.vm.clone(),
            ..site::Protect::default()
        };
        let has_address =
            protect.address == "none" || protect.address.parse::<std::net::IpAddr>().is_ok();
        let server = site::Protect {
            whole_server: true,
            address: protect.address.clone(),
            without: protect.without.clone(),
            local: protect.local.clone(),
            targets: protect.targets.clone(),
            ..site::Protect::default()
        };
        let is_whole = if protect.whole_server {
            *protect == server && protect.address.parse::<std::net::Ipv4Addr>().is_ok()
        } else if protect.vm.is_empty() {
            !(protect.units.is_empty() && protect.compose.is_empty()) && has_address
        } else {
            *protect == guest
        };
        require(
            is_whole,
            name,
            "needs units or compose with an IP address or none, whole_server with an IPv4 address, or else only vm",
        )?;
        let count = self.servers_of(&module.servers).len();
        require(
            protect.farm || count == 2,
            name,
            "needs exactly two servers: name them, the one that runs it first",
        )?;
        require(
            !protect.farm || module.drill.is_none() && module.backup.is_none(),
            name,
            "is a farm, which has no drill and no backup",
        )
    }

    fn check_access(&self) -> Result<(), Mistake> {
        let (mut users, mut channels) = (BTreeSet::new(), BTreeSet::new());
        for site::User {
            name,
            role,
            modules,
            ..
        } in &self.users
        {
            require(users.insert(name), name, "is the name of two users")?;
            let known = api::rights::Role::named(role);
            require(
                known.is_some(),
                role,
                "is not a role: reader, operator or administrator",
            )?;
            require(
                known != Some(api::rights::Role::Operator) || !modules.is_empty(),
                name,
                "is an operator without modules: name them, or \"*\"",
            )?;
        }
        for channel in &self.channels {
            let name = &channel.name;
            require(channels.insert(name), name, "is the name of two channels")?;
            require(
                ["mail", "webhook", "command"].contains(&channel.kind.as_str()),
                &channel.kind,
                "is not a kind: mail, webhook or command",
            )?;
            let has_one = channel.to.is_empty() != channel.to_file.is_none();
            require(has_one, name, "needs either to or to_file")?;
            // Otherwise the mistake would show only with the first message.
            for (value, allowed) in [
                (
                    &channel.format,
                    "json slack teams discord mattermost pagerduty ntfy",
                ),
                (&channel.security, "starttls tls none"),
            ] {
                let is_known = value.is_empty() || allowed.split(' ').any(|it| it == value);
                require(is_known, value, &format!("is not one of: {allowed}"))?;
            }
            let is_chat =
                ["slack", "teams", "discord", "mattermost"].contains(&channel.format.as_str());
            require(
                !is_chat || channel.secret_file.is_none(),
                name,
                "has its secret in its URL: use to_file",
            )?;
        }
        Ok(())
    }
}

fn require(holds: bool, word: &str, otherwise: &str) -> Result<(), Mistake> {
    if holds {
        return Ok(());
    }
    Err((word.to_owned(), format!("{word} {otherwise}")))
}

pub(super) fn read(path: &Path) -> Result<Description, Failure> {
    let bytes = crate::package::read_file(path)?;
    let is_toml = path
        .extension()
        .is_some_and(|ending| ending.eq_ignore_ascii_case("toml"));
    parse(&bytes, is_toml).map_err(|(line, why)| {
        let line = line.map(|line| format!(":{line}")).unwrap_or_default();
        Failure::usage(
            format!("{}{line}: {why}", path.display()),
            "correct the file; `skcli export` prints the file for a running cluster",
        )
    })
}

/// An error is the line, if it is known, and the cause.
fn parse(bytes: &[u8], is_toml: bool) -> Result<Description, (Option<usize>, String)> {
    let text = module::text_of(bytes).ok_or_else(|| {
        (
            None,
            "the file is too large, or is not UTF-8 or UTF-16 text".to_owned(),
        )
    })?;
    let description: Description = if is_toml {
        toml::from_str(&text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = before.map(|before| before.matches('\n').count() + 1);
            (line, error.message().to_owned())
        })?
    } else if let Some(line) = limits::too_deep(&text) {
        let why = format!("brackets are nested more than {} deep", limits::DEPTH_MAX);
        return Err((Some(line), why));
    } else {
        serde_norway::from_str(&text).map_err(|error| {
            let is_tabbed = |line: &str| line.trim_start_matches(' ').starts_with('\t');
            match text.lines().position(is_tabbed) {
                Some(at) => (
                    Some(at + 1),
                    format!("YAML must be indented with spaces, but this line has a tab ({error})"),
                ),
                None => (error.location().map(|at| at.line()), error.to_string()),
            }
        })?
    };
    description
        .check()
        .map_err(|(word, why)| (line_of(&text, &word), why))?;
    Ok(description)
}

/// The first line that has `word` as a whole, outside of a comment.
fn line_of(text: &str, word: &str) -> Option<usize> {
    let is_between = |letter: char| letter.is_whitespace() || "\"'[]{},=".contains(letter);
    let has_word = |line: &str| {
        let code = line.split('#').next().unwrap_or_default();
        code.split(is_between)
            .any(|each| each.trim_end_matches(':') == word)
    };
    text.lines().position(has_word).map(|at| at + 1)
}

#[cfg(test)]
mod tests;
