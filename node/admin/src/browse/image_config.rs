//! Reads the labels and runtime settings from an image config.

use serde::Deserialize;
use serde_json::Value;
use trow_api_admin::types::browse::ImageConfig;

use super::manifests::truncate;

/// The maximum number of entries in each list.
const ENTRIES_MAX: usize = 128;

#[derive(Deserialize)]
struct RawConfig {
    #[serde(default)]
    config: Value,
}

/// Parses an image config. A field of an unexpected type is treated as absent.
pub(super) fn parse(bytes: &[u8]) -> Option<ImageConfig> {
    let RawConfig { config } = serde_json::from_slice(bytes).ok()?;
    let text = |key| config[key].as_str().filter(|text| !text.is_empty()).map(truncate);
    let list = |key| {
        config[key]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .take(ENTRIES_MAX)
            .map(truncate)
            .collect()
    };
    let entries = |key| config[key].as_object().into_iter().flatten().take(ENTRIES_MAX);
    let length = |value: &Value| value.as_array().map(Vec::len).or(value.as_object().map(|map| map.len()));
    Some(ImageConfig {
        labels: entries("Labels")
            .filter_map(|(key, value)| Some((truncate(key), truncate(value.as_str()?))))
            .collect(),
        entrypoint: list("Entrypoint"),
        cmd: list("Cmd"),
        env: list("Env"),
        user: text("User"),
        working_dir: text("WorkingDir"),
        ports: entries("ExposedPorts").map(|(port, _)| truncate(port)).collect(),
        truncated: ["Labels", "Entrypoint", "Cmd", "Env", "ExposedPorts"]
            .iter()
            .any(|key| length(&config[key]) > Some(ENTRIES_MAX)),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parsed(config: Value) -> ImageConfig {
        parse(json!({ "config": config }).to_string().as_bytes()).unwrap()
    }

    #[test]
    fn null_and_mistyped_fields_are_absent() {
        let odd = json!({ "Env": null, "Cmd": "sh", "User": 7, "Labels": { "a": 1 }, "ExposedPorts": [80] });
        for config in [odd, Value::Null, json!([])] {
            assert_eq!(parsed(config), ImageConfig::default());
        }
    }

    #[test]
    fn a_long_list_is_truncated_and_says_so() {
        let config = parsed(json!({ "Env": vec!["A=1"; ENTRIES_MAX + 1] }));
        assert_eq!((config.env.len(), config.truncated), (ENTRIES_MAX, true));
    }
}
