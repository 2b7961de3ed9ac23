//! Reads cached content for the console and the CLI. Such a read does not count as a pull.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_oci::http::body::ByteStream;
use trow_api_oci::upstreams::Upstreams as _;
use trow_api_spec::UpstreamName;
use trow_raft_types::Digest;

use super::{Cache, CachedOnly};

impl Cache {
    /// Returns whether `upstream.allow` and `upstream.deny` permit pulls of `name`.
    pub fn is_allowed(&self, name: &UpstreamName) -> bool {
        self.registries.rules(name).allowed.is_ok()
    }

    /// Returns those of `blobs`, given with their sizes, that no reachable node can serve under `name`.
    pub async fn uncached(&self, name: &UpstreamName, blobs: BTreeMap<Digest, u64>) -> BTreeSet<Digest> {
        self.missing_blobs(name, blobs).await.blobs.into_keys().collect()
    }

    /// Opens a blob of `size` bytes, if it is cached.
    pub async fn open_cached(&self, name: &UpstreamName, digest: Digest, size: u64) -> Option<ByteStream> {
        let whole = |actual| (actual == size).then_some(0..size);
        Some(CachedOnly(self.clone()).blob(name, &digest, &whole).await.ok()?.body)
    }
}
