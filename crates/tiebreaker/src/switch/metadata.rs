//! How a fence agent describes itself in response to `action=metadata`.

use serde::Deserialize;

/// Empty for a script that does not describe itself.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    parameters: List,
    actions: List,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct List {
    parameter: Vec<Parameter>,
    action: Vec<Action>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Parameter {
    #[serde(rename = "@name")]
    name: String,
    content: Content,
}

#[derive(Debug, Default, Deserialize)]
struct Content {
    #[serde(rename = "@default")]
    default: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Action {
    #[serde(rename = "@name")]
    name: String,
    #[serde(rename = "@automatic")]
    automatic: String,
}

impl Metadata {
    /// Ignores any warnings before and after the document.
    pub(super) fn parse(output: &str) -> Option<Metadata> {
        quick_xml::de::from_str(&output[output.find("<resource-agent")?..]).ok()
    }

    /// Why the `off` of this agent leaves the server running, if it does.
    pub(super) fn objection(&self) -> Option<&'static str> {
        let actions = &self.actions.action;
        let action = |name: &str| actions.iter().find(|action| action.name == name);
        // Fabric agents ask for automatic unfencing.
        if action("on").is_some_and(|on| matches!(on.automatic.as_str(), "1" | "true")) {
            return Some("it only disconnects a server from its network or storage");
        }
        (!actions.is_empty() && action("off").is_none()).then_some("it has no action \"off\"")
    }

    /// The agent's own spelling of an option.
    pub(super) fn spelling(&self, name: &str) -> Option<&str> {
        Some(&self.parameter(name)?.name)
    }

    pub(super) fn default_of(&self, name: &str) -> Option<&str> {
        self.parameter(name)?.content.default.as_deref()
    }

    fn parameter(&self, name: &str) -> Option<&Parameter> {
        let mut all = self.parameters.parameter.iter();
        all.find(|parameter| parameter.name.eq_ignore_ascii_case(name))
    }
}
