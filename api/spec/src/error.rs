//! Error responses, as defined in the distribution-spec's "Error Codes".
//!
//! Each [`Problem`] maps to a status and an error code. The cause of an internal error is logged and never
//! sent. The message tells the client what it can do.

use std::borrow::Cow;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use serde_json::{Value, json};
use trow_raft_state::StateError;

macro_rules! problems {
    ($($(#[$doc:meta])* $name:ident = $status:literal $code:literal;)*) => {
        /// The kinds of error that a client can distinguish.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Problem { $($(#[$doc])* $name,)* }

        impl Problem {
            /// Returns the HTTP status.
            pub fn status(self) -> StatusCode {
                let code: u16 = match self { $(Problem::$name => $status,)* };
                StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
            }

            /// Returns the error code for the response body.
            pub fn code(self) -> &'static str {
                match self { $(Problem::$name => $code,)* }
            }
        }
    };
}

problems! {
    /// The blob is not in the repository.
    BlobUnknown = 404 "BLOB_UNKNOWN";
    /// The upload request is malformed or inconsistent.
    UploadInvalid = 400 "BLOB_UPLOAD_INVALID";
    /// The chunk does not start at the current upload offset.
    UploadOutOfOrder = 416 "BLOB_UPLOAD_INVALID";
    /// The upload session does not exist.
    UploadUnknown = 404 "BLOB_UPLOAD_UNKNOWN";
    /// The digest is malformed, uses an unsupported algorithm, or does not match the content.
    DigestInvalid = 400 "DIGEST_INVALID";
    /// The range lies outside the blob.
    RangeInvalid = 416 "RANGE_INVALID";
    /// The manifest references content that is not in the repository.
    ManifestBlobUnknown = 404 "MANIFEST_BLOB_UNKNOWN";
    /// The manifest, its tag or its condition is malformed.
    ManifestInvalid = 400 "MANIFEST_INVALID";
    /// The manifest or tag is not in the repository.
    ManifestUnknown = 404 "MANIFEST_UNKNOWN";
    /// The manifest is larger than the limit.
    ManifestTooLarge = 413 "SIZE_INVALID";
    /// The blob is larger than the limit on unfinished uploads.
    BlobTooLarge = 413 "SIZE_INVALID";
    /// The request has too many tags.
    TooManyTags = 414 "MANIFEST_INVALID";
    /// The tag does not match the precondition.
    ConditionFailed = 412 "PRECONDITION_FAILED";
    /// The admission review is malformed or cannot be handled.
    ReviewInvalid = 400 "UNSUPPORTED";
    /// The admission review is larger than the limit.
    ReviewTooLarge = 413 "SIZE_INVALID";
    /// The request has the wrong `Content-Type`.
    MediaTypeUnsupported = 415 "UNSUPPORTED";
    /// The repository name is invalid.
    NameInvalid = 400 "NAME_INVALID";
    /// There is no such repository.
    NameUnknown = 404 "NAME_UNKNOWN";
    /// A declared size does not match the blob.
    SizeInvalid = 400 "SIZE_INVALID";
    /// `n` is not a number.
    PaginationInvalid = 400 "PAGINATION_NUMBER_INVALID";
    /// The query string cannot be decoded.
    QueryInvalid = 400 "UNSUPPORTED";
    /// The HTTP request is malformed.
    RequestInvalid = 400 "UNSUPPORTED";
    /// The request's headers are larger than the limit.
    HeadTooLarge = 431 "UNSUPPORTED";
    /// Credentials are missing or invalid.
    Unauthorized = 401 "UNAUTHORIZED";
    /// The caller is authenticated but lacks the permission.
    Denied = 403 "DENIED";
    /// The image is in use in Kubernetes.
    Running = 409 "DENIED";
    /// The repository is being migrated, and has not been copied yet.
    Migrating = 409 "DENIED";
    /// No such path.
    NoSuchPath = 404 "UNSUPPORTED";
    /// The endpoint does not support this method, or the method is disabled.
    Unsupported = 405 "UNSUPPORTED";
    /// The content is referenced by a manifest.
    InUse = 405 "UNSUPPORTED";
    /// The client has exceeded a rate or concurrency limit.
    TooManyRequests = 429 "TOOMANYREQUESTS";
    /// There is no leader, no quorum or no reachable replica of the blob. The client should retry.
    Unavailable = 503 "UNAVAILABLE";
    /// An upstream registry sent something other than what was requested.
    BadUpstream = 502 "UPSTREAM_INVALID";
    /// The disk is full.
    NoSpace = 507 "NO_SPACE";
    /// The request came from this registry itself, because an upstream's address points back to it.
    Loop = 508 "UNSUPPORTED";
    /// An internal error. The cause is in this node's log.
    Internal = 500 "UNKNOWN";
}

/// An error response.
#[derive(Debug)]
pub struct Error {
    problem: Problem,
    message: Cow<'static, str>,
    detail: Option<Box<Value>>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

/// `Retry-After` for 503, in seconds. An election takes less.
const RETRY_SECONDS: HeaderValue = HeaderValue::from_static("1");
/// `Retry-After` for 429, in seconds. Uploads take longer than elections.
const BACK_OFF_SECONDS: HeaderValue = HeaderValue::from_static("10");

impl Error {
    /// Creates an error. `message` is a sentence that says what is wrong and what to do.
    pub fn new(problem: Problem, message: impl Into<Cow<'static, str>>) -> Self {
        let headers = match problem {
            Problem::Unavailable => vec![(RETRY_AFTER, RETRY_SECONDS)],
            Problem::TooManyRequests => vec![(RETRY_AFTER, BACK_OFF_SECONDS)],
            _ => Vec::new(),
        };
        Error { problem, message: message.into(), detail: None, headers }
    }

    /// Logs `cause` and returns an internal error that does not reveal it.
    pub fn internal(cause: &(dyn std::error::Error + 'static)) -> Self {
        tracing::error!(cause = %chain(cause), "request failed with an internal error");
        Error::node_failed()
    }

    /// Returns an internal error whose cause has already been logged.
    pub fn node_failed() -> Self {
        Error::new(Problem::Internal, "internal error; search the node's log for this request ID")
    }

    /// Returns the error for an interrupted request body.
    pub fn interrupted_body(cause: &std::io::Error) -> Self {
        tracing::debug!(%cause, "client disconnected");
        Error::new(Problem::UploadInvalid, "the request body was interrupted")
    }

    /// Returns a 405 error that lists the allowed methods.
    pub fn method_not_allowed(allow: &'static str, method: &Method) -> Self {
        Error::new(Problem::Unsupported, format!("method {method} is not allowed for this endpoint"))
            .detail(json!({ "method": method.as_str(), "allow": allow }))
            .header(ALLOW, HeaderValue::from_static(allow))
    }

    /// Adds machine-readable details.
    #[must_use]
    pub fn detail(mut self, detail: Value) -> Self {
        self.detail = Some(Box::new(detail));
        self
    }

    /// Adds a response header.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: impl Into<HeaderValue>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// Sets `Retry-After`, rounded up to whole seconds and at least one.
    #[must_use]
    pub fn retry_after(mut self, after: Duration) -> Self {
        self.headers.retain(|(name, _)| *name != RETRY_AFTER);
        let seconds = after.as_secs() + u64::from(after.subsec_nanos() > 0);
        self.header(RETRY_AFTER, HeaderValue::from(seconds.max(1)))
    }

    /// Replaces the `WWW-Authenticate` challenge.
    #[must_use]
    pub fn challenge(mut self, challenge: HeaderValue) -> Self {
        self.headers.retain(|(name, _)| *name != WWW_AUTHENTICATE);
        self.header(WWW_AUTHENTICATE, challenge)
    }

    /// Replaces the kind of error.
    #[must_use]
    pub fn with_problem(mut self, problem: Problem) -> Self {
        self.problem = problem;
        self
    }

    /// Returns the kind of error.
    pub fn problem(&self) -> Problem {
        self.problem
    }

    /// Returns the message for the client.
    pub fn message(&self) -> &str {
        &self.message
    }
}

/// Formats an error and its causes, separated by colons.
pub(crate) fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}

impl From<StateError> for Error {
    fn from(error: StateError) -> Self {
        Error::internal(&error)
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let mut entry = json!({ "code": self.problem.code(), "message": self.message });
        if let Some(detail) = self.detail {
            entry["detail"] = *detail;
        }
        let body = json!({ "errors": [entry] }).to_string();
        let mut response = (self.problem.status(), body).into_response();
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        for (name, value) in self.headers {
            response.headers_mut().append(name, value);
        }
        response
    }
}
