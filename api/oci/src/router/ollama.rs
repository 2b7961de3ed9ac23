//! Adapts responses to Ollama's client, which expects more of `Location` than the specification requires.

use axum::response::Response;
use http::header::{LOCATION, USER_AGENT};
use http::request::Parts;
use http::{Method, StatusCode};

use crate::auth::Client;
use crate::http::headers;

pub(super) fn adapt(head: &Parts, client: &Client, mut response: Response) -> Response {
    if !head.headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"ollama/")) {
        return response;
    }
    let location = match response.headers().get(LOCATION) {
        // It does not resolve a relative upload location.
        Some(path) => path.to_str().ok().and_then(|path| client.url(path)),
        // It downloads a blob from the location in the first response, even if that is no redirect.
        None if head.method == Method::GET && response.status() == StatusCode::OK => {
            head.uri.path_and_query().map(ToString::to_string)
        }
        None => None,
    };
    if let Some(location) = location {
        response.headers_mut().remove(LOCATION);
        headers::put(&mut response, LOCATION, &location);
    }
    response
}
