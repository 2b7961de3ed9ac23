//! Responds to request heads that `framing.rs` rejects.
//!
//! The error must follow the responses to earlier requests, and look like any other response from this node.
//! The invalid head is therefore replaced with a synthetic request, for which the router returns the error.
//! Its path is random, so that no client can forge it.

use http::{HeaderMap, HeaderValue, Request, Uri};
use trow_api_oci::http::middleware::RejectedRequest;
use trow_api_oci::http::request_id::{self, RequestId};
use trow_api_spec::Problem;

use super::framing::{BadHead, HeadProblem, header};

/// Creates and recognizes the synthetic request for an invalid head. Each connection has its own.
#[derive(Clone, Debug)]
pub(super) struct HeadRejector {
    /// The random path of the synthetic request.
    path: String,
}

impl HeadRejector {
    pub(super) fn new() -> Self {
        HeadRejector { path: format!("/{}", RequestId::random()) }
    }

    /// Returns the synthetic request that replaces an invalid head. It is the last on its connection.
    pub(super) fn replacement(&self, bad: &BadHead) -> Vec<u8> {
        let method = if bad.head.starts_with(b"HEAD ") { "HEAD" } else { "GET" };
        let sent = bad.head.split(|byte| *byte == b'\n').skip(1).filter_map(header);
        let id = sent
            .filter(|(name, _)| name.eq_ignore_ascii_case(request_id::HEADER.as_str().as_bytes()))
            .find_map(|(_, value)| HeaderValue::from_bytes(value).ok());
        let id = RequestId::accept(&id.map(|id| (request_id::HEADER, id)).into_iter().collect::<HeaderMap>());
        let why = match bad.why {
            HeadProblem::Lengths => "lengths",
            HeadProblem::Encoding => "encoding",
            HeadProblem::Host => "host",
            HeadProblem::Method => "method",
            HeadProblem::TooLarge => "large",
        };
        let path = &self.path;
        format!(
            "{method} {path}?{why} HTTP/1.1\r\nhost: x\r\nconnection: close\r\nx-request-id: {id}\r\n\r\n"
        )
        .into_bytes()
    }

    /// Marks `request` as [`RejectedRequest`] if it is the replacement.
    pub(super) fn mark<B>(&self, request: &mut Request<B>) {
        if request.uri().path() != self.path {
            return;
        }
        let (problem, message) = match request.uri().query() {
            Some("lengths") => (
                Problem::RequestInvalid,
                "a request must use either a single Content-Length or chunked encoding",
            ),
            Some("encoding") => {
                (Problem::RequestInvalid, "the only supported Transfer-Encoding is a single chunked")
            }
            Some("host") => (Problem::RequestInvalid, "a request must have exactly one Host header"),
            Some("method") => (
                Problem::RequestInvalid,
                "not an HTTP request; if the client uses TLS, note that this port is plain HTTP",
            ),
            _ => (Problem::HeadTooLarge, "the request headers are too large"),
        };
        *request.uri_mut() = Uri::from_static("/");
        request.extensions_mut().insert(RejectedRequest(problem, message));
    }
}
