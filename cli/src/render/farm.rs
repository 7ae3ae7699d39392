//! Replies about farms, as text and as JSON.

use super::module::status;
use super::table::table;
use super::time::{age, old};
use api::v1::{FarmAnswer, FarmReply, FilterReply, GroupReply, ServerModuleReply, ShareReply};
use serde_json::{Value, json};

const BUCKETS: u32 = 1024;

pub(crate) fn states(farms: &[FarmReply]) -> String {
    if farms.is_empty() {
        return "no farm module is installed; to create one: skcli module new --list\n".to_owned();
    }
    farms.iter().map(state).collect::<Vec<_>>().join("\n")
}

fn state(farm: &FarmReply) -> String {
    let module = farm.module.clone().unwrap_or_default();
    let mut text = format!("farm {} ({})\n", module.module, old(module.applied_age_ms));
    text += &match farm.addresses.as_slice() {
        [] => "no virtual address\n".to_owned(),
        addresses => format!("address {}, {}\n", addresses.join(" "), farm.delivery),
    };
    text.extend(farm.alarms.iter().map(|alarm| format!("WARN {alarm}\n")));
    let header = [
        "SERVER", "STATE", "FLOWS", "TAKEN", "LEFT", "LEASE", "DETAIL",
    ];
    text += &format!(
        "\n{}",
        table(&header, module.servers.iter().map(server_row).collect())
    );
    text.extend(farm.groups.iter().map(group));
    let filters: Vec<Vec<String>> = module.servers.iter().filter_map(filter_row).collect();
    if !filters.is_empty() {
        text += &format!("\n{}", table(&["SERVER", "FILTER", "SELF-TEST"], filters));
    }
    text
}

fn server_row(server: &ServerModuleReply) -> Vec<String> {
    let cell =
        |show: fn(&FilterReply) -> String| server.filter.as_ref().map(show).unwrap_or_default();
    vec![
        server.server.clone(),
        status(server),
        cell(|filter| filter.flows.to_string()),
        cell(|filter| filter.packets_taken.to_string()),
        cell(|filter| filter.packets_left.to_string()),
        cell(|filter| filter.lease_age_ms.map_or_else(|| "none".to_owned(), age)),
        server.detail.clone(),
    ]
}

fn filter_row(server: &ServerModuleReply) -> Option<Vec<String>> {
    let filter = server.filter.clone()?;
    Some(vec![server.server.clone(), filter.hook, filter.self_test])
}

fn group(group: &GroupReply) -> String {
    let row = |share: &ShareReply| {
        let percent = f64::from(share.buckets) * 100.0 / f64::from(BUCKETS);
        vec![
            share.server.clone(),
            share.power.to_string(),
            format!("{percent:.1} %"),
            format!("{}/{BUCKETS}", share.buckets),
        ]
    };
    let rows = group.shares.iter().map(row).collect();
    format!(
        "\ngroup {}: {}\n{}",
        group.name,
        group.rules.join("; "),
        table(&["SERVER", "POWER", "SHARE", "BUCKETS"], rows)
    )
}

pub(crate) fn answers(answers: &[FarmAnswer]) -> String {
    let line =
        |answer: &FarmAnswer| format!("{}, {}:\n  {}\n", answer.module, answer.rule, answer.why);
    answers.iter().map(line).collect()
}

pub(crate) fn states_json(farms: &[FarmReply]) -> Value {
    json!({ "farms": farms.iter().map(state_json).collect::<Value>() })
}

/// The fields of `module state`, and those of a farm beside them.
fn state_json(farm: &FarmReply) -> Value {
    let module = farm.module.clone().unwrap_or_default();
    let mut value = super::json::module(&module);
    for (index, server) in module.servers.iter().enumerate() {
        value["servers"][index]["filter"] = server.filter.as_ref().map(filter_json).into();
    }
    value["addresses"] = json!(farm.addresses);
    value["delivery"] = json!(farm.delivery);
    value["alarms"] = json!(farm.alarms);
    value["groups"] = farm.groups.iter().map(group_json).collect();
    value
}

fn filter_json(filter: &FilterReply) -> Value {
    json!({
        "hook": filter.hook,
        "self_test": filter.self_test,
        "flows": filter.flows,
        "packets_taken": filter.packets_taken,
        "packets_left": filter.packets_left,
        "verdicts": filter.verdicts,
        "lease_age_ms": filter.lease_age_ms,
    })
}

fn group_json(group: &GroupReply) -> Value {
    let share = |share: &ShareReply| json!({ "server": share.server, "power": share.power, "buckets": share.buckets });
    json!({ "name": group.name, "rules": group.rules, "shares": group.shares.iter().map(share).collect::<Value>() })
}

pub(crate) fn answers_json(answers: &[FarmAnswer]) -> Value {
    let answer = |answer: &FarmAnswer| {
        json!({
            "module": answer.module,
            "group": answer.group,
            "rule": answer.rule,
            "bucket": answer.bucket,
            "server": (!answer.server.is_empty()).then_some(&answer.server),
            "why": answer.why,
        })
    };
    json!({ "answers": answers.iter().map(answer).collect::<Value>() })
}
