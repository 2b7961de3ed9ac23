//! Encodes the response to an admission review within the API server's size limits.
//!
//! API servers truncate warnings that exceed 256 characters each or 4,096 in total, so they are shortened here.

use axum::Json;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

use crate::review::{API_VERSION, KIND};

/// Maximum length of one warning, in characters.
const WARNING_MAX: usize = 256;
/// Maximum total length of all warnings, in characters.
const WARNINGS_MAX: usize = 4096;
/// Maximum length of a message or annotation, in characters. A Pod may have thousands of containers.
const TEXT_MAX: usize = 16 << 10;

/// The response to an admission review.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AdmissionResponse {
    /// The denial reasons, one per denied image. The object is allowed if this is empty.
    pub(super) denied: Vec<String>,
    /// Warnings for the user, which do not deny the object.
    pub(super) warnings: Vec<String>,
    /// Annotations for the API server's audit log.
    pub(super) audit_annotations: Vec<(&'static str, String)>,
    /// JSON Patch operations.
    pub(super) patch: Vec<Value>,
}

impl AdmissionResponse {
    /// Creates a denial with a single reason.
    pub(super) fn deny(why: impl Into<String>) -> AdmissionResponse {
        AdmissionResponse { denied: vec![why.into()], ..AdmissionResponse::default() }
    }

    pub(super) fn is_allowed(&self) -> bool {
        self.denied.is_empty()
    }

    /// Converts this into the HTTP response for the review with the given uid.
    pub(super) fn into_http_response(self, uid: &str) -> Response {
        Json(self.into_json(uid)).into_response()
    }

    fn into_json(self, uid: &str) -> Value {
        let mut response = Map::new();
        response.insert("uid".to_owned(), uid.into());
        response.insert("allowed".to_owned(), self.is_allowed().into());
        if !self.is_allowed() {
            let message = join_truncated(&self.denied, "; ");
            let status =
                json!({ "status": "Failure", "message": message, "reason": "Forbidden", "code": 403 });
            response.insert("status".to_owned(), status);
        }
        if !self.patch.is_empty() {
            response.insert("patchType".to_owned(), "JSONPatch".into());
            let patch = STANDARD.encode(Value::Array(self.patch).to_string());
            response.insert("patch".to_owned(), patch.into());
        }
        if !self.warnings.is_empty() {
            response.insert("warnings".to_owned(), limit_warnings(self.warnings).into());
        }
        if !self.audit_annotations.is_empty() {
            let audit = self
                .audit_annotations
                .into_iter()
                .map(|(key, text)| (key.to_owned(), truncate_line(&text, TEXT_MAX).into()));
            response.insert("auditAnnotations".to_owned(), Value::Object(audit.collect()));
        }
        json!({ "apiVersion": API_VERSION, "kind": KIND, "response": response })
    }
}

/// Joins as many reasons as fit within the length limit, followed by the number omitted.
pub(super) fn join_truncated(reasons: &[String], between: &str) -> String {
    let mut all = String::new();
    for (index, reason) in reasons.iter().enumerate() {
        if index > 0 && all.len() + reason.len() > TEXT_MAX {
            return format!("{all}{between}and {} more", reasons.len() - index);
        }
        if index > 0 {
            all.push_str(between);
        }
        all.push_str(&truncate_line(reason, TEXT_MAX));
    }
    all
}

/// Keeps as many warnings as the API server forwards, followed by the number omitted.
fn limit_warnings(warnings: Vec<String>) -> Vec<String> {
    let mut left = WARNINGS_MAX - WARNING_MAX;
    let mut kept = Vec::new();
    let total = warnings.len();
    for warning in warnings {
        let warning = truncate_line(&warning, WARNING_MAX);
        let length = warning.chars().count();
        let Some(rest) = left.checked_sub(length) else {
            kept.push(format!("and {} more images", total - kept.len()));
            return kept;
        };
        left = rest;
        kept.push(warning);
    }
    kept
}

/// Replaces control characters with spaces and truncates the text to `max` characters.
fn truncate_line(text: &str, max: usize) -> String {
    let plain = |c: char| if c.is_control() { ' ' } else { c };
    if text.chars().nth(max).is_none() {
        return text.chars().map(plain).collect();
    }
    text.chars().take(max - 3).map(plain).chain("...".chars()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_as_kubernetes_reads_it() {
        let denial =
            AdmissionResponse { denied: vec!["a".into(), "b".into()], ..AdmissionResponse::default() };
        assert_eq!(
            denial.into_json("u-1"),
            json!({
                "apiVersion": "admission.k8s.io/v1",
                "kind": "AdmissionReview",
                "response": {
                    "uid": "u-1",
                    "allowed": false,
                    "status": { "status": "Failure", "message": "a; b", "reason": "Forbidden", "code": 403 },
                },
            })
        );
        let patch = vec![json!({ "op": "replace", "path": "/spec/containers/0/image", "value": "a" })];
        let audit = vec![("verdict", "allow".to_owned())];
        let warnings = vec!["careful".to_owned()];
        let document = AdmissionResponse {
            denied: Vec::new(),
            warnings,
            audit_annotations: audit,
            patch: patch.clone(),
        }
        .into_json("u-2");
        let response = &document["response"];
        assert_eq!(response["allowed"], true);
        assert!(response.get("status").is_none());
        assert_eq!(response["warnings"], json!(["careful"]));
        assert_eq!(response["auditAnnotations"], json!({ "verdict": "allow" }));
        assert_eq!(response["patchType"], "JSONPatch");
        let decoded = STANDARD.decode(response["patch"].as_str().unwrap()).unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&decoded).unwrap(), Value::Array(patch));
    }

    #[test]
    fn texts_stay_within_the_limits_of_api_servers() {
        let warnings: Vec<String> = (0..1000).map(|n| format!("{n}\n{}", "ä".repeat(n))).collect();
        let kept = limit_warnings(warnings);
        assert!(kept.iter().all(|warning| warning.chars().count() <= WARNING_MAX && !warning.contains('\n')));
        assert!(kept.iter().map(|warning| warning.chars().count()).sum::<usize>() <= WARNINGS_MAX);
        assert_eq!(kept.last().unwrap(), &format!("and {} more images", 1000 - (kept.len() - 1)));

        let reasons: Vec<String> = (0..5000).map(|n| format!("reason {n}")).collect();
        let all = join_truncated(&reasons, "; ");
        assert!(all.len() < TEXT_MAX + 64 && all.starts_with("reason 0; reason 1; "), "{}", all.len());
        assert!(all.ends_with(" more"));
        assert_eq!(join_truncated(&reasons[..2], "; "), "reason 0; reason 1");
        assert!(join_truncated(&["x".repeat(1 << 20)], "; ").len() <= TEXT_MAX);
    }
}
