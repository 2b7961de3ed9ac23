//! The `ImagePolicy` custom resource, which the chart defines, and the conversion of its `spec` to a policy.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// An `ImagePolicy` object.
///
/// Its fields are not parsed here. The policy parser validates `spec`, and `status` may contain anything.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ImagePolicy {
    pub(super) metadata: ObjectMeta,
    #[serde(default)]
    pub(super) spec: Value,
    #[serde(default)]
    pub(super) status: Value,
}

impl k8s_openapi::Resource for ImagePolicy {
    const API_VERSION: &'static str = "trow.io/v1";
    const GROUP: &'static str = "trow.io";
    const KIND: &'static str = "ImagePolicy";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "imagepolicies";
    type Scope = k8s_openapi::NamespaceResourceScope;
}

impl k8s_openapi::Metadata for ImagePolicy {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// Converts a `spec` to a policy in YAML.
pub(super) fn to_yaml(spec: &Value) -> Result<String, String> {
    serde_saphyr::to_string(spec).map_err(|error| error.to_string())
}

/// Returns whether a policy in YAML is equivalent to a `spec`, regardless of formatting.
pub(super) fn matches_spec(document: &[u8], spec: &Value) -> bool {
    serde_saphyr::from_slice::<Value>(document).is_ok_and(|said| said == *spec)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trow_api_policy::image_policy::Policy;

    use super::*;

    #[test]
    fn a_spec_becomes_a_document_that_says_the_same() {
        let key = "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA7VkqYFO+Z3LWGZhcd16jxOBqH/h0T/xzicLXG5BSrCM=\n\
                   -----END PUBLIC KEY-----\n";
        let spec = json!({
            "allow": [
                { "image": "registry.example.com/**" },
                { "image": "ghcr.io/acme/app:1.*", "signedBy": ["yes"], "requireDigest": false },
            ],
            "default": "deny",
            "forbidTags": ["latest", "1.0", "null", "*-rc", "0x1f"],
            "keys": { "yes": key },
            "namespaces": [{ "match": ["dev-*"], "mode": "warn", "allow": [] }],
            "version": 1,
        });
        let text = to_yaml(&spec).unwrap();
        assert!(matches_spec(text.as_bytes(), &spec), "{text}");
        Policy::parse(&text).unwrap();
        assert!(
            text.contains("\n- image: ghcr.io/acme/app:1.*\n") || text.contains("\n  - image: "),
            "{text}"
        );
        let otherwise = serde_json::to_string(&spec).unwrap();
        assert!(matches_spec(otherwise.as_bytes(), &spec));
        assert!(!matches_spec(b"version: 1\ndefault: deny\n", &spec));
        assert!(!matches_spec(b"[", &spec));
    }
}
