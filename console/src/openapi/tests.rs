//! Keeps the files current that are made from the document. `UPDATE_TESTDATA=1` writes them.

use super::{document, text};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The table ends the manual.
const TABLE_HEAD: &str = "| Route | Least role | Purpose | Query | Body |\n|---|---|---|---|---|\n";

#[test]
fn generated_files_are_current() {
    let document = document();
    let manual = fs::read_to_string(place("../docs/reference/rest.md")).unwrap();
    let (prose, _) = manual.split_once(TABLE_HEAD).unwrap();
    let rows: String = routes(&document)
        .map(|(route, operation)| row(&document, &route, operation))
        .collect();
    keep(
        "../docs/reference/rest.md",
        &format!("{prose}{TABLE_HEAD}{rows}"),
    );
    keep("../docs/openapi.json", text());
    let types: String = entries(&document["components"]["schemas"])
        .map(declaration)
        .collect();
    keep(
        "web/api.d.ts",
        &format!("// Made from the OpenAPI document by console/src/openapi/tests.rs.\n{types}"),
    );
}

/// Goal: a generator of clients can use the document.
#[test]
fn references_lead_somewhere_and_operations_have_their_own_names() {
    let document = document();
    assert!(document["openapi"].as_str().unwrap().starts_with("3.1."));
    for rest in text().split("\"$ref\": \"#").skip(1) {
        let (pointer, _) = rest.split_once('"').unwrap();
        assert!(document.pointer(pointer).is_some(), "{pointer}");
    }
    let mut names = BTreeSet::new();
    for (route, operation) in routes(&document) {
        assert!(
            names.insert(operation["operationId"].as_str()),
            "{route}: another handler has its name"
        );
    }
}

fn place(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn keep(path: &str, wanted: &str) {
    if fs::read_to_string(place(path)).is_ok_and(|stored| stored == wanted) {
        return;
    }
    assert!(
        std::env::var_os("UPDATE_TESTDATA").is_some(),
        "{path} is out of date: UPDATE_TESTDATA=1 cargo nextest run -p console openapi"
    );
    fs::write(place(path), wanted).unwrap();
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn routes(document: &Value) -> impl Iterator<Item = (String, &Value)> {
    entries(&document["paths"]).flat_map(|(path, methods)| {
        entries(methods).map(move |(method, operation)| {
            (format!("{} {path}", method.to_uppercase()), operation)
        })
    })
}

fn row(document: &Value, route: &str, operation: &Value) -> String {
    let role = operation["security"][0]["bearer"][0]
        .as_str()
        .unwrap_or("no login");
    let scope = if operation["x-per-module"] == true {
        " of the module"
    } else {
        ""
    };
    let purpose = operation["summary"]
        .as_str()
        .expect(route)
        .replace('\n', " ");
    let query = items(&operation["parameters"]).filter(|each| each["in"] == "query");
    let query: Vec<&str> = query.filter_map(|each| each["name"].as_str()).collect();
    let body = operation["requestBody"]["content"]["application/json"]["schema"]["$ref"].as_str();
    let body = body
        .and_then(|reference| document.pointer(&reference[1..]))
        .unwrap_or(&Value::Null);
    let body: Vec<&str> = entries(&body["properties"])
        .map(|(name, _)| name.as_str())
        .collect();
    format!(
        "| `{route}` | {role}{scope} | {purpose} | {} | {} |\n",
        query.join(", "),
        body.join(", ")
    )
}

fn declaration((name, schema): (&String, &Value)) -> String {
    if schema["properties"].is_null() {
        return format!("\nexport type {name} = {};\n", type_of(schema));
    }
    format!("\nexport interface {name} {}\n", object_of(schema))
}

fn object_of(schema: &Value) -> String {
    let mut text = String::from("{\n");
    for (field, property) in entries(&schema["properties"]) {
        let mark = if items(&schema["required"]).any(|each| each == field) {
            ""
        } else {
            "?"
        };
        text += &format!("  {field}{mark}: {};\n", type_of(property));
    }
    text + "}"
}

fn type_of(schema: &Value) -> String {
    if let Some(reference) = schema["$ref"].as_str() {
        return reference.rsplit('/').next().unwrap().to_owned();
    }
    for (word, sign) in [("oneOf", " | "), ("allOf", " & ")] {
        if schema[word].is_array() {
            return items(&schema[word])
                .map(type_of)
                .collect::<Vec<_>>()
                .join(sign);
        }
    }
    let kinds = items(&schema["type"])
        .chain([&schema["type"]])
        .filter_map(Value::as_str);
    let types = kinds.map(|kind| match kind {
        "integer" => "number".to_owned(),
        "array" => format!("Array<{}>", type_of(&schema["items"])),
        "object" if schema["properties"].is_object() => object_of(schema),
        "object" => format!(
            "Record<string, {}>",
            type_of(&schema["additionalProperties"])
        ),
        other => other.to_owned(),
    });
    types
        .reduce(|all, one| format!("{all} | {one}"))
        .unwrap_or("unknown".to_owned())
}
