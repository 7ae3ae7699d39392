//! Resources and failover rules, as text and as JSON.

use super::json::{number_or_null, text_or_null};
use super::module::{NO_MODULES, switched_off};
use super::table::table;
use super::time::moment;
use api::v1::{
    ModuleState, ModuleStateReply, ResourceChange, ResourceReply, RuleReply, ServerModuleReply,
};
use serde_json::{Value, json};

/// Several modules, each below its name.
pub(crate) fn each(
    modules: &[ModuleStateReply],
    text: impl Fn(&ModuleStateReply) -> String,
) -> String {
    if modules.is_empty() {
        return NO_MODULES.to_owned();
    }
    let texts = modules
        .iter()
        .map(|module| format!("module {}\n{}", module.module, text(module)));
    texts.collect::<Vec<_>>().join("\n")
}

/// What is watched, server by server.
pub(crate) fn resources(reply: &ModuleStateReply) -> String {
    let rows = reply.servers.iter().flat_map(|server| {
        let known = server.resources.iter();
        let known = known.map(|resource| resource_row(&server.server, resource));
        known.chain(silence(server)).collect::<Vec<_>>()
    });
    let header = ["SERVER", "RESOURCE", "VALUE", "SINCE", "DETAIL"];
    table_or(&header, rows.collect(), || {
        format!("nothing is watched for module {}\n", reply.module)
    })
}

/// True when nobody here knows the resources of this server.
pub(crate) fn is_silent(server: &ServerModuleReply) -> bool {
    server.state() == ModuleState::Unknown && server.resources.is_empty()
}

/// The row of a silent server. Its absence would look as if nothing was watched there.
fn silence(server: &ServerModuleReply) -> Option<Vec<String>> {
    is_silent(server).then(|| {
        let cells = [&server.server, "all", "UNKNOWN", "", &server.detail];
        cells.map(str::to_owned).to_vec()
    })
}

fn resource_row(server: &str, resource: &ResourceReply) -> Vec<String> {
    vec![
        server.to_owned(),
        resource.name.clone(),
        value_word(&resource.value),
        moment_or(resource.since_unix_ms, ""),
        resource.detail.clone(),
    ]
}

/// As `cluster state` writes it, so that what is down strikes the eye.
fn value_word(value: &str) -> String {
    if value == "down" {
        "DOWN".to_owned()
    } else {
        value.to_owned()
    }
}

/// The last changes of all resources, newest last.
pub(crate) fn history(reply: &ModuleStateReply) -> String {
    let mut changes: Vec<(&str, &str, &ResourceChange)> = Vec::new();
    for server in &reply.servers {
        for resource in &server.resources {
            let of_resource = resource.history.iter();
            changes
                .extend(of_resource.map(|change| (&server.server[..], &resource.name[..], change)));
        }
    }
    changes.sort_by_key(|(_, _, change)| change.at_unix_ms);
    let rows = changes.into_iter().map(|(server, resource, change)| {
        vec![
            moment(change.at_unix_ms),
            server.to_owned(),
            resource.to_owned(),
            value_word(&change.value),
            change.by.clone(),
        ]
    });
    let header = ["AT", "SERVER", "RESOURCE", "VALUE", "BY"];
    table_or(&header, rows.collect(), || {
        format!("no resource of module {} has changed\n", reply.module)
    })
}

/// The failover rules of each server, in their order.
pub(crate) fn rules(reply: &ModuleStateReply) -> String {
    let rows = reply.servers.iter().flat_map(|server| {
        let rules = server.rules.iter();
        rules.map(|rule| rule_row(&server.server, rule))
    });
    let header = ["SERVER", "RULE", "HOLDS SINCE", "ACTS AT", "TEXT"];
    let table = table_or(&header, rows.collect(), || {
        format!("no failover rule is active for module {}\n", reply.module)
    });
    table + &switched_off(reply)
}

fn rule_row(server: &str, rule: &RuleReply) -> Vec<String> {
    vec![
        server.to_owned(),
        rule.label.clone(),
        moment_or(rule.holds_since_unix_ms, "does not hold"),
        moment_or(rule.acts_at_unix_ms, ""),
        rule.text.clone(),
    ]
}

fn table_or(header: &[&str], rows: Vec<Vec<String>>, empty: impl Fn() -> String) -> String {
    if rows.is_empty() {
        empty()
    } else {
        table(header, rows)
    }
}

fn moment_or(unix_ms: u64, never: &str) -> String {
    if unix_ms == 0 {
        never.to_owned()
    } else {
        moment(unix_ms)
    }
}

pub(crate) fn resources_json(reply: &ModuleStateReply) -> Value {
    let servers = reply.servers.iter().map(|server| {
        let resources = server.resources.iter().map(resource_json);
        json!({ "server": server.server, "resources": resources.collect::<Vec<_>>() })
    });
    json!({ "module": reply.module, "servers": servers.collect::<Vec<_>>() })
}

pub(crate) fn resource_json(resource: &ResourceReply) -> Value {
    let history = resource.history.iter().map(
        |change| json!({ "at_unix_ms": change.at_unix_ms, "value": change.value, "by": text_or_null(&change.by) }),
    );
    json!({
        "name": resource.name,
        "value": resource.value,
        "since_unix_ms": number_or_null(resource.since_unix_ms),
        "looked_at_unix_ms": number_or_null(resource.looked_at_unix_ms),
        "detail": resource.detail,
        "by": text_or_null(&resource.by),
        "history": history.collect::<Vec<_>>(),
    })
}

pub(crate) fn rules_json(reply: &ModuleStateReply) -> Value {
    let servers = reply.servers.iter().map(|server| {
        let rules = server.rules.iter().map(|rule| {
            json!({
                "label": rule.label,
                "text": rule.text,
                "holds_since_unix_ms": number_or_null(rule.holds_since_unix_ms),
                "acts_at_unix_ms": number_or_null(rule.acts_at_unix_ms),
            })
        });
        json!({
            "server": server.server,
            "checkers_off": server.checkers_off,
            "rules": rules.collect::<Vec<_>>(),
        })
    });
    json!({ "module": reply.module, "servers": servers.collect::<Vec<_>>() })
}

#[cfg(test)]
mod tests;
