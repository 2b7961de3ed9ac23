//! The body of an error response, which has the same form as in the OCI distribution API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use trow_api_policy::image_policy::Invalid;

/// The message for quorum loss. The CLI also prints it for a 503 response without a message.
pub const NO_QUORUM: &str = "the cluster has no quorum: see `trow cluster status` for the nodes to start";

/// The error code for each error in a policy. The error's `detail` holds its location.
pub const POLICY_INVALID: &str = "POLICY_INVALID";

/// An error response.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ErrorResponse {
    /// One error, or all errors of an invalid policy.
    pub errors: Vec<ErrorEntry>,
}

/// One error.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ErrorEntry {
    /// A stable identifier, such as `NOT_FOUND`.
    #[serde(default)]
    pub code: String,
    /// What failed and why. The text can change between versions.
    pub message: String,
    /// For `POLICY_INVALID`, an object with `field`, `line`, `column` and `why`. For a missing cluster
    /// permission, an object with `permission`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<Value>,
}

impl ErrorResponse {
    /// Returns a response with one error.
    pub fn new(code: &str, message: String) -> ErrorResponse {
        ErrorResponse { errors: vec![ErrorEntry { code: code.to_owned(), message, detail: None }] }
    }

    /// Returns the response to an invalid policy.
    pub fn invalid_policy(errors: &[Invalid]) -> ErrorResponse {
        let entry = |error: &Invalid| ErrorEntry {
            code: POLICY_INVALID.to_owned(),
            message: error.to_string(),
            detail: serde_json::to_value(error).ok(),
        };
        ErrorResponse { errors: errors.iter().map(entry).collect() }
    }

    /// Parses a response body. The result has no errors if the body has another form, such as a proxy's error page.
    pub fn parse(body: &[u8]) -> ErrorResponse {
        serde_json::from_slice(body).unwrap_or_default()
    }

    /// Joins all messages, if there are any.
    pub fn message(&self, separator: &str) -> Option<String> {
        let messages: Vec<&str> = self.errors.iter().map(|error| error.message.as_str()).collect();
        (!messages.is_empty()).then(|| messages.join(separator))
    }

    /// Returns whether the credentials were valid but lack a permission. The status can then still be 401.
    pub fn lacks_permission(&self) -> bool {
        self.errors
            .iter()
            .any(|error| error.detail.as_ref().is_some_and(|detail| detail["permission"].is_string()))
    }

    /// Returns the errors of an invalid policy, if this is the response to one.
    pub fn policy_errors(&self) -> Option<Vec<Invalid>> {
        let detail = |error: &ErrorEntry| {
            serde_json::from_value(error.detail.clone().filter(|_| error.code == POLICY_INVALID)?).ok()
        };
        self.errors.iter().map(detail).collect::<Option<Vec<_>>>().filter(|errors| !errors.is_empty())
    }
}
