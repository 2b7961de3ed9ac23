//! Errors as clients get them: the distribution-spec's "Error Codes".
//!
//! Each [`Problem`] has its status and its code here. The cause of an internal failure is logged and never sent: the
//! client reads what it can do.

use std::borrow::Cow;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, Method, StatusCode};
use serde_json::{Value, json};
use trow_raft_state::StateError;

macro_rules! problems {
    ($($(#[$doc:meta])* $name:ident = $status:literal $code:literal;)*) => {
        /// The errors that a client can tell apart.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Problem { $($(#[$doc])* $name,)* }

        impl Problem {
            /// The status of the reply.
            pub fn status(self) -> StatusCode {
                let code: u16 = match self { $(Problem::$name => $status,)* };
                StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
            }

            /// The code in the reply's body.
            pub fn code(self) -> &'static str {
                match self { $(Problem::$name => $code,)* }
            }
        }
    };
}

problems! {
    /// The blob is not in the repository.
    BlobUnknown = 404 "BLOB_UNKNOWN";
    /// The upload request contradicts itself.
    UploadInvalid = 400 "BLOB_UPLOAD_INVALID";
    /// The chunk does not begin where the session ends.
    UploadOutOfOrder = 416 "BLOB_UPLOAD_INVALID";
    /// There is no such session.
    UploadUnknown = 404 "BLOB_UPLOAD_UNKNOWN";
    /// Not a digest, of an unsupported algorithm, or not the digest of the bytes.
    DigestInvalid = 400 "DIGEST_INVALID";
    /// The range lies outside the blob.
    RangeInvalid = 416 "RANGE_INVALID";
    /// The manifest names something that is not in the repository.
    ManifestBlobUnknown = 404 "MANIFEST_BLOB_UNKNOWN";
    /// The manifest, its tag or its condition is malformed.
    ManifestInvalid = 400 "MANIFEST_INVALID";
    /// The manifest or tag is not in the repository.
    ManifestUnknown = 404 "MANIFEST_UNKNOWN";
    /// The manifest is larger than the limit.
    ManifestTooLarge = 413 "SIZE_INVALID";
    /// More tags in one request than the limit.
    TooManyTags = 414 "MANIFEST_INVALID";
    /// The tag does not point to the digest that the condition names.
    ConditionFailed = 412 "PRECONDITION_FAILED";
    /// Not a review, or none that could be answered.
    ReviewInvalid = 400 "UNSUPPORTED";
    /// The review is larger than the limit.
    ReviewTooLarge = 413 "SIZE_INVALID";
    /// The request has the wrong `Content-Type`.
    MediaTypeUnsupported = 415 "UNSUPPORTED";
    /// Not a repository name.
    NameInvalid = 400 "NAME_INVALID";
    /// There is no such repository.
    NameUnknown = 404 "NAME_UNKNOWN";
    /// A size that differs from the blob's.
    SizeInvalid = 400 "SIZE_INVALID";
    /// `n` is no number.
    PaginationInvalid = 400 "PAGINATION_NUMBER_INVALID";
    /// The query string cannot be decoded.
    QueryInvalid = 400 "UNSUPPORTED";
    /// The request contradicts HTTP.
    RequestInvalid = 400 "UNSUPPORTED";
    /// The request's headers are larger than the limit.
    HeadTooLarge = 431 "UNSUPPORTED";
    /// Credentials are missing or wrong.
    Unauthorized = 401 "UNAUTHORIZED";
    /// The caller is known but lacks the right.
    Denied = 403 "DENIED";
    /// The image runs in Kubernetes.
    Running = 409 "DENIED";
    /// No such path.
    NoSuchPath = 404 "UNSUPPORTED";
    /// The endpoint does not have this method, or it is switched off.
    Unsupported = 405 "UNSUPPORTED";
    /// A manifest uses it.
    InUse = 405 "UNSUPPORTED";
    /// The client does too much at once.
    TooManyRequests = 429 "TOOMANYREQUESTS";
    /// No leader, no quorum, or no node that has the blob; try again.
    Unavailable = 503 "UNAVAILABLE";
    /// An upstream registry sent something other than what was requested.
    BadUpstream = 502 "UPSTREAM_INVALID";
    /// The disk is full.
    NoSpace = 507 "NO_SPACE";
    /// The request came from this registry itself: an upstream's address leads back here.
    Loop = 508 "UNSUPPORTED";
    /// This node failed; its log has the cause.
    Internal = 500 "UNKNOWN";
}

/// An error reply.
#[derive(Debug)]
pub struct Error {
    problem: Problem,
    message: Cow<'static, str>,
    detail: Option<Box<Value>>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

/// `Retry-After` of 503, in seconds: an election takes less.
const RETRY_SECONDS: HeaderValue = HeaderValue::from_static("1");
/// `Retry-After` of 429, in seconds: uploads take longer than elections.
const BACK_OFF_SECONDS: HeaderValue = HeaderValue::from_static("10");

impl Error {
    /// `message` is a sentence that says what is wrong and what to do.
    pub fn new(problem: Problem, message: impl Into<Cow<'static, str>>) -> Self {
        let headers = match problem {
            Problem::Unavailable => vec![(RETRY_AFTER, RETRY_SECONDS)],
            Problem::TooManyRequests => vec![(RETRY_AFTER, BACK_OFF_SECONDS)],
            _ => Vec::new(),
        };
        Error { problem, message: message.into(), detail: None, headers }
    }

    /// A failure of this node. The cause goes to the log, and the client is only told that the node failed.
    pub fn internal(cause: &(dyn std::error::Error + 'static)) -> Self {
        tracing::error!(cause = %chain(cause), "request failed with an internal error");
        Error::node_failed()
    }

    /// A failure of this node whose cause has been logged.
    pub fn node_failed() -> Self {
        Error::new(Problem::Internal, "internal error; search the node's log for this request ID")
    }

    /// The client's body broke off before its end.
    pub fn broken_body(cause: &std::io::Error) -> Self {
        tracing::debug!(%cause, "client disconnected");
        Error::new(Problem::UploadInvalid, "the request body was interrupted")
    }

    /// 405 with the methods that the endpoint has.
    pub fn method_not_allowed(allow: &'static str, method: &Method) -> Self {
        Error::new(Problem::Unsupported, format!("method {method} is not allowed for this endpoint"))
            .detail(json!({ "method": method.as_str(), "allow": allow }))
            .header(ALLOW, HeaderValue::from_static(allow))
    }

    /// Adds details for programs.
    #[must_use]
    pub fn detail(mut self, detail: Value) -> Self {
        self.detail = Some(Box::new(detail));
        self
    }

    /// Adds a header to the reply.
    #[must_use]
    pub fn header(mut self, name: HeaderName, value: impl Into<HeaderValue>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// Says when to try again: in whole seconds, and at least one.
    #[must_use]
    pub fn retry_after(mut self, after: Duration) -> Self {
        self.headers.retain(|(name, _)| *name != RETRY_AFTER);
        let seconds = after.as_secs() + u64::from(after.subsec_nanos() > 0);
        self.header(RETRY_AFTER, HeaderValue::from(seconds.max(1)))
    }

    /// Replaces the challenge, the way in which the client is asked to log in.
    #[must_use]
    pub fn challenge(mut self, challenge: HeaderValue) -> Self {
        self.headers.retain(|(name, _)| *name != WWW_AUTHENTICATE);
        self.header(WWW_AUTHENTICATE, challenge)
    }

    /// The same error with another code.
    #[must_use]
    pub fn with_problem(mut self, problem: Problem) -> Self {
        self.problem = problem;
        self
    }

    /// What kind of problem it is.
    pub fn problem(&self) -> Problem {
        self.problem
    }

    /// What the client reads.
    pub fn message(&self) -> &str {
        &self.message
    }
}

/// An error and its causes, joined by colons.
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
