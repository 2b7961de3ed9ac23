//! Finds the cached blobs that pins protect from eviction and deletion.

use std::collections::HashSet;

use trow_raft_state::{StateError, View};
use trow_raft_types::Digest;

/// Returns the blobs of all pinned images. For an index, these are the blobs of its cached images.
pub fn pinned_blobs(view: &View) -> Result<HashSet<Digest>, StateError> {
    let mut blobs = HashSet::new();
    for (repo, digest) in view.pinned()? {
        blobs.extend(view.manifest(&repo, &digest)?.iter().flat_map(|row| row.referenced_blobs()));
    }
    Ok(blobs)
}
