//! An in-memory [`Upstreams`] implementation for tests.
//!
//! It caches nothing, so every response reflects the upstream's current content. Faults are injected per
//! repository.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Range;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Evidence, Reference, Tag};

use crate::registry::storage::ByteStream;
use crate::upstreams::{PullError, PulledBlob, PulledManifest, UpstreamList, Upstreams};

/// The chunk size for streaming blobs, so that tests see multiple chunks.
const CHUNK: usize = 64 * 1024;

/// An in-process set of fake upstream registries.
#[derive(Default)]
pub struct FakeUpstreams {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    repos: HashMap<UpstreamName, Repo>,
    requests: Vec<String>,
}

/// A fake upstream repository.
#[derive(Clone, Default)]
pub struct Repo {
    /// The media type and body of each manifest, by digest.
    pub manifests: BTreeMap<Digest, (String, Bytes)>,
    /// The manifest that each tag points to.
    pub tags: BTreeMap<Tag, Digest>,
    /// The blobs by digest. The content is not verified against the digest.
    pub blobs: BTreeMap<Digest, Bytes>,
    /// The list of referrers.
    pub referrers: Option<UpstreamList>,
    /// The referrer lists for specific artifact types, where they differ from `referrers`.
    pub referrers_by_type: BTreeMap<String, UpstreamList>,
    /// Whether the repository is fetched with credentials.
    pub requires_auth: bool,
    /// Whether `upstream.deny` names the repository.
    pub is_denylisted: bool,
    /// The reason why responses may be stale, if any.
    pub stale: Option<String>,
    /// The error to return for every request, if any.
    pub error: Option<PullError>,
    /// Truncates blob bodies after this many bytes. They then fail with the given error kind, or end without one.
    pub truncate_after: Option<(usize, Option<io::ErrorKind>)>,
    /// The evidence that a write quorum stores each blob, or empty if there is no such quorum.
    pub evidence: Vec<Evidence>,
}

impl FakeUpstreams {
    /// Adds or replaces a repository.
    pub fn put(&self, name: UpstreamName, repo: Repo) {
        self.inner.lock().repos.insert(name, repo);
    }

    /// Returns the requests received so far, each as `<method> <name> <reference>`.
    pub fn requests(&self) -> Vec<String> {
        self.inner.lock().requests.clone()
    }

    fn repo(
        &self,
        method: &str,
        name: &UpstreamName,
        what: impl std::fmt::Display,
    ) -> Result<Repo, PullError> {
        let mut inner = self.inner.lock();
        inner.requests.push(format!("{method} {name} {what}"));
        let repo = inner.repos.get(name).cloned().ok_or(PullError::NotFound)?;
        match repo.error {
            Some(error) => Err(error),
            None => Ok(repo),
        }
    }
}

impl Upstreams for FakeUpstreams {
    fn is_denylisted(&self, name: &UpstreamName) -> bool {
        self.inner.lock().repos.get(name).is_some_and(|repo| repo.is_denylisted)
    }

    fn requires_auth(&self, name: &UpstreamName) -> bool {
        self.inner.lock().repos.get(name).is_some_and(|repo| repo.requires_auth)
    }

    fn manifest<'a>(
        &'a self,
        name: &'a UpstreamName,
        reference: &'a Reference,
        head: bool,
    ) -> BoxFuture<'a, Result<PulledManifest, PullError>> {
        Box::pin(async move {
            let repo = self.repo(if head { "head" } else { "get" }, name, reference)?;
            let digest = match reference {
                Reference::Digest(digest) => *digest,
                Reference::Tag(tag) => *repo.tags.get(tag).ok_or(PullError::NotFound)?,
            };
            let (media_type, bytes) = repo.manifests.get(&digest).cloned().ok_or(PullError::NotFound)?;
            let size = bytes.len() as u64;
            let bytes = (!head).then_some(bytes);
            Ok(PulledManifest {
                digest,
                media_type,
                size,
                bytes,
                index: 1,
                stale: repo.stale,
                cooldown: None,
            })
        })
    }

    fn blob_size<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Result<u64, PullError>> {
        Box::pin(async move {
            let repo = self.repo("size", name, digest)?;
            repo.blobs.get(digest).map(|blob| blob.len() as u64).ok_or(PullError::NotFound)
        })
    }

    fn blob<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
        range: &'a (dyn Fn(u64) -> Option<Range<u64>> + Send + Sync),
    ) -> BoxFuture<'a, Result<PulledBlob, PullError>> {
        Box::pin(async move {
            let repo = self.repo("blob", name, digest)?;
            let blob = repo.blobs.get(digest).cloned().ok_or(PullError::NotFound)?;
            let size = blob.len() as u64;
            let range = range(size).ok_or(PullError::Range { size })?;
            let part = blob.slice(range.start as usize..range.end as usize);
            let (part, end) = match repo.truncate_after {
                Some((after, kind)) => (part.slice(..after.min(part.len())), kind.map(io::Error::from)),
                None => (part, None),
            };
            let chunks: Vec<io::Result<Bytes>> =
                part.chunks(CHUNK).map(|chunk| Ok(part.slice_ref(chunk))).chain(end.map(Err)).collect();
            let body: ByteStream = stream::iter(chunks).boxed();
            Ok(PulledBlob { size, range, body })
        })
    }

    fn tags<'a>(
        &'a self,
        name: &'a UpstreamName,
        n: Option<usize>,
        last: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move {
            let repo = self.repo("tags", name, last.unwrap_or_default())?;
            let after = repo.tags.keys().map(Tag::as_str).filter(|tag| last.is_none_or(|last| *tag > last));
            let mut tags: Vec<&str> = after.collect();
            let more = n.is_some_and(|n| n > 0 && tags.len() > n);
            tags.truncate(n.unwrap_or(usize::MAX));
            let next = tags.last().filter(|_| more).map(|tag| (*tag).to_owned());
            let json = serde_json::json!({ "name": name.repo(), "tags": tags }).to_string().into();
            Ok(UpstreamList { json, next, filtered: false, stale: repo.stale })
        })
    }

    fn referrers<'a>(
        &'a self,
        name: &'a UpstreamName,
        subject: &'a Digest,
        artifact_type: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move {
            let repo =
                self.repo("referrers", name, format!("{subject} {}", artifact_type.unwrap_or("all")))?;
            let of_type = artifact_type.and_then(|kind| repo.referrers_by_type.get(kind)).cloned();
            of_type.or(repo.referrers).ok_or(PullError::NotFound)
        })
    }

    fn make_durable<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Option<(u64, Vec<Evidence>)>> {
        Box::pin(async move {
            let repo = self.repo("hold", name, digest).ok()?;
            let size = repo.blobs.get(digest)?.len() as u64;
            (!repo.evidence.is_empty()).then_some((size, repo.evidence))
        })
    }
}
