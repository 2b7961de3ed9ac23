//! Rejects an export that cannot complete, before the layout is marked as unfinished.

use std::collections::BTreeMap;
use std::path::Path;

use trow_layout::{Blob, BlobList};
use trow_raft_types::RepoName;

use crate::client::registry::Registry;
use crate::failure::Failure;
use crate::transfer::contents::{Contents, Repositories};
use crate::transfer::{concurrently, fail_on_problems, progress};

/// Checks that there is something to export, and that the registry has every blob that `dir` needs.
pub async fn preflight(
    registry: &Registry,
    found: &Repositories,
    without: &BlobList,
    dir: &Path,
) -> Result<(), Failure> {
    if found.values().all(|contents| contents.manifests.is_empty()) {
        return Err(Failure::Failed("the registry has no tags: check --server".to_owned()));
    }
    let is_there = |Blob { digest, .. }: &Blob| {
        let file = dir.join("blobs").join(digest.algorithm().as_str()).join(digest.hex());
        without.0.contains_key(digest) || file.exists()
    };
    let mut needed = BTreeMap::new();
    for (repo, contents) in found {
        needed.extend(contents.blobs.iter().filter(|blob| !is_there(blob)).map(|blob| (*blob, repo)));
    }
    let needed = progress::of_count("checking blobs", needed.len()).wrap_iter(needed.into_iter());
    let problems = concurrently(needed, async |(blob, repo)| {
        Ok((!registry.has_blob(repo, blob).await?).then(|| missing_blob_message(repo, &found[repo], blob)))
    });
    fail_on_problems(problems.await?.into_iter().flatten().collect())
}

fn missing_blob_message(repo: &RepoName, contents: &Contents, blob: Blob) -> String {
    let image = contents.manifests.iter().find(|(_, manifest)| manifest.blobs.contains(&blob));
    let image = image.map_or_else(String::new, |(digest, _)| {
        let tag = contents.tags.iter().find(|(_, tagged)| *tagged == digest);
        tag.map_or_else(|| format!("@{digest}"), |(tag, _)| format!(":{tag}"))
    });
    format!(
        "{repo}{image} refers to the missing blob {}: push the image again, delete it, or export only other images",
        blob.digest
    )
}
