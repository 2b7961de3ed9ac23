//! `trow lost`: lists the images that have lost blobs or platforms, and uploads those again from a directory or bucket.

mod manifests;

use std::collections::BTreeMap;

use clap::Subcommand;
use indicatif::ProgressBar;
use serde::Serialize;
use trow_api_admin::endpoints::storage::ListLostBlobs;
use trow_api_admin::health::LOST_BLOBS_ADVICE;
use trow_api_admin::text::{human_bytes, pluralize};
use trow_api_admin::types::recovery::{LostBlob, LostBlobList};
use trow_layout::{Blob, LayoutError};
use trow_raft_types::Digest;

use super::client::block_on;
use super::client::registry::Login;
use super::common::Common;
use super::failure::Failure;
use super::output::note;
use super::table::Table;
use super::transfer::{concurrently, progress};
use crate::backup_storage::{BucketOptions, Location, Storage, file_state};

const REPAIR_HELP: &str = "\
Examples:

  trow lost repair /mnt/backups/trow
  crane pull --format oci docker.io/library/alpine:3 alpine && trow lost repair alpine

Only the lost blobs and platforms are uploaded. No tag changes, and the directory is only read.
Quotas do not apply to lost blobs. Exit code 1 if an upload fails, or an image is still incomplete afterwards.";

/// `trow lost`.
#[derive(Debug, Subcommand)]
pub enum Lost {
    /// List every image that cannot be pulled because it has lost a blob or a platform
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Upload the lost blobs and platforms from a backup directory or any other OCI image layout
    #[command(after_help = REPAIR_HELP)]
    Repair {
        /// The directory that `trow backup` or `trow export` wrote, another OCI image layout, or s3://BUCKET/PREFIX
        #[arg(value_parser = Location::parser())]
        dir: Location,
        #[command(flatten)]
        bucket: BucketOptions,
        #[command(flatten)]
        common: Common,
    },
}

/// The result of `trow lost repair`.
#[derive(Serialize)]
struct Repaired {
    repaired: Vec<Digest>,
    /// The lost manifests that were pushed again.
    repaired_manifests: Vec<Digest>,
    /// The blobs that the directory contains, but that failed to upload.
    failed: Vec<Digest>,
    still_lost: LostBlobList,
}

impl Lost {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            Lost::List { common } => {
                let lost: LostBlobList = common.call(ListLostBlobs {})?;
                let printed = common.print(&lost, list);
                if lost.stale { Err(Failure::Stale.after(printed)) } else { printed }
            }
            Lost::Repair { dir, bucket, common } => {
                let done = block_on(repair(&*dir.open(&bucket)?, &common))?;
                let printed =
                    common.print(&done, |Repaired { repaired, repaired_manifests, still_lost, .. }| {
                        let blobs = pluralize(repaired.len() as u64, "blob");
                        let manifests = match repaired_manifests.len() as u64 {
                            0 => String::new(),
                            count => format!(" and {}", pluralize(count, "manifest")),
                        };
                        format!("Repaired {blobs}{manifests}.\n{}", list(still_lost))
                    });
                match done.still_lost.blobs.iter().filter(|blob| !blob.images.is_empty()).count() as u64 {
                    _ if done.still_lost.stale => Err(Failure::Stale.after(printed)),
                    _ if !done.failed.is_empty() => {
                        let blobs = pluralize(done.failed.len() as u64, "blob");
                        Err(Failure::Failed(format!(
                            "failed to upload {blobs}: fix the cause and run this again"
                        ))
                        .after(printed))
                    }
                    0 if done.still_lost.manifests.is_empty() => printed,
                    0 => {
                        let left = pluralize(done.still_lost.manifests.len() as u64, "lost manifest");
                        Err(Failure::Failed(format!("{left} could not be restored from {dir}"))
                            .after(printed))
                    }
                    left => {
                        let why = format!("{dir} has no intact file for {}", pluralize(left, "lost blob"));
                        Err(Failure::Failed(why).after(printed))
                    }
                }
            }
        }
    }
}

