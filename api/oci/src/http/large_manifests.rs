//! Limits the memory of large manifests that clients are still reading. Responses for one digest share their bytes.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use bytes::Bytes;
use parking_lot::Mutex;
use trow_api_spec::{Error, Problem};
use trow_raft_types::Digest;

use super::headers;

/// The size up to which a manifest is not counted, in bytes. A connection's buffers take about as much.
const SMALL_MAX: u64 = 256 << 10;
/// The total size of the different manifests that are being sent, in bytes.
const MEMORY: usize = 64 << 20;

/// The large manifests that are being sent.
#[derive(Default)]
pub(crate) struct LargeManifests(Mutex<HashMap<Digest, Weak<Bytes>>>);

struct Shared(Arc<Bytes>);

impl AsRef<[u8]> for Shared {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl LargeManifests {
    /// Returns whether a response with a manifest must pass through [`Self::admit`].
    pub(crate) fn applies_to(response: &Response) -> bool {
        response.body().size_hint().lower() > SMALL_MAX
    }

    /// Replaces the body with the shared one. Fails with 503 if there is no memory for another manifest.
    pub(crate) async fn admit(&self, response: Response) -> Result<Response, Error> {
        let Some(digest) = headers::served_digest(&response) else { return Ok(response) };
        let (head, body) = response.into_parts();
        let bytes = axum::body::to_bytes(body, usize::MAX).await.map_err(|cause| Error::internal(&cause))?;
        let full =
            || Error::new(Problem::Unavailable, "too many large manifests are being pulled; try again");
        Ok(Response::from_parts(head, Body::from(self.share(digest, bytes).ok_or_else(full)?)))
    }

    fn share(&self, digest: Digest, bytes: Bytes) -> Option<Bytes> {
        let mut sent = self.0.lock();
        sent.retain(|_, bytes| bytes.strong_count() > 0);
        let shared = match sent.get(&digest).and_then(Weak::upgrade) {
            Some(shared) => shared,
            None => {
                let used: usize = sent.values().filter_map(Weak::upgrade).map(|bytes| bytes.len()).sum();
                (used + bytes.len() <= MEMORY).then(|| Arc::new(bytes))?
            }
        };
        sent.insert(digest, Arc::downgrade(&shared));
        Some(Bytes::from_owner(Shared(shared)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_manifest_counts_once_and_its_memory_is_free_after_the_last_response() {
        let all = LargeManifests::default();
        let share = |name: u8| all.share(Digest::sha256(&[name]), vec![0; MEMORY / 2].into());
        let (first, again, second) = (share(1).unwrap(), share(1).unwrap(), share(2));
        assert!(first.as_ptr() == again.as_ptr() && second.is_some());
        drop(first);
        assert!(share(3).is_none());
        drop(again);
        assert!(share(3).is_some());
    }
}
