//! Detects the media type of a manifest from its content.
//!
//! Some registries serve manifests as `text/plain`, `application/json`, `application/octet-stream` or with an
//! incorrect type. The type is then taken from the `mediaType` field or inferred from the other fields.
//! Validation is left to [`super::parse`].

use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::media_type::{INDEX, known};

const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
const DOCKER_IMAGE: &str = "application/vnd.docker.distribution.manifest.v2+json";
const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
/// Docker's schema 1, without and with signatures.
const SCHEMA_1: [&str; 2] = [
    "application/vnd.docker.distribution.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.v1+prettyjws",
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct KindFields {
    schema_version: Option<u64>,
    media_type: Option<String>,
    config: Option<Config>,
    // Only their presence matters, and there may be millions.
    layers: Option<Vec<IgnoredAny>>,
    manifests: Option<Vec<IgnoredAny>>,
    signatures: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    media_type: Option<String>,
}

/// Returns whether a `Content-Type` is a manifest type.
pub fn is_manifest_type(content_type: &str) -> bool {
    content_type.starts_with("application/vnd.")
}

/// Returns the media type of a manifest from its content and `Content-Type`, or `None` if neither identifies it.
pub fn detect(bytes: &Bytes, content_type: Option<&str>) -> Option<String> {
    let document: Option<KindFields> = serde_json::from_slice(bytes).ok();
    let stated = document.as_ref().and_then(|document| document.media_type.as_deref());
    let stated = stated.filter(|stated| !stated.is_empty());
    let is_known = |media_type: &&str| known(media_type).is_some() || SCHEMA_1.contains(media_type);
    let in_header = content_type.filter(|media_type| is_manifest_type(media_type));
    let by_fields = || document.as_ref().and_then(infer_type);
    let found = stated.filter(is_known).or(in_header).or(stated).or_else(by_fields).or(content_type);
    found.map(str::to_owned)
}

/// Infers the media type of a manifest without `mediaType` from its other fields.
fn infer_type(document: &KindFields) -> Option<&'static str> {
    match (document.schema_version, &document.config, &document.layers, &document.manifests) {
        (Some(1), ..) => Some(SCHEMA_1[usize::from(document.signatures.is_some())]),
        (Some(2), None, None, Some(_)) => Some(INDEX),
        (Some(2), Some(config), Some(_), None) => match config.media_type.as_deref() {
            Some(DOCKER_CONFIG) => Some(DOCKER_IMAGE),
            _ => Some(IMAGE),
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_manifest_is_what_it_says_or_looks_like_whatever_it_came_as() {
        let config = |kind: &str| json!({ "mediaType": kind });
        let image = json!({ "schemaVersion": 2, "config": config("application/x"), "layers": [] });
        let docker = json!({ "schemaVersion": 2, "config": config(DOCKER_CONFIG), "layers": [] });
        let index = json!({ "schemaVersion": 2, "manifests": [] });
        let stated = json!({ "schemaVersion": 2, "mediaType": DOCKER_IMAGE, "layers": [] });
        let own = json!({ "mediaType": "application/vnd.example.v9+json" });
        let first = json!({ "schemaVersion": 1, "fsLayers": [] });
        let signed = json!({ "schemaVersion": 1, "fsLayers": [], "signatures": [] });
        for vague in ["text/plain", "application/json", "application/octet-stream", "text/html"] {
            for (document, expected) in [
                (&image, IMAGE),
                (&docker, DOCKER_IMAGE),
                (&index, INDEX),
                (&stated, DOCKER_IMAGE),
                (&own, "application/vnd.example.v9+json"),
                (&first, SCHEMA_1[0]),
                (&signed, SCHEMA_1[1]),
                (&json!({ "schemaVersion": 2 }), vague),
                (&json!("text"), vague),
            ] {
                let bytes = document.to_string().into();
                assert_eq!(detect(&bytes, Some(vague)).as_deref(), Some(expected), "{vague} {document}");
            }
        }
        // If both types are known the manifest's counts, otherwise the registry's.
        let bytes = |document: &Value| document.to_string().into();
        assert_eq!(detect(&bytes(&stated), Some(IMAGE)).as_deref(), Some(DOCKER_IMAGE));
        assert_eq!(detect(&bytes(&own), Some(IMAGE)).as_deref(), Some(IMAGE));
        assert_eq!(
            detect(&bytes(&image), Some("application/vnd.x+json")).as_deref(),
            Some("application/vnd.x+json")
        );
        assert_eq!(detect(&bytes(&image), None).as_deref(), Some(IMAGE));
        assert_eq!(detect(&Bytes::from_static(b"{}"), None), None);
    }
}
