//! Parses an `admission.k8s.io/v1` `AdmissionReview`.
//!
//! A body that is not a review results in an HTTP error. A review with a malformed request still has a uid, so
//! it receives a denial that states the reason. The memory needed to parse a body is bounded before parsing.

use std::iter;

use serde::Deserialize;
use serde_json::Value;
use trow_api_spec::text::excerpt;
use trow_api_spec::{Error, Problem};

/// The only supported API version.
pub(super) const API_VERSION: &str = "admission.k8s.io/v1";
/// The kind of both the request and the response.
pub(super) const KIND: &str = "AdmissionReview";
/// Maximum accepted uid length. Kubernetes uids have 36 characters.
const UID_MAX: usize = 256;

/// A parsed admission review, whose request may be malformed.
#[derive(Debug)]
pub(super) struct Review {
    /// The uid to echo in the response.
    pub(super) uid: String,
    /// The admission request, or the reason why it is malformed.
    pub(super) request: Result<AdmissionRequest, String>,
}

/// The request in a review, which describes a user's operation on an object.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AdmissionRequest {
    pub(super) kind: GroupKind,
    pub(super) operation: Operation,
    /// The subresource, or empty for the object itself.
    #[serde(default)]
    pub(super) sub_resource: Option<String>,
    /// The namespace, or empty for a cluster-scoped kind.
    #[serde(default)]
    pub(super) namespace: Option<String>,
    /// The object's name, or empty if the API server will generate one.
    #[serde(default)]
    pub(super) name: Option<String>,
    #[serde(default)]
    pub(super) user_info: UserInfo,
    #[serde(default)]
    pub(super) dry_run: Option<bool>,
    #[serde(skip)]
    pub(super) object: Value,
    #[serde(skip)]
    pub(super) old_object: Value,
}

/// The object's API group and kind. The version is ignored, because image fields are the same in all versions.
#[derive(Debug, Default, Deserialize)]
pub(super) struct GroupKind {
    #[serde(default)]
    pub(super) group: String,
    pub(super) kind: String,
}

/// The user who sent the request to the API server.
#[derive(Debug, Default, Deserialize)]
pub(super) struct UserInfo {
    #[serde(default)]
    pub(super) username: String,
}

/// The operation performed on the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum Operation {
    Create,
    Update,
    Delete,
    Connect,
}

impl AdmissionRequest {
    pub(super) fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }

    pub(super) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    pub(super) fn sub_resource(&self) -> &str {
        self.sub_resource.as_deref().unwrap_or_default()
    }

    /// Returns whether this is a dry run, which persists nothing.
    pub(super) fn is_dry_run(&self) -> bool {
        self.dry_run.unwrap_or_default()
    }
}

/// Upper bound on the memory for each additional JSON value, in bytes. An object allocates four entries on its
/// first insert, and a growing array is briefly allocated twice.
const BYTES_PER_VALUE: usize = 512;

/// Returns an upper bound on the memory needed to parse a body, in bytes, including the body itself.
pub(super) fn parse_memory_bound(bytes: &[u8]) -> usize {
    let next = bytes.iter().skip(1).chain(iter::once(&b' '));
    let another = |byte: &u8, next: &u8| match byte {
        b',' => true,
        b'{' => *next != b'}',
        b'[' => *next != b']',
        _ => false,
    };
    bytes.len() * 2
        + BYTES_PER_VALUE * bytes.iter().zip(next).filter(|(byte, next)| another(byte, next)).count()
}

/// Parses a request body.
///
/// # Errors
/// Returns `ReviewInvalid` if the body is not a review of the supported version, or has no uid.
pub(super) fn parse(bytes: &[u8]) -> Result<Review, Error> {
    let whole: Value =
        serde_json::from_slice(bytes).map_err(|why| invalid(format!("the body is not valid JSON: {why}")))?;
    let text = |key: &str| whole.get(key).and_then(Value::as_str).unwrap_or_default();
    let (version, kind) = (text("apiVersion"), text("kind"));
    if (version, kind) != (API_VERSION, KIND) {
        return Err(invalid(format!(
            "the body is {} of {}, expected {KIND} of {API_VERSION}: set admissionReviewVersions: [\"v1\"] in the \
             webhook configuration",
            quoted(kind),
            quoted(version),
        )));
    }
    let Value::Object(mut whole) = whole else { return Err(invalid("the body is not a JSON object")) };
    let Some(Value::Object(mut fields)) = whole.remove("request") else {
        return Err(invalid("the review has no request"));
    };
    let uid = match fields.get("uid") {
        Some(Value::String(uid)) if (1..=UID_MAX).contains(&uid.len()) => uid.clone(),
        _ => return Err(invalid("the review request has no uid")),
    };
    // The objects are large, so move them out instead of deserializing them again.
    let [object, old_object] = ["object", "oldObject"].map(|key| fields.remove(key).unwrap_or_default());
    let request = serde_json::from_value::<AdmissionRequest>(Value::Object(fields));
    let request = request
        .map(|request| AdmissionRequest { object, old_object, ..request })
        .map_err(|why| why.to_string());
    Ok(Review { uid, request })
}

