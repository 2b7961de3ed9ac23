//! Parsers for the paths, query strings and bodies of admin requests.

use axum::body::Body;
use axum::extract::Query;
use futures::StreamExt as _;
use http::Uri;
use serde::de::DeserializeOwned;

use super::error::AdminError;

/// Deserializes the query string.
pub(super) fn query<T: DeserializeOwned>(uri: &Uri) -> Result<T, AdminError> {
    let read = Query::<T>::try_from_uri(uri);
    read.map(|Query(query)| query).map_err(|error| AdminError::BadRequest(error.body_text()))
}

/// Reads a UTF-8 body of at most `limit` bytes. `what` names it in the error.
pub(super) async fn text(body: Body, what: &str, limit: usize) -> Result<String, AdminError> {
    let bad = |why: String| AdminError::BadRequest(format!("invalid request: {why}"));
    let (mut pieces, mut bytes) = (body.into_data_stream(), Vec::new());
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|error| bad(error.to_string()))?;
        if bytes.len() + piece.len() > limit {
            return Err(AdminError::TooLarge(format!("{what} must not exceed {limit} bytes")));
        }
        bytes.extend_from_slice(&piece);
    }
    String::from_utf8(bytes).map_err(|_| bad("not valid UTF-8".to_owned()))
}

/// Deserializes a small JSON body.
pub(super) async fn json<T: DeserializeOwned>(body: Body) -> Result<T, AdminError> {
    let text = text(body, "the request", 64 << 10).await?;
    // An empty body selects all defaults.
    serde_json::from_str(if text.is_empty() { "{}" } else { &text })
        .map_err(|error| AdminError::BadRequest(format!("invalid request: {error}")))
}

/// Parses a path segment.
pub(super) fn parsed<T: std::str::FromStr<Err: std::fmt::Display>>(segment: &str) -> Result<T, AdminError> {
    segment.parse().map_err(|error| AdminError::BadRequest(format!("{segment:?}: {error}")))
}