async fn repair(storage: &dyn Storage, common: &Common) -> Result<Repaired, Failure> {
    // The index is not needed, so the directory of an interrupted backup works too.
    if storage.descriptions().await?.is_none() && storage.blobs().await?.is_empty() {
        return Err(LayoutError::NoLayout(storage.path("")).into());
    }
    let client = common.server.client()?;
    let lost: LostBlobList = client.call(ListLostBlobs {}).await?;
    let registry = Login::as_admin(common.server.clone()).connect().await?;
    let file_of = |lost: &LostBlob| Blob { digest: lost.digest, size: lost.size };
    let bar = progress::of_bytes("blobs", &lost.blobs.iter().map(file_of).collect::<Vec<_>>());
    let uploads = concurrently(&lost.blobs, async |lost| {
        let blob = file_of(lost);
        let repo = match (
            file_state(storage.verify(blob, &ProgressBar::hidden()).await)?,
            lost.repos.first().or(lost.deleted_in.first()),
        ) {
            (Ok(()), Some(repo)) => repo,
            (Ok(()) | Err(LayoutError::Missing(_)), _) => return Ok(None),
            (Err(why), _) => {
                note(&why);
                return Ok(None);
            }
        };
        let uploaded = registry.repair_blob(repo, blob, storage, progress::of_one_file(&bar)).await;
        match &uploaded {
            Err(why) => note(&format_args!("failed to upload {}: {why}", blob.digest)),
            // The repository stays deleted. If this fails, garbage collection removes the link.
            Ok(()) if lost.repos.is_empty() => drop(registry.unlink_blob(repo, blob).await),
            Ok(()) => {}
        }
        Ok(Some((blob.digest, uploaded.is_ok())))
    });
    let (mut repaired, mut failed) = (Vec::new(), Vec::new());
    for (digest, is_repaired) in uploads.await?.into_iter().flatten() {
        if is_repaired { &mut repaired } else { &mut failed }.push(digest);
    }
    let repaired_manifests = manifests::repair(&registry, storage, &lost.manifests).await;
    Ok(Repaired { repaired, repaired_manifests, failed, still_lost: client.call(ListLostBlobs {}).await? })
}

fn list(lost: &LostBlobList) -> String {
    match (lost.blobs.is_empty(), lost.manifests.is_empty()) {
        (_, true) => list_blobs(lost),
        (true, false) => manifests::list(&lost.manifests),
        (false, false) => format!("{}\n\n{}", list_blobs(lost), manifests::list(&lost.manifests)),
    }
}

fn list_blobs(lost: &LostBlobList) -> String {
    if lost.blobs.is_empty() {
        return match lost.stale {
            true => "No blob was recorded as lost when this node last had a quorum.".to_owned(),
            false => {
                "No blob is recorded as lost. Run `trow scrub` to check for undetected corruption.".to_owned()
            }
        };
    }
    let mut by_image: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for blob in &lost.blobs {
        for image in &blob.images {
            let (blobs, bytes) = by_image.entry(image).or_default();
            (*blobs, *bytes) = (*blobs + 1, *bytes + blob.size);
        }
    }
    let mut table = Table::new(["IMAGE", "LOST BLOBS", "SIZE"]);
    for (image, (blobs, bytes)) in &by_image {
        table.row([(*image).to_owned(), blobs.to_string(), human_bytes(*bytes)]);
    }
    let unused = match lost.blobs.iter().filter(|blob| blob.images.is_empty()).count() as u64 {
        0 => String::new(),
        unused => {
            format!(
                " No image needs {unused} of them; those count as lost until garbage collection removes them."
            )
        }
    };
    let (blobs, images) =
        (pluralize(lost.blobs.len() as u64, "lost blob"), pluralize(by_image.len() as u64, "image"));
    format!("{table}\n\n{blobs} in {images}.{unused}\nTo repair them: {LOST_BLOBS_ADVICE}.")
}
