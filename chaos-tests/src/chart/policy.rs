//! The image policy's schema in the form that Kubernetes accepts: without references, and with one type per value.
//!
//! Unknown fields are preserved, so that the nodes can reject them. The CRD is cluster-wide, and may be older than the
//! nodes. Pruning a field would make a policy weaker than it was written.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// Keywords that have the same meaning in Kubernetes.
const KEPT: [&str; 7] = ["maximum", "maxLength", "minimum", "minItems", "minLength", "pattern", "required"];
const ANYTHING: &str = "x-kubernetes-preserve-unknown-fields";

/// Converts a JSON Schema document to a structural schema.
pub fn structural(document: &Value) -> Value {
    convert(document, &document["$defs"])
}

fn convert(schema: &Value, definitions: &Value) -> Value {
    let description = schema["description"].as_str().map(|text| json!(text.replace('\n', " ")));
    let listed = |key: &str| schema[key].as_array().into_iter().flatten();
    let alternatives: Vec<&Value> =
        listed("anyOf").chain(listed("oneOf")).filter(|one| one["type"] != "null").collect();
    let is_word = |one: &&Value| one.get("const").is_some();
    // An optional value is a union of one type and null.
    let only = match alternatives.as_slice() {
        [one] if !is_word(one) => Some(*one),
        _ => schema["$ref"].as_str().map(|path| &definitions[path.trim_start_matches("#/$defs/")]),
    };
    if let Some(other) = only {
        assert!(!other.is_null(), "{schema} leads nowhere");
        let mut converted = convert(other, definitions);
        if let Some(description) = description {
            converted["description"] = description;
        }
        return converted;
    }

    let mut converted = BTreeMap::new();
    if alternatives.iter().any(|one| !is_word(one)) {
        // Kubernetes has no union types, so accept any type.
        converted.insert(ANYTHING.to_owned(), json!(true));
    } else if !alternatives.is_empty() {
        converted.insert("type".to_owned(), json!("string"));
        converted.insert("enum".to_owned(), alternatives.iter().map(|one| one["const"].clone()).collect());
    } else if let Some(types) = schema["type"].as_array() {
        converted.insert("type".to_owned(), types[0].clone());
        converted.insert("nullable".to_owned(), json!(true));
    } else {
        converted.insert("type".to_owned(), schema["type"].clone());
    }
    converted.extend(description.map(|text| ("description".to_owned(), text)));
    for key in KEPT {
        converted.extend(schema.get(key).map(|value| (key.to_owned(), value.clone())));
    }
    if let Some(properties) = schema["properties"].as_object() {
        let properties = properties.iter().map(|(name, of)| (name.clone(), convert(of, definitions)));
        let properties: BTreeMap<_, _> = properties.collect();
        converted.insert("properties".to_owned(), json!(properties));
        converted.insert(ANYTHING.to_owned(), json!(true));
    }
    for key in ["items", "additionalProperties"] {
        // Skip `additionalProperties: false`, which is implied.
        let of = schema.get(key).filter(|of| of.is_object());
        converted.extend(of.map(|of| (key.to_owned(), convert(of, definitions))));
    }
    json!(converted)
}

#[test]
fn a_value_of_several_types_is_left_to_the_nodes() {
    let names = json!({ "type": "array", "items": { "type": "string" } });
    let document = json!({
        "type": "object",
        "properties": {
            "match": { "description": "which", "anyOf": [names, { "$ref": "#/$defs/Labels" }] },
            "mode": { "anyOf": [{ "$ref": "#/$defs/Mode" }, { "type": "null" }] },
        },
        "$defs": {
            "Labels": { "type": "object", "properties": {} },
            "Mode": { "oneOf": [{ "const": "warn" }, { "const": "audit" }] },
        },
    });
    let expected = json!({
        "match": { "description": "which", ANYTHING: true },
        "mode": { "type": "string", "enum": ["warn", "audit"] },
    });
    let converted = structural(&document);
    assert_eq!((&converted["properties"], &converted[ANYTHING]), (&expected, &json!(true)));
}
