//! Marks the cached manifests of repositories that have never had credentials as [public](super::public).
//!
//! The previous version did not mark them. They would otherwise become private when their registry gets an account.

use std::time::Duration;

use trow_api_spec::UpstreamName;
use trow_raft_consensus::blocking;
use trow_raft_state::{Page, StateError};
use trow_raft_types::{Digest, RepoName};

use super::Cache;

const RETRY: Duration = Duration::from_secs(10);

/// Marks the manifests of the repositories that this node fetches, once the cluster has safe defaults.
pub(super) async fn mark(cache: &Cache) {
    loop {
        match attempt(cache).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => tracing::debug!(cause = %error, "failed to read cached manifests"),
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Returns whether every such manifest has been marked.
async fn attempt(cache: &Cache) -> Result<bool, StateError> {
    let Some(view) = cache.public.view() else { return Ok(false) };
    let ring = cache.completer.ring.clone();
    let unmarked = blocking(move || {
        let mut unmarked: Vec<(RepoName, Digest)> = Vec::new();
        let repos = view.cached_repos(None, usize::MAX)?.into_iter();
        for repo in repos.filter(|repo| ring.other_fetcher(repo.as_str(), &[]).is_none()) {
            for row in Page::all(|from| view.manifests_of(&repo, from)) {
                let (digest, row) = row?;
                // Images that were pushed under such a name are not from an upstream.
                if row.marks.visibility.is_none() && view.requested_at(&repo, &digest)?.is_some() {
                    unmarked.push((repo.clone(), digest));
                }
            }
        }
        Ok::<_, StateError>(unmarked)
    });
    let unmarked = unmarked.await?;
    // A node knows of its credentials before it uses them, so a later poll covers every one of these manifests.
    if !unmarked.is_empty() && !cache.credential_sync.poll_all().await? {
        return Ok(false);
    }
    let names =
        unmarked.into_iter().filter_map(|(repo, digest)| Some((UpstreamName::from_stored(&repo)?, digest)));
    let public = Vec::from_iter(names.filter(|(name, _)| !cache.registries.uses_credentials(name)));
    for (name, digest) in &public {
        // A manifest may have expired meanwhile.
        if !cache.manifests.record_public(name, *digest).await
            && cache.local_manifests.has(name.as_stored(), digest)
        {
            return Ok(false);
        }
    }
    if !public.is_empty() {
        tracing::info!(manifests = public.len(), "marked cached manifests as public");
    }
    Ok(true)
}
