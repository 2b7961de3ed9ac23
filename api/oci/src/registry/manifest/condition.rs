//! `If-Match` and `If-None-Match` preconditions on pushes and deletes (RFC 9110, section 13). The tag is changed
//! only if it is in the state that the client expects.

use http::HeaderMap;
use http::header::{IF_MATCH, IF_NONE_MATCH};
use serde_json::json;
use trow_api_spec::{Error, Problem};
use trow_raft_types::command::TagCondition;

use crate::http::headers::IF_UNCHANGED_SINCE;

/// Parses the request's precondition, if it has one.
///
/// # Errors
/// `ManifestInvalid` for anything other than a single `If-Match: "<digest>"` or `If-None-Match: *`.
pub(super) fn from_headers(request: &HeaderMap) -> Result<Option<TagCondition>, Error> {
    let one = |name| -> Result<Option<&str>, Error> {
        let mut values = request.get_all(name).iter();
        match (values.next(), values.next()) {
            (None, _) => Ok(None),
            (Some(value), None) => value.to_str().map(|text| Some(text.trim())).map_err(|_| malformed()),
            (Some(_), Some(_)) => Err(malformed()),
        }
    };
    match (one(IF_MATCH)?, one(IF_NONE_MATCH)?) {
        (None, None) => Ok(None),
        (None, Some("*")) => Ok(Some(TagCondition::Absent)),
        (Some(text), None) => {
            let digest =
                text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).ok_or_else(malformed)?;
            digest.parse().map(|digest| Some(TagCondition::Is(digest))).map_err(|_| malformed())
        }
        _ => Err(malformed()),
    }
}

/// Parses the precondition of a manifest's deletion, if it has one.
pub(super) fn unchanged_since(request: &HeaderMap) -> Result<Option<u64>, Error> {
    let Some(value) = request.get(IF_UNCHANGED_SINCE) else { return Ok(None) };
    value.to_str().unwrap_or_default().parse().map(Some).map_err(|_| {
        Error::new(Problem::RequestInvalid, "Trow-If-Unchanged-Since must be a log index, as in Trow-Log-Id")
            .detail(json!({ "header": "Trow-If-Unchanged-Since" }))
    })
}

/// Returns the 400 error for a precondition on a request without a tag.
pub(super) fn tag_required() -> Error {
    Error::new(Problem::ManifestInvalid, "If-Match and If-None-Match require a tag")
        .detail(json!({ "header": "If-Match" }))
}

fn malformed() -> Error {
    let why = "a tag precondition must be If-Match: \"<digest>\" (quoted, not weak) or If-None-Match: *";
    Error::new(Problem::ManifestInvalid, why).detail(json!({ "header": "If-Match" }))
}

#[cfg(test)]
mod tests {
    use trow_raft_types::Digest;

    use super::*;

    #[test]
    fn only_strong_quoted_conditions_are_read() {
        let digest = Digest::sha256(b"x");
        let read = |pairs: &[(http::HeaderName, &str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.append(name, value.parse().unwrap());
            }
            from_headers(&headers).map_err(|error| error.problem())
        };
        let quoted = format!("\"{digest}\"");
        assert_eq!(read(&[]), Ok(None));
        assert_eq!(read(&[(IF_MATCH, &quoted)]), Ok(Some(TagCondition::Is(digest))));
        assert_eq!(read(&[(IF_NONE_MATCH, "*")]), Ok(Some(TagCondition::Absent)));
        let weak = format!("W/{quoted}");
        let bare = digest.to_string();
        let two = format!("{quoted}, {quoted}");
        for bad in [weak.as_str(), &bare, &two, "*", "", "\"x\""] {
            assert_eq!(read(&[(IF_MATCH, bad)]), Err(Problem::ManifestInvalid), "{bad}");
        }
        assert_eq!(read(&[(IF_NONE_MATCH, &quoted)]), Err(Problem::ManifestInvalid));
        assert_eq!(read(&[(IF_MATCH, &quoted), (IF_NONE_MATCH, "*")]), Err(Problem::ManifestInvalid));
        assert_eq!(read(&[(IF_MATCH, &quoted), (IF_MATCH, &quoted)]), Err(Problem::ManifestInvalid));
    }
}
