//! The answer of `skcli cluster plan`, as text and as JSON.

use super::table::table;
use super::time::{bytes, old};
use api::v1::{ClusterPlanReply, Forecast, Need, PlacedModule, ServerForecast};
use serde_json::{Value, json};

pub(crate) fn text(plan: &ClusterPlanReply) -> String {
    let header = ["MODULE", "MODE", "SERVERS", "RUNS ON", "HOME", "EXCLUSIVE"];
    let mut text = format!("cluster plan ({})\n\n", old(plan.applied_age_ms));
    text += &table(&header, plan.modules.iter().map(module_row).collect());
    text.extend(plan.now.iter().chain(&plan.losses).map(forecast));
    text
}

fn list(names: &[String]) -> String {
    if names.is_empty() {
        "-".to_owned()
    } else {
        names.join(" ")
    }
}

fn module_row(module: &PlacedModule) -> Vec<String> {
    vec![
        module.module.clone(),
        module.mode.clone(),
        list(&module.servers),
        list(&module.runs_on),
        list(module.home.as_slice()),
        list(module.exclusive.as_slice()),
    ]
}

fn forecast(forecast: &Forecast) -> String {
    let mut text = match &forecast.lost {
        Some(lost) => format!("\nafter the loss of {lost}\n"),
        None => "\nnow\n".to_owned(),
    };
    let header = ["SERVER", "MEMORY", "PROCESSORS", "DISK", "MODULES"];
    text += &table(&header, forecast.servers.iter().map(server_row).collect());
    text.extend(forecast.servers.iter().flat_map(shortages));
    text.extend(forecast.outages.iter().map(|outage| {
        format!(
            "WARN {} is not served, because {}\n",
            outage.module, outage.why
        )
    }));
    text
}

fn server_row(server: &ServerForecast) -> Vec<String> {
    let disks: Vec<String> = server
        .disks
        .iter()
        .map(|disk| cell(disk.need, bytes))
        .collect();
    let cores = |millicores| format!("{:.1}", millicores as f64 / 1000.0);
    vec![
        server.server.clone(),
        cell(server.memory, bytes),
        cell(server.processor, cores),
        disks.join(", "),
        list(&server.carries),
    ]
}

fn cell(need: Option<Need>, show: fn(u64) -> String) -> String {
    match need.filter(|need| need.suffices.is_some()) {
        Some(need) => format!("{} of {}", show(need.needed()), show(need.capacity())),
        None => "unknown".to_owned(),
    }
}

fn shortages(server: &ServerForecast) -> impl Iterator<Item = String> {
    let disks = server
        .disks
        .iter()
        .map(|disk| (format!("free disk space for {}", disk.directory), disk.need));
    [
        ("memory".to_owned(), server.memory),
        ("processor time".to_owned(), server.processor),
    ]
    .into_iter()
    .chain(disks)
    .filter(|(_, need)| need.is_some_and(|need| need.suffices == Some(false)))
    .map(|(what, _)| format!("WARN {} has too little {what}\n", server.server))
}

pub(crate) fn json(plan: &ClusterPlanReply) -> Value {
    let module = |module: &PlacedModule| {
        json!({
            "module": module.module,
            "mode": module.mode,
            "servers": module.servers,
            "runs_on": module.runs_on,
            "home": module.home,
            "exclusive": module.exclusive,
        })
    };
    json!({
        "applied_age_ms": Some(plan.applied_age_ms).filter(|age| *age != u64::MAX),
        "modules": plan.modules.iter().map(module).collect::<Value>(),
        "now": plan.now.as_ref().map(forecast_json),
        "losses": plan.losses.iter().map(forecast_json).collect::<Value>(),
    })
}

fn forecast_json(forecast: &Forecast) -> Value {
    let outages = forecast
        .outages
        .iter()
        .map(|outage| json!({ "module": outage.module, "why": outage.why }));
    json!({
        "lost": forecast.lost,
        "servers": forecast.servers.iter().map(server_json).collect::<Value>(),
        "outages": outages.collect::<Value>(),
    })
}

fn server_json(server: &ServerForecast) -> Value {
    let disks = server
        .disks
        .iter()
        .map(|disk| json!({ "directory": disk.directory, "bytes": need_json(disk.need) }));
    json!({
        "server": server.server,
        "carries": server.carries,
        "memory_bytes": need_json(server.memory),
        "millicores": need_json(server.processor),
        "disks": disks.collect::<Value>(),
    })
}

fn need_json(need: Option<Need>) -> Value {
    let need = need.unwrap_or_default();
    json!({ "needed": need.needed, "capacity": need.capacity, "suffices": need.suffices })
}