fn quoted(text: &str) -> String {
    if text.is_empty() { "nothing".to_owned() } else { format!("{:?}", excerpt(text)) }
}

fn invalid(why: impl Into<std::borrow::Cow<'static, str>>) -> Error {
    Error::new(Problem::ReviewInvalid, why)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn review(request: Value) -> Value {
        json!({ "apiVersion": API_VERSION, "kind": KIND, "request": request })
    }

    #[test]
    fn what_is_no_review_is_refused() {
        let good = json!({ "uid": "u", "kind": { "kind": "Pod" }, "operation": "CREATE" });
        let cases = [
            Value::Null,
            json!([]),
            json!("AdmissionReview"),
            json!({}),
            json!({ "apiVersion": "admission.k8s.io/v1beta1", "kind": KIND, "request": good }),
            json!({ "apiVersion": "v1", "kind": "Pod" }),
            json!({ "apiVersion": API_VERSION, "kind": "admissionreview", "request": good }),
            json!({ "apiVersion": API_VERSION, "kind": KIND, "response": good }),
            review(Value::Null),
            review(json!([1])),
            review(json!({ "uid": "" })),
            review(json!({ "uid": 7 })),
            review(json!({ "uid": "u".repeat(UID_MAX + 1) })),
        ];
        for case in cases {
            let error = parse(case.to_string().as_bytes()).expect_err(&case.to_string());
            assert_eq!(error.problem(), Problem::ReviewInvalid);
        }
        for bytes in [&b""[..], b"{", b"\xff", b"{\"apiVersion\":\"\xff\"}", &b"[".repeat(4096)] {
            assert!(parse(bytes).is_err());
        }
    }

    #[test]
    fn a_review_that_is_not_understood_keeps_its_uid() {
        for request in [
            json!({ "uid": "u" }),
            json!({ "uid": "u", "kind": { "kind": "Pod" } }),
            json!({ "uid": "u", "kind": { "kind": "Pod" }, "operation": "*" }),
            json!({ "uid": "u", "kind": { "kind": "Pod" }, "operation": "create" }),
            json!({ "uid": "u", "kind": "Pod", "operation": "CREATE" }),
            json!({ "uid": "u", "kind": { "group": 1, "kind": "Pod" }, "operation": "CREATE" }),
            json!({ "uid": "u", "kind": { "kind": "Pod" }, "operation": "CREATE", "namespace": 1 }),
        ] {
            let review = parse(review(request.clone()).to_string().as_bytes()).unwrap();
            assert_eq!(review.uid, "u");
            assert!(review.request.is_err(), "{request} was understood");
        }
    }

    #[test]
    fn the_memory_that_a_review_takes_is_known_before() {
        let entry = size_of::<Value>() + size_of::<String>() + size_of::<u64>();
        assert!(4 * entry + 64 < BYTES_PER_VALUE && 3 * size_of::<Value>() < BYTES_PER_VALUE);
        let of = |text: &str| parse_memory_bound(text.as_bytes());
        assert_eq!(of("{}[]\"\""), 12);
        assert_eq!(of(r#"{"a":[0,{"b":1}]}"#), 34 + 4 * BYTES_PER_VALUE);
        // What is made to be large weighs as much more than what is sent as it takes.
        assert!(of(&"[{\"\":0}],".repeat(1000)) > 3_000 * BYTES_PER_VALUE);
        let common = include_str!("../tests/http/reviews/pod-create.json");
        assert!(of(common) < 40 * common.len(), "{} of {}", of(common), common.len());
    }

    #[test]
    fn what_the_api_server_leaves_out_is_empty() {
        let request = json!({ "uid": "u", "kind": { "kind": "Pod" }, "operation": "DELETE", "object": null });
        let request = parse(review(request).to_string().as_bytes()).unwrap().request.unwrap();
        assert_eq!((request.namespace(), request.name(), request.sub_resource()), ("", "", ""));
        assert!(request.object.is_null() && request.old_object.is_null() && !request.is_dry_run());
        assert_eq!((request.operation, request.user_info.username.as_str()), (Operation::Delete, ""));
    }
}
