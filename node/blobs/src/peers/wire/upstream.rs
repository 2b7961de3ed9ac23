//! Requests and responses about the manifests, lists and blobs of upstream registries.
//!
//! A manifest or list is sent as one line of JSON that describes it, followed by its content.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trow_raft_types::limits::MANIFEST_MAX;
use trow_raft_types::{Digest, Reference, RepoName, Tag};

/// The registries that a node has ever had credentials for, as reported to its peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownCredentials {
    /// Whether the node knows the whole history.
    pub is_known: bool,
    /// Registries or paths within them, possibly with wildcards.
    pub places: BTreeSet<String>,
}

/// The maximum length of the JSON line that precedes a manifest or list.
const LINE_MAX: usize = 64 << 10;
/// The maximum size of a response with a manifest or list, in bytes.
pub const UPSTREAM_REPLY_MAX: usize = LINE_MAX + MANIFEST_MAX;

/// `POST /cache/manifest`: fetches a manifest from the upstream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestRequest {
    /// The repository's local name.
    pub repo: RepoName,
    /// Its tag or digest.
    pub reference: TagOrDigest,
    /// Return only the description, without the content.
    pub head: bool,
    /// The digest of a manifest whose content the sender already has.
    pub have: Option<Digest>,
    /// The sender knows that the repository requires authentication. Earlier versions omit this.
    #[serde(default)]
    pub for_user: bool,
    /// Query the upstream for the tag even within its TTL.
    #[serde(default)]
    pub revalidate: bool,
}

/// A [`Reference`] on the wire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TagOrDigest {
    /// A tag.
    Tag(Tag),
    /// A digest.
    Digest(Digest),
}

impl From<Reference> for TagOrDigest {
    fn from(reference: Reference) -> TagOrDigest {
        match reference {
            Reference::Tag(tag) => TagOrDigest::Tag(tag),
            Reference::Digest(digest) => TagOrDigest::Digest(digest),
        }
    }
}

impl From<TagOrDigest> for Reference {
    fn from(reference: TagOrDigest) -> Reference {
        match reference {
            TagOrDigest::Tag(tag) => Reference::Tag(tag),
            TagOrDigest::Digest(digest) => Reference::Digest(digest),
        }
    }
}

/// The description of a manifest in a response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestResponse {
    /// The manifest's digest.
    pub digest: Digest,
    /// The media type that the upstream sent.
    pub media_type: String,
    /// The size in bytes.
    pub size: u64,
    /// The log index of the entry that recorded it, or that was applied.
    pub index: u64,
    /// The reason why the manifest may be stale, if any.
    pub stale: Option<String>,
    /// The notice of a tag that is held back. Earlier versions omit this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cooldown: Option<String>,
    /// Whether the content follows.
    pub follows: bool,
}

impl ManifestResponse {
    /// Encodes the description and `bytes` as a response body.
    pub fn write(&self, bytes: &[u8]) -> Vec<u8> {
        encode_with_header(self, bytes)
    }

    /// Decodes a body written by [`ManifestResponse::write`], or returns `None` if it is malformed. The caller
    /// must verify the digest.
    pub fn read(body: &Bytes) -> Option<(ManifestResponse, Bytes)> {
        let (told, bytes): (ManifestResponse, Bytes) = split_header(body)?;
        let whole = if told.follows { bytes.len() as u64 == told.size } else { bytes.is_empty() };
        whole.then_some((told, bytes))
    }
}

fn encode_with_header(line: &impl Serialize, bytes: &[u8]) -> Vec<u8> {
    // These types contain only strings and numbers, so they always serialize, and to a single line.
    let mut body = serde_json::to_vec(line).unwrap_or_default();
    body.push(b'\n');
    body.extend_from_slice(bytes);
    body
}

fn split_header<T: DeserializeOwned>(body: &Bytes) -> Option<(T, Bytes)> {
    let end = body.iter().take(LINE_MAX).position(|byte| *byte == b'\n')?;
    Some((serde_json::from_slice(&body[..end]).ok()?, body.slice(end + 1..)))
}

/// `POST /cache/list`: fetches a list from the upstream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRequest {
    /// The repository's local name.
    pub repo: RepoName,
    /// The requested list.
    pub list: List,
    /// The sender knows that the repository requires authentication. Earlier versions omit this.
    #[serde(default)]
    pub for_user: bool,
}

/// A list of an upstream's repository, or a page of it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum List {
    /// Its tags.
    Tags {
        /// The maximum number of tags.
        n: Option<usize>,
        /// The tag after which the page starts.
        last: Option<String>,
    },
    /// The referrers of a manifest.
    Referrers {
        /// The digest of the manifest.
        subject: Digest,
        /// The artifact type to filter by.
        artifact_type: Option<String>,
    },
    /// A further page of referrers. Earlier versions do not support this request.
    ReferrersFrom {
        /// The digest of the manifest.
        subject: Digest,
        /// The artifact type to filter by.
        artifact_type: Option<String>,
        /// The `next` value of the previous response.
        last: String,
    },
}

