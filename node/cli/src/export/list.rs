//! `trow export --list`: lists this registry's blobs, so that an export from another can exclude them.

use std::fmt;
use std::path::Path;

use serde::Serialize;
use trow_layout::BlobList;

use crate::client::registry::Registry;
use crate::failure::Failure;
use crate::transfer::contents::Repositories;
use crate::transfer::report::Amount;
use crate::transfer::{concurrently, progress};

/// The totals of the list.
#[derive(Serialize)]
pub struct Summary {
    listed: Amount,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Listed {}. Pass the list to `trow export --exclude-blobs` at the source registry.",
            self.listed
        )
    }
}

/// Writes the list. Each blob is checked, so that a lost blob is transferred again.
pub async fn write(registry: &Registry, found: &Repositories, file: &Path) -> Result<Summary, Failure> {
    let (mut list, mut listed) = (BlobList::default(), Amount::default());
    for (repo, contents) in found {
        let bar = progress::of_count(&format!("listing {repo}"), contents.blobs.len());
        let unlisted =
            bar.wrap_iter(contents.blobs.iter().copied()).filter(|blob| !list.0.contains_key(&blob.digest));
        let held =
            concurrently(unlisted, async |blob| Ok(registry.has_blob(repo, blob).await?.then_some(blob)))
                .await?;
        listed.extend(held.iter().flatten().map(|blob| blob.size));
        list.0.extend(held.iter().flatten().map(|blob| (blob.digest, repo.clone())));
    }
    list.write(file)?;
    Ok(Summary { listed })
}
