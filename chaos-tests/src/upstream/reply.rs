//! The responses of the mock.

use std::ops::Range;

use hyper::StatusCode;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue};
use serde_json::json;

use super::storage::Object;

/// A response whose body has not been sent.
pub(super) struct Reply {
    pub(super) status: StatusCode,
    pub(super) head: hyper::HeaderMap,
    pub(super) object: Object,
    pub(super) range: Range<u64>,
}

impl Reply {
    pub(super) fn of(status: StatusCode, media: &str, object: Object) -> Self {
        let mut head = hyper::HeaderMap::new();
        let range = 0..object.len();
        head.insert(CONTENT_TYPE, HeaderValue::from_str(media).expect("a media type"));
        head.insert(CONTENT_LENGTH, HeaderValue::from(range.end));
        Reply { status, head, object, range }
    }

    pub(super) fn json(status: StatusCode, json: &serde_json::Value) -> Self {
        Reply::of(status, "application/json", Object::Plain(json.to_string().into()))
    }

    pub(super) fn error(status: u16, code: &str) -> Self {
        let body = json!({"errors": [{"code": code, "message": "as the test wants it"}]});
        Reply::json(StatusCode::from_u16(status).expect("a status"), &body)
    }

    pub(super) fn with(mut self, name: HeaderName, value: &str) -> Self {
        self.head.insert(name, HeaderValue::from_str(value).expect("a header's value"));
        self
    }
}