/// The description of a list in a response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListResponse {
    /// Its length in bytes.
    pub size: u64,
    /// `last` of the next page, when there is one.
    pub next: Option<String>,
    /// The upstream applied the filter itself.
    pub filtered: bool,
    /// The reason why the list may be stale or incomplete, if any.
    pub stale: Option<String>,
    /// Whether that reason may be specific to the responding node. Earlier versions omit this.
    #[serde(default)]
    pub is_egress: bool,
}

impl ListResponse {
    /// Encodes the description and `json` as a response body.
    pub fn write(&self, json: &[u8]) -> Vec<u8> {
        encode_with_header(self, json)
    }

    /// Decodes a body written by [`ListResponse::write`], or returns `None` if it is malformed.
    pub fn read(body: &Bytes) -> Option<(ListResponse, Bytes)> {
        split_header(body).filter(|(told, json): &(ListResponse, Bytes)| json.len() as u64 == told.size)
    }
}

/// `POST /cache/lists`: asks whether a manifest of the repository that the node served recently lists the blob.
/// `POST /cache/size` asks the node to query the upstream instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedSizeRequest {
    /// The repository's local name.
    pub repo: RepoName,
    /// The blob's digest.
    pub blob: Digest,
    /// The sender knows that the repository requires authentication. Earlier versions omit this.
    #[serde(default)]
    pub for_user: bool,
}

/// The response to a [`ListedSizeRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedSizeResponse {
    /// The size that the manifest lists, in bytes.
    pub size: Option<u64>,
}

/// `POST /cache/reached`: asks when the node last had a response from these registries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachedRequest {
    /// The hosts of the registries.
    pub hosts: Vec<String>,
}

/// The response to a [`ReachedRequest`], in the order of its hosts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachedResponse {
    /// The milliseconds since the last response. `None` if there was none, or if the node's requests fail too.
    pub ago_ms: Vec<Option<u64>>,
    /// The last blobs that the node has downloaded from those registries.
    pub downloaded: Vec<Digest>,
}

/// `POST /cache/blob/<digest>/prefetch`: requests a download that no client waits for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PrefetchRequest {
    /// The upstream repository.
    pub repo: RepoName,
    /// The blob's size in bytes.
    pub size: u64,
    /// The sender knows that the repository requires authentication.
    pub for_user: bool,
}

/// `POST /cache/pulls`: tells a repository's fetcher about the requests of clients.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PullReport {
    /// The upstream repository.
    pub repo: RepoName,
    /// The blobs that clients have received.
    pub served: Vec<Digest>,
    /// A blob or manifest that the upstream did not provide.
    pub failed: Option<(Digest, PullFailure)>,
}

/// The reason why a client did not receive a blob or manifest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PullFailure {
    /// The error message.
    pub why: String,
    /// Whether the upstream responded with 404.
    pub is_missing: bool,
    /// Whether the client uses this registry as a mirror, and may therefore try the upstream itself.
    pub is_of_mirror: bool,
    /// The time from the start of the request to its failure, in milliseconds.
    #[serde(default)]
    pub took_ms: u64,
}

/// `POST /cache/has`: asks which of these blobs are on the node's disk, including cached ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HasRequest {
    /// At most [`super::CONFIRM_MAX`].
    pub digests: Vec<Digest>,
    /// If set, only blobs that may be served to readers of this upstream repository count.
    #[serde(default)]
    pub repo: Option<RepoName>,
    /// The sender knows that the repository requires authentication. Earlier versions omit this.
    #[serde(default)]
    pub for_user: bool,
}

/// The response to a [`HasRequest`], in the order of its digests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HasResponse {
    /// Whether each blob is present. The node does not promise to keep it.
    pub has: Vec<bool>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_travels_whole_or_not_at_all() {
        let bytes = Bytes::from_static(b"{\n}\n");
        let digest = Digest::sha256(&bytes);
        let stale = Some("upstream x: \"down\"\nsince ä".to_owned());
        let told = ManifestResponse {
            cooldown: None,
            digest,
            media_type: "m".into(),
            size: 4,
            index: 9,
            stale,
            follows: true,
        };
        let body = Bytes::from(told.write(&bytes));
        assert_eq!(ManifestResponse::read(&body), Some((told.clone(), bytes)));
        assert_eq!(ManifestResponse::read(&body.slice(..body.len() - 1)), None, "a byte is missing");
        let head = ManifestResponse { follows: false, ..told };
        assert_eq!(ManifestResponse::read(&head.write(b"").into()), Some((head.clone(), Bytes::new())));
        assert_eq!(ManifestResponse::read(&head.write(b"x").into()), None);
        assert_eq!(ManifestResponse::read(&Bytes::from_static(b"{}\n")), None);
        assert_eq!(ManifestResponse::read(&vec![b' '; LINE_MAX + 10].into()), None);
    }

    #[test]
    fn a_list_travels_whole_or_not_at_all() {
        let json = Bytes::from_static(b"{\"tags\":[\n]}");
        let stale = Some("upstream x: 503".to_owned());
        let told =
            ListResponse { size: 12, next: Some("b".to_owned()), filtered: true, stale, is_egress: true };
        let body = Bytes::from(told.write(&json));
        assert_eq!(ListResponse::read(&body), Some((told, json)));
        assert_eq!(ListResponse::read(&body.slice(..body.len() - 1)), None, "a byte is missing");
        assert_eq!(ListResponse::read(&Bytes::from_static(b"{}\n")), None);
    }
}
