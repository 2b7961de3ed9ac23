//! Generates the list of admin API endpoints from the OpenAPI document.

use std::fmt::Write as _;

use serde_json::Value;
use trow_api_admin::openapi::PERMISSION;

const HEAD: &str = "\
# Admin API endpoints

This page lists every endpoint with its permission and parameters.
It is generated from the [OpenAPI document](openapi.json), which also describes each field of the request and response bodies.
All paths are relative to `/-/trow/v1/`.
See the [HTTP API reference](api.md#admin-api) for authentication, permissions and errors.
";

/// Returns the whole page.
pub fn page(openapi: &Value) -> String {
    let mut page = HEAD.to_owned();
    for tag in items(&openapi["tags"]) {
        writeln!(page, "\n## {}", text(&tag["name"])).unwrap();
        for (path, methods) in entries(&openapi["paths"]) {
            for (method, operation) in entries(methods).filter(|(_, it)| it["tags"][0] == tag["name"]) {
                writeln!(page, "\n### `{} {}`\n", method.to_uppercase(), &path[1..]).unwrap();
                describe(operation, &mut page);
            }
        }
    }
    page
}

fn describe(operation: &Value, page: &mut String) {
    for line in [&operation["summary"], &operation["description"]].into_iter().filter_map(Value::as_str) {
        writeln!(page, "{line}").unwrap();
    }
    writeln!(page, "\n- Permission: `{}`", text(&operation[PERMISSION])).unwrap();
    for (label, body) in
        [("Request body", &operation["requestBody"]), ("Response", &operation["responses"]["200"])]
    {
        let formats: Vec<String> = entries(&body["content"]).map(format).collect();
        if !formats.is_empty() {
            writeln!(page, "- {label}: {}", formats.join(" or ")).unwrap();
        }
    }
    for parameter in items(&operation["parameters"]) {
        let required =
            if parameter["required"] == true && parameter["in"] == "query" { " (required)" } else { "" };
        let description = text(&parameter["description"]).replace('\n', " ");
        writeln!(page, "- `{}`{required}: {description}", text(&parameter["name"])).unwrap();
        for choice in choices(&parameter["schema"]) {
            writeln!(page, "  - `{}`: {}", text(&choice["const"]), text(&choice["description"])).unwrap();
        }
    }
}

/// Names the schema of a body, or else its media type.
fn format((media_type, content): (&String, &Value)) -> String {
    let name = |schema: &Value| Some(schema["$ref"].as_str()?.rsplit('/').next()?.to_owned());
    let schema = &content["schema"];
    match (name(schema).or_else(|| name(&schema["anyOf"][0])), name(&schema["items"])) {
        (Some(name), _) if media_type == "application/x-ndjson" => format!("one `{name}` per line"),
        (Some(name), _) => format!("`{name}`"),
        (None, Some(name)) => format!("an array of `{name}`"),
        (None, None) if schema["type"] == "null" => "`null`".to_owned(),
        (None, None) => format!("`{media_type}`"),
    }
}

/// Returns the variants of an enum, which may be optional.
fn choices(schema: &Value) -> impl Iterator<Item = &Value> {
    items(&schema["oneOf"]).chain(items(&schema["anyOf"][0]["oneOf"]))
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
