//! Reads the file set in `kubernetes.webhooks`.

use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use trow_tls::watch;

/// The webhook definitions in Kubernetes' format, without `caBundle`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Webhooks {
    /// The validating webhooks.
    #[serde(default)]
    pub validating: Vec<Value>,
    /// The mutating webhooks, which rewrite images.
    #[serde(default)]
    pub mutating: Vec<Value>,
}

impl Webhooks {
    /// Reads the file.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub fn read(path: &Path) -> Result<Webhooks, String> {
        let shown = path.display();
        let text = watch::read(path).map_err(|why| format!("{shown} {}", why.trim_start_matches("it ")))?;
        let webhooks: Webhooks = serde_saphyr::from_slice(&text).map_err(|error| {
            format!("{shown}: expected YAML with the webhook lists `validating` and `mutating`: {error}")
        })?;
        let is_webhook = |entry: &&Value| entry["name"].is_string() && entry["clientConfig"].is_object();
        let wrong = |entry: &&Value| !is_webhook(entry);
        match webhooks.validating.iter().chain(&webhooks.mutating).find(wrong) {
            Some(entry) => Err(format!("{shown}: each webhook requires `name` and `clientConfig`: {entry}")),
            None => Ok(webhooks),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_file_is_refused_with_what_is_wrong() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("webhooks.yaml");
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            Webhooks::read(&path)
        };
        let webhooks = read(
            "validating:\n  - name: pods.trow.io\n    admissionReviewVersions: [v1]\n    clientConfig:\n      service: { port: 443 }\n\
             \x20   rules:\n      - apiVersions: [\"*\"]\nmutating: []\n",
        );
        let webhooks = webhooks.unwrap();
        assert_eq!((webhooks.validating.len(), webhooks.mutating.len()), (1, 0));
        assert_eq!(webhooks.validating[0]["clientConfig"]["service"]["port"], 443);
        assert_eq!(webhooks.validating[0]["rules"][0]["apiVersions"][0], "*");
        for (text, why) in [
            ("validating: [{ name: a }]", "requires `name` and `clientConfig`"),
            ("validatign: []", "validatign"),
            ("- name: a", "expected YAML with the webhook lists"),
            ("{", "expected YAML with the webhook lists"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(why) && error.contains("webhooks.yaml"), "{error}");
        }
        let error = Webhooks::read(&dir.path().join("none")).unwrap_err();
        assert!(error.contains("none cannot be read"), "{error}");
    }
}
