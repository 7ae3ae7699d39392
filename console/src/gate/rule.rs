//! What the gate asks of the requests for one route. It comes from the description of the route, so the two cannot differ.

use crate::extract::parameters;
use crate::problem::{Problem, REFUSED, cut};
use api::rights::{Need, Role, right_of};
use http::Uri;
use serde_json::Value;

const BODY_BYTES_MAX: usize = 1 << 20;
/// Without a login, and on routes that take no body.
const SHORT_BODY_BYTES_MAX: usize = 16 << 10;

pub(crate) struct Rule {
    /// In capitals.
    pub(crate) method: String,
    pub(crate) path: String,
    /// `None`: no login is needed.
    pub(crate) least: Option<Role>,
    /// The role must be one for the module of the request.
    pub(crate) is_per_module: bool,
    pub(crate) is_change: bool,
    pub(super) takes_body: bool,
    takes_package: bool,
    ends_tickets: bool,
    parameters: Vec<String>,
}

impl Rule {
    /// # Panics
    /// The operation names neither a role nor a call that people may make.
    pub(crate) fn of(method: &str, path: &str, operation: &Value) -> Rule {
        let scope = operation
            .get("security")
            .map(|security| security[0]["bearer"][0].as_str().unwrap_or_default());
        let right = scope.and_then(right_of);
        let least = scope.map(|scope| match right.map(|right| right.need) {
            Some(Need::Role(role) | Need::RoleFor(role)) => role,
            Some(Need::Console | Need::Link) | None => {
                Role::named(scope).expect("a route names a role or a call")
            }
        });
        let is_change = right.is_some_and(|right| right.is_change);
        let declared = operation["parameters"].as_array().into_iter().flatten();
        let declared = declared
            .filter(|each| each["in"] == "query")
            .filter_map(|each| each["name"].as_str());
        let common = ["dry_run", "wait"].into_iter().filter(|_| is_change);
        Rule {
            method: method.to_uppercase(),
            path: path.to_owned(),
            least,
            is_per_module: right.is_some_and(|right| matches!(right.need, Need::RoleFor(_))),
            is_change,
            takes_body: operation["requestBody"].is_object(),
            takes_package: operation["requestBody"]["content"]["application/zip"].is_object(),
            ends_tickets: scope == Some("Access/Renew"),
            parameters: declared.chain(common).map(str::to_owned).collect(),
        }
    }

    /// A ticket that is asleep may still read, and log out.
    pub(super) fn needs_activity(&self) -> bool {
        self.method != "GET" && !self.ends_tickets
    }

    pub(super) fn body_bytes_max(&self, is_json: bool) -> usize {
        if self.least.is_none() || !self.takes_body {
            SHORT_BODY_BYTES_MAX
        } else if self.takes_package && !is_json {
            module::PACKAGE_BYTES_MAX
        } else {
            BODY_BYTES_MAX
        }
    }

    /// No parameter is ignored, because a mistyped `dry_run` would make the change.
    pub(super) fn check_parameters(&self, uri: &Uri) -> Result<(), Problem> {
        let mut unused: Vec<&String> = self.parameters.iter().collect();
        for (name, _) in parameters(uri) {
            let Some(index) = unused.iter().position(|known| **known == name) else {
                let known = if self.parameters.is_empty() {
                    "none".to_owned()
                } else {
                    self.parameters.join(", ")
                };
                let why = format!(
                    "the parameter {:?} is unknown or repeated; this route takes {known}",
                    cut(&name, 64)
                );
                return Err(Problem::invalid(REFUSED, why));
            };
            unused.swap_remove(index);
        }
        Ok(())
    }
}
