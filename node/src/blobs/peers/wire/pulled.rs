//! The forms of questions and answers about manifests, lists and blobs of upstream registries.
//!
//! A manifest or a list travels as one line of JSON that describes it, with its bytes behind.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trow_raft_types::limits::MANIFEST_MAX;
use trow_raft_types::{Digest, Reference, RepoName, Tag};

/// The registries that a node ever had credentials for, as it tells the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownLogins {
    /// Whether the node knows the whole history.
    pub is_known: bool,
    /// Each a registry or a path below one, with or without wildcards.
    pub places: BTreeSet<String>,
}

/// The longest line before a manifest's or a list's bytes.
const LINE_MAX: usize = 64 << 10;
/// The largest reply with a manifest or a list, in bytes.
pub const PULLED_MAX: usize = LINE_MAX + MANIFEST_MAX;

/// `POST /cache/manifest`: ask the upstream for a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskManifest {
    /// The repository, as it is named here.
    pub repo: RepoName,
    /// Its tag or digest.
    pub reference: TagOrDigest,
    /// Only what it is, without its bytes.
    pub head: bool,
    /// The asker has the bytes of the manifest with this digest.
    pub have: Option<Digest>,
    /// The asker knows that the repository is for known users only. An older build does not say so.
    #[serde(default)]
    pub for_user: bool,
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

/// What a node found out about a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestAnswer {
    /// The manifest's digest.
    pub digest: Digest,
    /// As the upstream sent it.
    pub media_type: String,
    /// In bytes.
    pub size: u64,
    /// The log index of the entry that recorded it, or that was applied.
    pub index: u64,
    /// Why it may be old, if so.
    pub stale: Option<String>,
    /// Its bytes follow.
    pub follows: bool,
}

impl ManifestAnswer {
    /// As the body of a reply.
    pub fn write(&self, bytes: &[u8]) -> Vec<u8> {
        with_line(self, bytes)
    }

    /// Reads the body of a reply; `None` when it is not as [`ManifestAnswer::write`] makes it. The caller must
    /// verify the digest.
    pub fn read(body: &Bytes) -> Option<(ManifestAnswer, Bytes)> {
        let (told, bytes): (ManifestAnswer, Bytes) = line_of(body)?;
        let whole = if told.follows { bytes.len() as u64 == told.size } else { bytes.is_empty() };
        whole.then_some((told, bytes))
    }
}

fn with_line(line: &impl Serialize, bytes: &[u8]) -> Vec<u8> {
    // Our own types of strings and numbers always serialise, and without a line break.
    let mut body = serde_json::to_vec(line).unwrap_or_default();
    body.push(b'\n');
    body.extend_from_slice(bytes);
    body
}

fn line_of<T: DeserializeOwned>(body: &Bytes) -> Option<(T, Bytes)> {
    let end = body.iter().take(LINE_MAX).position(|byte| *byte == b'\n')?;
    Some((serde_json::from_slice(&body[..end]).ok()?, body.slice(end + 1..)))
}

/// `POST /cache/list`: ask the upstream for a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskList {
    /// The repository, as it is named here.
    pub repo: RepoName,
    /// Which list.
    pub list: List,
    /// The asker knows that the repository is for known users only. An older build does not say so.
    #[serde(default)]
    pub for_user: bool,
}

/// A list of an upstream's repository, or a page of it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum List {
    /// Its tags.
    Tags {
        /// At most so many.
        n: Option<usize>,
        /// Those after this one.
        last: Option<String>,
    },
    /// What refers to a manifest.
    Referrers {
        /// Which manifest.
        subject: Digest,
        /// Of this type alone.
        artifact_type: Option<String>,
    },
    /// The same, continued where an earlier answer ended. An older build does not know this question.
    ReferrersFrom {
        /// Which manifest.
        subject: Digest,
        /// Of this type alone.
        artifact_type: Option<String>,
        /// `next` of that answer.
        last: String,
    },
}

/// What a node found out about a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListAnswer {
    /// Its length in bytes.
    pub size: u64,
    /// `last` of the next page, when there is one.
    pub next: Option<String>,
    /// The upstream applied the filter itself.
    pub filtered: bool,
    /// Why it may be old or incomplete, if so.
    pub stale: Option<String>,
}

impl ListAnswer {
    /// As the body of a reply.
    pub fn write(&self, json: &[u8]) -> Vec<u8> {
        with_line(self, json)
    }

    /// Reads the body of a reply; `None` when it is not as [`ListAnswer::write`] makes it.
    pub fn read(body: &Bytes) -> Option<(ListAnswer, Bytes)> {
        line_of(body).filter(|(told, json): &(ListAnswer, Bytes)| json.len() as u64 == told.size)
    }
}

/// `POST /cache/lists`: does a manifest of the repository that the node served lately list the blob?
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskListedSize {
    /// The repository, as it is named here.
    pub repo: RepoName,
    /// Which blob.
    pub blob: Digest,
    /// The asker knows that the repository is for known users only. An older build does not say so.
    #[serde(default)]
    pub for_user: bool,
}

/// The answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedSizeAnswer {
    /// The size that it says, in bytes.
    pub size: Option<u64>,
}

/// `POST /cache/has`: which of these blobs are on the node's disk, cached ones included?
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskHas {
    /// At most [`super::CONFIRM_MAX`].
    pub digests: Vec<Digest>,
    /// Count only blobs that may be given to readers of this upstream's repository. Without it all count.
    #[serde(default)]
    pub repo: Option<RepoName>,
    /// The asker knows that the repository is for known users only. An older build does not say so.
    #[serde(default)]
    pub for_user: bool,
}

/// The answer, in the same order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Has {
    /// Without a promise that they stay.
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
        let told = ManifestAnswer { digest, media_type: "m".into(), size: 4, index: 9, stale, follows: true };
        let body = Bytes::from(told.write(&bytes));
        assert_eq!(ManifestAnswer::read(&body), Some((told.clone(), bytes)));
        assert_eq!(ManifestAnswer::read(&body.slice(..body.len() - 1)), None, "a byte is missing");
        let head = ManifestAnswer { follows: false, ..told };
        assert_eq!(ManifestAnswer::read(&head.write(b"").into()), Some((head.clone(), Bytes::new())));
        assert_eq!(ManifestAnswer::read(&head.write(b"x").into()), None);
        assert_eq!(ManifestAnswer::read(&Bytes::from_static(b"{}\n")), None);
        assert_eq!(ManifestAnswer::read(&vec![b' '; LINE_MAX + 10].into()), None);
    }

    #[test]
    fn a_list_travels_whole_or_not_at_all() {
        let json = Bytes::from_static(b"{\"tags\":[\n]}");
        let stale = Some("upstream x: 503".to_owned());
        let told = ListAnswer { size: 12, next: Some("b".to_owned()), filtered: true, stale };
        let body = Bytes::from(told.write(&json));
        assert_eq!(ListAnswer::read(&body), Some((told, json)));
        assert_eq!(ListAnswer::read(&body.slice(..body.len() - 1)), None, "a byte is missing");
        assert_eq!(ListAnswer::read(&Bytes::from_static(b"{}\n")), None);
    }
}
