//! Reads an `AdmissionReview` of `admission.k8s.io/v1`.
//!
//! A body that is not a review gets an HTTP error. If it is one, but the request in it cannot be understood, it has at
//! least a uid and is answered with a denial that says why. How much memory the parsed body can take is computed before
//! it is parsed.

use std::iter;

use serde::Deserialize;
use serde_json::Value;
use trow_api_spec::text::excerpt;
use trow_api_spec::{Error, Problem};

/// The only version that is supported.
pub(super) const API_VERSION: &str = "admission.k8s.io/v1";
/// The kind of both question and answer.
pub(super) const KIND: &str = "AdmissionReview";
/// Longest uid that is accepted; those of Kubernetes have 36 characters.
const UID_MAX: usize = 256;

/// A review: its uid, and the request in it or why that cannot be understood.
#[derive(Debug)]
pub(super) struct Review {
    /// Repeated in the answer.
    pub(super) uid: String,
    /// What the API server asks about.
    pub(super) request: Result<AdmissionRequest, String>,
}

/// The request in a review: what a user wants to do with which object.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct AdmissionRequest {
    pub(super) kind: GroupKind,
    pub(super) operation: Operation,
    /// Empty for the object itself.
    #[serde(default)]
    pub(super) sub_resource: Option<String>,
    /// Empty if the kind has no namespaces.
    #[serde(default)]
    pub(super) namespace: Option<String>,
    /// Empty if the API server will generate a name.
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

/// The kind of the object. The version does not matter: all have their images in the same places.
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

/// What is done with the object.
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

    /// Whether nothing will be stored.
    pub(super) fn is_dry_run(&self) -> bool {
        self.dry_run.unwrap_or_default()
    }
}

/// Most memory for one more value of a document, in bytes: an object has room for four entries as soon as it has one,
/// and a growing array exists twice for a moment.
const VALUE: usize = 512;

/// The most memory that a body takes while it is parsed, itself included, in bytes.
pub(super) fn weight(bytes: &[u8]) -> usize {
    let next = bytes.iter().skip(1).chain(iter::once(&b' '));
    let another = |byte: &u8, next: &u8| match byte {
        b',' => true,
        b'{' => *next != b'}',
        b'[' => *next != b']',
        _ => false,
    };
    bytes.len() * 2 + VALUE * bytes.iter().zip(next).filter(|(byte, next)| another(byte, next)).count()
}

/// Reads the body of a request.
///
/// # Errors
/// `ReviewInvalid`: it is not a review of this version, or has no uid.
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
    // Moved out instead of parsed again, since they are large.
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
        assert!(4 * entry + 64 < VALUE && 3 * size_of::<Value>() < VALUE);
        let of = |text: &str| weight(text.as_bytes());
        assert_eq!(of("{}[]\"\""), 12);
        assert_eq!(of(r#"{"a":[0,{"b":1}]}"#), 34 + 4 * VALUE);
        // What is made to be large weighs as much more than what is sent as it takes.
        assert!(of(&"[{\"\":0}],".repeat(1000)) > 3_000 * VALUE);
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
