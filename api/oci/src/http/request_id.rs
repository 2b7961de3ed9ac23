//! Request IDs, which appear in every log line of a request on all nodes.
//!
//! A client-supplied ID is accepted if it is short and has only safe characters. A node that forwards a request
//! passes the ID on in [`HEADER`].

use std::fmt;
use std::future::Future;

use http::{HeaderMap, HeaderName, HeaderValue};

/// The request ID header, in both requests and responses.
pub const HEADER: HeaderName = HeaderName::from_static("x-request-id");

/// A request ID: 1 to 128 letters, digits, `-`, `_`, `.` and `:`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestId(HeaderValue);

tokio::task_local! {
    static CURRENT: RequestId;
}

impl RequestId {
    /// Returns the client's ID if it is valid, or a random one otherwise.
    pub fn accept(headers: &HeaderMap) -> Self {
        let plain = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b':');
        match headers.get(HEADER) {
            Some(value) if (1..=128).contains(&value.len()) && value.as_bytes().iter().all(plain) => {
                RequestId(value.clone())
            }
            _ => RequestId::random(),
        }
    }

    /// Generates an ID of 32 random hex digits.
    pub fn random() -> Self {
        let mut digits = [b'0'; 32];
        let _ = hex::encode_to_slice(rand::random::<[u8; 16]>(), &mut digits);
        RequestId(HeaderValue::from_bytes(&digits).unwrap_or(HeaderValue::from_static("none")))
    }

    /// Returns the ID as a value for [`HEADER`].
    pub fn to_header(&self) -> HeaderValue {
        self.0.clone()
    }

    /// Runs `work` with this ID as the [`current`] one. Tasks spawned by `work` need their own scope.
    pub async fn scope<T>(self, work: impl Future<Output = T>) -> T {
        CURRENT.scope(self, work).await
    }
}

/// Returns the ID of the request that this task is serving, if any.
pub fn current() -> Option<RequestId> {
    CURRENT.try_with(RequestId::clone).ok()
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.to_str().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_ids_are_accepted() {
        let accept = |id: &str| {
            let headers = HeaderMap::from_iter([(HEADER, HeaderValue::from_str(id).unwrap())]);
            RequestId::accept(&headers).to_string()
        };
        assert_eq!(accept("a.B-1_2:3"), "a.B-1_2:3");
        for bad in ["", "a b", "a\"b", &"x".repeat(129)] {
            assert_eq!(accept(bad).len(), 32, "{bad:?} was accepted");
        }
    }
}
