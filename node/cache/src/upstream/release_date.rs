//! Queries Docker Hub's own API for the time when a tag was last pushed. Registries have no such API in general.

use serde::Deserialize;
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Tag, clock};

use super::Registries;
use super::error::{RETRY, UpstreamError};
use super::metrics::RequestKind;

/// The size limit of a response in bytes. A tag with 20 platforms takes about 8,000.
const RESPONSE_MAX: usize = 256 << 10;
/// The start of 2013, before which no image was published. Docker Hub reports an unknown date as the year 1.
const EARLIEST: u64 = 1_356_998_400_000;

#[derive(Deserialize)]
struct HubTag {
    digest: Option<String>,
    tag_last_pushed: Option<String>,
}

impl Registries {
    /// Returns when `digest` was pushed under `tag`, in milliseconds since the Unix epoch. Returns `None` if the
    /// upstream has no such API, or has no date for this digest. No credentials are sent.
    ///
    /// # Errors
    /// Fails if a later attempt may succeed, and with `NotFound` if the API does not show the tag.
    pub(crate) async fn release_date(
        &self,
        name: &UpstreamName,
        tag: &Tag,
        digest: &Digest,
    ) -> Result<Option<u64>, UpstreamError> {
        let registry = self.registry(name)?;
        let transport = registry.transport();
        let Some(api) = transport.settings.hub_api_of(name.host()) else { return Ok(None) };
        let Some((namespace, repo)) = name.repo().as_str().split_once('/') else { return Ok(None) };
        let get = async |path: String| {
            transport.download(RequestKind::ReleaseDate, api.clone(), &path, RESPONSE_MAX).await
        };
        let query = async {
            match get(format!("v2/namespaces/{namespace}/repositories/{repo}/tags/{tag}")).await? {
                Some(body) => Ok(Some(body)),
                // A proxy that `hub_api` names may forward only Docker Hub's older path.
                None => Ok(get(format!("v2/repositories/{namespace}/{repo}/tags/{tag}"))
                    .await
                    .unwrap_or_default()),
            }
        };
        // A pull may be waiting, and can do without the date.
        let query = tokio::time::timeout(transport.settings.timeout / 4, query);
        let body = query
            .await
            .unwrap_or_else(|_| Err(UpstreamError::unavailable(name.host(), "timed out", RETRY)))?;
        date_of(&body.ok_or(UpstreamError::NotFound)?, digest)
            .map_err(|why| UpstreamError::bad(name.host(), why))
    }
}

/// Returns the date in a response. A response about another digest is an error, because Docker Hub's API lags behind
/// its registry.
fn date_of(body: &[u8], digest: &Digest) -> Result<Option<u64>, &'static str> {
    let tag: HubTag = serde_json::from_slice(body).map_err(|_| "the response does not describe a tag")?;
    let Some(named) = tag.digest else { return Ok(None) };
    if named.parse() != Ok(*digest) {
        return Err("the response is about another digest");
    }
    let date = tag.tag_last_pushed.and_then(|text| humantime::parse_rfc3339(&text).ok());
    Ok(date.map(clock::millis).filter(|date| *date >= EARLIEST))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_plausible_date_for_the_same_digest_counts() {
        let (digest, other) = (Digest::sha256(b"a"), Digest::sha256(b"b"));
        let date = |body: serde_json::Value| date_of(body.to_string().as_bytes(), &digest);
        let pushed = "2026-01-01T00:00:00.250000Z";
        assert_eq!(date(json!({ "digest": digest, "tag_last_pushed": pushed })), Ok(Some(1_767_225_600_250)));
        assert!(date(json!({ "digest": other, "tag_last_pushed": pushed })).is_err());
        assert_eq!(date(json!({ "tag_last_pushed": pushed })), Ok(None));
        for unknown in [json!(null), json!("0001-01-01T00:00:00Z"), json!("1970-01-01T00:00:00Z")] {
            assert_eq!(date(json!({ "digest": digest, "tag_last_pushed": unknown })), Ok(None));
        }
    }
}
