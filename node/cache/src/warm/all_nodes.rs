//! What warming needs in order to put an image on every node.

use trow_api_oci::upstreams::PulledManifest;
use trow_api_spec::Repository;
use trow_blobs::ClusterState;
use trow_blobs::peers::wire::WarmBlobRequest;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName};

use crate::cache::Cache;

/// The cluster's nodes and pushed images. Errors are messages for the user. Cheap to clone.
#[derive(Clone)]
pub struct AllNodes {
    /// The cluster's metadata.
    pub state: ClusterState,
    /// The cache, which sends the requests to the nodes.
    pub cache: Cache,
}

impl AllNodes {
    pub(super) async fn pushed_manifest(
        &self,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<PulledManifest, String> {
        let view = self.state.confirmed().await.map_err(|error| error.to_string())?;
        let manifest = read_manifest(&view, repo, reference).map_err(|error| error.to_string())?;
        manifest.ok_or_else(|| format!("repository {repo} of this registry has no manifest {reference}"))
    }

    /// Puts a blob on every node, or only checks that it is there. `listed_size` is its size according to a manifest.
    pub(super) async fn warm_blob(
        &self,
        repository: &Repository,
        (digest, listed_size): (Digest, u64),
        check_only: bool,
    ) -> Result<(), String> {
        let (size, repo) = match repository {
            Repository::Upstream(name) => (listed_size, Some(name.as_stored().clone())),
            Repository::Local(repo) => {
                let row = self
                    .state
                    .view()
                    .and_then(|view| view.blob(&digest))
                    .map_err(|error| error.to_string())?;
                let missing = || format!("blob {digest} is missing from {repo}; push the image again");
                (row.filter(|row| !row.lost).ok_or_else(missing)?.size, None)
            }
        };
        self.cache.warm_all_nodes(&digest, &WarmBlobRequest { size, repo, check_only }).await
    }
}

fn read_manifest(
    view: &View,
    repo: &RepoName,
    reference: &Reference,
) -> Result<Option<PulledManifest>, StateError> {
    let digest = match reference {
        Reference::Digest(digest) => Some(*digest),
        Reference::Tag(tag) => view.tag(repo, tag)?.map(|row| row.digest),
    };
    let Some(digest) = digest else { return Ok(None) };
    let Some(row) = view.manifest(repo, &digest)? else { return Ok(None) };
    let bytes = view.body(&digest)?;
    Ok(Some(PulledManifest {
        cooldown: None,
        digest,
        media_type: row.media_type,
        size: row.size,
        bytes,
        index: row.index,
        stale: None,
    }))
}
