//! Reads cached blobs on this node, if they may be served under the requested repository's name.

use std::ops::Range;

use futures::stream;
use trow_api_oci::ByteStream;
use trow_api_oci::current_rules::CurrentRules;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_blobs::read;
use trow_blobs::store::{ReadError, SMALL, Store};
use trow_raft_types::{Digest, RepoName};

use super::origins::Origins;
use super::public::PublicContent;
use crate::upstream::Registries;

/// A byte range of a blob, and the repository through which it is requested.
#[derive(Clone)]
pub struct BlobRequest {
    pub name: UpstreamName,
    pub digest: Digest,
    /// The size of the whole blob, in bytes.
    pub size: u64,
    pub range: Range<u64>,
    /// Whether the caller may read the repository's private content, and so any blob that it could get without the marks
    /// of public manifests.
    pub for_user: bool,
}

/// This node's blob store, with the origins of its blobs. Cheap to clone.
#[derive(Clone)]
pub struct LocalBlobs {
    pub store: Store,
    pub origins: Origins,
}

impl LocalBlobs {
    /// Creates a reader for the blobs in `store`.
    pub fn new(
        store: Store,
        registries: Registries,
        public: PublicContent,
        rules: Option<CurrentRules>,
    ) -> LocalBlobs {
        LocalBlobs { origins: Origins::new(store.clone(), registries, public, rules), store }
    }

    /// Returns the blob's size if its file is present, readable, and may be served under `name`.
    pub fn size(&self, name: &UpstreamName, digest: &Digest) -> Option<u64> {
        self.store
            .size_of(digest)
            .filter(|_| !self.store.unreadable().contains(digest) && self.origins.may_serve(name, digest))
    }

    /// Returns whether the requested blob's file is present, readable, and may be served to the caller.
    pub fn has(&self, request: &BlobRequest) -> bool {
        self.store.size_of(&request.digest) == Some(request.size)
            && !self.store.unreadable().contains(&request.digest)
            && self.origins.may_read(request)
    }

    /// Opens the blob from memory or disk, if this node has it and may serve it under the requested name.
    pub async fn open(&self, request: &BlobRequest) -> Result<Option<ByteStream>, PullError> {
        let BlobRequest { digest, size, range, .. } = request;
        // An empty blob is known by its digest alone.
        if *size == 0 && Digest::of(digest.algorithm(), b"") == *digest {
            return Ok(Some(Box::pin(stream::empty())));
        }
        if !self.origins.may_read(request) {
            return Ok(None);
        }
        if let Some(body) = read::from_memory(&self.store, digest, *size, range) {
            return Ok(Some(body));
        }
        if *size > SMALL && !self.has(request) {
            return Ok(None);
        }
        match read::from_disk(&self.store, digest, *size, range.clone()).await {
            Ok(body) => Ok(Some(body)),
            Err(ReadError::NotFound | ReadError::Corrupt { .. }) => Ok(None),
            // The blob will be fetched again.
            Err(ReadError::Store(_)) if self.store.unreadable().contains(digest) => Ok(None),
            Err(ReadError::Store(error)) => {
                tracing::error!(%digest, cause = &error as &dyn std::error::Error, "failed to read cached blob");
                Err(PullError::Failed)
            }
        }
    }

    /// Caches in memory a small blob that another node sent. `origin` is the repository that node fetched it
    /// from.
    pub fn cache_small(&self, request: &BlobRequest, origin: Option<RepoName>, blob: bytes::Bytes) {
        let BlobRequest { name, digest, for_user, .. } = request;
        // Without an origin, use the requested repository if the other node would serve the blob to anyone under that name.
        let origin = origin.or_else(|| (!for_user).then(|| name.as_stored().clone()));
        if let Some(origin) = self.origins.preferred(digest, origin) {
            self.origins.record_reported(digest, origin);
        }
        self.store.small().put(digest, blob);
    }
}
