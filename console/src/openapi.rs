//! The OpenAPI document: what the handlers say of themselves, and what the gate adds to all of them.

use crate::app::Routes;
use crate::gate::Rule;
use crate::outcome::Outcome;
use crate::problem::{PROBLEM_JSON, Problem};
use api::console::v1::{Beat, Gone};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use std::sync::LazyLock;
use utoipa::OpenApi;
use utoipa_axum::routes;

/// Schemas that no handler names.
#[derive(OpenApi)]
#[openapi(components(schemas(Problem, Outcome, Beat, Gone)))]
struct Common;

/// Messages that have defaults only so that old files stay readable. An answer has all their fields.
const ALWAYS_WHOLE: [&str; 3] = ["Event", "Sentence", "Trouble"];

/// All routes, with the one that describes them.
pub(crate) fn routes() -> Routes {
    crate::routes::all().routes(routes!(openapi))
}

/// This API as an OpenAPI 3.1 document
#[utoipa::path(get, path = "/api/v1/openapi.json", security(("bearer" = ["reader"])),
    responses((status = 200, body = Object)))]
async fn openapi() -> Response {
    ([("content-type", "application/json")], text()).into_response()
}

pub(crate) fn rules(described: &utoipa::openapi::OpenApi) -> Vec<Rule> {
    operations(&mut json!(described.paths))
        .into_iter()
        .map(|(rule, _)| rule)
        .collect()
}

fn text() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| format!("{:#}\n", document()));
    &TEXT
}

fn operations(paths: &mut Value) -> Vec<(Rule, &mut Value)> {
    let mut all = Vec::new();
    for (path, methods) in paths.as_object_mut().into_iter().flatten() {
        for (method, operation) in methods.as_object_mut().into_iter().flatten() {
            all.push((Rule::of(method, path, operation), operation));
        }
    }
    all
}

fn document() -> Value {
    let mut document = json!(routes().into_openapi().merge_from(Common::openapi()));
    document["info"] = json!({
        "title": "Sidekick",
        "version": "1",
        "description": "Fields are added, never changed. `security` names the minimum role of each route.",
    });
    for (rule, operation) in operations(&mut document["paths"]) {
        add_parameters(&rule, operation);
        add_responses(&rule, &mut operation["responses"]);
        if let Some(least) = rule.least {
            operation["security"] = json!([{ "bearer": [least.word()] }]);
        }
        if rule.is_per_module {
            operation["x-per-module"] = true.into();
        }
    }
    add_components(&mut document["components"]);
    document
}

fn reference(to: &str) -> Value {
    json!({ "$ref": format!("#/components/{to}") })
}

fn parameter(name: &str, place: &str, kind: &str) -> Value {
    json!({ "name": name, "in": place, "required": place == "path", "schema": { "type": kind } })
}

fn add_parameters(rule: &Rule, operation: &mut Value) {
    let of_path = rule
        .path
        .split('/')
        .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let mut all: Vec<Value> = of_path
        .map(|name| parameter(name, "path", "string"))
        .collect();
    all.extend(
        operation["parameters"]
            .as_array()
            .into_iter()
            .flatten()
            .cloned(),
    );
    if rule.is_change {
        let epoch = rule.path.contains("{module}").then_some("If-Match");
        let names = ["dry_run", "wait", "Idempotency-Key"]
            .into_iter()
            .chain(epoch);
        all.extend(names.map(|name| reference(&format!("parameters/{name}"))));
    }
    operation["parameters"] = all.into();
}

fn add_responses(rule: &Rule, responses: &mut Value) {
    match responses.get_mut("200") {
        None => responses["200"] = reference("responses/Outcome"),
        Some(response) if response["description"].as_str().is_none_or(str::is_empty) => {
            response["description"] = "OK".into()
        }
        Some(_) => {}
    }
    if rule.is_change {
        responses["202"] = reference("responses/Done");
    }
    responses["default"] = reference("responses/Problem");
}

fn add_components(components: &mut Value) {
    components["securitySchemes"]["bearer"] =
        json!({ "type": "http", "scheme": "bearer", "description": "A token or a ticket." });
    for (name, place, kind, description) in [
        (
            "dry_run",
            "query",
            "boolean",
            "Changes nothing, and returns a `Plan`.",
        ),
        (
            "wait",
            "query",
            "integer",
            "Seconds until 202, at most 600. The default is 30.",
        ),
        (
            "Idempotency-Key",
            "header",
            "string",
            "A request that is repeated with the same key is carried out once.",
        ),
        (
            "If-Match",
            "header",
            "string",
            "The expected epoch. A mismatch returns 412.",
        ),
    ] {
        components["parameters"][name] = parameter(name, place, kind);
        components["parameters"][name]["description"] = description.into();
    }
    for (name, media_type, description) in [
        ("Outcome", "application/json", "The result, or the plan."),
        ("Done", "application/json", "The change is still running."),
        ("Problem", PROBLEM_JSON, "A refusal."),
    ] {
        let schema = reference(&format!("schemas/{name}"));
        components["responses"][name] =
            json!({ "description": description, "content": { media_type: { "schema": schema } } });
    }
    for name in ALWAYS_WHOLE {
        let schema = &mut components["schemas"][name];
        let fields = schema["properties"].as_object().into_iter().flatten();
        schema["required"] = fields.map(|(field, _)| field.clone()).collect();
    }
}

#[cfg(test)]
mod tests;
