//! Lists the manifests that indexes have lost, and pushes them again from an image layout.

use trow_api_admin::text::pluralize;
use trow_api_admin::types::recovery::{LOST_MANIFESTS_ADVICE, LostManifest};
use trow_layout::{Blob, Manifest, file_name};
use trow_raft_types::{Digest, Reference, RepoName};

use crate::backup_storage::Storage;
use crate::client::registry::{ManifestOptions, Registry};
use crate::failure::Failure;
use crate::output::note;
use crate::table::Table;

pub(super) fn list(lost: &[LostManifest]) -> String {
    let mut table = Table::new(["IMAGE", "LOST MANIFEST"]);
    for manifest in lost {
        for image in &manifest.images {
            table.row([image.clone(), format!("{}@{}", manifest.repo, manifest.digest)]);
        }
    }
    let count = pluralize(lost.len() as u64, "lost manifest");
    format!(
        "{table}\n\n{count}, deleted although an index lists them.\nTo repair them: {LOST_MANIFESTS_ADVICE}."
    )
}

/// Pushes the manifests that `storage` has, and returns their digests. Reports the others.
pub(super) async fn repair(registry: &Registry, storage: &dyn Storage, lost: &[LostManifest]) -> Vec<Digest> {
    let mut repaired = Vec::new();
    for LostManifest { repo, digest, size, media_type, .. } in lost {
        let file = Blob { digest: *digest, size: *size };
        match push(registry, storage, repo, file, media_type.as_deref()).await {
            Ok(()) => repaired.push(*digest),
            Err(why) => note(&format_args!("failed to restore {repo}@{digest}: {why}")),
        }
    }
    repaired.sort();
    repaired.dedup();
    repaired
}

/// Pushes a manifest with its blobs and children. The registry verifies all digests.
async fn push(
    registry: &Registry,
    storage: &dyn Storage,
    repo: &RepoName,
    file: Blob,
    media_type: Option<&str>,
) -> Result<(), Failure> {
    if registry.resolve(repo, &Reference::Digest(file.digest)).await?.is_some() {
        return Ok(());
    }
    let bytes = storage.read(&file_name(&file.digest)).await?;
    let manifest = Manifest::parse(file.digest, media_type, bytes.clone()).map_err(Failure::Failed)?;
    for child in &manifest.children {
        Box::pin(push(registry, storage, repo, *child, None)).await?;
    }
    for blob in &manifest.blobs {
        registry.push_blob(repo, *blob, storage, drop).await?;
    }
    let options = ManifestOptions { tag: None, condition: None, order: None, visibility: None };
    registry.push_manifest(repo, &manifest, bytes, options).await.map(drop)
}
